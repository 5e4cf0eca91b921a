//! One run of an update's function, and what it leaves.
//!
//! A script finds out about its keys while it runs. Where it may, it goes on with this node's own copies of the keys
//! that it was not given, so that one run discovers them all. Nothing rests on these copies until a quorum has confirmed
//! them in another run, or the only replica has compared their versions under its locks.

use std::pin::Pin;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::database::Database;
use ringkv_base::memory::growth::PendingGrowth;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::OwnedMessage;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Kind;
use ringkv_base::version::Version;
use ringkv_store::StoredRecord;

use super::executor::{ClusterReader, KeyListings, Reading, RunScope};
use crate::coordinator::update::recovery::decision::Decision;
use crate::coordinator::update::request::result::{CANNOT_LIST, KILLED};
use crate::coordinator::update::{Action, UpdateEngine, UpdateRef};
use crate::coordinator::{ConsistentHashingKvStore, ScanRange};
use crate::handler::{Change, Changes, CurrentValue, Interruption, UpdateContext};

impl UpdateEngine {
    /// The scope of a run without locks.
    pub(super) fn scope<'a>(&'a self, may_block: bool, listings: &'a KeyListings) -> RunScope<'a> {
        RunScope {
            node: &self.coordinator.node,
            replica: &self.replica,
            cluster: &*self.coordinator,
            locks: None,
            group: None,
            given: &[],
            follows_changes: false,
            may_block,
            listings,
            times: None,
            guesses: None,
        }
    }
}

impl ClusterReader for ConsistentHashingKvStore {
    fn has_complete_copies(&self) -> Pin<Box<dyn Future<Output = bool> + '_>> {
        Box::pin(async move { Self::has_complete_copies(self, &Slot::all().collect::<Vec<_>>()).await })
    }

    fn count_keys(&self, database: Database) -> Reading<'_, u64> {
        Box::pin(Self::count_keys(self, database))
    }

    fn walk<'a>(&'a self, range: ScanRange, visit: &'a mut dyn FnMut(&[u8]) -> bool) -> Reading<'a, ()> {
        Box::pin(Self::walk(self, range, visit))
    }

    fn kinds_of<'a>(&'a self, keys: &'a [Bytes]) -> Reading<'a, Vec<Option<Kind>>> {
        Box::pin(self.read_kinds(self.quorum(), keys))
    }
}

/// What a run leaves beside its reply: the fields of [`UpdateContext`] with the same names.
pub(super) struct RunResult {
    pub(in crate::coordinator::update) changes: Changes,
    pub(in crate::coordinator::update) more_keys: Vec<Bytes>,
    pub(super) peeked: Vec<Option<Version>>,
    pub(in crate::coordinator::update) messages: Vec<OwnedMessage>,
    pub(in crate::coordinator::update) interruption: Option<Interruption>,
    pub(super) pending_bytes: usize,
    pub(super) pending_growth: Option<PendingGrowth>,
}

impl From<UpdateContext<'_>> for RunResult {
    #[inline]
    fn from(
        UpdateContext { changes, more_keys, peeked, messages, interruption, pending_bytes, pending_growth, .. }: UpdateContext<'_>,
    ) -> Self {
        Self { changes, more_keys, peeked, messages, interruption, pending_bytes, pending_growth }
    }
}

impl RunResult {
    /// Whether the run has reached its end, if only with own copies of further keys.
    pub(in crate::coordinator::update) fn has_ended(&self) -> bool {
        self.interruption.is_none() && self.peeked.len() == self.more_keys.len()
    }

    pub(super) fn is_killed(&self) -> bool {
        self.interruption == Some(Interruption::Killed)
    }

    /// The error for the client if the run was dropped, and this node is not going to repeat it.
    pub(super) fn final_error(&self) -> Option<&'static str> {
        match self.interruption? {
            Interruption::Killed => Some(KILLED),
            Interruption::CannotList => Some(CANNOT_LIST),
            Interruption::TooSlow | Interruption::NeedsStore => None,
        }
    }

    pub(super) fn is_too_slow(&self) -> bool {
        self.interruption == Some(Interruption::TooSlow)
    }
}

impl UpdateEngine {
    /// Runs an update that is no series on these values of its keys, and appends its reply to `out`.
    #[inline]
    pub(super) fn run_on(
        &self,
        update: &UpdateRef<'_>,
        current: &[Option<CurrentValue<'_>>],
        scope: RunScope<'_>,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> RunResult {
        let mut context = UpdateContext::new(update.args, update.keys, current, now, update.protocol, out);
        (context.events, context.is_interruptible) =
            (self.coordinator.node.subscriptions.events.active(), !scope.may_block);
        context.memory = Some(&self.replica.working_memory);
        context.ignores_values = update.ignores_values;
        match update.action {
            Some(Action::Repair) => reply::ok(context.out),
            // Its proposal replaces this reply by what it finds in the ledgers.
            Some(Action::Decide(_)) => context.out.extend_from_slice(Decision::Unknown.into_result().bytes()),
            Some(Action::Settle) => settle(&mut context),
            action => self.executor.run(action, &mut context, Some(scope)),
        }
        context.into()
    }

    /// Runs on this node's own copies, which do not count as read. Also returns their versions.
    pub(super) fn run_on_copies(
        &self,
        update: &UpdateRef<'_>,
        scope: RunScope<'_>,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> (RunResult, Vec<Option<Version>>) {
        let records: Vec<_> =
            update.keys.iter().map(|key| scope.replica.store.peek(Slot::of_key(key), key, now)).collect();
        let current: Vec<_> = records.iter().map(|record| update.value_of(record.as_ref()?)).collect();
        let versions = records.iter().map(|record| record.as_ref().map(StoredRecord::version)).collect();
        (self.run_on(update, &current, scope, now, out), versions)
    }
}

/// Writes each key again as it is.
fn settle(context: &mut UpdateContext<'_>) {
    if is_on(Mutation::SettlingOnlyReads) {
        return;
    }
    for (key, current) in context.current.iter().enumerate() {
        context.changes.push((key, current.map_or(Change::Delete, |current| Change::Expire(current.expires_at))));
    }
}
