//! The one interface by which the engine reaches the commands, and what a run of one may use of its node and of the cluster.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::database::Database;
use ringkv_base::ring::{ScanPosition, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::value::Kind;
use ringkv_base::version::Version;
use ringkv_store::{LockingReader, StoredRecord};

use super::guesses::Guesses;
use super::time_readings::TimeReadings;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::request::{Action, Keys, Traits};
use crate::coordinator::update::transaction::commit_record::base_lasts;
use crate::coordinator::{QuorumError, ScanRange};
use crate::handler::{CurrentValue, UpdateContext};
use crate::node::Node;
use crate::replica::Replica;

/// Knows the commands, which the engine does not.
pub trait Executor: Send + Sync {
    /// The keys that a command, a query, a script or a transaction names, and its traits.
    ///
    /// # Errors
    /// The text of the error for the client, if it is no update.
    fn describe(&self, action: &Action) -> Result<(Keys, Traits), String>;

    /// Runs one of these, or without an `action` the command in the `context`: fills in its changes and appends one reply. It
    /// may be called several times for one update, and only the last call counts. It gets no `scope` if it uses nothing but
    /// its keys.
    fn run(&self, action: Option<&Action>, context: &mut UpdateContext<'_>, scope: Option<RunScope<'_>>);
}

/// A read of the cluster that is under way.
pub(crate) type Reading<'a, T> = Pin<Box<dyn Future<Output = Result<T, QuorumError>> + 'a>>;

/// Reads keys wherever they are kept, with the configured quorum.
pub trait ClusterReader: Sync {
    /// Whether this node keeps all keys, and has all writes that were acknowledged so far.
    fn has_complete_copies(&self) -> Pin<Box<dyn Future<Output = bool> + '_>>;

    /// Counts the keys of a database.
    fn count_keys(&self, database: Database) -> Reading<'_, u64>;

    /// Shows `visit` the keys of a range, until it returns false.
    fn walk<'a>(&'a self, range: ScanRange, visit: &'a mut dyn FnMut(&[u8]) -> bool) -> Reading<'a, ()>;

    /// The kinds of the values of these keys; `None` for one that does not exist.
    fn kinds_of<'a>(&'a self, keys: &'a [Bytes]) -> Reading<'a, Vec<Option<Kind>>>;
}

/// The keys of the group in which an update runs, as the updates before it have left them.
pub trait GroupKeys {
    /// A key, if the group has it.
    fn get(&self, key: &[u8]) -> Option<&dyn GroupKey>;

    /// The key at a position.
    fn at(&self, position: usize) -> &dyn GroupKey;

    /// How many keys it has.
    fn count(&self) -> usize;
}

/// One of them.
pub trait GroupKey {
    /// Its name.
    fn name(&self) -> &Bytes;

    /// Its value, if it has one at that time.
    fn current(&self, now: UnixMs) -> Option<CurrentValue<'_>>;

    /// The version of that value.
    fn live_version(&self, now: UnixMs) -> Option<Version>;

    /// The record of that value, if it is a cold one.
    fn cold_record(&self, now: UnixMs) -> Option<&StoredRecord>;

    /// The version of its record or flush marker, even if it has no value. `None` if the group has changed it.
    fn stored_version(&self) -> Option<Version>;
}

/// The node on which an update runs, and what it may do there.
#[derive(Clone, Copy)]
pub struct RunScope<'a> {
    /// The node.
    pub node: &'a Node,
    /// Its replica.
    pub replica: &'a Replica,
    /// The keys of all nodes, for a run that may block.
    pub cluster: &'a dyn ClusterReader,
    /// Set while slots are locked. Then the store must be used in no other way.
    pub locks: Option<&'a dyn LockingReader>,
    /// Set in a group. Its keys count in place of the store's.
    pub group: Option<&'a dyn GroupKeys>,
    /// The positions of keys in that group. A slow script or transaction is given these in place of [`UpdateContext::keys`] and
    /// [`UpdateContext::current`], which take 88 bytes for each key.
    pub given: &'a [usize],
    /// Whether updates before it have made changes that the store does not show yet.
    pub follows_changes: bool,
    /// Whether the thread serves no clients, so that the run may take long.
    pub may_block: bool,
    /// What earlier runs of the same update have listed.
    pub listings: &'a KeyListings,
    /// Set where a run may have to get the same times as the one before.
    pub times: Option<&'a TimeReadings>,
    /// Set for a slow script whose keys have replicas.
    pub guesses: Option<&'a Guesses<'a>>,
}

impl<'a> RunScope<'a> {
    /// The key that stands at this place in [`Self::given`].
    #[must_use]
    #[inline]
    pub fn given_key(&self, place: usize) -> Option<&'a dyn GroupKey> {
        let position = *self.given.get(place)?;
        Some(self.group?.at(position))
    }

    /// Whether an update of keys in these slots need not send a value of so many bytes that one of them gets from another.
    pub fn may_send_reference(&self, slots: impl Iterator<Item = Slot> + Clone, bytes: usize) -> bool {
        let replica = self.replica;
        if replica.topology.is_unreplicated() {
            return true;
        }
        replica.is_large_value(bytes) && ClusterView::of(replica).allows_references(slots)
    }

    /// Whether edits of values with so many bytes can be written without having all their values in memory at once.
    #[must_use]
    pub fn may_write_edits(&self, bytes: usize) -> bool {
        let replica = self.replica;
        let writes_in_parts = replica.topology.is_unreplicated() || ClusterView::of(replica).allows_commit_records();
        writes_in_parts && replica.store.cold().has_disk_room_for(bytes)
    }

    /// Whether a delta may stand for a value with this expiry that is made from the cold record `base`.
    #[must_use]
    pub fn may_record_delta(&self, base: &StoredRecord, expires_at: Option<UnixMs>, now: UnixMs) -> bool {
        self.replica.topology.is_unreplicated() || base_lasts(base.value_bytes(), base.expires_at(), expires_at, now)
    }
}

/// The results of an update's KEYS, SCAN and DBSIZE, by database and words. All its runs get the same ones; otherwise
/// an update that uses each listed key would never have them all while other clients add keys.
pub(crate) type KeyListings = Mutex<BTreeMap<(Database, Vec<Vec<u8>>), Arc<KeyListing>>>;

/// Keys of consecutive slots.
#[derive(Default)]
pub struct KeyListing {
    /// The keys that match, each with whether it has the wanted type.
    pub keys: Vec<(Bytes, bool)>,
    /// How many keys were counted or looked at.
    pub count: usize,
    /// The first position that is not included; `None` if it covers the rest of its range.
    pub next: Option<ScanPosition>,
}
