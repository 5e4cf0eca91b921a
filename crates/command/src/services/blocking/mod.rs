//! Blocking commands: BLPOP, BLMOVE, BZPOPMIN, XREAD BLOCK and their variants.
//!
//! Their handlers never wait: they reply nil if there is nothing to take. The client's node tries the command, and on
//! nil puts the client into the *wait queue* of each key, which the key's first live replica keeps for the whole cluster
//! (`queues.rs`). When the key has something, that node *wakes* the clients that have waited longest (`waking.rs`), and their
//! nodes try again (`wait.rs`). Later commands do not overtake them (`precedence.rs`, `overtaking.rs`, `yielding.rs`).
//!
//! So an element is only ever taken by an ordinary update that a connected client has asked for. A wait queue decides
//! nothing and may be lost: the client's node renews its entries, at another replica if need be (`entries.rs`).

mod attempt;
mod blocked_keys;
mod clients;
mod command;
mod divided;
mod entries;
mod messages;
mod overtaking;
mod pipelined;
mod polling;
mod precedence;
mod questions;
mod queues;
mod served_keys;
pub(crate) mod specs;
mod wait;
mod waking;
pub(crate) mod yielding;

use ringkv_peer::Release;

use crate::catalog::spec::{Awaited, Blocking, CommandSpec};
use crate::errors::CommandError;
use crate::request::context::{Context, Flow};

pub(crate) use clients::BlockedClients;
pub(crate) use clients::Unblock;
pub use command::BlockingCommand;
pub(crate) use messages::serve_peer;
pub use overtaking::await_blocked_clients;
pub(crate) use overtaking::{hold_back, may_meet_blocked_key};
pub use pipelined::may_follow_blocking;
pub(crate) use pipelined::try_in_batch;
pub use served_keys::ServedKeys;
pub use wait::serve_blocking;
pub use waking::wake_clients;

impl Context<'_> {
    /// Serves a command that may wait.
    pub(crate) fn block(
        &mut self,
        spec: &'static CommandSpec,
        blocking: &'static Blocking,
    ) -> Result<Flow, CommandError> {
        let Some(mut command) = self.command_with_own_way(spec, blocking) else {
            // It does not wait, or its handler says what is wrong with it.
            return self.update(spec).expect("a blocking command has a handler");
        };
        if !self.server.replica.all_have(Release::V0_7)
            && matches!(command.awaited(), Some(Awaited::EntryToClaim { .. }))
        {
            return Err(CommandError::NeedsUpgrade("XREADGROUP with CLAIM"));
        }
        Ok(match try_in_batch(self, &command) {
            Some(flow) => flow,
            // The replies before it must not wait with it.
            None if !self.batch.is_empty() => Flow::Barrier,
            None => {
                command.is_strict = self.batch.conditions.reads_strictly;
                Flow::Block(Box::new(command))
            }
        })
    }

    /// The request, unless it is an update or a query like any other.
    pub(crate) fn command_with_own_way(
        &self,
        spec: &'static CommandSpec,
        blocking: &'static Blocking,
    ) -> Option<BlockingCommand> {
        let command = BlockingCommand::parse(spec, blocking, self.request.args(), self.state.protocol)?;
        (command.waits() || command.is_divided(&self.server.coordinator)).then_some(command)
    }
}
