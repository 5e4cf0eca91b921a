//! One run of an update's function, and what it leaves.
//!
//! A script finds out about its keys while it runs. Where it may, it goes on with this node's own copies of the keys
//! that it was not given, so that one run discovers them all. Nothing rests on these copies until a quorum has confirmed
//! them in another run, or the only replica has compared their versions under its locks.

use bytes::Bytes;
use smallvec::SmallVec;

use super::scope::{ClusterReader, KeyListings, Reading, RunScope};
use super::{UpdateCommand, UpdateRef};
use crate::codec::reply;
use crate::coordinator::{ConsistentHashingKvStore, ScanRange};
use crate::database::Database;
use crate::handler::{Change, Changes, CurrentValue, Interruption, UpdateContext};
use crate::peer::Release;
use crate::pubsub::OwnedMessage;
use crate::replica::Replica;
use crate::ring::Slot;
use crate::store::StoredRecord;
use crate::time::UnixMs;
use crate::value::{Kind, Value};
use crate::version::Version;

/// The first word of an *open* update: one that may use keys that it does not name.
pub const OPEN_UPDATE: &[u8] = b"ROPEN";

impl<'a> RunScope<'a> {
    /// The scope of a run without locks.
    pub(super) fn new(coordinator: &'a ConsistentHashingKvStore, may_block: bool, listings: &'a KeyListings) -> Self {
        let ConsistentHashingKvStore { node, replica, node_commands, .. } = coordinator;
        Self { node, replica, cluster: coordinator, node_commands, locks: None, may_block, listings, times: None }
    }
}

impl ClusterReader for ConsistentHashingKvStore {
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
    pub(super) changes: Changes,
    pub(super) more_keys: Vec<Bytes>,
    pub(super) peeked: Vec<Option<Version>>,
    pub(super) messages: Vec<OwnedMessage>,
    pub(super) interruption: Option<Interruption>,
}

impl RunResult {
    /// Whether the run has reached its end, if only with own copies of further keys.
    pub(super) fn has_ended(&self) -> bool {
        self.interruption.is_none() && self.peeked.len() == self.more_keys.len()
    }

    pub(super) fn is_too_slow(&self) -> bool {
        self.interruption == Some(Interruption::TooSlow)
    }
}

impl UpdateRef<'_> {
    /// Calls the function. Changes that some node could not store become an error.
    #[inline]
    pub(super) fn run(
        &self,
        current: &[Option<CurrentValue<'_>>],
        scope: RunScope<'_>,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> RunResult {
        let reply_at = out.len();
        let mut context = UpdateContext::new(self.args, self.keys, current, now, self.protocol, out);
        (context.events, context.is_interruptible) = (scope.node.subscriptions.events.active(), !scope.may_block);
        (self.update_fn)(&mut context, Some(scope));
        if let Err(refusal) = check_storable(scope.replica, &context) {
            context.changes.clear();
            context.messages.clear();
            context.out.truncate(reply_at);
            reply::error(context.out, &refusal);
        }
        let UpdateContext { changes, more_keys, peeked, messages, interruption, .. } = context;
        RunResult { changes, more_keys, peeked, messages, interruption }
    }

    /// Runs on this node's own copies, which do not count as read. Also returns their versions.
    pub(super) fn run_on_copies(
        &self,
        scope: RunScope<'_>,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> (RunResult, Vec<Option<Version>>) {
        let records: Vec<_> =
            self.keys.iter().map(|key| scope.replica.store.peek(Slot::of_key(key), key, now)).collect();
        let current: Vec<_> = records.iter().map(|record| CurrentValue::of(record.as_ref()?)).collect();
        let versions = records.iter().map(|record| record.as_ref().map(StoredRecord::version)).collect();
        (self.run(&current, scope, now, out), versions)
    }
}

impl UpdateCommand {
    /// Calls `act` with the borrowed form of this update.
    pub fn with_ref<T>(&self, act: impl FnOnce(&UpdateRef<'_>) -> T) -> T {
        let keys: SmallVec<[&[u8]; 4]> = self.keys.iter().map(|key| &**key).collect();
        let args: SmallVec<[&[u8]; 8]> = self.args.iter().map(|word| &**word).collect();
        let Self { slot, protocol, update_fn, .. } = *self;
        act(&UpdateRef { slot, keys: &keys, args: &args, protocol, update_fn })
    }

    /// Whether its keys may be written one by one if they are too many for a transaction. The first release did that, with
    /// any number of keys.
    pub(super) fn may_be_divided(&self) -> bool {
        let is_named = |name: &[u8]| self.args.first().is_some_and(|word| word.eq_ignore_ascii_case(name));
        (is_named(b"MSETNX") || is_named(b"BITOP")) && self.slots().len() == 1
    }

    pub(super) fn is_open(&self) -> bool {
        self.args.first().is_some_and(|name| name == OPEN_UPDATE)
    }
}

/// Checks that all nodes of the cluster can store the changes; otherwise returns the client's error.
fn check_storable(replica: &Replica, context: &UpdateContext<'_>) -> Result<(), String> {
    for (position, change) in &context.changes {
        if let Change::Put { value: Value::Flat(_) | Value::Tree(_), .. } = change {
            replica.require(Release::Second, "collections")?;
        }
        replica.use_database(Database::of(context.key(*position)))?;
    }
    Ok(())
}
