//! `RCLAIM`, by which a request that has lost to others makes later ones wait: see `coordinator/claims`.

use ringkv_base::codec::reply;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Version;

use super::claimed_keys::HASH_BYTES;
use crate::messages::wire::{ParseError, begin_request, bulk_number, bulk_version, number_of, parse_version};

const SERIAL: &[u8] = b"SERIAL";
const HASHES: &[u8] = b"HASHES";

/// Makes or renews a claim, `RCLAIM age keys HASHES [SERIAL serial] [node ..]`, or ends it, with empty keys and without
/// `HASHES`. The reply is the receiver's clock: a number, or the version in `WITHHELD` while writes are under way that
/// the receiver began before the claim.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClaimRequest<'a> {
    /// The age of its request, which names the node of the claim. Of two claims, the one with the smaller age is the older.
    pub age: Version,
    /// Tells apart the claims that one request makes in turn. It is 0 if the message has none.
    pub serial: u64,
    /// A part of its keys, as ascending hashes with the highest byte first. It is empty when the claim ends.
    pub keys: &'a [u8],
    /// The nodes that the sender does not reach. The receiver passes the request on to them.
    pub unreached: Vec<NodeNumber>,
}

impl<'a> ClaimRequest<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let has_serial = self.serial != 0;
        let has_hashes = !self.keys.is_empty();
        begin_request(
            &[b"RCLAIM"],
            2 + usize::from(has_hashes) + 2 * usize::from(has_serial) + self.unreached.len(),
            out,
        );
        bulk_version(self.age, out);
        reply::bulk(out, self.keys);
        if has_hashes {
            reply::bulk(out, HASHES);
        }
        if has_serial {
            reply::bulk(out, SERIAL);
            bulk_number(self.serial, out);
        }
        for node in &self.unreached {
            bulk_number(node.0.into(), out);
        }
    }

    pub(super) fn parse(age: &[u8], keys: &'a [u8], rest: &[&[u8]]) -> Result<Self, ParseError> {
        let rest = match rest {
            [HASHES, rest @ ..] if keys.len().is_multiple_of(HASH_BYTES) => rest,
            _ if keys.is_empty() => rest,
            _ => return Err(ParseError::WrongArguments("RCLAIM")),
        };
        let (serial, nodes) = match rest {
            [SERIAL, serial, nodes @ ..] => (number_of("serial", serial)?, nodes),
            nodes => (0, nodes),
        };
        let unreached = nodes.iter().map(|node| number_of("node", node).map(NodeNumber)).collect::<Result<_, _>>()?;
        Ok(Self { age: parse_version(age)?, serial, keys, unreached })
    }
}
