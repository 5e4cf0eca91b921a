//! Commands that are served on their own, after the rest of their batch, because they wait for more than reads, writes
//! and updates: DBSIZE, SCAN, WATCH and the like. Each command brings its own work.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use crate::coordinator::QuorumError;
use crate::topology::Quorum;

use super::batch::RequestBatch;
use crate::command::admin::client::registry::Client;
use crate::command::admin::client::state::SessionState;
use crate::command::server::Server;

/// The node, the connection and the batch of a deferred command.
pub(crate) struct DeferredContext<'a> {
    pub(crate) server: &'a Server,
    pub(crate) client: &'a Arc<Client>,
    pub(crate) state: &'a mut SessionState,
    /// The quorum of its reads.
    pub(crate) quorum: Quorum,
    /// The batch before it, to whose replies it appends its own.
    pub(crate) batch: &'a mut RequestBatch,
}

/// Work that has begun. It appends the reply, or returns the error that is the reply.
pub(crate) type DeferredFuture<'a> = Pin<Box<dyn Future<Output = Result<(), QuorumError>> + Send + 'a>>;

/// Work that always appends its reply itself, also if that is an error.
pub(in crate::command) fn infallible<'a>(work: impl Future<Output = ()> + Send + 'a) -> DeferredFuture<'a> {
    Box::pin(async move {
        work.await;
        Ok(())
    })
}

/// The work of a deferred command.
pub(crate) trait Deferred: FnOnce(DeferredContext<'_>) -> DeferredFuture<'_> + Send + 'static {}

impl<F: FnOnce(DeferredContext<'_>) -> DeferredFuture<'_> + Send + 'static> Deferred for F {}

/// A command whose work has not begun.
pub(crate) struct DeferredCommand(pub(in crate::command) Box<dyn Deferred>);

impl DeferredCommand {
    /// Does the work, and appends the reply to the batch.
    pub(crate) async fn run(self, context: DeferredContext<'_>) {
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
