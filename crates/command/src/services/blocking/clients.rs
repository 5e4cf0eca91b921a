//! The blocked clients of a node, and the signals that wake them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Version;
use ringkv_peer::Place;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::blocked_keys::BlockedKeys;
use super::command::BlockingCommand;
use super::queues::{WaitQueues, WaiterId};

/// The blocked clients of this node, and the wait queues that it keeps.
#[derive(Debug, Default)]
pub struct BlockedClients {
    /// By the id of the client.
    pub(super) clients: Mutex<BTreeMap<u64, Arc<Wait>>>,
    pub(super) queues: Mutex<WaitQueues>,
    /// When the last wait began, in microseconds; no two of a node begin at the same time.
    pub(super) last_began: AtomicU64,
    pub(super) keys: BlockedKeys,
    /// The keys of this node's queues that the nodes without a copy take for blocked.
    pub(super) announced: BlockedKeys,
    /// The requests of this node that wait until blocked clients are served, by their numbers.
    pub(super) followers: Mutex<BTreeMap<u64, oneshot::Sender<Version>>>,
}

impl BlockedClients {
    /// How many clients of this node are blocked.
    pub(crate) fn count(&self) -> usize {
        self.clients.lock().len()
    }

    /// Whether clients of any node may be blocked.
    #[inline]
    pub fn are_any_in_cluster(&self) -> bool {
        self.keys.has_any()
    }

    /// Ends all waits as their timeouts would. Returns how many there were.
    pub fn time_out_all(&self) -> usize {
        self.clients.lock().values().inspect(|wait| wait.unblock(Unblock::Timeout)).count()
    }

    /// Signals the clients whose keys the rules for hash tags have replaced.
    pub(crate) fn signal_misplaced(&self, rules: &HashTags) {
        for wait in self.clients.lock().values().filter(|wait| wait.command.is_misplaced(rules)) {
            wait.signal.notify_one();
        }
    }

    /// CLIENT UNBLOCK: ends the wait of a client. False if it does not wait.
    pub(crate) fn unblock(&self, client: u64, how: Unblock) -> bool {
        self.clients.lock().get(&client).map(|wait| wait.unblock(how)).is_some()
    }

    /// Whether this wait of a client goes on.
    pub(super) fn has(&self, id: WaiterId) -> bool {
        self.clients.lock().get(&id.client).is_some_and(|wait| wait.id.began == id.began)
    }

    /// Lets a client try `key`, if one is given, and then add its entries again. Nothing happens if its wait is over.
    /// Returns its `turn` in a wave if it cannot take that at once, because it is gone or busy with another key.
    pub(super) fn signal(&self, id: WaiterId, key: Option<&Bytes>, mut turn: Option<Turn>) -> Option<Turn> {
        if let Some(wait) = self.clients.lock().get(&id.client).filter(|wait| wait.id.began == id.began) {
            let mut signals = wait.signals.lock();
            if let Some(key) = key.filter(|key| !signals.keys.contains(key)) {
                if signals.keys.is_empty() && signals.is_idle {
                    signals.turn = turn.take();
                }
                signals.keys.push(key.clone());
            }
            wait.signal.notify_one();
        }
        turn
    }
}

/// A client's place in a wave, and the proposer that waits for its pop.
pub(super) type Turn = (NodeNumber, Place);

/// What a blocked client has been told since it last tried its command.
#[derive(Debug, Default)]
pub(super) struct Signals {
    /// The keys for which it was woken.
    pub(super) keys: Vec<Bytes>,
    /// Its turn for the first of them.
    pub(super) turn: Option<Turn>,
    /// Whether it does nothing but wait.
    pub(super) is_idle: bool,
}

/// The reply with which CLIENT UNBLOCK ends a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unblock {
    Timeout,
    Error,
}

/// The wait of one blocked client.
#[derive(Debug)]
pub(super) struct Wait {
    pub(super) id: WaiterId,
    pub(super) command: BlockingCommand,
    /// When its entries end by themselves.
    pub(super) ends_at: Option<Instant>,
    /// It is locked while messages about the entries are sent, so that none follows those that remove them.
    pub(super) entries: Mutex<Entries>,
    pub(super) signals: Mutex<Signals>,
    pub(super) unblocked: Mutex<Option<Unblock>>,
    pub(super) signal: Notify,
}

/// Where a client's entries in wait queues are.
#[derive(Debug)]
pub(super) struct Entries {
    /// For each key, the node that has its entry.
    pub(super) nodes: Vec<Option<NodeNumber>>,
    /// False while the client tries its command or is paused, and once it has finished.
    pub(super) are_renewed: bool,
}

impl Wait {
    pub(super) fn new(id: WaiterId, command: BlockingCommand, ends_at: Option<Instant>) -> Self {
        let entries = Mutex::new(Entries { nodes: vec![None; command.keys.len()], are_renewed: false });
        Self {
            id,
            command,
            ends_at,
            entries,
            signals: Mutex::default(),
            unblocked: Mutex::default(),
            signal: Notify::new(),
        }
    }

    fn unblock(&self, how: Unblock) {
        *self.unblocked.lock() = Some(how);
        self.signal.notify_one();
    }
}
