//! One node without its clients: its replica, and the parts that work around it.
//!
//! Each part is a type of its own, which knows the [`Replica`] and none of the other parts. Work that needs several of
//! them, such as a handshake, a repair or a change of the members, takes the [`Node`].

pub mod addresses;
mod handshake;
pub mod history;
pub mod janitor;
pub mod membership;
mod memory;
pub mod pace;
mod password_change;
mod persistence;
mod removals;
pub mod repair;
mod serve;
pub mod shared_table;
mod steps;

use std::sync::Arc;

use ringkv_base::config::DiskConfig;
use ringkv_base::memory::working::Room;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::Subscriptions;
use ringkv_base::topology::TopologyFile;
use ringkv_base::util::threads::Threads;
use tokio::time::Instant;

use crate::disk::{Directory, Disk, NodeState, OpenError, Writer};
use crate::replica::{IntactLog, Replica};

pub(crate) use addresses::Addresses;
pub(crate) use history::NodeHistory;
pub(crate) use membership::Membership;
pub use memory::{
    IndexCharge, IndexStage, Loaded, LongWrite, Unloaded, memory_limit_of_machine, resident_memory, run_cooling,
};
pub use memory::{Limits, Memory};
use pace::Pace;
use password_change::PasswordChange;
pub use password_change::SecretFileError;
pub(crate) use persistence::DISK_UNWELL;
pub use persistence::DiskThread;
pub use persistence::LogReports;
pub(crate) use persistence::Persistence;
pub use removals::Removals;
pub(crate) use removals::requests_of;
pub(crate) use repair::Repairs;
use repair::large_values::LargeValues;
pub use repair::{PeerAgreement, SyncProgress};
pub use serve::Unanswered;

/// The parts of a node that its coordinator, its links and its background work share.
pub struct Node {
    /// Its copy of the keys.
    pub replica: Arc<Replica>,
    /// What its clients are subscribed to.
    pub subscriptions: Subscriptions,
    /// The limit of its memory.
    pub memory: Memory,
    /// Its files, and how far the logs of its peers have come.
    pub persistence: Persistence,
    /// The epochs that the topology follows from.
    pub membership: Membership,
    /// Where it and the other members are.
    pub addresses: Addresses,
    /// Which cluster its data belong to.
    pub history: NodeHistory,
    /// How far it agrees with the other replicas.
    pub repairs: Repairs,
    /// The threads that share its links and rounds.
    pub threads: Arc<Threads>,
    /// The large values that it fetches, and those that peers fetch from it.
    pub(crate) large_values: LargeValues,
    /// How late it is, beside the others.
    pub pace: Pace,
    /// Which members have a new password, where that is the secret.
    pub password_change: PasswordChange,
}

impl Node {
    /// A node without a directory, in the cluster that cluster.toml describes.
    #[must_use]
    pub fn new(replica: Replica) -> Self {
        Self::around(replica, None)
    }

    /// A node that goes on from the epoch that it has `saved`, if any, and from what its `directory` holds. The caller
    /// has to call [`Self::write_to_disk`] with the writer every few milliseconds.
    ///
    /// # Errors
    /// If the directory must not or cannot be used. A disk that is full is no error: the node counts for no write.
    pub fn restore(
        mut replica: Replica,
        saved: Option<TopologyFile>,
        directory: Option<(Box<dyn Directory>, DiskConfig)>,
        maxmemory: u64,
    ) -> Result<(Self, Option<Writer>), OpenError> {
        if let Some(saved) = &saved {
            membership::restore_topology(&replica, saved);
        }
        let key_limit = Memory::key_share(maxmemory);
        let mut writer = directory.map(|(directory, config)| replica.load(directory, config, key_limit)).transpose()?;
        let node = Self::around(replica, writer.as_ref().map(|writer| Arc::clone(writer.disk())));
        node.membership.change_exclusions(|exclusions| exclusions.note_applied(&node.persistence.loaded_horizons()));
        if let Some(saved) = saved {
            node.membership.restore(saved.state);
        }
        if let Some(writer) = &mut writer {
            writer.start(&node.state_for_disk());
        }
        Ok((node, writer))
    }

    fn around(replica: Replica, disk: Option<Arc<Disk>>) -> Self {
        let replica = Arc::new(replica);
        Self {
            subscriptions: Subscriptions::default(),
            memory: Memory::new(Arc::clone(&replica)),
            history: NodeHistory::new(Arc::clone(&replica), disk.as_deref()),
            persistence: Persistence::new(Arc::clone(&replica), disk),
            membership: Membership::new(Arc::clone(&replica)),
            addresses: Addresses::new(Arc::clone(&replica)),
            repairs: Repairs::new(Arc::clone(&replica)),
            threads: Arc::default(),
            large_values: LargeValues::new(Arc::clone(&replica)),
            pace: Pace::new(Arc::clone(&replica)),
            password_change: PasswordChange::new(Arc::clone(&replica)),
            replica,
        }
    }

    /// Whether some writes of clients may have to be refused at present. Sessions ask once for each batch, which
    /// also begins an eviction or a report of an overflow that is due.
    #[inline]
    pub fn refuses_writes(&self) -> bool {
        self.memory.act_at_limit();
        self.persistence.is_any_disk_unwell() || self.memory.is_under_pressure()
    }

    /// Has requests reserve their working memory within the limits of this node.
    pub fn limit_working_memory(self: &Arc<Self>) {
        let room_of = |node: Arc<Self>| {
            let is_replicated = !node.replica.topology.is_unreplicated();
            let copies = if is_replicated { 2 } else { usize::from(node.persistence.disk().is_some()) };
            let room = node.memory.room();
            // The other members compute results at the same time, and this node sees them only when it has to store them.
            let pending_growth_max = room.pending_growth_max / node.replica.topology.members().len().max(1);
            Room { pending_growth_max, copies, ..room }
        };
        let node = Arc::downgrade(self);
        self.replica.store.observers().tracking.count_in(&self.replica.working_memory);
        self.replica.working_memory.limit_by(move || node.upgrade().map_or(Room::UNLIMITED, room_of));
    }

    /// Lets the writer do what is due. It blocks. Returns whether there is more to do at once.
    pub fn write_to_disk(&self, writer: &mut Writer) -> bool {
        IntactLog(&self.replica).update_voucher();
        writer.step(&self.state_for_disk())
    }

    /// Syncs the log, or writes a snapshot in its place, when nothing changes any more. It blocks.
    ///
    /// # Errors
    /// Why the snapshot could not be written.
    pub fn close_disk(&self, mut writer: Writer) -> Result<(), String> {
        IntactLog(&self.replica).set_last_voucher();
        writer.stop(&self.state_for_disk())
    }

    fn state_for_disk(&self) -> NodeState<'_> {
        let replica = &self.replica;
        NodeState {
            store: &replica.store,
            incarnation: replica.incarnation(),
            is_in_sync: !replica.syncing.has_forgotten_any() || is_on(Mutation::SyncingLogsPosition),
            origin: self.history.origin(),
            now: replica.wall.now(),
            instant: Instant::now(),
        }
    }
}
