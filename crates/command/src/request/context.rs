//! The context of a command, and the result by which it tells its session how to continue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redis_protocol::resp3::types::BytesFrame;
use ringkv_base::codec::{Request, reply};
use ringkv_base::database::Database;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;

use super::batch::RequestBatch;
use super::batch::quorum_errors::EncodedReply;
use super::deferred::{Deferred, DeferredCommand, DeferredContext};
use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::server::Server;
use crate::services::blocking::BlockingCommand;

/// The command being served, and what it works with.
pub(crate) struct Context<'a> {
    /// What all connections of this node share.
    pub(crate) server: &'a Server,
    /// The connection as other connections see it, such as in CLIENT LIST.
    pub(crate) client: &'a Arc<Client>,
    /// What the connection's earlier commands have set up, such as its database and its open transaction.
    pub(crate) state: &'a mut SessionState,
    /// The command's name and its arguments.
    pub(crate) request: &'a Request<'a>,
    /// The slot of the first argument.
    pub(crate) slot: Slot,
    /// The argument at which to continue if an earlier batch has begun the command, otherwise 0.
    pub(crate) resume_at: usize,
    /// The time at which the batch began, by which all its commands judge expiries.
    pub(crate) now: UnixMs,
    /// The batch, which takes the command's reply or the work that it queues.
    pub(crate) batch: &'a mut RequestBatch,
}

/// The session's next step after a command was dispatched.
#[derive(PartialEq, Eq, Debug)]
pub enum Flow {
    /// Continues with the next command.
    Next,
    /// Continues with the next command. This one may have to block, and then it and all later ones of the batch are
    /// taken back, and dispatched again.
    Tentative,
    /// Ends the batch after this command, so that other clients are served before the next one.
    EndBatch,
    /// Ends the batch. The next one continues this command at the given argument.
    Resume(usize),
    /// Ends the batch. The next one dispatches this command again, because it has to see the effects of the commands
    /// before it.
    Barrier,
    /// Ends the batch. The session waits until the obstacle is gone, and then dispatches this command again.
    Hold(Obstacle),
    /// Ends the batch and runs this command on its own.
    Defer(Box<DeferredCommand>),
    /// Ends the batch and waits for other clients.
    Block(Box<BlockingCommand>),
    /// Ends the batch and waits for other replicas.
    Wait(Box<WaitRequest>),
    /// Ends the batch, sends all keys as an RDB file and closes the connection.
    Sync,
    /// Ends the batch, sends the replies and closes the connection.
    Close,
}

/// What keeps a command from being served for now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// CLIENT PAUSE covers it.
    Pause,
    /// The rules for hash tags are changing, and its keys may move.
    ChangeOfRules,
    /// It could overtake clients that are blocked on its keys.
    BlockedClients,
    /// Its values have to be loaded from the disk, or others have to move there first.
    ColdValues,
}

impl Flow {
    /// Creates a [`Flow::Defer`]. The command is boxed to keep `Flow` small, because every command returns one and
    /// hardly any is deferred.
    pub(crate) fn defer(work: impl Deferred) -> Self {
        Self::Defer(Box::new(DeferredCommand(Box::new(work))))
    }

    /// Ends the batch and awaits `reply`, which returns the command's encoded reply.
    pub(crate) fn task(reply: impl Future<Output = impl Into<Bytes>> + Send + 'static) -> Self {
        Self::defer(move |DeferredContext { batch, .. }| {
            Box::pin(async move {
                batch.push_encoded(&EncodedReply::from(reply.await.into()));
                Ok(())
            })
        })
    }
}

impl Context<'_> {
    /// Selects the database of the connection.
    pub(crate) fn set_database(&mut self, database: Database) {
        self.state.database = database;
        self.state.may_qualify = true;
        self.client.update_info(|info| info.database = database);
    }

    /// Replies `OK`.
    pub(crate) fn ok(&mut self) -> Flow {
        reply::ok(&mut self.batch.out);
        Flow::Next
    }

    /// Replies with a bulk string.
    pub(crate) fn bulk(&mut self, text: impl AsRef<[u8]>) -> Flow {
        reply::bulk(&mut self.batch.out, text.as_ref());
        Flow::Next
    }

    /// Replies with an integer.
    pub(crate) fn integer(&mut self, number: i64) -> Flow {
        reply::integer(&mut self.batch.out, number);
        Flow::Next
    }

    /// Replies with a frame of any type.
    pub(crate) fn frame(&mut self, frame: &BytesFrame) -> Flow {
        reply::frame(&mut self.batch.out, self.state.protocol, frame);
        Flow::Next
    }
}

/// The arguments of a WAIT.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WaitRequest {
    /// How many other replicas are enough.
    pub(crate) replicas: u64,
    /// `None` waits forever.
    pub(crate) timeout: Option<Duration>,
    /// For WAITAOF, which counts disks: whether this node's own is needed.
    pub(crate) local_disk: Option<bool>,
}

impl WaitRequest {
    /// This request without its wait: the reply is the number of replicas at the moment.
    pub(crate) fn at_once(self) -> Self {
        Self { replicas: 0, local_disk: self.local_disk.map(|_| false), ..self }
    }
}
