//! Writes that a peer has missed, as copies to send: made from the write itself, or read back from requests without an ack.

use bytes::{Bytes, BytesMut};
use ringkv_base::codec::{DecodeLimits, Request, RequestDecoder};
use ringkv_base::record::Record;
use ringkv_base::version::Version;
use ringkv_peer::{Payload, PeerReply, PeerRequest, Step, TransactionRequest, UpdateRequest, WireRecord};
use tokio_util::codec::Decoder;

/// `RCOPY` requests, back to back.
#[derive(Debug, Default)]
pub(crate) struct MissedWrites {
    bytes: Vec<u8>,
    /// The version of each record, and where its request ends.
    ends: Vec<(Version, usize)>,
}

impl MissedWrites {
    /// Adds the copy of a write.
    pub(crate) fn push(&mut self, record: Record<'_>, version: Version) {
        self.push_payload(record.with_value(record.value.map(Payload::string)), version);
    }

    /// Adds the copy of an update's write. A delta or a reference is of no use by itself, and is left to repairs.
    pub(crate) fn push_payload(&mut self, record: WireRecord<'_>, version: Version) {
        if record.value.is_some_and(|value| value.format.needs_stored_value()) {
            return;
        }
        PeerRequest::Copy { record, version }.encode(&mut self.bytes);
        self.ends.push((version, self.bytes.len()));
    }

    /// The writes in `requests`, a message of this node, that have no reply or were refused because of a conflict.
    pub(crate) fn from_unacked(requests: Bytes, replies: &[PeerReply]) -> Self {
        let mut copies = Self::default();
        let mut decoder = RequestDecoder::new(DecodeLimits::between_nodes());
        let mut buffer = BytesMut::from(requests);
        let mut replies = replies.iter();
        while let Ok(Some(request)) = decoder.decode(&mut buffer) {
            let reply = replies.next();
            if reply.is_none_or(PeerReply::has_conflict) {
                copies.push_written(&request.first(), reply);
            }
        }
        debug_assert!(buffer.is_empty(), "a batch holds whole requests");
        copies
    }

    /// Adds what a request writes, if it is a fresh write.
    fn push_written(&mut self, request: &Request<'_>, reply: Option<&PeerReply>) {
        let is_missed = |position: usize| match reply {
            Some(PeerReply::WriteReplies(each) | PeerReply::StepReplies(each)) => {
                each.get(position).is_none_or(PeerReply::has_conflict)
            }
            _ => true,
        };
        match PeerRequest::parse(request) {
            Ok(PeerRequest::Write { record, version }) => self.push(record, version),
            Ok(PeerRequest::RetryWrite { record, version }) => {
                self.push(record.with_value(Some(record.value)), version);
            }
            Ok(PeerRequest::WriteMany(writes)) => {
                for (_, write) in writes.iter().enumerate().filter(|(position, _)| is_missed(*position)) {
                    self.push(Record::new(write.key, Some(write.value), None), write.version);
                }
            }
            Ok(PeerRequest::Update(UpdateRequest::Accept { record, ballot, .. })) => {
                self.push_payload(*record, ballot);
            }
            Ok(PeerRequest::Transaction(TransactionRequest::Accept { ballot, writes, .. })) => {
                for write in writes {
                    self.push_payload(write.record, ballot);
                }
            }
            Ok(PeerRequest::Steps(steps)) => {
                for (position, step) in steps.as_slice().iter().enumerate() {
                    if let Step::Update(UpdateRequest::Accept { record, ballot, .. }) = step
                        && is_missed(position)
                    {
                        self.push_payload(**record, *ballot);
                    }
                }
            }
            _ => {}
        }
    }

    /// Each version with its request.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Version, &[u8])> {
        let starts = std::iter::once(0).chain(self.ends.iter().map(|&(_, end)| end));
        starts.zip(&self.ends).map(|(start, &(version, end))| (version, &self.bytes[start..end]))
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::time::UnixMs;
    use ringkv_base::version::{Hlc, Incarnation};
    use ringkv_peer::{BatchedWrite, PeerMessage, StepWriter};

    use super::*;

    fn version(at_ms: u64) -> Version {
        Version::new(Hlc::first_of(UnixMs(at_ms)), NodeNumber(0), Incarnation::FIRST)
    }

    #[test]
    fn unanswered_writes_become_copies_of_their_records() {
        let written = [(None, None), (Some(b"v".as_slice()), None), (Some(b"w".as_slice()), Some(UnixMs(9)))];
        let (mut batch, mut expected) = (PeerMessage::new(), Vec::new());
        for (at_ms, (value, expires_at)) in (0..).zip(written) {
            let (key, version) = (b"k".as_slice(), version(at_ms));
            batch.push(&PeerRequest::Write { record: Record { key, value, expires_at }, version });
            batch.push(&PeerRequest::Read { key });
            let mut copy = Vec::new();
            PeerRequest::Copy { record: Record::new(key, value.map(Payload::string), expires_at), version }
                .encode(&mut copy);
            expected.push((version, copy));
        }
        for answered in 0..=batch.len() {
            let copies =
                MissedWrites::from_unacked(Bytes::copy_from_slice(batch.bytes()), &vec![PeerReply::Ok; answered]);
            let copies: Vec<_> = copies.iter().map(|(version, copy)| (version, copy.to_vec())).collect();
            assert_eq!(copies, expected[answered.div_ceil(2)..], "{answered} answered");
        }
    }

    #[test]
    fn the_writes_among_steps_are_missed_together_and_refused_one_by_one() {
        let (record, base) = (Record::new(b"k", Some(Payload::string(b"v")), None), version(1));
        let (mut steps, mut message) = (StepWriter::default(), PeerMessage::new());
        assert!(steps.push_update(&UpdateRequest::BaseRecord { record, version: base, ballot: version(2) }));
        for ballot in [version(2), version(3)] {
            assert!(steps.push_update(&UpdateRequest::Accept { record: record.into(), ballot, base, entry: &[] }));
        }
        message.push_steps(&mut steps);
        let promised = PeerReply::Promised(version(9));
        let refused = PeerReply::StepReplies(vec![promised.clone(), PeerReply::Ok, promised]);
        for (replies, missed) in [(vec![], vec![2, 3]), (vec![PeerReply::Ok], vec![]), (vec![refused], vec![3])] {
            let copies = MissedWrites::from_unacked(Bytes::copy_from_slice(message.bytes()), &replies);
            assert!(copies.iter().map(|(version, _)| version).eq(missed.into_iter().map(version)), "{replies:?}");
        }
    }

    #[test]
    fn writes_of_one_request_are_missed_together_and_refused_one_by_one() {
        let write = |at_ms| BatchedWrite { key: b"k", value: b"v", version: version(at_ms) };
        let mut batch = PeerMessage::new();
        batch.push(&PeerRequest::WriteMany(vec![write(1), write(2)]));
        batch.push(&PeerRequest::WriteMany(vec![write(3), write(4)]));
        let refused = PeerReply::WriteReplies(vec![PeerReply::Stale(version(9)), PeerReply::Promised(version(9))]);
        for (replies, missed) in [
            (vec![], vec![1, 2, 3, 4]),
            (vec![PeerReply::Ok], vec![3, 4]),
            (vec![PeerReply::Ok; 2], vec![]),
            (vec![refused, PeerReply::Ok], vec![2]),
        ] {
            let copies = MissedWrites::from_unacked(Bytes::copy_from_slice(batch.bytes()), &replies);
            let versions: Vec<Version> = copies.iter().map(|(version, _)| version).collect();
            assert_eq!(versions, missed.into_iter().map(version).collect::<Vec<_>>());
        }
    }
}
