//! The questions of this node that a third one has to answer, by a request of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use ringkv_base::version::Version;
use ringkv_peer::PeerReply;
use tokio::sync::oneshot;

/// Who waits for the answer, by the id of the question.
#[derive(Clone, Debug, Default)]
pub(in crate::coordinator) struct RelayedQuestions(Arc<Mutex<BTreeMap<Version, oneshot::Sender<PeerReply>>>>);

/// An answer that is still to come. Its question is forgotten when this is dropped.
#[derive(Debug)]
pub(super) struct AwaitedAnswer {
    questions: RelayedQuestions,
    id: Version,
    pub(super) reply: oneshot::Receiver<PeerReply>,
}

impl RelayedQuestions {
    pub(super) fn open(&self, id: Version) -> AwaitedAnswer {
        let (sender, reply) = oneshot::channel();
        self.0.lock().insert(id, sender);
        AwaitedAnswer { questions: self.clone(), id, reply }
    }

    /// Ends a question, with the reply of its node if that has given one.
    pub(super) fn close(&self, id: Version, reply: Option<PeerReply>) {
        let waiting = self.0.lock().remove(&id);
        if let Some((waiting, reply)) = waiting.zip(reply) {
            // Its client may have left.
            drop(waiting.send(reply));
        }
    }
}

impl Drop for AwaitedAnswer {
    fn drop(&mut self) {
        self.questions.close(self.id, None);
    }
}
