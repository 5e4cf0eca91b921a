//! The blocked clients of a node, and the signals that wake them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::ring::NodeNumber;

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
}

impl BlockedClients {
    /// How many clients of this node are blocked.
    pub fn count(&self) -> usize {
        self.clients.lock().len()
    }

    /// Ends all waits as their timeouts would. Returns how many there were.
    pub fn time_out_all(&self) -> usize {
        self.clients.lock().values().inspect(|wait| wait.unblock(Unblock::Timeout)).count()
    }

    /// CLIENT UNBLOCK: ends the wait of a client. False if it does not wait.
    pub(in crate::command) fn unblock(&self, client: u64, how: Unblock) -> bool {
        self.clients.lock().get(&client).map(|wait| wait.unblock(how)).is_some()
    }

    /// Lets a client try `key`, if one is given, and then add its entries again. Nothing happens if its wait is over.
    pub(super) fn signal(&self, id: WaiterId, key: Option<&Bytes>) {
        if let Some(wait) = self.clients.lock().get(&id.client).filter(|wait| wait.id.began == id.began) {
            let mut keys = wait.woken_for.lock();
            if let Some(key) = key.filter(|key| !keys.contains(key)) {
                keys.push(key.clone());
            }
            wait.signal.notify_one();
        }
    }
}

/// The reply with which CLIENT UNBLOCK ends a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::command) enum Unblock {
    Timeout,
    Error,
}

/// The wait of one blocked client.
#[derive(Debug)]
pub(super) struct Wait {
    pub(super) id: WaiterId,
    pub(super) command: BlockingCommand,
    /// It is locked while messages about the entries are sent, so that none follows those that remove them.
    pub(super) entries: Mutex<Entries>,
    /// The keys for which it was woken.
    pub(super) woken_for: Mutex<Vec<Bytes>>,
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
    pub(super) fn new(id: WaiterId, command: BlockingCommand) -> Self {
        let entries = Mutex::new(Entries { nodes: vec![None; command.keys.len()], are_renewed: false });
        Self { id, command, entries, woken_for: Mutex::default(), unblocked: Mutex::default(), signal: Notify::new() }
    }

    fn unblock(&self, how: Unblock) {
        *self.unblocked.lock() = Some(how);
        self.signal.notify_one();
    }
}
