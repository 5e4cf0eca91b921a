//! `RSCAN`, with which SCAN and KEYS fetch a node's keys from a position on. Also `RPICK` and `RSUMS`.
//!
//! One request covers many slots, because most may be empty. Only as many replicas of a slot reply as are needed: the
//! request names the nodes that the sender can reach, so each knows for which slots it is one of the first.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::database::Database;
use ringkv_base::flush::MarkerSet;
use ringkv_base::ring::{NodeNumber, SLOT_COUNT, ScanPosition, Slot};
use ringkv_base::scan_filter::ScanFilter;
use ringkv_base::value::Kind;
use ringkv_base::version::{VERSION_TEXT_BYTES, Version};

use super::request::{PeerRequest, parse_database};
use super::wire::{ParseError, bulk_number, bulk_version, parse_number, parse_slot, wrong_argument};

/// The first element of a reply.
pub(super) const SCAN: &[u8] = b"SCAN";
/// In place of the position where a reply stops, if it does not stop early.
const NO_STOP: &[u8] = b"-";
/// In place of the type of a filter that has none.
const ANY_KIND: &str = "-";
/// Follows the version of a tombstone.
const GONE: &[u8] = b" gone";

/// A request for keys: `RSCAN cursor end-slot count node[,node..] [database] [type pattern]`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerScanRequest {
    /// The position from which keys are wanted.
    pub from: ScanPosition,
    /// The number of the slot before which to stop, at most the number of slots.
    pub end_slot: u16,
    /// How many keys are enough. A large slot may give more. A reply takes no longer than some milliseconds.
    pub count: usize,
    /// The nodes that the sender can reach and that count, itself included. The receiver returns the keys of those
    /// slots for which it is among the first N-W+1 replicas in this list.
    pub nodes: Vec<NodeNumber>,
    /// The database whose keys are wanted, if not those of all.
    pub database: Option<Database>,
    /// Keys that it rules out are not wanted, but are a part of the `count`.
    pub filter: Option<Arc<ScanFilter>>,
}

/// The reply: an array of `SCAN`, the flush markers, where the reply stops or `-`, then the key and the version
/// of each record, with the word `gone` after the version of a tombstone. The number of keys that were left out
/// follows, unless it is 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerScanReply {
    /// The flush markers that the receiver has applied. What they cover is gone, even where a node has missed a flush.
    pub flush_markers: MarkerSet,
    /// The position before which all keys have been returned; `None` if no slot is left.
    pub stop: Option<ScanPosition>,
    /// The keys in the order of their positions.
    pub keys: Vec<ScannedKey>,
    /// How many live keys the filter has left out.
    pub left_out: usize,
}

/// A key in a reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScannedKey {
    /// The key.
    pub key: Bytes,
    /// The version of the key's newest record.
    pub version: Version,
    /// Whether that is a tombstone or has expired.
    pub is_gone: bool,
}

impl PeerScanRequest {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        reply::array(out, 5 + usize::from(self.database.is_some()) + 2 * usize::from(self.filter.is_some()));
        reply::bulk(out, b"RSCAN");
        bulk_number(self.from.cursor(), out);
        bulk_number(self.end_slot.into(), out);
        bulk_number(self.count as u64, out);
        reply::bulk(out, format_nodes(&self.nodes).as_bytes());
        if let Some(database) = self.database {
            bulk_number(database.number().into(), out);
        }
        if let Some(filter) = &self.filter {
            reply::bulk(out, filter.kind().map_or(ANY_KIND, Kind::name).as_bytes());
            reply::bulk(out, filter.pattern());
        }
    }

    /// Reads the arguments after the name; `None` if there are too few or too many.
    pub(crate) fn parse(args: &[&[u8]]) -> Option<Result<Self, ParseError>> {
        let (&[from, end_slot, count, nodes], rest) = args.split_first_chunk()?;
        let (database, filter) = match *rest {
            [] => (None, None),
            [database] => (Some(database), None),
            [kind, pattern] => (None, Some((kind, pattern))),
            [database, kind, pattern] => (Some(database), Some((kind, pattern))),
            _ => return None,
        };
        let request = || {
            Ok(Self {
                from: parse_scan_position(from)?,
                end_slot: parse_end_slot(end_slot)?,
                count: parse_count(count)?,
                nodes: parse_nodes(nodes)?,
                database: database.map(parse_database).transpose()?,
                filter: match filter {
                    Some((kind, pattern)) => ScanFilter::new(pattern, parse_kind(kind)?).map(Arc::new),
                    None => None,
                },
            })
        };
        Some(request())
    }
}

impl PeerScanReply {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        reply::array(out, 2 * self.keys.len() + 3 + usize::from(self.left_out > 0));
        reply::bulk(out, SCAN);
        reply::bulk(out, &self.flush_markers.to_text());
        match self.stop {
            None => reply::bulk(out, NO_STOP),
            Some(stop) => bulk_number(stop.cursor(), out),
        }
        for ScannedKey { key, version, is_gone } in &self.keys {
            reply::bulk(out, key);
            if *is_gone {
                reply::bulk(out, &[version.to_text().as_slice(), GONE].concat());
            } else {
                bulk_version(*version, out);
            }
        }
        if self.left_out > 0 {
            bulk_number(self.left_out as u64, out);
        }
    }

    /// Reads the elements after the first one.
    pub(crate) fn parse(parts: &[Bytes]) -> Option<Self> {
        let [flush_markers, stop, keys @ ..] = parts else { return None };
        let stop = if stop == NO_STOP { None } else { Some(parse_scan_position(stop).ok()?) };
        let (pairs, left_out) = keys.as_chunks::<2>();
        let left_out = left_out.first().map_or(Ok(0), |text| parse_count(text)).ok()?;
        let key = |[key, details]: &[Bytes; 2]| {
            let (version, word) = details.split_at_checked(VERSION_TEXT_BYTES)?;
            let is_gone = word == GONE;
            let version = Version::parse(version).filter(|_| is_gone || word.is_empty())?;
            Some(ScannedKey { key: key.clone(), version, is_gone })
        };
        let keys = pairs.iter().map(key).collect::<Option<_>>()?;
        Some(Self { flush_markers: MarkerSet::parse(flush_markers)?, stop, keys, left_out })
    }
}

pub(super) fn encode_random_key(random: [u64; 2], nodes: &[NodeNumber], out: &mut Vec<u8>) {
    reply::array(out, 4);
    reply::bulk(out, b"RPICK");
    for number in random {
        bulk_number(number, out);
    }
    reply::bulk(out, format_nodes(nodes).as_bytes());
}

pub(super) fn parse_random_key<'a>(random: [&[u8]; 2], nodes: &[u8]) -> Result<PeerRequest<'a>, ParseError> {
    let parse = |text| parse_number(text).ok_or_else(|| wrong_argument("random number", text));
    Ok(PeerRequest::RandomKey { random: [parse(random[0])?, parse(random[1])?], nodes: parse_nodes(nodes)? })
}

pub(super) fn encode_slot_digests(slots: &[Slot], out: &mut Vec<u8>) {
    let numbers: Vec<String> = slots.iter().map(|slot| slot.number().to_string()).collect();
    reply::array(out, 3);
    reply::bulk(out, b"RSUMS");
    reply::bulk(out, numbers.join(",").as_bytes());
    reply::bulk(out, b"KEYED");
}

pub(super) fn parse_slot_digests<'a>(slots: &[u8]) -> Result<PeerRequest<'a>, ParseError> {
    let slots = slots.split(|&byte| byte == b',').map(parse_slot).collect::<Result<_, _>>()?;
    Ok(PeerRequest::SlotDigests(slots))
}

/// The list of nodes in the form that [`parse_nodes`] reads.
pub(super) fn format_nodes(nodes: &[NodeNumber]) -> String {
    let names: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
    names.join(",")
}

pub(super) fn parse_nodes(text: &[u8]) -> Result<Vec<NodeNumber>, ParseError> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let node = |text: &[u8]| parse_number(text).and_then(|number| u16::try_from(number).ok()).map(NodeNumber);
    text.split(|&byte| byte == b',')
        .map(node)
        .collect::<Option<_>>()
        .ok_or_else(|| wrong_argument("list of nodes", text))
}

fn parse_scan_position(text: &[u8]) -> Result<ScanPosition, ParseError> {
    parse_number(text).and_then(ScanPosition::from_cursor).ok_or_else(|| wrong_argument("place of a key", text))
}

fn parse_end_slot(text: &[u8]) -> Result<u16, ParseError> {
    let number = parse_number(text).and_then(|number| u16::try_from(number).ok());
    number.filter(|&number| number <= SLOT_COUNT).ok_or_else(|| wrong_argument("number of a slot", text))
}

fn parse_kind(text: &[u8]) -> Result<Option<Kind>, ParseError> {
    match str::from_utf8(text) {
        Ok(ANY_KIND) => Ok(None),
        name => name.ok().and_then(Kind::named).map(Some).ok_or_else(|| wrong_argument("type", text)),
    }
}

fn parse_count(text: &[u8]) -> Result<usize, ParseError> {
    let number = parse_number(text).and_then(|number| usize::try_from(number).ok());
    number.ok_or_else(|| wrong_argument("number of keys", text))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::PeerReply;
    use crate::testing::{decode_replies, decode_requests, versions};

    fn positions() -> impl Strategy<Value = ScanPosition> {
        any::<Vec<u8>>().prop_map(|key| ScanPosition::of_key(&key))
    }

    prop_compose! {
        fn requests()(
            from in positions(),
            end_slot in 0..=SLOT_COUNT,
            count in any::<usize>(),
            nodes in prop::collection::vec(any::<u16>().prop_map(NodeNumber), 0..5),
            database in (0..2 * Database::COUNT).prop_map(Database::new),
            pattern in "[a*]{0,2}",
            kind in prop::option::of(prop::sample::select(Kind::ALL)),
        ) -> PeerScanRequest {
            let filter = ScanFilter::new(pattern.as_bytes(), kind).map(Arc::new);
            PeerScanRequest { from, end_slot, count, nodes, database, filter }
        }
    }

    prop_compose! {
        fn replies()(
            flush_marker in versions(),
            stop in prop::option::of(positions()),
            keys in prop::collection::vec((any::<Vec<u8>>(), versions(), any::<bool>()), 0..9),
            left_out in 0..3_usize,
        ) -> PeerScanReply {
            let key = |(key, version, is_gone)| ScannedKey { key: Bytes::from(key), version, is_gone };
            let keys = keys.into_iter().map(key).collect();
            PeerScanReply { flush_markers: flush_marker.into(), stop, keys, left_out }
        }
    }

    proptest! {
        #[test]
        fn requests_and_replies_survive_a_round_trip(
            request in requests(),
            reply in replies(),
            slots in prop::collection::vec(positions().prop_map(ScanPosition::slot), 1..9),
            random in any::<[u64; 2]>(),
        ) {
            let nodes = request.nodes.clone();
            let (mut encoded, mut encoded_reply) = (Vec::new(), Vec::new());
            PeerRequest::Scan(request.clone()).encode(&mut encoded);
            PeerReply::Scan(reply.clone()).encode(&mut encoded_reply);

            PeerRequest::SlotDigests(slots.clone()).encode(&mut encoded);
            PeerRequest::RandomKey { random, nodes: nodes.clone() }.encode(&mut encoded);
            let decoded = decode_requests(&encoded);
            let decoded: Vec<_> = decoded.iter().collect();
            let [scan_request, digest_request, random_key_request] = decoded.as_slice() else { panic!("three were encoded") };
            prop_assert_eq!(PeerRequest::parse(random_key_request), Ok(PeerRequest::RandomKey { random, nodes }));
            prop_assert_eq!(PeerRequest::parse(digest_request), Ok(PeerRequest::SlotDigests(slots)));
            prop_assert_eq!(PeerRequest::parse(scan_request), Ok(PeerRequest::Scan(request)));
            prop_assert_eq!(PeerReply::from_frame(decode_replies(&encoded_reply).remove(0)), Ok(PeerReply::Scan(reply)));
        }
    }

    #[test]
    fn errors_name_what_is_malformed() {
        let refusal = |line: &str| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            PeerRequest::parse_args(&args).map(|_| ()).map_err(|error| error.to_string())
        };
        assert_eq!(refusal("RSCAN 0 16384 10 0,1"), Ok(()));
        for (line, text) in [
            ("RSCAN 0 16384 10", "wrong arguments for 'RSCAN'"),
            ("RSCAN 0 16384 10 0 256", "'256' is not a database"),
            ("RSCAN 0 16384 10 0 5 *", "'5' is not a type"),
            ("RSCAN 0 16384 10 0 5 set * 5", "wrong arguments for 'RSCAN'"),
            ("RSCAN 9223372036854775808 16384 10 0", "'9223372036854775808' is not a place of a key"),
            ("RSCAN 0 16385 10 0", "'16385' is not a number of a slot"),
            ("RSCAN 0 1 ten 0", "'ten' is not a number of keys"),
            ("RSCAN 0 1 10 x", "'x' is not a list of nodes"),
            ("RPICK 1 x 0", "'x' is not a random number"),
            ("RSUMS 16384", "'16384' is not a slot"),
            ("RSUMS 1,,2", "'' is not a slot"),
        ] {
            assert_eq!(refusal(line), Err(text.to_owned()), "{line}");
        }
    }

    #[test]
    fn replies_that_no_node_sends_are_refused() {
        let marker = Bytes::copy_from_slice(&Version::default().to_text());
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        for parts in [
            vec![marker.clone()],
            vec![bytes("x"), bytes("-")],
            vec![marker.clone(), bytes("1 2")],
            vec![marker.clone(), bytes("-"), bytes("key")],
            vec![marker.clone(), bytes("-"), bytes("key"), bytes("x")],
        ] {
            assert_eq!(PeerScanReply::parse(&parts), None, "{parts:?}");
        }
    }
}
