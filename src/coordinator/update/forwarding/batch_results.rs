//! How the results of the updates that a node proposes for a batch of its own client get back to that client's session.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::coordinator::update::request::{RequestId, Update};
use crate::peer::UpdateResult;

/// What has become of one such update.
pub(in crate::coordinator::update) enum Resolution {
    Ended(UpdateResult),
    /// It is returned with its id and its result, so that the session can have it decided or send it to another proposer.
    Returned(Box<(Update, Option<RequestId>, UpdateResult)>),
    /// Its round has panicked.
    Missing,
}

/// The results of one batch. They are sent when its last update is dropped, so the session is woken once, and also after a panic.
pub(in crate::coordinator::update) struct BatchResults {
    results: Mutex<Vec<Resolution>>,
    session: Option<oneshot::Sender<Vec<Resolution>>>,
}

impl BatchResults {
    pub(in crate::coordinator::update) fn new(count: usize) -> (Arc<Self>, oneshot::Receiver<Vec<Resolution>>) {
        let (session, resolved) = oneshot::channel();
        let results = Mutex::new((0..count).map(|_| Resolution::Missing).collect());
        (Arc::new(Self { results, session: Some(session) }), resolved)
    }

    pub(in crate::coordinator::update) fn set(&self, position: usize, resolution: Resolution) {
        self.results.lock()[position] = resolution;
    }
}

impl Drop for BatchResults {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            // The session may have ended.
            drop(session.send(std::mem::take(self.results.get_mut())));
        }
    }
}
