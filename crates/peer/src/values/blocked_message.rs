//! A message that is sent once its large values have arrived.

use bytes::Bytes;
use ringkv_base::version::Incarnation;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::{RemoteValueGuard, Transfer};
use crate::transport::pipeline::{Pipeline, Wake};
use crate::{Exchange, LinkFault, PeerMessage, PeerResponse};

/// A message that waits for its values.
#[derive(Debug)]
pub(super) struct BlockedMessage {
    message: PeerMessage,
    /// One entry for each value; `None` once the value has arrived.
    values: Vec<Option<oneshot::Receiver<RemoteValueGuard>>>,
    guards: Vec<RemoteValueGuard>,
    sender: oneshot::Sender<PeerResponse>,
}

impl BlockedMessage {
    /// Also returns the transfers that it waits for, and its exchange.
    pub(super) fn new(message: PeerMessage) -> (Self, Vec<Transfer>, Exchange) {
        let transfer = |value: &Bytes| {
            let (done, arrived) = oneshot::channel();
            (Transfer::put(value.clone(), done), Some(arrived))
        };
        let (transfers, values) = message.large_values().map(transfer).unzip();
        let (sender, receiver) = oneshot::channel();
        (Self { message, values, guards: Vec::new(), sender }, transfers, Exchange::waiting(receiver))
    }

    pub(super) fn value_bytes(&self) -> usize {
        self.message.large_values().map(Bytes::len).sum()
    }

    /// Its memory without the values.
    pub(super) fn other_bytes(&self) -> usize {
        size_of::<Self>() + size_of::<PeerResponse>() + self.message.bytes().len()
    }

    /// Whether all values have arrived, or one never will.
    pub(super) fn poll_done(&mut self) -> bool {
        for value in &mut self.values {
            match value.as_mut().map(oneshot::Receiver::try_recv) {
                None => {}
                Some(Ok(guard)) => {
                    self.guards.push(guard);
                    *value = None;
                }
                Some(Err(TryRecvError::Empty)) => return false,
                Some(Err(TryRecvError::Closed)) => return true,
            }
        }
        true
    }

    /// Queues the message, or fails if a value has not arrived.
    pub(super) fn send(mut self, pipeline: &mut Pipeline) -> Wake {
        let remote_values = pipeline.remote_values();
        let is_complete = self.values.is_empty()
            || self.guards.len() == self.values.len()
                && self.message.refer_to_values(|value| remote_values.number_of(value)).is_some();
        if !is_complete {
            self.fail(LinkFault::Overloaded);
            return Wake::Nobody;
        }
        let replies = Vec::with_capacity(self.message.len());
        pipeline.push(self.message, (self.sender.into(), replies))
    }

    /// Reports that the message was not sent. The response may get lost: such messages return no requests.
    pub(super) fn fail(self, fault: LinkFault) {
        drop(self.sender.send(PeerResponse::new(Incarnation::default(), Vec::new(), Some(fault))));
    }
}
