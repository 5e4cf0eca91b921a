//! What a node knows of its cluster's epochs, and the fence that follows from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::ClusterState;
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::{HandshakeError, Hello, LedgerRequest, PeerReply, PeerRequest, UpdateRequest};
use ringkv_store::Feed;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::exclusions::Exclusions;
use super::stage::Stage;
use super::tags::state::TagState;
use super::view::{PeerEpoch, View};
use crate::replica::Replica;

/// A reason for the fence: a later epoch than 0 is known.
const LATER_EPOCH: u8 = 1;
/// Another one: some peer is refused until its next handshake.
const BARRED_PEERS: u8 = 2;

/// Several times as long as a pod waits before it repeats its request.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(15);

/// What a node knows of its cluster's epochs, and of the members that are excluded.
pub struct Membership {
    replica: Arc<Replica>,
    pub(super) view: Mutex<View>,
    /// No other lock of this type is taken under it.
    exclusions: RwLock<Exclusions>,
    exclusions_changed: Notify,
    /// The reasons for the fence, in one word since each request of a peer asks for them.
    fence_reasons: AtomicU8,
    /// Whether peers may have the next placement already.
    is_switching: AtomicBool,
    /// The peers whose requests are served. It is locked for reading while one is, so that a peer has no effect here
    /// once it was taken out.
    admitted: RwLock<Vec<NodeNumber>>,
    pub(super) feeds: Mutex<Feeds>,
    pub tags: TagState,
    /// Notified when the view has changed.
    changed: Notify,
}

impl Membership {
    pub(in crate::node) fn new(replica: Arc<Replica>) -> Self {
        Self {
            view: Mutex::new(View::new(ClusterState::initial(replica.config.first()))),
            exclusions: RwLock::default(),
            exclusions_changed: Notify::new(),
            fence_reasons: AtomicU8::new(0),
            is_switching: AtomicBool::new(false),
            admitted: RwLock::default(),
            feeds: Mutex::default(),
            tags: TagState::default(),
            changed: Notify::new(),
            replica,
        }
    }

    /// Goes on from the epoch in the node's directory, whose topology is in force already.
    pub(in crate::node) fn restore(&self, state: ClusterState) {
        self.change_view(|view| view.install(&Arc::new(state)));
    }

    /// The epoch that is installed here.
    pub fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.view.lock().state)
    }

    pub(super) fn note_refusal(&self, error: &str) {
        self.view.lock().refusal = Some((Instant::now(), error.to_owned()));
    }

    /// Why this node has just refused a change for lack of memory. A pod repeats its request, and has no client to tell.
    pub fn refusal(&self) -> Option<String> {
        let view = self.view.lock();
        view.refusal.as_ref().filter(|(at, _)| at.elapsed() < REFUSAL_REPORTED_FOR).map(|(_, error)| error.clone())
    }

    /// How much of its next slots this node has copied; `None` without a change, or while it catches up or is full.
    pub fn copied_percent(&self) -> Option<usize> {
        let view = self.view.lock();
        view.state.change.as_ref()?;
        match view.stage {
            Stage::Syncing | Stage::Full => None,
            Stage::Copying(percent) => Some(percent),
            Stage::Busy | Stage::Copied | Stage::Held | Stage::Drained | Stage::Finished => Some(100),
        }
    }

    /// Whether the requests of peers have to go through [`Self::fence`].
    #[inline]
    pub fn is_active(&self) -> bool {
        self.fence_reasons.load(Ordering::Acquire) != 0
    }

    pub(super) fn knows_later_epoch(&self) -> bool {
        self.fence_reasons.load(Ordering::Acquire) & LATER_EPOCH != 0
    }

    /// Whether `peer` has to repeat its handshake before it is served.
    pub fn is_barred(&self, peer: NodeNumber) -> bool {
        self.fence_reasons.load(Ordering::Acquire) & BARRED_PEERS != 0 && self.exclusions().is_barred(peer)
    }

    /// Whether tombstones are being dropped without `peer`.
    pub fn is_excluded(&self, peer: NodeNumber) -> bool {
        self.exclusions().is_excluded(peer)
    }

    pub(in crate::node) fn exclusions(&self) -> RwLockReadGuard<'_, Exclusions> {
        self.exclusions.read()
    }

    /// Changes the exclusions, and puts in force what follows from them.
    pub(in crate::node) fn change_exclusions<T>(&self, change: impl FnOnce(&mut Exclusions) -> T) -> T {
        let mut exclusions = self.exclusions.write();
        let result = change(&mut exclusions);
        if exclusions.bars_any() && !is_on(Mutation::AbsentNodeIsServed) {
            self.fence_reasons.fetch_or(BARRED_PEERS, Ordering::AcqRel);
        } else {
            self.fence_reasons.fetch_and(!BARRED_PEERS, Ordering::AcqRel);
        }
        drop(exclusions);
        self.exclusions_changed.notify_waiters();
        result
    }

    pub(in crate::node) async fn wait_for_exclusions<T>(&self, find: impl Fn(&Exclusions) -> Option<T>) -> T {
        wait(&self.exclusions_changed, || find(&self.exclusions())).await
    }

    /// Whether some slots may have no quorum until the switch, because members are declared dead.
    pub(in crate::node) fn is_recovering(&self) -> bool {
        let state = self.state();
        let (replicas, write) = (state.settings.replication_factor, state.settings.write_quorum);
        // An update needs both W and N - W + 1 replicas.
        state.dead().len() > (replicas - write).min(write - 1).into()
    }

    /// Whether requests for this node's share of all slots have to be refused, because their sender may have switched.
    pub(in crate::node) fn is_switching(&self) -> bool {
        self.is_switching.load(Ordering::Acquire)
    }

    /// Checks whether a request of `from` may be served, which it may while the result lives.
    ///
    /// # Errors
    ///
    /// The reply if the two nodes may place keys differently, or if `from` may hold deleted values.
    #[inline(never)]
    pub fn fence(
        &self,
        from: NodeNumber,
        request: &PeerRequest<'_>,
    ) -> Result<Option<RwLockReadGuard<'_, Vec<NodeNumber>>>, PeerReply> {
        // These take no lock, since a step of a change may itself change who is admitted.
        if is_independent_of_placement(request) {
            return Ok(None);
        }
        if self.is_barred(from) {
            return Err(PeerReply::Refused("ERR the handshake of this connection is outdated".to_owned()));
        }
        if !self.knows_later_epoch() {
            return Ok(None);
        }
        let admitted = self.admitted.read();
        match admitted.binary_search(&from) {
            Ok(_) => Ok(Some(admitted)),
            Err(_) => Err(other_epoch()),
        }
    }

    /// The epoch, if this node is in sync and no change of the members is under way.
    pub(in crate::node) fn stable_epoch(&self) -> Option<u64> {
        let state = self.state();
        (state.change.is_none() && self.replica.syncing.count() == 0).then_some(state.epoch)
    }

    /// Changes the view, and puts in force what follows from it.
    pub(super) fn change_view<T>(&self, change: impl FnOnce(&mut View) -> T) -> T {
        let process = (self.replica.number, self.replica.incarnation().get());
        let mut view = self.view.lock();
        let result = change(&mut view);
        if view.newest().epoch > 0 {
            if view.awaits_other_tags() {
                self.replica.topology.expect_tags();
            }
            let hold = view.hold(process);
            self.replica.moved_keys.set_moving(hold.is_some());
            self.tags.set_hold(hold);
            let admitted = view.admitted(process);
            if *self.admitted.read() != admitted {
                *self.admitted.write() = admitted;
            }
            self.replica.expect_joined_nodes();
            self.fence_reasons.fetch_or(LATER_EPOCH, Ordering::AcqRel);
            self.is_switching.store(view.is_finishing, Ordering::Release);
            self.replica.topology.set_paused(view.is_paused(process));
            if view.must_switch() {
                self.replica.topology.require_permits();
            }
        }
        self.changed.notify_waiters();
        result
    }

    /// The installed epoch for a [`Hello`], unless it is 0.
    pub(in crate::node) fn state_for_hello(&self) -> Option<Vec<u8>> {
        Some(self.state()).filter(|state| state.epoch > 0).map(|state| to_json(&*state))
    }

    /// The number and the epoch of a node that has connected. A name may have been given again since that epoch, so it
    /// is looked up there.
    pub(in crate::node) fn identify(&self, theirs: &Hello) -> Result<(NodeNumber, ClusterState), HandshakeError> {
        let name = || theirs.node.clone();
        let state = match &theirs.topology {
            Some(json) => parse_state(json)?,
            None => ClusterState::initial(&self.replica.config),
        };
        let peer = state.named(theirs.node.as_str()).ok_or_else(|| HandshakeError::UnknownNode(name()))?.number();
        // It may have been admitted by members that were declared dead, and so have a number that is not its own here.
        let ours = self.state();
        let is_stranger =
            ours.member(peer).map_or(peer.0 >= ours.next_number, |member| member.name != theirs.node.as_str());
        // With a later epoch it asks for the current one, and then ends.
        if state.epoch == 0 && self.replica.topology.member(peer).is_none() || state.epoch < ours.epoch && is_stranger {
            return Err(HandshakeError::Removed(name()));
        }
        Ok((peer, state))
    }

    /// Notes that a process of `peer` has installed `state`.
    pub(in crate::node) fn learn(&self, peer: NodeNumber, incarnation: u64, state: &ClusterState) {
        self.change_view(|view| {
            let known = view.peers.get_or_insert_default(peer);
            *known = PeerEpoch { incarnation, epoch: state.epoch, switched_at: state.switched_at }.max(*known);
            view.offer(state);
        });
    }

    /// Waits until the installed epoch is as wanted.
    pub async fn until(&self, is_wanted: impl Fn(&ClusterState) -> bool) {
        self.wait_for(|view| is_wanted(&view.state).then_some(())).await;
    }

    pub(super) async fn wait_for<T>(&self, find: impl Fn(&View) -> Option<T>) -> T {
        wait(&self.changed, || find(&self.view.lock())).await
    }
}

/// Calls `find` after each change until it returns something.
async fn wait<T>(changes: &Notify, find: impl Fn() -> Option<T>) -> T {
    loop {
        let changed = changes.notified();
        if let Some(found) = find() {
            return found;
        }
        changed.await;
    }
}

/// The epoch in either message of a handshake.
pub(in crate::node) fn parse_state(json: &[u8]) -> Result<ClusterState, HandshakeError> {
    let state: ClusterState =
        serde_json::from_slice(json).map_err(|error| HandshakeError::Malformed(error.to_string()))?;
    state.check().map_err(HandshakeError::Malformed)?;
    Ok(state)
}

pub(super) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("it consists of numbers, strings and lists")
}

fn is_independent_of_placement(request: &PeerRequest<'_>) -> bool {
    matches!(
        request,
        PeerRequest::Watermark(_)
            | PeerRequest::Membership(_)
            | PeerRequest::Server(_)
            | PeerRequest::Heartbeat
            | PeerRequest::Publish(..)
            | PeerRequest::LastMessage(_)
            | PeerRequest::Deposit(_)
            | PeerRequest::Ledger(
                LedgerRequest::Publish { .. }
                    | LedgerRequest::Floor(_)
                    | LedgerRequest::Floors
                    | LedgerRequest::Lost
                    | LedgerRequest::Answered(_)
            )
            | PeerRequest::Subscriptions(_)
            | PeerRequest::Update(UpdateRequest::ForwardResult { .. } | UpdateRequest::Stop(_))
    )
}

/// The reply to a request that is not served because of a change.
pub(in crate::node) fn other_epoch() -> PeerReply {
    PeerReply::Refused("ERR the nodes are in different epochs of the topology".to_owned())
}

/// The feeds by reader.
pub(super) type Feeds = VecMap<NodeNumber, OpenFeed>;

pub(super) struct OpenFeed {
    pub(super) feed: Feed,
    /// The epoch in which its reader began.
    pub(super) began: u64,
    /// The latest batch, with its number.
    pub(super) latest: (u64, PeerReply),
}
