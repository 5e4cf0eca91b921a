//! What holds for all commands of a batch. It is looked up once, so that no command has to.

use ringkv_base::time::UnixMs;
use ringkv_cluster::node::membership::Hold;

use crate::admin::client::state::SessionState;
use crate::server::Server;

/// Which commands of a pipeline take effect in the order in which they were sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum PipelineOrder {
    /// Commands keep their order if they have a key in common. A cluster has this order if its quorums allow no
    /// transaction across nodes. A single node needs no stricter rule, since it runs each command during dispatch.
    #[default]
    ByKey,
    /// All commands keep their order.
    Total,
}

/// The state of the node and the connection at the beginning of a batch.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Conditions {
    /// Whether each command has to be checked, because the node refuses some commands or publishes keyspace events.
    pub(crate) checks_each_command: bool,
    /// Whether the plain writes of some slots have to be updates, because they have just met other writes.
    pub(crate) has_contended_slots: bool,
    /// Whether clients of any node may be blocked, so that a command could overtake them.
    pub(crate) has_blocked_clients: bool,
    /// Which commands of the batch keep their order.
    pub(crate) order: PipelineOrder,
    /// Whether the batch's reads see every acknowledged write and show one moment, as with the default R. Such a batch
    /// never has both reads and plain writes among its operations.
    pub reads_strictly: bool,
    /// Whether the reply of the batch becomes an element of the reply to EXEC, among which no message may stand.
    pub(crate) is_within_exec: bool,
    /// How many decoded requests were waiting when the batch began. More than one means a pipeline, whose SETs become
    /// updates to keep their order.
    pub requests_left: usize,
    /// The requests that have to wait while the rules for hash tags change. It is `None` if no change is under way.
    pub change_of_rules: Option<Hold>,
}

impl Conditions {
    /// Looks up the conditions of a batch that begins `now`.
    #[inline]
    pub(super) fn look_up(&mut self, server: &Server, state: &SessionState, now: UnixMs) {
        let Server { node, coordinator, runtime_config, .. } = server;
        self.follow_quorums(server, state);
        self.checks_each_command = node.refuses_writes()
            | node.history.is_kept_out()
            | node.subscriptions.events.active().is_some()
            | runtime_config.restore_lock.is_held()
            | state.restore_lease.is_some();
        self.has_contended_slots = coordinator.contended_slots.has_any(now);
        self.has_blocked_clients = server.clients.blocked.are_any_in_cluster() && state.peer.is_none();
    }

    /// Looks up how the commands of a connection are ordered and read. That changes with its quorums.
    #[inline]
    pub(crate) fn follow_quorums(&mut self, server: &Server, state: &SessionState) {
        let topology = &server.replica.topology;
        if topology.is_unreplicated() {
            return;
        }
        // After a change, a single node serves its clients as a cluster does. They still expect the order of one Redis.
        let is_single = state.quorum.replicas == 1 && topology.is_fully_replicated();
        let has_transactions = is_single || topology.quorum.keeps_ledgers();
        self.order = if has_transactions { PipelineOrder::Total } else { PipelineOrder::ByKey };
        self.reads_strictly = is_single || state.is_strict();
    }
}
