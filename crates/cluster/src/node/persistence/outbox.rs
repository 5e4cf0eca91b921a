//! Messages and invalidations for the clients of other nodes, while they wait for this node's disk.
//!
//! They tell of writes whose quorums have counted this node before its sync. They cannot wait in the queue of a link, where writes
//! would wait behind them. They leave in order, and before each later reply.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_peer::{Exchange, LinkFault, NodeCommunicator, PeerMessage, PeerResponse, ReplyHold};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use crate::replica::Replica;

/// Further messages are lost, as at an overloaded link. Large values do not count, since their publishers wait for them.
const BYTES_MAX: usize = 256 << 20;
/// About the memory that a message takes beside its bytes.
const ENTRY_BYTES: usize = 512;

/// Ends when some messages have left the outbox. It fails only if the node stops.
pub(crate) type Departure = oneshot::Receiver<()>;

enum Entry {
    Message { hold: Option<ReplyHold>, to: NodeNumber, message: PeerMessage, response: oneshot::Sender<PeerResponse> },
    Departure(oneshot::Sender<()>),
}

/// The messages that wait, and those who wait for them.
#[derive(Default)]
pub struct Outbox {
    entries: Mutex<Vec<Entry>>,
    added: Notify,
    /// The memory of the messages that no link has yet.
    bytes: AtomicUsize,
    /// How many of them have large values.
    large_messages: AtomicUsize,
}

impl Outbox {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.load(Ordering::Acquire) == 0
    }

    pub(crate) fn has_large_message(&self) -> bool {
        self.large_messages.load(Ordering::Acquire) > 0
    }

    /// Has a message sent after `hold`, and after the earlier messages.
    pub(super) fn add(&self, hold: Option<ReplyHold>, to: NodeNumber, message: PeerMessage) -> Exchange {
        if self.bytes.load(Ordering::Relaxed) >= BYTES_MAX {
            return Exchange::unsent(LinkFault::Overloaded, message);
        }
        self.bytes.fetch_add(memory_of(&message), Ordering::AcqRel);
        self.large_messages.fetch_add(message.has_large().into(), Ordering::AcqRel);
        let (response, receiver) = oneshot::channel();
        self.push(Entry::Message { hold, to, message, response });
        Exchange::waiting(receiver)
    }

    /// That of the messages so far; `None` if they have left.
    pub(crate) fn departure(&self) -> Option<Departure> {
        (!self.is_empty()).then(|| {
            let (sender, departure) = oneshot::channel();
            self.push(Entry::Departure(sender));
            departure
        })
    }

    /// Makes replies wait for the messages so far, and for `hold`.
    #[cold]
    pub(super) fn extend_hold(&self, hold: Option<ReplyHold>) -> Option<ReplyHold> {
        let Some(departure) = self.departure() else { return hold };
        Some(Box::pin(async { is_logged(hold).await && departure.await.is_ok() }))
    }

    fn push(&self, entry: Entry) {
        self.entries.lock().push(entry);
        self.added.notify_one();
    }

    /// Sends the messages and returns their responses, until it is dropped.
    pub async fn run(&self, replica: &Replica, peers: &dyn NodeCommunicator) {
        let mut exchanges = JoinSet::new();
        loop {
            self.added.notified().await;
            let entries = std::mem::take(&mut *self.entries.lock());
            for entry in entries {
                match entry {
                    Entry::Departure(sender) => _ = sender.send(()),
                    Entry::Message { hold, to, message, response } => {
                        let (bytes, is_large) = (memory_of(&message), message.has_large());
                        // If this disk has failed, the writes stay as long as another replica was in their quorums.
                        let exchange = match is_logged(hold).await || replica.topology.quorum.write > 1 {
                            true => peers.exchange(to, message),
                            false => Exchange::unsent(LinkFault::Down, message),
                        };
                        self.large_messages.fetch_sub(is_large.into(), Ordering::AcqRel);
                        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
                        if !response.is_closed() {
                            exchanges.spawn(async move { drop(response.send(exchange.await)) });
                        }
                    }
                }
            }
            while exchanges.try_join_next().is_some() {}
        }
    }
}

fn memory_of(message: &PeerMessage) -> usize {
    ENTRY_BYTES + message.bytes().len()
}

async fn is_logged(hold: Option<ReplyHold>) -> bool {
    match hold {
        Some(hold) => hold.await,
        None => true,
    }
}
