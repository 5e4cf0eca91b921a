//! The transfers of one connection: which chunk is sent next, and how its reply is handled. A plain state machine
//! without sockets and locks.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkv_base::value::Value;
use tokio::sync::oneshot;

use super::incoming::IncomingValue;
use super::message::ValueOffer;
use super::{CHUNK_BYTES, RemoteValueGuard, RemoteValues, ValueRequest};
use crate::transport::pipeline::FinishedExchange;
use crate::{Format, PeerMessage, PeerReply, PeerRequest, PeerResponse, ReadRecord, ReadValue};

/// Something that is sent to a peer, or fetched from it, in chunks.
#[derive(Debug)]
pub(crate) enum Transfer {
    /// A value for later requests.
    Put(Put),
    /// Values that the peer has offered in place of records.
    Get(Get),
    /// Requests that must arrive, although nobody waits for them.
    Release(Release),
}

/// A value on its way to the peer.
#[derive(Debug)]
pub(crate) struct Put {
    value: Bytes,
    /// The value's number and the guard that keeps it, once the transfer has started.
    started: Option<(u64, RemoteValueGuard)>,
    sent: usize,
    acked: usize,
    done: oneshot::Sender<RemoteValueGuard>,
}

/// A response that lacks values, which are fetched one after the other.
#[derive(Debug)]
pub(crate) struct Get {
    /// `None` once the response was sent to its exchange.
    finished: Option<FinishedExchange>,
    /// The missing values, each with the index of its reply.
    missing: VecDeque<(usize, ValueOffer)>,
    /// What has arrived of the first missing value.
    value: Option<IncomingValue>,
    requested: usize,
}

/// Tells the peer which values it may forget.
#[derive(Debug)]
pub(crate) struct Release {
    requests: Vec<ValueRequest<'static>>,
    is_sent: bool,
}

/// How far a transfer is after a reply.
#[derive(Debug, PartialEq, Eq)]
enum TransferProgress {
    /// Replies are still missing.
    More,
    Done,
    Failed,
}

/// What is left to do for a transfer that has ended.
pub(super) enum TransferOutcome {
    /// The value has arrived.
    Delivered(DeliveredValue),
    /// The peer may not have received these requests. It does no harm to send them twice.
    Unsent(Vec<ValueRequest<'static>>),
}

/// A value that has arrived, and the channel that reports it.
pub(super) struct DeliveredValue {
    pub(super) number: u64,
    pub(super) guard: RemoteValueGuard,
    pub(super) done: oneshot::Sender<RemoteValueGuard>,
}

impl Transfer {
    /// Sends `value`. `done` gets its guard when it has arrived, and is dropped if it does not.
    pub(super) fn put(value: Bytes, done: oneshot::Sender<RemoteValueGuard>) -> Self {
        Self::Put(Put { value, started: None, sent: 0, acked: 0, done })
    }

    /// Fetches the values that `finished` lacks, and removes them from `offers`.
    ///
    /// # Errors
    ///
    /// Returns `finished` if it lacks no value.
    pub(super) fn get(finished: FinishedExchange, offers: &mut Vec<ValueOffer>) -> Result<Self, FinishedExchange> {
        let mut missing = VecDeque::new();
        for (place, reply) in finished.response.replies.iter().enumerate() {
            if matches!(reply, PeerReply::Refused(_))
                && let Some(offer) = offers.iter().position(|offer| offer.placeholder() == *reply)
            {
                missing.push_back((place, offers.remove(offer)));
            }
        }
        if missing.is_empty() {
            return Err(finished);
        }
        Ok(Self::Get(Get { finished: Some(finished), missing, value: None, requested: 0 }))
    }

    /// Tells the peer which values it may forget.
    pub(super) fn release(requests: Vec<ValueRequest<'static>>) -> Self {
        Self::Release(Release { requests, is_sent: false })
    }

    /// Whether nobody waits for the transfer any more.
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Put(put) => put.done.is_closed(),
            Self::Get(get) => get.finished.as_ref().is_none_or(FinishedExchange::is_abandoned),
            Self::Release(release) => release.requests.is_empty(),
        }
    }

    /// The next message to send; `None` if everything was sent.
    fn next_message(&mut self) -> Option<PeerMessage> {
        match self {
            Self::Put(put) => put.next_message(),
            Self::Get(get) => get.next_message(),
            Self::Release(release) => release.next_message(),
        }
    }

    fn handle_response(&mut self, response: PeerResponse) -> TransferProgress {
        match self {
            Self::Put(put) => put.handle_response(&response),
            Self::Get(get) => get.handle_response(response),
            Self::Release(_) if response.fault.is_some() => TransferProgress::Failed,
            Self::Release(_) => TransferProgress::Done,
        }
    }
}

impl Release {
    fn next_message(&mut self) -> Option<PeerMessage> {
        if std::mem::replace(&mut self.is_sent, true) {
            return None;
        }
        let mut batch = PeerMessage::new();
        for request in &self.requests {
            batch.push(&PeerRequest::Value(request.clone()));
        }
        Some(batch).filter(|batch| !batch.is_empty())
    }
}

impl Put {
    fn next_message(&mut self) -> Option<PeerMessage> {
        let (number, _) = self.started.as_ref()?;
        let chunk = self.value.slice(self.sent..self.value.len().min(self.sent + CHUNK_BYTES));
        if chunk.is_empty() {
            return None;
        }
        self.sent += chunk.len();
        if *chunk == super::ZERO_CHUNK {
            let message =
                PeerMessage::from(PeerRequest::Value(ValueRequest::Zeros { number: *number, bytes: self.value.len() }));
            return Some(message);
        }
        Some(PeerMessage::value_chunk(*number, self.value.len(), chunk))
    }

    fn handle_response(&mut self, response: &PeerResponse) -> TransferProgress {
        if response.fault.is_some() || response.replies != [PeerReply::Ok] {
            return TransferProgress::Failed;
        }
        self.acked = self.value.len().min(self.acked + CHUNK_BYTES);
        if self.acked < self.value.len() { TransferProgress::More } else { TransferProgress::Done }
    }
}

impl Get {
    fn next_message(&mut self) -> Option<PeerMessage> {
        let (_, ValueOffer { number, bytes, .. }) = self.missing.front()?;
        let count = CHUNK_BYTES.min(bytes - self.requested);
        if count == 0 {
            return None;
        }
        self.requested += count;
        let batch = PeerMessage::from(PeerRequest::Value(ValueRequest::Get { number: *number, bytes: count }));
        Some(batch)
    }

    fn handle_response(&mut self, mut response: PeerResponse) -> TransferProgress {
        let Some((place, offer)) = self.missing.front() else { return TransferProgress::Done };
        let chunk = match response.replies.pop() {
            Some(PeerReply::Record(ReadRecord {
                version,
                value: Some(ReadValue::Whole(Value::String(chunk))),
                ..
            })) if version == offer.record.version => chunk,
            Some(PeerReply::Refused(reason)) => return self.fail(&reason),
            _ => return self.fail(&response.fault.map(|fault| fault.to_string()).unwrap_or_default()),
        };
        let incoming = self.value.take().map_or_else(|| IncomingValue::new(offer.bytes), Ok);
        let arrived = match incoming.and_then(|mut incoming| incoming.push(&chunk).map(|()| incoming)) {
            Ok(incoming) if incoming.is_complete() => incoming.finish(),
            Ok(incoming) => {
                self.value = Some(incoming);
                return TransferProgress::More;
            }
            Err(error) => return self.fail(&error.to_string()),
        };
        let value = match offer.format {
            Format::Collection => arrived.collection().ok().map(ReadValue::Whole),
            format => ReadValue::decode(format, arrived.bytes),
        };
        let Some(value) = value else { return self.fail("it is malformed") };
        let record = ReadRecord { value: Some(value), ..offer.record.clone() };
        let place = *place;
        self.requested = 0;
        self.missing.pop_front();
        self.set_reply(place, PeerReply::Record(record));
        if self.missing.is_empty() { TransferProgress::Done } else { TransferProgress::More }
    }

    fn set_reply(&mut self, place: usize, reply: PeerReply) {
        if let Some(finished) = &mut self.finished {
            finished.response.replies[place] = reply;
        }
    }

    /// Replaces the replies that still lack values by refusals, as if these came from the peer. The others stay.
    fn fail(&mut self, reason: &str) -> TransferProgress {
        for position in 0..self.missing.len() {
            let place = self.missing[position].0;
            self.set_reply(place, PeerReply::Refused(format!("ERR the value did not arrive: {reason}")));
        }
        TransferProgress::Failed
    }

    /// A transfer that tells the peer to drop the missing values.
    fn decline(&self) -> Transfer {
        let decline = |(_, offer): &(usize, ValueOffer)| ValueRequest::Decline { number: offer.number };
        Transfer::release(self.missing.iter().map(decline).collect())
    }
}

impl Drop for Get {
    /// Sends the response when the transfer or its connection ends. Placeholders stay where values are missing.
    fn drop(&mut self) {
        // A complete response has no requests to return.
        drop(self.finished.take().and_then(FinishedExchange::send));
    }
}

/// The transfers of one connection, which take turns.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    waiting: VecDeque<(u64, Transfer)>,
    last_ticket: u64,
}

impl Transfers {
    /// Adds a transfer. A value to be sent gets its number.
    pub(super) fn add(&mut self, mut transfer: Transfer, remote_values: &mut RemoteValues) {
        if let Transfer::Put(put) = &mut transfer {
            put.started = Some(remote_values.begin(put.value.clone()));
            // By the next tick, a quick link would have piled up hundreds of megabytes at both ends.
            let unused = remote_values.take_unused();
            if !unused.is_empty() {
                self.push(Transfer::release(unused));
            }
        }
        self.push(transfer);
    }

    fn push(&mut self, transfer: Transfer) {
        self.last_ticket += 1;
        self.waiting.push_back((self.last_ticket, transfer));
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.waiting.iter().any(|(_, transfer)| matches!(transfer, Transfer::Get(_)))
    }

    /// The next message to send, with the ticket for its reply. Ends transfers that nobody waits for any more.
    pub(super) fn next_message(&mut self) -> Option<(u64, PeerMessage)> {
        for _ in 0..self.waiting.len() {
            let (mut ticket, mut transfer) = self.waiting.pop_front()?;
            if transfer.is_abandoned() {
                let Transfer::Get(get) = &transfer else { continue };
                transfer = get.decline();
                // A new ticket: replies to chunks in flight have the old one.
                self.last_ticket += 1;
                ticket = self.last_ticket;
            }
            let message = transfer.next_message();
            self.waiting.push_back((ticket, transfer));
            if let Some(message) = message {
                return Some((ticket, message));
            }
        }
        None
    }

    /// Handles the reply to a message. Returns what is left to do if the transfer has ended.
    pub(super) fn handle_response(&mut self, ticket: u64, response: PeerResponse) -> Option<TransferOutcome> {
        let position = self.waiting.iter().position(|(known, _)| *known == ticket)?;
        let progress = self.waiting[position].1.handle_response(response);
        if progress == TransferProgress::More {
            return None;
        }
        match self.waiting.remove(position)?.1 {
            Transfer::Put(Put { started: Some((number, guard)), done, .. }) if progress == TransferProgress::Done => {
                Some(TransferOutcome::Delivered(DeliveredValue { number, guard, done }))
            }
            Transfer::Get(get) if progress == TransferProgress::Failed => {
                // With a new ticket: replies to chunks in flight have the old one.
                self.push(get.decline());
                None
            }
            Transfer::Release(release) if progress == TransferProgress::Failed => {
                Some(TransferOutcome::Unsent(release.requests))
            }
            Transfer::Put(_) | Transfer::Get(_) | Transfer::Release(_) => None,
        }
    }
}

#[cfg(test)]
#[path = "transfer_tests.rs"]
mod tests;
