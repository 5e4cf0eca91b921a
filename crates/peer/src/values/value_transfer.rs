//! Waits for a large value to arrive at a peer, before the requests that use it are sent.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;

/// The transfer of a large value to a peer. Dropping it ends the transfer.
#[derive(Debug)]
pub struct ValueTransfer(TransferState);

#[derive(Debug)]
enum TransferState {
    /// The value is sent inside its request, or, if `None`, cannot be sent.
    Ready(Option<RemoteValueGuard>),
    Sent(oneshot::Receiver<RemoteValueGuard>),
}

/// Keeps the value at the peer for requests that use it, until this is dropped.
#[derive(Debug)]
#[must_use = "the peer forgets the value"]
pub struct RemoteValueGuard {
    _guard: Option<Arc<()>>,
}

impl RemoteValueGuard {
    pub(super) fn new(guard: Arc<()>) -> Self {
        Self { _guard: Some(guard) }
    }
}

impl ValueTransfer {
    /// For a peer that takes values only inside their requests.
    pub(crate) fn within_request() -> Self {
        Self(TransferState::Ready(Some(RemoteValueGuard { _guard: None })))
    }

    /// For a peer that cannot be reached.
    pub(crate) fn unsent() -> Self {
        Self(TransferState::Ready(None))
    }

    pub(super) fn sent(receiver: oneshot::Receiver<RemoteValueGuard>) -> Self {
        Self(TransferState::Sent(receiver))
    }
}

impl Future for ValueTransfer {
    /// `None` if the value did not arrive.
    type Output = Option<RemoteValueGuard>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<RemoteValueGuard>> {
        match &mut self.0 {
            TransferState::Ready(guard) => Poll::Ready(guard.take()),
            TransferState::Sent(receiver) => Pin::new(receiver).poll(context).map(Result::ok),
        }
    }
}
