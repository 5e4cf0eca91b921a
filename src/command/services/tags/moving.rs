//! Moves the values of this node's *misplaced* keys to the keys that the rules in force give their names.
//!
//! Each move is a transaction, so a name has one value at any time, and any replica may make or repeat it. A node begins with the
//! slots of which it is the first replica, and takes over those of others that make no progress.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::holding;
use crate::codec::Protocol;
use crate::command::admin::client::progress::Progress;
use crate::command::request::updates::{self, parse_update};
use crate::command::server::Server;
use crate::hash_tags::HashTags;
use crate::mutation::{Mutation, is_on};
use crate::node::membership::{Hold, MOVE_BYTES_MAX, MOVE_KEYS_MAX, MOVES_AT_ONCE, OwnRecords};
use crate::peer::UpdateResult;
use crate::ring::Slot;
use crate::store::RecordMeta;
use crate::timeouts::EXTENDED_TIMEOUTS_MAX;
use crate::util::task::{boxed, join_all};

/// A node looks so often in each `request_timeout` whether the others have moved their keys.
const LOOKS_PER_TIMEOUT: u32 = 100;
/// It takes over after so many looks without progress.
const IDLE_LOOKS_MAX: u32 = 25;

/// Goes through the store after each switch and start of a cluster whose rules have changed, until the future is dropped.
pub(super) async fn run(server: &Server, progress: &Progress) {
    let (replica, membership) = (&server.replica, &server.node.membership);
    membership.until(|state| state.settings.tag_changes.is_some()).await;
    loop {
        let state = membership.state();
        server.clients.blocked.signal_misplaced(&state.settings.hash_tags);
        let work = async {
            let mut mover = Mover { server, progress, rules: &state.settings.hash_tags, keys_max: MOVE_KEYS_MAX };
            mover.move_all().await;
            membership.tags.note_moved(state.switched_at);
            // A write that its client was told to be indeterminate may take effect late.
            sleep(replica.config.request_timeout() * EXTENDED_TIMEOUTS_MAX).await;
            mover.move_all().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = membership.until(|next| next.switched_at != state.switched_at) => progress.end_using_keys(),
            () = work => {}
        }
    }
}

struct Mover<'a> {
    server: &'a Server,
    progress: &'a Progress,
    rules: &'a HashTags,
    /// The most keys of a transaction. It is halved after a failure, since the settings may allow fewer.
    keys_max: usize,
}

impl Mover<'_> {
    async fn move_all(&mut self) {
        let Server { replica, coordinator, .. } = self.server;
        while replica.syncing.count() > 0 {
            sleep(self.interval()).await;
        }
        let is_first = |slot| coordinator.best_eligible(slot, &[]) == Some(replica.number);
        let (own, others): (Vec<_>, Vec<_>) = OwnRecords::slots(replica).partition(|&slot| is_first(slot));
        for (slots, patience) in [(own, 0), (others, IDLE_LOOKS_MAX)] {
            let (mut records, mut found, mut looks_max) = (OwnRecords::of(replica, slots), Vec::new(), patience);
            while let Some(page) = records.next(|key| self.rules.is_misplaced(key)).await {
                found.extend(page.into_iter().filter(|record| self.is_left(record)));
                if found.len() >= MOVES_AT_ONCE * MOVE_KEYS_MAX {
                    self.finish(&mut found, &mut looks_max).await;
                }
            }
            self.finish(&mut found, &mut looks_max).await;
            if is_on(Mutation::OnlyFirstReplicaMoves) {
                return;
            }
        }
    }

    fn interval(&self) -> Duration {
        self.server.replica.config.request_timeout() / LOOKS_PER_TIMEOUT
    }

    /// Whether a key has a value here, or may get it back because its transaction is not decided.
    fn is_left(&self, RecordMeta { key, .. }: &RecordMeta) -> bool {
        let replica = &self.server.replica;
        replica
            .store
            .read_decided(Slot::of_key(key), key, replica.wall.now(), |lookup| lookup.live().is_some())
            .unwrap_or(true)
    }

    /// Moves these keys, unless others do so within so many looks. Once they have not, they are not waited for again.
    async fn finish(&mut self, records: &mut Vec<RecordMeta>, looks_max: &mut u32) {
        let mut idle_looks = 0;
        while !records.is_empty() && idle_looks < *looks_max {
            sleep(self.interval()).await;
            let before = records.len();
            records.retain(|record| self.is_left(record));
            idle_looks = if records.len() < before { 0 } else { idle_looks + 1 };
        }
        let mut warn_at = Instant::now() + self.server.replica.config.request_timeout();
        while !records.is_empty() {
            *looks_max = 0;
            let Err(error) = self.move_some(records).await else { continue };
            if warn_at <= Instant::now() {
                tracing::warn!(error = %error.escape_ascii(), "keys cannot move to their new hash tags yet");
                warn_at = Instant::now() + 10 * self.server.replica.config.request_timeout();
            }
            sleep(IDLE_LOOKS_MAX * self.interval()).await;
            records.retain(|record| self.is_left(record));
        }
    }

    /// Moves the last of these keys by a few transactions, and takes those out of the list that have moved.
    async fn move_some(&mut self, records: &mut Vec<RecordMeta>) -> Result<(), Bytes> {
        let mut parts = Vec::new();
        while parts.len() < MOVES_AT_ONCE && !records.is_empty() {
            let mut bytes = 0;
            let fitting = records
                .iter()
                .rev()
                .take(self.keys_max)
                .take_while(|record| {
                    bytes += record.key.len() + record.value_bytes;
                    bytes <= MOVE_BYTES_MAX
                })
                .count();
            parts.push(records.split_off(records.len() - fitting.max(1)));
            // Only one larger value is on its way at a time.
            if fitting == 0 {
                break;
            }
        }
        self.begin_using_keys().await;
        let outcomes = join_all(parts.iter().map(|part| boxed(self.move_together(part))).collect()).await;
        self.progress.end_using_keys();
        let mut outcome = Ok(());
        for (part, failure) in parts.into_iter().zip(outcomes).filter(|(_, outcome)| outcome.is_err()) {
            records.extend(part);
            outcome = failure;
        }
        self.keys_max = if outcome.is_ok() { MOVE_KEYS_MAX.min(self.keys_max + 1) } else { self.keys_max.div_ceil(2) };
        outcome
    }

    /// Keeps the rules from changing again, as a request does.
    async fn begin_using_keys(&self) {
        loop {
            self.progress.begin_using_keys(self.server.replica.wall.now());
            if self.server.node.membership.tags.hold() != Some(Hold::AllKeys) {
                return;
            }
            self.progress.end_using_keys();
            holding::wait(self.server, Some(Hold::AllKeys)).await;
        }
    }

    async fn move_together(&self, records: &[RecordMeta]) -> Result<(), Bytes> {
        let words = words_of(self.rules, records.iter().map(|record| &record.key));
        let slots: Vec<_> = words[2..].iter().step_by(2).map(|key| Slot::of_key(key)).collect();
        match updates::run(self.server, parse_update(words, Protocol::Resp2)?).await {
            UpdateResult::Done { reply, .. } if !crate::codec::is_error(&reply) => {
                // With R = 1, a replica that lacks the new key would say that it does not exist.
                self.server.coordinator.wait_for_updates(slots).await;
                Ok(())
            }
            failure => Err(failure.bytes().clone()),
        }
    }
}

/// The update that moves these keys.
fn words_of<'k>(rules: &HashTags, keys: impl Iterator<Item = &'k Bytes>) -> Vec<Bytes> {
    let pair = |key: &Bytes| {
        let mut pair = [key.clone(), key.clone()];
        rules.place(&mut pair[1]);
        pair
    };
    ["RRETAG".into()].into_iter().chain(keys.flat_map(pair)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::messages::golden::forwarded_words;

    #[test]
    fn a_move_keeps_its_golden_bytes() {
        assert_eq!(words_of(&"mail=k".parse().unwrap(), [&"k".into()].into_iter()), forwarded_words("retag"));
    }
}
