//! Scripts that only read need no place in the queues of their keys, where each would wait for the one before.
//!
//! The client's node runs such a script on its own copies, and then reads the keys that it has used, as of one moment. If they have other
//! versions, it runs once more on what was read. Only if that does not do, the script is proposed, so writers cannot starve it.
//!
//! A script that may write is tried in the same way if its recent calls have written nothing. It is proposed if this run writes or publishes.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::util::task::BoxedFuture;
use ringkv_store::{StoredRecord, detached_record};

use super::script_history::ScriptHistory;
use crate::coordinator::update::{Action, ScriptMode, Update, UpdateEngine};
use crate::coordinator::{Operation, OperationKind, Outcome, StrictReads};
use crate::node::Unloaded;

/// So many keys that are read count as one that is proposed.
const READS_PER_OPEN_KEY: usize = 8;

fn is_read_only(update: &Update) -> bool {
    matches!(&update.action, Action::Script(call) if call.mode == ScriptMode::ReadOnly)
}

impl UpdateEngine {
    /// Whether [`Self::read_by_script`] may be tried for a script that cannot write. One of other nodes' keys is better sent to them.
    #[inline]
    pub fn only_reads(&self, update: &Update) -> bool {
        is_read_only(update) && self.has_strict_reads(update) && (update.is_open() || self.keeps_keys_of(update))
    }

    /// The recent calls of a script that may write, if [`Self::read_by_script`] may be tried for it.
    #[inline]
    pub fn history_of(&self, update: &Update) -> Option<ScriptHistory<'_>> {
        let Action::Script(call) = &update.action else { return None };
        let is_eligible = !is_read_only(update)
            && self.coordinator.quorum().replicas > 1
            && self.has_strict_reads(update)
            && self.keeps_keys_of(update);
        is_eligible.then(|| self.script_histories.of(call, &update.keys[0]))
    }

    /// Whether it names keys, and a read of them sees all updates that have ended.
    fn has_strict_reads(&self, update: &Update) -> bool {
        let quorum = self.coordinator.quorum();
        !update.keys.is_empty() && quorum.after_updates(quorum).is_strict(quorum)
    }

    fn keeps_keys_of(&self, update: &Update) -> bool {
        self.replica.topology.is_fully_replicated() && self.coordinator.is_replica(update.slot)
            || update.slots().into_iter().all(|slot| self.coordinator.is_replica(slot))
    }

    /// The reply to such a script, unless it has to be proposed.
    pub fn read_by_script<'a>(self: &'a Arc<Self>, update: &'a Update) -> BoxedFuture<'a, Option<Bytes>> {
        Box::pin(async move {
            let may_write = !is_read_only(update);
            let Self { coordinator, replica, .. } = &**self;
            let now = replica.wall.now();
            // Its proposer reads them one after the other.
            if Unloaded::of(&replica.store, &mut update.keys.iter().map(|key| &key[..]), now).are_many() {
                return None;
            }
            let mut update = update.clone();
            let mut records: Vec<_> =
                update.keys.iter().map(|key| replica.likely_record(Slot::of_key(key), key, now)).collect();
            // A script could run for ever on a wrong guess about a key that it names.
            let mut may_be_slow = self.keeps_keys_of(&update);
            let mut are_read = false;
            for reads_left in (0..=2).rev() {
                let (run, reply) = self
                    .run_unqueued(&update, &records, now, |run| run.is_too_slow() && may_be_slow && !may_write)
                    .await;
                let has_ended = run.has_ended() && run.messages.is_empty();
                if may_write && !(has_ended && run.changes.is_empty()) {
                    break;
                }
                if run.is_killed() || has_ended && are_read && run.more_keys.is_empty() {
                    return Some(reply);
                }
                // A read would load all these values at once, while a prepare leaves them where they are.
                if run.more_keys.iter().any(|key| replica.store.is_unloaded(key, now)) {
                    break;
                }
                update.keys.extend(run.more_keys);
                if reads_left == 0 || !coordinator.is_within_transaction_limits(update.keys.len(), 0) {
                    break;
                }
                let version_of = |record: &Option<StoredRecord>| record.as_ref().map(StoredRecord::version);
                let assumed: Vec<_> = records.iter().map(version_of).chain(run.peeked).collect();
                records = self.read_at_one_moment(&update.keys).await?;
                if has_ended && records.iter().map(version_of).eq(assumed) {
                    return Some(reply);
                }
                // After an update, its client's reads of this node's copies must not go back behind what it has seen.
                let own_version = |key: &Bytes| version_of(&replica.store.peek(Slot::of_key(key), key, now));
                if may_write && !records.iter().map(version_of).eq(update.keys.iter().map(own_version)) {
                    break;
                }
                (are_read, may_be_slow) = (true, true);
            }
            None
        })
    }

    /// The live records of these keys. `None` if one changes meanwhile, cannot be read, or is too large to be sent here.
    async fn read_at_one_moment(&self, keys: &[Bytes]) -> Option<Vec<Option<StoredRecord>>> {
        let _ticket = self.open_keys.enter_with(keys.len() / READS_PER_OPEN_KEY).await;
        let read = |key: &Bytes| Operation { slot: Slot::of_key(key), key: key.clone(), kind: OperationKind::Read };
        let reads: Vec<_> = keys.iter().map(read).collect();
        let (quorum, now) = (self.coordinator.quorum(), self.replica.wall.now());
        let mut strict = StrictReads::new(&self.coordinator, quorum.after_updates(quorum), &reads);
        let outcomes = strict.read(true, now).await;
        let record = |(Operation { slot, key, .. }, outcome): (&Operation, &Outcome)| {
            let Outcome::Read(found) = outcome else { return None };
            let Some((found, Some(value))) = found.as_ref().map(|found| (found, &found.value)) else {
                return Some(None);
            };
            let value = value.whole().cloned().or_else(|| self.replica.known_value(*slot, key, found.version))?;
            Some(Some(detached_record(Record::new(key, Some(&value), found.expires_at), found.version, now)))
        };
        let records = reads.iter().zip(&outcomes).map(record).collect::<Option<_>>()?;
        strict.first_change(&outcomes).await.is_none().then_some(records)
    }
}
