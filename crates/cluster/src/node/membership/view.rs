//! What one process knows of the epochs, and the plain rules for whether it may serve, and whom.
//!
//! A switch needs a pause of all registered processes, and only processes with the current placement are registered. So
//! a registered process has that placement or is paused. Any other one may have missed a pause: it does nothing while a
//! change is under way, and afterwards only with the same placement.

use std::sync::Arc;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{Acceptor, ClusterState};
use ringkv_base::util::vec_map::VecMap;
use tokio::time::Instant;

use super::speed::Speed;
use super::stage::Stage;
use super::tags::state::Hold;

/// A node and its incarnation.
type Process = (NodeNumber, u64);

/// What the latest process of a peer has installed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct PeerEpoch {
    pub(super) incarnation: u64,
    pub(super) epoch: u64,
    pub(super) switched_at: u64,
}

pub(super) struct View {
    /// The installed epoch.
    pub(super) state: Arc<ClusterState>,
    /// A later one, which is decided and waits to be installed.
    pub(super) offered: Option<Arc<ClusterState>>,
    pub(super) peers: VecMap<NodeNumber, PeerEpoch>,
    /// This process's vote on the next epoch.
    pub(super) acceptor: Acceptor,
    /// Since when it has been paused for a switch. Only the next epoch ends that.
    pub(super) paused_at: Option<Instant>,
    /// The same for the requests of its clients, which are held first if the rules for hash tags change.
    pub(super) held_at: Option<Instant>,
    /// Whether all registered processes are drained, so that the last writes can be copied.
    pub(super) is_finishing: bool,
    /// Whether it stays paused until its peers have installed the same epoch.
    pub(super) is_announcing: bool,
    /// How far it has come with its copies.
    pub(super) stage: Stage,
    pub(super) speed: Option<Speed>,
    /// The change for which it has cleared the slots that it does not keep.
    pub(super) prepared_for: Option<u64>,
    /// When it has last refused a change of this epoch for lack of memory, and the error.
    pub(super) refusal: Option<(Instant, String)>,
}

impl View {
    pub(super) fn new(state: ClusterState) -> Self {
        Self {
            state: Arc::new(state),
            offered: None,
            peers: VecMap::new(),
            acceptor: Acceptor::default(),
            paused_at: None,
            held_at: None,
            is_finishing: false,
            is_announcing: false,
            stage: Stage::Copying(0),
            speed: None,
            prepared_for: None,
            refusal: None,
        }
    }

    pub(super) fn newest(&self) -> &ClusterState {
        self.offered.as_ref().unwrap_or(&self.state)
    }

    /// Notes an epoch that is decided.
    pub(super) fn offer(&mut self, state: &ClusterState) {
        if state.epoch > self.newest().epoch {
            self.offered = Some(Arc::new(state.clone()));
        }
    }

    /// Moves on to `state`. Votes and pauses belong to the epoch before.
    pub(super) fn install(&mut self, state: &Arc<ClusterState>) {
        self.offered.take_if(|offered| offered.epoch <= state.epoch);
        (self.state, self.acceptor, self.refusal) = (Arc::clone(state), Acceptor::default(), None);
        (self.paused_at, self.is_finishing) = (None, false);
        self.held_at = None;
        self.stage = self.stage.min(Stage::Copied);
    }

    /// Whether this process must not begin operations.
    pub(super) fn is_paused(&self, here: Process) -> bool {
        self.paused_at.is_some() || self.is_announcing || self.must_switch() || !self.is_current(here)
    }

    /// Whether other rules for hash tags than the installed ones are decided or asked for.
    pub(super) fn awaits_other_tags(&self) -> bool {
        self.newest().next_settings().tag_changes != self.state.settings.tag_changes
    }

    /// Which requests must not turn their names into keys now.
    pub(super) fn hold(&self, here: Process) -> Option<Hold> {
        if self.awaits_other_tags() && (self.held_at.is_some() || self.is_paused(here)) {
            return Some(Hold::AllKeys);
        }
        self.state.former_tags.as_ref().map(|_| Hold::MovingKeys)
    }

    /// Whether another placement than the installed one is decided.
    pub(super) fn must_switch(&self) -> bool {
        self.newest().switched_at != self.state.switched_at
    }

    /// The peers whose requests this process serves, sorted. One in a later epoch knows better whether it may ask.
    pub(super) fn admitted(&self, here: Process) -> Vec<NodeNumber> {
        let is_current = self.is_current(here);
        let is_admitted = |&(&node, peer): &(&NodeNumber, &PeerEpoch)| {
            peer.epoch > self.state.epoch || may_serve(&self.state, (node, peer.incarnation), peer.switched_at)
        };
        let admitted = self.peers.iter().filter(|peer| is_current && is_admitted(peer) || is_on(Mutation::NoFence));
        admitted.map(|(&node, _)| node).collect()
    }

    fn is_current(&self, here: Process) -> bool {
        may_serve(self.newest(), here, self.state.switched_at)
    }
}

/// Whether `state` lets a process serve whose placement is that of the epoch `switched_at`.
fn may_serve(state: &ClusterState, (node, incarnation): Process, switched_at: u64) -> bool {
    state.is_registered(node, incarnation)
        || state.change.is_none() && state.switched_at == switched_at && state.member(node).is_some()
}
