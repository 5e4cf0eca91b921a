//! A node's part in changes of the members and the quorums. `docs/internals/membership.md` has the rules.
//!
//! The next replicas copy their slots while the present ones serve them (`copying.rs`, `feeds.rs`). Then all members
//! pause for a moment, the last writes are copied, and one decision switches the placement (`driver.rs`). Each node
//! installs what was decided (`install.rs`), and refuses processes that may have another placement (`view.rs`).
//!
//! In a cluster that has never changed, none of this sends a message or sets a timer.

mod capacity;
mod copying;
mod driver;
mod feeds;
mod install;
mod messages;
mod pace;
mod progress;
mod proposer;
mod requests;
mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use self::feeds::Feeds;
use self::view::{PeerEpoch, View};
use super::Replica;
use crate::config::ClusterConfig;
use crate::peer::{Feature, HandshakeError, Hello, PeerReply, PeerRequest, UpdateRequest};
use crate::ring::NodeNumber;
use crate::topology::ClusterState;

pub use install::run;
pub use proposer::Proposer;
pub use requests::CANCELLED;

/// What a node knows of its cluster's epochs.
pub struct Membership {
    view: Mutex<View>,
    /// Whether a later epoch than 0 is known.
    is_active: AtomicBool,
    /// Whether peers may have the next placement already.
    is_switching: AtomicBool,
    /// The peers whose requests are served. It is locked for reading while one is, so that a peer has no effect here
    /// once it was taken out.
    admitted: RwLock<Vec<NodeNumber>>,
    feeds: Mutex<Feeds>,
    /// Notified when the view has changed.
    changed: Notify,
}

impl Membership {
    pub(super) fn new(config: &ClusterConfig) -> Self {
        Self {
            view: Mutex::new(View::new(ClusterState::initial(config))),
            is_active: AtomicBool::new(false),
            is_switching: AtomicBool::new(false),
            admitted: RwLock::default(),
            feeds: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// The epoch that is installed here.
    pub fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.view.lock().state)
    }

    /// Whether the requests of peers have to go through [`Self::fence`].
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// What a peer has to support because of the epochs so far.
    pub(super) fn needed_feature(&self) -> Option<Feature> {
        let feature =
            || if self.view.lock().newest().is_extended() { Feature::MemberSettings } else { Feature::Membership };
        self.is_active().then(feature)
    }

    /// Whether some slots may have no quorum until the switch, because members are declared dead.
    pub(super) fn is_recovering(&self) -> bool {
        let state = self.state();
        let (replicas, write) = (state.settings.replication_factor, state.settings.write_quorum);
        // An update needs both W and N - W + 1 replicas.
        state.dead().len() > (replicas - write).min(write - 1).into()
    }

    /// Whether requests for this node's share of all slots have to be refused, because their sender may have switched.
    pub(super) fn is_switching(&self) -> bool {
        self.is_switching.load(Ordering::Acquire)
    }

    /// Checks whether the request of `from` that `parse` returns may be served, which it may while the result lives.
    ///
    /// # Errors
    ///
    /// The reply if the two nodes may place keys differently.
    pub fn fence<'r>(
        &self,
        from: NodeNumber,
        parse: impl FnOnce() -> Option<PeerRequest<'r>>,
    ) -> Result<Option<parking_lot::RwLockReadGuard<'_, Vec<NodeNumber>>>, PeerReply> {
        let admitted = self.admitted.read();
        match admitted.binary_search(&from) {
            Ok(_) => Ok(Some(admitted)),
            Err(_) if parse().is_some_and(|request| is_independent_of_placement(&request)) => Ok(None),
            Err(_) => Err(other_epoch()),
        }
    }

    /// Waits until the installed epoch is as wanted.
    pub async fn until(&self, is_wanted: impl Fn(&ClusterState) -> bool) {
        self.wait_for(|view| is_wanted(&view.state).then_some(())).await;
    }

    async fn wait_for<T>(&self, find: impl Fn(&View) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            let found = find(&self.view.lock());
            match found {
                Some(found) => return found,
                None => changed.await,
            }
        }
    }
}

fn is_independent_of_placement(request: &PeerRequest<'_>) -> bool {
    matches!(
        request,
        PeerRequest::Watermark(_)
            | PeerRequest::Heartbeat
            | PeerRequest::Publish(_)
            | PeerRequest::Subscriptions(_)
            | PeerRequest::Update(UpdateRequest::ForwardReply { .. })
    )
}

/// The reply to a request that is not served because of a change.
pub(super) fn other_epoch() -> PeerReply {
    PeerReply::Refused("ERR the nodes are in different epochs of the topology".to_owned())
}

impl Replica {
    /// Changes the view, and puts in force what follows from it.
    fn change_view<T>(&self, change: impl FnOnce(&mut View) -> T) -> T {
        let (membership, process) = (&self.membership, (self.number, self.incarnation().get()));
        let mut view = membership.view.lock();
        let result = change(&mut view);
        if view.newest().epoch > 0 {
            let admitted = view.admitted(process);
            if *membership.admitted.read() != admitted {
                *membership.admitted.write() = admitted;
            }
            membership.is_active.store(true, Ordering::Release);
            membership.is_switching.store(view.is_finishing, Ordering::Release);
            self.topology.set_paused(view.is_paused(process));
            membership.changed.notify_waiters();
        }
        result
    }

    /// The installed epoch for a [`Hello`], unless it is 0.
    pub(super) fn state_for_hello(&self) -> Option<Vec<u8>> {
        Some(self.membership.state()).filter(|state| state.epoch > 0).map(|state| messages::to_json(&*state))
    }

    /// Notes the epoch of a node that has connected, and returns its number. A name may have been given again since
    /// that epoch, so it is looked up there.
    pub(super) fn identify(&self, theirs: &Hello) -> Result<NodeNumber, HandshakeError> {
        let name = || theirs.node.clone();
        let state = match &theirs.topology {
            Some(json) => serde_json::from_slice(json).map_err(|error| HandshakeError::Malformed(error.to_string()))?,
            None => ClusterState::initial(&self.config),
        };
        state.check().map_err(HandshakeError::Malformed)?;
        let peer = state.named(theirs.node.as_str()).ok_or_else(|| HandshakeError::UnknownNode(name()))?.number();
        // It may have been admitted by members that were declared dead, and so have a number that is not its own here.
        let ours = self.membership.state();
        let is_stranger =
            ours.member(peer).map_or(peer.0 >= ours.next_number, |member| member.name != theirs.node.as_str());
        // With a later epoch it asks for the current one, and then ends.
        if state.epoch == 0 && self.topology.member(peer).is_none() || state.epoch < ours.epoch && is_stranger {
            return Err(HandshakeError::Removed(name()));
        }

        self.learn(peer, theirs.incarnation.get(), &state);
        Ok(peer)
    }

    /// Notes that a process of `peer` has installed `state`.
    fn learn(&self, peer: NodeNumber, incarnation: u64, state: &ClusterState) {
        self.change_view(|view| {
            let known = view.peers.entry(peer).or_default();
            *known = PeerEpoch { incarnation, epoch: state.epoch, switched_at: state.switched_at }.max(*known);
            view.offer(state);
        });
    }
}
