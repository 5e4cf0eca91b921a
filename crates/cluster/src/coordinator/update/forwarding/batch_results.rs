//! How the results of the updates that a node proposes for a batch of its own client get back to that client's session.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::util::phases::PhaseTimes;
use ringkv_peer::UpdateResult;
use tokio::sync::oneshot;

use crate::coordinator::update::request::{RequestId, Update};

/// What has become of one such update.
pub(in crate::coordinator::update) enum Resolution {
    Ended(UpdateResult),
    /// It is returned with its id and its result, so that the session can have it decided or send it to another proposer.
    Returned(Box<(Update, Option<RequestId>, UpdateResult)>),
    /// Its round has panicked.
    Missing,
}

/// What has become of all of them.
#[derive(Default)]
pub(in crate::coordinator::update) struct Resolved {
    pub(in crate::coordinator::update) each: Vec<Resolution>,
    /// The times and the first key of the last one, for which the session has waited.
    pub(in crate::coordinator::update) last: Option<(PhaseTimes, Option<Bytes>)>,
}

/// The results of one batch. They are sent when its last update is dropped, so the session is woken once, and also after a panic.
pub(in crate::coordinator::update) struct BatchResults {
    results: Mutex<Resolved>,
    session: Option<oneshot::Sender<Resolved>>,
}

/// The handle through which the results are set, and the end at which the session gets them.
pub(in crate::coordinator::update) type OwnResults = (Arc<BatchResults>, oneshot::Receiver<Resolved>);

impl BatchResults {
    pub(in crate::coordinator::update) fn new(count: usize) -> OwnResults {
        let (session, resolved) = oneshot::channel();
        let results = Mutex::new(Resolved { each: (0..count).map(|_| Resolution::Missing).collect(), last: None });
        (Arc::new(Self { results, session: Some(session) }), resolved)
    }

    pub(in crate::coordinator::update) fn set(&self, position: usize, resolution: Resolution) {
        self.results.lock().each[position] = resolution;
    }

    /// Drops an update's handle. If that is the last, the results are sent with what `describe` says of that update.
    #[inline]
    pub(in crate::coordinator::update) fn leave(
        self: Arc<Self>,
        describe: impl FnOnce() -> (PhaseTimes, Option<Bytes>),
    ) {
        if let Some(mut last) = Arc::into_inner(self) {
            last.results.get_mut().last = Some(describe());
        }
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
