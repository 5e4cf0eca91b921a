//! The blocked clients of a node, and the signals that wake them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::queues::WaitQueues;

/// The blocked clients of this node, and the wait queues that it keeps.
#[derive(Debug, Default)]
pub struct BlockedClients {
    /// By the id of the client.
    pub(super) clients: Mutex<HashMap<u64, Arc<WakeSignal>>>,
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
        self.clients.lock().values().inspect(|signal| signal.unblock(Unblock::Timeout)).count()
    }

    /// CLIENT UNBLOCK: ends the wait of a client. False if it does not wait.
    pub(in crate::command) fn unblock(&self, client: u64, how: Unblock) -> bool {
        self.clients.lock().get(&client).map(|signal| signal.unblock(how)).is_some()
    }
}

/// The reply with which CLIENT UNBLOCK ends a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::command) enum Unblock {
    Timeout,
    Error,
}

/// The signal that wakes or unblocks one blocked client.
#[derive(Debug, Default)]
pub(super) struct WakeSignal {
    pub(super) began: u64,
    /// The keys for which it was woken.
    pub(super) woken_for: Mutex<Vec<Bytes>>,
    pub(super) unblocked: Mutex<Option<Unblock>>,
    pub(super) arrived: Notify,
}

impl WakeSignal {
    /// Wakes the client, unless the wait that `began` then is over.
    pub(super) fn wake(&self, began: u64, key: &Bytes) {
        let mut keys = self.woken_for.lock();
        if began == self.began && !keys.contains(key) {
            keys.push(key.clone());
            self.arrived.notify_one();
        }
    }

    pub(super) fn unblock(&self, how: Unblock) {
        *self.unblocked.lock() = Some(how);
        self.arrived.notify_one();
    }
}
