//! What a node knows of its cluster's epochs, and the fence that follows from it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::stage::Stage;
use super::view::View;
use crate::config::ClusterConfig;
use crate::peer::{PeerReply, PeerRequest, UpdateRequest};
use crate::ring::NodeNumber;
use crate::store::Feed;
use crate::topology::ClusterState;

/// What a node knows of its cluster's epochs.
pub struct Membership {
    pub(super) view: Mutex<View>,
    /// Whether a later epoch than 0 is known.
    pub(super) is_active: AtomicBool,
    /// Whether peers may have the next placement already.
    pub(super) is_switching: AtomicBool,
    /// The peers whose requests are served. It is locked for reading while one is, so that a peer has no effect here
    /// once it was taken out.
    pub(super) admitted: RwLock<Vec<NodeNumber>>,
    pub(super) feeds: Mutex<Feeds>,
    /// Notified when the view has changed.
    pub(super) changed: Notify,
}

impl Membership {
    pub(in crate::replica) fn new(config: &ClusterConfig) -> Self {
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

    /// How much of its next slots this node has copied; `None` without a change, or while it catches up or is full.
    pub fn copied_percent(&self) -> Option<usize> {
        let view = self.view.lock();
        view.state.change.as_ref()?;
        match view.stage {
            Stage::Syncing | Stage::Full => None,
            Stage::Copying(percent) => Some(percent),
            Stage::Copied | Stage::Drained | Stage::Finished => Some(100),
        }
    }

    /// Whether the requests of peers have to go through [`Self::fence`].
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// The name of what the first release lacks for the epochs so far, if there are any.
    pub(in crate::replica) fn needed_feature(&self) -> Option<&'static str> {
        let feature = || if self.view.lock().newest().is_extended() { "member-settings" } else { "membership" };
        self.is_active().then(feature)
    }

    /// Whether some slots may have no quorum until the switch, because members are declared dead.
    pub(in crate::replica) fn is_recovering(&self) -> bool {
        let state = self.state();
        let (replicas, write) = (state.settings.replication_factor, state.settings.write_quorum);
        // An update needs both W and N - W + 1 replicas.
        state.dead().len() > (replicas - write).min(write - 1).into()
    }

    /// Whether requests for this node's share of all slots have to be refused, because their sender may have switched.
    pub(in crate::replica) fn is_switching(&self) -> bool {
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

    pub(super) async fn wait_for<T>(&self, find: impl Fn(&View) -> Option<T>) -> T {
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
            | PeerRequest::Update(UpdateRequest::ForwardReply { .. } | UpdateRequest::ForwardResult { .. })
    )
}

/// The reply to a request that is not served because of a change.
pub(in crate::replica) fn other_epoch() -> PeerReply {
    PeerReply::Refused("ERR the nodes are in different epochs of the topology".to_owned())
}

/// The feeds by reader.
pub(super) type Feeds = BTreeMap<NodeNumber, OpenFeed>;

pub(super) struct OpenFeed {
    pub(super) feed: Feed,
    /// The epoch in which its reader began.
    pub(super) began: u64,
    /// The latest batch, with its number.
    pub(super) latest: (u64, PeerReply),
}
