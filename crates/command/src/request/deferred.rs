//! Commands that are served on their own, after the rest of their batch, because they wait for more than reads, writes
//! and updates: DBSIZE, SCAN, WATCH and the like. Each command brings its own work.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::QuorumError;

use super::batch::RequestBatch;
use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::server::Server;

/// The node, the connection and the batch of a deferred command.
pub struct DeferredContext<'a> {
    /// The state that all connections of this node share.
    pub server: &'a Server,
    /// The client that has sent the command.
    pub client: &'a Arc<Client>,
    /// The state of its connection, which the command may change.
    pub state: &'a mut SessionState,
    /// The quorum of its reads.
    pub quorum: Quorum,
    /// The batch before it, to whose replies it appends its own.
    pub batch: &'a mut RequestBatch,
}

/// Work that has begun. It appends the reply, or returns the error that is the reply.
pub(crate) type DeferredFuture<'a> = Pin<Box<dyn Future<Output = Result<(), QuorumError>> + Send + 'a>>;

/// Work that always appends its reply itself, also if that is an error.
pub(crate) fn infallible<'a>(work: impl Future<Output = ()> + Send + 'a) -> DeferredFuture<'a> {
    Box::pin(async move {
        work.await;
        Ok(())
    })
}

/// The work of a deferred command.
pub(crate) trait Deferred: FnOnce(DeferredContext<'_>) -> DeferredFuture<'_> + Send + 'static {}

impl<F: FnOnce(DeferredContext<'_>) -> DeferredFuture<'_> + Send + 'static> Deferred for F {}

/// A command whose work has not begun.
pub struct DeferredCommand(pub(crate) Box<dyn Deferred>);

impl DeferredCommand {
    /// Does the work, and appends the reply to the batch.
    pub async fn run(self, context: DeferredContext<'_>) {
        if let Err(error) = (self.0)(DeferredContext { batch: &mut *context.batch, ..context }).await {
            context.batch.push_encoded(&error.into());
        }
    }
}

impl PartialEq for DeferredCommand {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for DeferredCommand {}

impl fmt::Debug for DeferredCommand {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DeferredCommand")
    }
}
