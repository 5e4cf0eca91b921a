//! The reply that offers a large value.

use ringkv_base::codec::{ReplyFrame, reply};
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use crate::messages::wire::{bulk_number, bulk_version, parse_number, parse_version};
use crate::{Format, PeerReply, ReadRecord};

/// The first element of the reply that offers a value.
const OFFER: &[u8] = b"VALUE";

/// A large value that a peer offers to be fetched, in place of the record that was requested.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ValueOffer {
    /// The value's number.
    pub(super) number: u64,
    /// The size of the value.
    pub(super) bytes: usize,
    /// Its format.
    pub(super) format: Format,
    /// The record without its value.
    pub(crate) record: ReadRecord,
}

/// Appends the reply that offers a value of `bytes` bytes under this number.
pub fn encode_offer(number: u64, bytes: usize, record: (Version, Option<UnixMs>), format: Format, out: &mut Vec<u8>) {
    reply::array(out, 5);
    reply::bulk(out, OFFER);
    bulk_number(number, out);
    bulk_number(bytes as u64, out);
    bulk_version(record.0, out);
    format.bulk_word(record.1, out);
}

impl ValueOffer {
    /// The reply in place of the record until its value is fetched. If that fails, it is a refusal: a record without
    /// its value would be a tombstone.
    pub(crate) fn placeholder(&self) -> PeerReply {
        PeerReply::Refused(format!("ERR value {} was not fetched", self.number))
    }

    /// Reads an offer from its frame; `None` if the frame is another reply.
    pub(crate) fn from_frame(frame: &ReplyFrame) -> Option<Self> {
        let ReplyFrame::Array(parts) = frame else { return None };
        let [head, number, bytes, version, expiry] = &parts[..] else { return None };
        if head != OFFER {
            return None;
        }
        let (format, expires_at) = Format::parse_word(expiry).ok()?;
        let record = ReadRecord { version: parse_version(version).ok()?, expires_at, value: None };
        Some(Self { number: parse_number(number)?, bytes: usize::try_from(parse_number(bytes)?).ok()?, format, record })
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;
    use crate::Payload;
    use crate::testing::decode_replies;

    #[test]
    fn an_offer_survives_a_round_trip_and_is_no_other_reply() {
        let version = Version::new(Hlc(5), NodeNumber(1), Incarnation::new(3));
        for expires_at in [None, Some(UnixMs(77))] {
            let mut bytes = Vec::new();
            encode_offer(9, 300, (version, expires_at), crate::Format::String, &mut bytes);
            let offers: Vec<_> = decode_replies(&bytes).iter().map(ValueOffer::from_frame).collect();
            let record = ReadRecord { version, expires_at, value: None };
            assert_eq!(offers, [Some(ValueOffer { format: Format::String, number: 9, bytes: 300, record })]);
        }
        let mut others = Vec::new();
        reply::ok(&mut others);
        crate::PeerReply::encode_record(version, None, Some(Payload::string(b"v")), &mut others);
        assert!(decode_replies(&others).iter().all(|frame| ValueOffer::from_frame(frame).is_none()));
    }
}
