//! Moves the values of this node's *misplaced* keys to the keys that the rules in force give their names.
//!
//! This file finds the keys, and decides when it is this node's turn; `steps.rs` moves them. A node begins with the slots of which it is
//! the first replica. Then it goes through the others, and moves what the replicas before it have left.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::timeouts::EXTENDED_TIMEOUTS_MAX;
use ringkv_cluster::node::membership::{Hold, MOVE_KEYS_MAX, MOVES_AT_ONCE, MoveProgress, OwnRecords, Proposer};
use ringkv_store::RecordMeta;
use tokio::time::{Instant, sleep};

use super::pace::Pace;
use super::{holding, steps};
use crate::admin::client::progress::Progress;
use crate::server::Server;

/// A node looks so often in each `request_timeout` whether the others have moved their keys.
const LOOKS_PER_TIMEOUT: u32 = 100;
/// After so many looks in vain, it asks them whether they are still at work.
const IDLE_LOOKS_MAX: u32 = 25;
/// It takes over from nodes that are at work only if none of them has got on for so many `request_timeout`s.
const STUCK_TIMEOUTS: u32 = 4;

/// Goes through the store after each switch and start of a cluster whose rules have changed, until the future is dropped.
pub(super) async fn run(server: &Server, progress: &Progress) {
    let (replica, membership) = (&server.replica, &server.node.membership);
    membership.until(|state| state.settings.tag_changes.is_some()).await;
    loop {
        let state = membership.state();
        server.clients.blocked.signal_misplaced(&state.settings.hash_tags);
        let work = async {
            let mut mover = Mover {
                server,
                progress,
                rules: &state.settings.hash_tags,
                switched_at: state.switched_at,
                done: MoveProgress::default(),
                pace: Pace::new(),
            };
            mover.move_all().await;
            // Once the change has ended, no request would wait for a former key that a power cut brings back.
            // The disk's thread logs its errors, and pauses between its attempts.
            while state.former_tags.is_some()
                && !is_on(Mutation::MovesEndBeforeSync)
                && server.node.persistence.make_durable().await.is_err()
            {}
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
    switched_at: u64,
    /// What the other nodes are told.
    done: MoveProgress,
    pace: Pace,
}

impl Mover<'_> {
    async fn move_all(&mut self) {
        let replica = &self.server.replica;
        while replica.syncing.count() > 0 {
            sleep(self.interval()).await;
        }
        let passes = if is_on(Mutation::OnlyFirstReplicaMoves) { 1 } else { replica.topology.quorum.replicas.into() };
        for pass in 0..passes {
            self.move_in(pass).await;
            self.done.passes = self.done.passes.max(pass + 1);
            self.note_step();
        }
    }

    /// Goes through the slots among whose replicas this node has this place.
    async fn move_in(&mut self, pass: usize) {
        let replica = &self.server.replica;
        let is_own = |&slot: &Slot| replica.topology.replicas(slot).as_slice().get(pass) == Some(&replica.number);
        let mut records = OwnRecords::of(replica, Slot::all().filter(is_own).collect());
        let mut found = Vec::new();
        let mut has_turn = pass == 0;
        loop {
            let page = records.next(|key| self.rules.is_misplaced(key)).await;
            let is_last = page.is_none();
            found.extend(page.into_iter().flatten().filter(|record| self.is_left(record)));
            self.note_step();
            if is_last || found.len() >= MOVES_AT_ONCE * MOVE_KEYS_MAX {
                has_turn = has_turn || self.await_turn(&mut found, pass).await;
                self.move_each(&mut found).await;
            }
            if is_last {
                return;
            }
        }
    }

    fn note_step(&mut self) {
        self.done.steps += 1;
        self.server.node.membership.tags.note_progress(self.switched_at, self.done);
    }

    fn interval(&self) -> Duration {
        self.server.replica.config.request_timeout() / LOOKS_PER_TIMEOUT
    }

    /// Whether a key has a value here, or may get it back because its transaction is not decided.
    fn is_left(&self, RecordMeta { key, .. }: &RecordMeta) -> bool {
        let replica = &self.server.replica;
        replica
            .store
            .read_decided(Slot::of_key(key), key, false, replica.wall.now(), |lookup| lookup.live().is_some())
            .unwrap_or(true)
    }

    /// Takes the keys out of the list that other nodes move. Returns whether some are left, for which it is this node's turn.
    async fn await_turn(&self, records: &mut Vec<RecordMeta>, pass: usize) -> bool {
        let Server { node, coordinator, replica, .. } = self.server;
        let proposer = Proposer { node, peers: &*coordinator.peers };
        let mut most_steps = 0;
        let mut progress_at = Instant::now();
        loop {
            self.follow_others(records).await;
            if records.is_empty() {
                return false;
            }
            match proposer.steps_before(pass).await {
                _ if is_on(Mutation::SlowMoverIsOvertaken) => return true,
                Some(steps) if steps > most_steps => {
                    most_steps = steps;
                    progress_at = Instant::now();
                }
                Some(_) if progress_at.elapsed() < replica.config.request_timeout() * STUCK_TIMEOUTS => {}
                Some(_) | None => return true,
            }
        }
    }

    /// Takes keys out of the list for as long as others move them briskly.
    async fn follow_others(&self, records: &mut Vec<RecordMeta>) {
        let mut idle_looks = 0;
        while !records.is_empty() && idle_looks < IDLE_LOOKS_MAX {
            sleep(self.interval()).await;
            let before = records.len();
            records.retain(|record| self.is_left(record));
            idle_looks = if records.len() < before { 0 } else { idle_looks + 1 };
        }
    }

    /// Moves all these keys, however many attempts that takes.
    async fn move_each(&mut self, records: &mut Vec<RecordMeta>) {
        let mut warn_at = Instant::now() + self.server.replica.config.request_timeout();
        while !records.is_empty() {
            let before = records.len();
            let outcome = self.move_some(records).await;
            if records.len() < before {
                self.note_step();
            }
            let Err(error) = outcome else { continue };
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
        let parts = self.take_parts(records);
        self.begin_using_keys().await;
        let began = Instant::now();
        let copies = steps::copy_parts(self.server, self.rules, parts).await;
        match copies.error {
            None => self.pace.note_success(began.elapsed(), self.server.replica.config.request_timeout()),
            Some(_) => self.pace.note_failure(),
        }
        let outcome = steps::delete_former_keys(self.server, self.rules, &copies).await;
        self.progress.end_using_keys();
        records.extend(copies.failed);
        if outcome.is_err() {
            records.extend(copies.done);
        }
        copies.error.map_or(outcome, Err)
    }

    /// Takes the keys of the next transactions from the end of the list.
    fn take_parts(&self, records: &mut Vec<RecordMeta>) -> Vec<Vec<RecordMeta>> {
        let bytes_max = self.server.node.memory.move_bytes_max();
        let mut parts = Vec::new();
        while parts.len() < MOVES_AT_ONCE && !records.is_empty() {
            let mut keys = 0;
            let mut bytes = 0;
            let fits = |record: &&RecordMeta| {
                keys += 2;
                bytes += record.key.len() + record.value_bytes;
                bytes <= bytes_max && self.server.coordinator.is_within_transaction_limits(keys, bytes)
            };
            let fitting = records.iter().rev().take(self.pace.keys()).take_while(fits).count();
            parts.push(records.split_off(records.len() - fitting.max(1)));
            // Only one larger value is on its way at a time.
            if fitting == 0 {
                break;
            }
        }
        parts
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
}
