//! Blocking commands: BLPOP, BLMOVE, BZPOPMIN, XREAD BLOCK and their kin.
//!
//! Their handlers never wait: they reply nil if there is nothing to take. The client's node tries the command, and on
//! nil puts the client into the *wait queue* of each key, which the key's first live replica keeps for the whole cluster
//! (`queues.rs`). When the key has something, that node *wakes* the client that has waited longest, and the client's node
//! tries again (`wait.rs`).
//!
//! So an element is only ever taken by an ordinary update that a connected client has asked for. A wait queue decides
//! nothing and may be lost: the client's node renews its entries, at another replica if need be.

mod command;
mod messages;
mod queues;
pub(super) mod specs;
mod timeout;
mod wait;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use super::catalog::spec::CommandSpec;
use super::context::{Context, Flow};
use super::errors::CommandError;

use queues::WaitQueues;
use wait::Mailbox;

pub(crate) use command::BlockingCommand;
pub(super) use messages::serve_peer;
pub use messages::wake_clients;
pub use timeout::parse_timeout;
pub(super) use wait::Unblock;
pub(crate) use wait::serve_blocking;

/// The blocked clients of this node, and the wait queues that it keeps.
#[derive(Debug, Default)]
pub struct Blocked {
    /// By the id of the client.
    clients: Mutex<HashMap<u64, Arc<Mailbox>>>,
    queues: Mutex<WaitQueues>,
    /// When the last wait began, in microseconds; no two of a node begin at the same time.
    last_began: AtomicU64,
}

impl Blocked {
    /// How many clients of this node are blocked.
    pub fn count(&self) -> usize {
        self.clients.lock().len()
    }

    /// Ends all waits as their timeouts would. Returns how many there were.
    pub fn time_out_all(&self) -> usize {
        self.clients.lock().values().inspect(|mailbox| mailbox.unblock(Unblock::Timeout)).count()
    }

    /// CLIENT UNBLOCK: ends the wait of a client. False if it does not wait.
    pub(super) fn unblock(&self, client: u64, how: Unblock) -> bool {
        self.clients.lock().get(&client).map(|mailbox| mailbox.unblock(how)).is_some()
    }
}

impl Context<'_> {
    /// Serves a command that may wait.
    pub(super) fn block(&mut self, spec: &'static CommandSpec) -> Result<Flow, CommandError> {
        match BlockingCommand::parse(spec, self.request, self.state.protocol) {
            // It does not wait, or its handler says what is wrong with it.
            None => self.update(spec).expect("a blocking command has a handler"),
            // The replies before it must not wait with it.
            Some(_) if !self.batch.is_empty() => Ok(Flow::Barrier),
            Some(command) => {
                self.require_collections()?;
                Ok(Flow::Block(Box::new(command)))
            }
        }
    }
}
