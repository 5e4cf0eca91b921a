//! What a node asks others before it acts on a key that is gone, or is about to go, since its own copy may be behind.
//! The requests are one command, `RREMOVAL`.

use ringkv_base::codec::reply;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Hlc, Incarnation, LogPosition, Version};

use super::wire::{
    ParseError, bulk_number, bulk_version, parse_number, parse_version, wrong_argument, wrong_arguments,
};

const NAME: &[u8] = b"RREMOVAL";
const CHECK: &[u8] = b"CHECK";
const HOLD: &[u8] = b"HOLD";
const DRAIN: &[u8] = b"DRAIN";
const DRAINED: &[u8] = b"DRAINED";
const DROP: &[u8] = b"DROP";
const ABSENT: &[u8] = b"ABSENT";
const EXCLUDE: &[u8] = b"EXCLUDE";
const KEEP: &[u8] = b"KEEP";
const WITNESS: &[u8] = b"WITNESS";
const PUBLISHED: &[u8] = b"PUBLISHED";
const EXPIRE: &[u8] = b"EXPIRE";
const WATCHED: &[u8] = b"WATCHED";
const STAMP: &[u8] = b"STAMP";

/// A key, and the version of its tombstone or of the value that it has lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RemovedKey<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The version.
    pub version: Version,
}

/// One request about removals. A receiver that cannot serve it yet replies `+SYNCING`, and may be asked again. Those with
/// an `epoch` are served only by a node that is in sync and in that epoch, while no change of the members is under way.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RemovalRequest<'a> {
    /// Asks which of these tombstones the receiver holds: `RREMOVAL CHECK epoch [key version ...]`. The reply is a text
    /// with one letter for each.
    Check {
        /// The sender's epoch.
        epoch: u64,
        /// The tombstones.
        keys: Vec<RemovedKey<'a>>,
    },
    /// The same, but the receiver first stores those that it lacks: `RREMOVAL HOLD epoch [key version ...]`.
    Hold {
        /// The sender's epoch.
        epoch: u64,
        /// The tombstones.
        keys: Vec<RemovedKey<'a>>,
    },
    /// From now on the receiver stamps above a version, and sends no hint up to it: `RREMOVAL DRAIN epoch version`. The
    /// reply is `+OK` if all its operations have ended, else a number for [`Self::Drained`].
    Drain {
        /// The sender's epoch.
        epoch: u64,
        /// The newest tombstone that is about to be dropped.
        up_to: Version,
    },
    /// Asks whether the operations have ended that were in flight at a [`Self::Drain`]: `RREMOVAL DRAINED number`.
    Drained {
        /// The reply to that request.
        generation: u64,
    },
    /// These tombstones are not needed any more:
    /// `RREMOVAL DROP epoch count [node incarnation sequence ...] [key version ...]`.
    Drop {
        /// The sender's epoch.
        epoch: u64,
        /// For each of their replicas, a position of its log at which it held them.
        positions: Vec<(NodeNumber, LogPosition)>,
        /// The tombstones.
        keys: Vec<RemovedKey<'a>>,
    },
    /// Tombstones are about to be dropped without these nodes: `RREMOVAL ABSENT epoch [node ...]`. Once the receiver can do
    /// without their records, the reply is the time since which it has refused them.
    Absent {
        /// The sender's epoch.
        epoch: u64,
        /// The members that the sender cannot reach.
        nodes: Vec<NodeNumber>,
    },
    /// Raises the horizons of these nodes: `RREMOVAL EXCLUDE epoch horizon [node ...]`. The reply is `+OK` if the receiver
    /// has refused them since that time.
    Exclude {
        /// The sender's epoch.
        epoch: u64,
        /// No tombstone that is about to be dropped is later.
        horizon: Hlc,
        /// The absent members.
        nodes: Vec<NodeNumber>,
    },
    /// The sender is about to evict old keys, so the receiver is to write those again that were read there:
    /// `RREMOVAL KEEP needed up_to`. The reply is `+OK` if it has lately done so up to `needed`.
    Keep {
        /// The version up to which keys are about to go.
        needed: Version,
        /// How far to go if there is work to do, so that it serves the next eviction, too.
        up_to: Version,
    },
    /// Asks whether these values have expired, or were evicted, at the receiver too:
    /// `RREMOVAL WITNESS [key version ...]`. The reply is a text with one letter for each.
    Witness(Vec<RemovedKey<'a>>),
    /// The events of these removals have left the sender: `RREMOVAL PUBLISHED [key version ...]`.
    Published(Vec<RemovedKey<'a>>),
    /// Has the receiver drop those of these keys that have expired, and asks which events are still to come:
    /// `RREMOVAL EXPIRE [key ...]`. The reply is a text with one letter for each.
    Expire(Vec<&'a [u8]>),
    /// Asks which of the keys with these hashes the receiver's clients watch, so that their tombstones have to stay:
    /// `RREMOVAL WATCHED hashes`, with eight bytes for each. The reply is a text with those hashes.
    Watched(Vec<u64>),
    /// Has the only replica of these keys, which keeps no tombstones, notice their writes for WATCH: `RREMOVAL STAMP hashes`.
    /// The reply is a text with the stamp of each.
    Stamp(Vec<u64>),
}

/// What a replica has of a tombstone, as its letter in the reply to [`RemovalRequest::Check`] or `Hold`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Holding {
    /// It is the key's newest record, and cannot be reverted.
    Held = b'h',
    /// The key has no record, and its slot refuses all that the tombstone would.
    Dropped = b'd',
    /// The key has an older record, or none.
    Lacking = b'l',
    /// The key has a newer record, a value that has not expired here, or an undecided transaction.
    Other = b'o',
}

impl Holding {
    /// Reads a letter. An unknown one says nothing.
    #[must_use]
    pub fn of(letter: u8) -> Self {
        let known = [Self::Held, Self::Dropped, Self::Lacking];
        known.into_iter().find(|&holding| holding as u8 == letter).unwrap_or(Self::Other)
    }
}

/// What a replica knows of a value that is gone at another, as its letter in the reply to [`RemovalRequest::Witness`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Witness {
    /// Nothing has taken its place here before it went, and this node publishes the event when its turn comes.
    Gone = b'g',
    /// Nothing has taken its place here, but this node will publish no event, mostly because it never had the value.
    Unnoticed = b'u',
    /// The event has been published.
    Published = b'p',
    /// A write came first.
    Replaced = b'r',
    /// A flush marker covers it, which may have come first, or may be the horizon of its eviction.
    Flushed = b'f',
    /// It still lives here, by a clock that is behind, or this replica is not in sync.
    NotYet = b'n',
}

impl Witness {
    /// Reads a letter. An unknown one says nothing.
    #[must_use]
    pub fn of(letter: u8) -> Self {
        let known = [Self::Gone, Self::Unnoticed, Self::Published, Self::Replaced, Self::Flushed];
        known.into_iter().find(|&witness| witness as u8 == letter).unwrap_or(Self::NotYet)
    }
}

/// Which event of a key is still to come, as its letter in the reply to [`RemovalRequest::Expire`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum DueEvent {
    /// None within the next `request_timeout`.
    Nothing = b'n',
    /// The key or one of its fields expires within that time.
    Soon = b's',
    /// The key has expired or was evicted, and the event has not left yet.
    Removal = b'r',
    /// Fields of its hash have expired. The update that removes them publishes their event.
    Fields = b'f',
}

impl DueEvent {
    /// Reads a letter. An unknown one says nothing.
    #[must_use]
    pub fn of(letter: u8) -> Self {
        let known = [Self::Soon, Self::Removal, Self::Fields];
        known.into_iter().find(|&event| event as u8 == letter).unwrap_or(Self::Nothing)
    }
}

impl<'a> RemovalRequest<'a> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Check { epoch, keys } => encode(CHECK, &[*epoch], &[], keys, out),
            Self::Hold { epoch, keys } => encode(HOLD, &[*epoch], &[], keys, out),
            Self::Drain { epoch, up_to } => encode(DRAIN, &[*epoch], &[*up_to], &[], out),
            Self::Drained { generation } => encode(DRAINED, &[*generation], &[], &[], out),
            Self::Drop { epoch, positions, keys } => {
                let triples =
                    positions.iter().flat_map(|(node, at)| [node.0.into(), at.incarnation.get(), at.sequence]);
                let numbers: Vec<u64> = [*epoch, positions.len() as u64].into_iter().chain(triples).collect();
                encode(DROP, &numbers, &[], keys, out);
            }
            Self::Absent { epoch, nodes } => encode(ABSENT, &with_nodes(&[*epoch], nodes), &[], &[], out),
            Self::Exclude { epoch, horizon, nodes } => {
                encode(EXCLUDE, &with_nodes(&[*epoch, horizon.0], nodes), &[], &[], out);
            }
            Self::Keep { needed, up_to } => encode(KEEP, &[], &[*needed, *up_to], &[], out),
            Self::Witness(keys) => encode(WITNESS, &[], &[], keys, out),
            Self::Published(keys) => encode(PUBLISHED, &[], &[], keys, out),
            Self::Expire(keys) => {
                reply::array(out, 2 + keys.len());
                for word in [NAME, EXPIRE].iter().chain(keys) {
                    reply::bulk(out, word);
                }
            }
            Self::Watched(hashes) => encode_hashes(WATCHED, hashes, out),
            Self::Stamp(hashes) => encode_hashes(STAMP, hashes, out),
        }
    }

    /// Reads the arguments behind the command's name.
    pub(crate) fn parse(args: &[&'a [u8]]) -> Result<Self, ParseError> {
        match *args {
            [CHECK, epoch, ref keys @ ..] => Ok(Self::Check { epoch: number(epoch)?, keys: parse_keys(keys)? }),
            [HOLD, epoch, ref keys @ ..] => Ok(Self::Hold { epoch: number(epoch)?, keys: parse_keys(keys)? }),
            [DRAIN, epoch, up_to] => Ok(Self::Drain { epoch: number(epoch)?, up_to: parse_version(up_to)? }),
            [DRAINED, generation] => Ok(Self::Drained { generation: number(generation)? }),
            [DROP, epoch, count, ref rest @ ..] => {
                let words = usize::from(number::<u16>(count)?) * 3;
                let (positions, keys) = rest.split_at_checked(words).ok_or_else(|| wrong_arguments(NAME))?;
                let positions = positions.as_chunks().0.iter().map(parse_position).collect::<Result<_, _>>()?;
                Ok(Self::Drop { epoch: number(epoch)?, positions, keys: parse_keys(keys)? })
            }
            [ABSENT, epoch, ref nodes @ ..] => Ok(Self::Absent { epoch: number(epoch)?, nodes: parse_nodes(nodes)? }),
            [EXCLUDE, epoch, horizon, ref nodes @ ..] => {
                Ok(Self::Exclude { epoch: number(epoch)?, horizon: Hlc(number(horizon)?), nodes: parse_nodes(nodes)? })
            }
            [KEEP, needed, up_to] => Ok(Self::Keep { needed: parse_version(needed)?, up_to: parse_version(up_to)? }),
            [WITNESS, ref keys @ ..] => parse_keys(keys).map(Self::Witness),
            [PUBLISHED, ref keys @ ..] => parse_keys(keys).map(Self::Published),
            [EXPIRE, ref keys @ ..] => Ok(Self::Expire(keys.to_vec())),
            [WATCHED, hashes] => parse_hashes(hashes).map(Self::Watched),
            [STAMP, hashes] => parse_hashes(hashes).map(Self::Stamp),
            _ => Err(wrong_arguments(NAME)),
        }
    }
}

fn encode(word: &[u8], numbers: &[u64], versions: &[Version], keys: &[RemovedKey<'_>], out: &mut Vec<u8>) {
    reply::array(out, 2 + numbers.len() + versions.len() + 2 * keys.len());
    reply::bulk(out, NAME);
    reply::bulk(out, word);
    for &number in numbers {
        bulk_number(number, out);
    }
    for &version in versions {
        bulk_version(version, out);
    }
    for &RemovedKey { key, version } in keys {
        reply::bulk(out, key);
        bulk_version(version, out);
    }
}

fn encode_hashes(word: &[u8], hashes: &[u64], out: &mut Vec<u8>) {
    reply::array(out, 3);
    reply::bulk(out, NAME);
    reply::bulk(out, word);
    reply::bulk(out, &hashes.iter().flat_map(|hash| hash.to_le_bytes()).collect::<Vec<_>>());
}

fn parse_hashes(bytes: &[u8]) -> Result<Vec<u64>, ParseError> {
    let (hashes, []) = bytes.as_chunks() else { return Err(wrong_arguments(NAME)) };
    Ok(hashes.iter().copied().map(u64::from_le_bytes).collect())
}

fn with_nodes(numbers: &[u64], nodes: &[NodeNumber]) -> Vec<u64> {
    numbers.iter().copied().chain(nodes.iter().map(|node| node.0.into())).collect()
}

fn parse_nodes(words: &[&[u8]]) -> Result<Vec<NodeNumber>, ParseError> {
    words.iter().map(|word| number(word).map(NodeNumber)).collect()
}

fn number<T: TryFrom<u64>>(text: &[u8]) -> Result<T, ParseError> {
    parse_number(text).and_then(|number| number.try_into().ok()).ok_or_else(|| wrong_argument("number", text))
}

fn parse_position(&[node, incarnation, sequence]: &[&[u8]; 3]) -> Result<(NodeNumber, LogPosition), ParseError> {
    let position = LogPosition { incarnation: Incarnation::new(number(incarnation)?), sequence: number(sequence)? };
    Ok((NodeNumber(number(node)?), position))
}

fn parse_keys<'a>(words: &[&'a [u8]]) -> Result<Vec<RemovedKey<'a>>, ParseError> {
    let (pairs, []) = words.as_chunks() else { return Err(wrong_arguments(NAME)) };
    pairs.iter().map(|&[key, version]| Ok(RemovedKey { key, version: parse_version(version)? })).collect()
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use ringkv_base::codec::{DecodeLimits, RequestDecoder};
    use tokio_util::codec::Decoder;

    use super::*;
    use crate::PeerRequest;

    #[test]
    fn requests_survive_a_round_trip() {
        let [version, up_to] = [5, 9].map(|hlc| Version::new(Hlc(hlc), NodeNumber(1), Incarnation::FIRST));
        let keys = || vec![RemovedKey { key: b"a", version }, RemovedKey { key: b"", version: up_to }];
        let positions = vec![(NodeNumber(2), LogPosition { incarnation: Incarnation::new(7), sequence: 8 })];
        for request in [
            RemovalRequest::Check { epoch: 3, keys: keys() },
            RemovalRequest::Hold { epoch: 0, keys: keys() },
            RemovalRequest::Drain { epoch: 3, up_to },
            RemovalRequest::Drained { generation: 4 },
            RemovalRequest::Drop { epoch: 3, positions, keys: keys() },
            RemovalRequest::Keep { needed: version, up_to },
            RemovalRequest::Witness(keys()),
        ] {
            let mut bytes = Vec::new();
            request.encode(&mut bytes);
            let decoded = RequestDecoder::new(DecodeLimits::between_nodes()).decode(&mut BytesMut::from(&bytes[..]));
            let decoded = decoded.unwrap().unwrap();
            assert_eq!(PeerRequest::parse(&decoded.first()), Ok(PeerRequest::Removal(request)));
        }
    }

    #[test]
    fn malformed_requests_are_refused() {
        for line in [
            "",
            "CHECK",
            "CHECK x",
            "HOLD 0 k",
            "WITNESS k v",
            "DROP 0 1 2 3",
            "DROP 0 1 70000 1 1",
            "DROP 0 -1",
            "STAMP x",
        ] {
            let words: Vec<_> = line.split_whitespace().map(str::as_bytes).collect();
            assert!(RemovalRequest::parse(&words).is_err(), "{line}");
        }
    }
}
