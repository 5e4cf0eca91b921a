//! The replies to a peer's notices, which wait for the next reply that the peer needs.
//!
//! Nobody waits for the `OK` of a [notice](PeerRequest::is_notice). Sent alone, it would cost a segment, a wakeup of the peer and a
//! write of the log. A link that has nothing else to send asks for these replies with a heartbeat at its next tick.

use ringkv_peer::PeerRequest;

const ACK: [u8; 5] = *b"+OK\r\n";
/// No more acks wait, since the peer keeps each request until it is answered.
const WAITING_MAX: usize = 128;
static ACKS: [[u8; ACK.len()]; WAITING_MAX] = [ACK; WAITING_MAX];

/// The acks that a peer's session has not sent yet.
#[derive(Debug, Default)]
pub struct Acks {
    /// The notices and watermarks whose replies are not sent, with those of the present batch.
    count: usize,
    /// Whether the last request was a notice. A watermark alone is a heartbeat.
    may_wait: bool,
}

impl Acks {
    /// Notes a request that is about to be served.
    #[inline]
    pub(crate) fn note(&mut self, request: &PeerRequest<'_>) {
        let is_notice = request.is_notice();
        self.count += usize::from(is_notice || matches!(request, PeerRequest::Watermark(_)));
        self.may_wait = is_notice;
    }

    /// Begins the replies of a batch with the acks that wait.
    #[inline]
    pub fn begin_batch(&self, out: &mut Vec<u8>) {
        if self.count > 0 {
            out.extend_from_slice(ACKS[..self.count].as_flattened());
        }
    }

    /// Takes the replies of a batch if it `is_finished` and they are all acks that may wait. Returns whether it has.
    #[inline]
    pub fn end_batch(&mut self, out: &mut Vec<u8>, is_finished: bool) -> bool {
        // A refusal is longer than an ack.
        let is_taken = self.may_wait && is_finished && self.count <= WAITING_MAX && out.len() == self.count * ACK.len();
        if is_taken {
            out.clear();
        } else {
            *self = Self::default();
        }
        is_taken
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::version::{Hlc, Incarnation, Version};
    use ringkv_peer::{SyncState, TransactionRequest, Watermark};

    use super::*;

    const OK: &str = "+OK\r\n";

    /// Serves a batch of requests with these replies, and returns what is sent.
    fn serve(acks: &mut Acks, batch: &[(&PeerRequest<'_>, &str)]) -> String {
        let mut out = Vec::new();
        acks.begin_batch(&mut out);
        for (request, reply) in batch {
            acks.note(request);
            out.extend_from_slice(reply.as_bytes());
        }
        acks.end_batch(&mut out, true);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn acks_wait_until_a_reply_is_needed() {
        let notice =
            PeerRequest::Transaction(TransactionRequest::Resolve { ballot: Version::default(), has_settled: false });
        let watermark = PeerRequest::Watermark(Watermark {
            incarnation: Incarnation::FIRST,
            lowest_uncommitted: Hlc(1),
            sync_state: SyncState::InSync,
        });
        let write = PeerRequest::Revert { key: b"k", version: Version::default() };
        for (last, sent) in [
            (&[(&PeerRequest::Heartbeat, ":7\r\n")][..], ":7\r\n".to_owned()),
            (&[(&watermark, OK)], OK.to_owned()),
            (&[(&write, OK), (&notice, OK)], OK.repeat(2)),
            (&[(&notice, "-ERR no\r\n")], "-ERR no\r\n".to_owned()),
        ] {
            let mut acks = Acks::default();
            assert_eq!(serve(&mut acks, &[(&watermark, OK), (&notice, OK)]), "");
            assert_eq!(serve(&mut acks, &[(&notice, OK)]), "");
            assert_eq!(serve(&mut acks, last), OK.repeat(3) + &sent);
            assert_eq!(serve(&mut acks, &[(&write, OK)]), OK);
        }
        let many = vec![(&notice, OK); WAITING_MAX + 1];
        assert_eq!(serve(&mut Acks::default(), &many), OK.repeat(many.len()));
    }
}
