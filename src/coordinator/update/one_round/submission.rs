//! An update on its way through a round, and how its result gets back to its session.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::coordinator::Update;
use crate::coordinator::update::queued_update::KeyClaims;
use crate::coordinator::update::request::RequestId;
use crate::peer::UpdateResult;
use crate::ring::NodeNumber;

/// An update and who waits for it.
pub(super) struct Submitted {
    pub(super) command: Update,
    pub(super) id: Option<RequestId>,
    pub(super) caller: Caller,
    /// Whether it may be tried in one round. Others only wait for the rounds of their keys.
    pub(super) is_eligible: bool,
}

/// Where the result of an update goes.
pub(super) enum Caller {
    /// To this position among the results of a session.
    Session(Arc<SessionResults>, usize),
    /// To the node that has forwarded the update under this id.
    Peer(NodeNumber, u64),
}

/// What has become of a session's update.
pub(in crate::coordinator::update) enum Resolution {
    Ended(UpdateResult),
    /// It has had no effect and needs two rounds, during which the session holds the claims.
    TwoRounds(Box<Update>, KeyClaims),
    /// Its write has been neither accepted nor reverted. It has this result unless it can be decided.
    InDoubt(Box<(Update, RequestId, UpdateResult)>),
    /// Its round has panicked.
    Lost,
}

/// The results of the updates that a session has submitted together. They are sent when the last update is dropped, so
/// the session is woken once, and also after a panic.
pub(super) struct SessionResults {
    results: Mutex<Vec<Resolution>>,
    session: Option<oneshot::Sender<Vec<Resolution>>>,
}

impl SessionResults {
    pub(super) fn new(count: usize) -> (Arc<Self>, oneshot::Receiver<Vec<Resolution>>) {
        let (session, resolved) = oneshot::channel();
        let results = Mutex::new((0..count).map(|_| Resolution::Lost).collect());
        (Arc::new(Self { results, session: Some(session) }), resolved)
    }

    pub(super) fn set(&self, position: usize, resolution: Resolution) {
        self.results.lock()[position] = resolution;
    }
}

impl Drop for SessionResults {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            // The session may have ended.
            drop(session.send(std::mem::take(self.results.get_mut())));
        }
    }
}
