//! Digests between nodes: a checksum of what a replica holds in one slot or in many.

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::ring::{SLOT_COUNT, Slot};
use ringkv_base::version::{parse_hex, to_hex};

use super::wire::{ParseError, bulk_number, parse_number, wrong_argument, wrong_arguments};

const SUM_DIGITS: usize = 16;

/// For which slots digests are requested. Only slots that both nodes keep are included. A slot's group is its number
/// divided by 128.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DigestScope {
    /// One digest of all slots: `RDIGEST`.
    All,
    /// One digest of each group: `RDIGEST groups`.
    Groups,
    /// One digest of each slot of a group: `RDIGEST group number`.
    Group(u8),
}

impl DigestScope {
    /// How many groups there are.
    pub const GROUPS: u8 = 128;

    /// The group of a slot.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "the quotient is below the number of groups")]
    pub fn group_of(slot: Slot) -> u8 {
        (slot.number() / (SLOT_COUNT / u16::from(Self::GROUPS))) as u8
    }

    /// Appends the request.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::All => out.extend_from_slice(b"*1\r\n$7\r\nRDIGEST\r\n"),
            Self::Groups => out.extend_from_slice(b"*2\r\n$7\r\nRDIGEST\r\n$6\r\ngroups\r\n"),
            Self::Group(number) => {
                out.extend_from_slice(b"*3\r\n$7\r\nRDIGEST\r\n$5\r\ngroup\r\n");
                bulk_number(number.into(), out);
            }
        }
    }

    /// Reads the request's arguments after its name.
    pub(crate) fn parse(args: &[&[u8]]) -> Result<Self, ParseError> {
        match args {
            [] => Ok(Self::All),
            [b"groups"] => Ok(Self::Groups),
            [b"group", text] => {
                let number = parse_number(text).and_then(|number| u8::try_from(number).ok());
                let group = number.filter(|&number| number < Self::GROUPS).map(Self::Group);
                group.ok_or_else(|| wrong_argument("group of slots", text))
            }
            _ => Err(wrong_arguments(b"RDIGEST")),
        }
    }
}

/// A checksum of what a replica holds in some slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Digest {
    /// The wrapping sum of the slots' digests.
    pub sum: u64,
    /// Whether equal sums prove equal data.
    pub state: DigestState,
}

/// How far a digest can be relied on, the least reliable last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum DigestState {
    /// Every record in the slots is final.
    #[default]
    Stable,
    /// A record may still be reverted, or a write may arrive late.
    Unstable,
    /// The replica has not caught up, and its digest does not count.
    Syncing,
}

impl Digest {
    /// The digest of a slot on which the replica has not caught up.
    pub const SYNCING: Self = Self { sum: 0, state: DigestState::Syncing };

    /// The digest of the slots of both digests.
    #[must_use]
    #[inline]
    pub fn plus(self, other: Self) -> Self {
        Self { sum: self.sum.wrapping_add(other.sum), state: self.state.max(other.state) }
    }

    /// Whether two replicas with these digests certainly hold the same data.
    #[must_use]
    pub fn agrees_with(self, other: Self) -> bool {
        self == other && self.state == DigestState::Stable
    }

    /// Appends the text form as a bulk string: sixteen hexadecimal digits, followed by `~` if the digest is unstable
    /// and by `?` if the replica is syncing.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let mut text = [0; SUM_DIGITS + 1];
        text[..SUM_DIGITS].copy_from_slice(&to_hex(self.sum));
        text[SUM_DIGITS] = match self.state {
            DigestState::Stable => return reply::bulk(out, &text[..SUM_DIGITS]),
            DigestState::Unstable => b'~',
            DigestState::Syncing => b'?',
        };
        reply::bulk(out, &text);
    }

    pub(crate) fn parse(text: &Bytes) -> Option<Self> {
        let (digits, suffix) = text.split_first_chunk::<SUM_DIGITS>()?;
        let state = match suffix {
            b"" => DigestState::Stable,
            b"~" => DigestState::Unstable,
            b"?" => DigestState::Syncing,
            _ => return None,
        };
        Some(Self { sum: parse_hex(*digits)?, state })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [DigestState; 3] = [DigestState::Stable, DigestState::Unstable, DigestState::Syncing];

    #[test]
    fn text_form_survives_a_round_trip_and_other_text_is_refused() {
        for sum in [0, 1, u64::MAX] {
            for state in ALL {
                let digest = Digest { sum, state };
                let mut bulk = Vec::new();
                digest.encode(&mut bulk);
                let text = bulk[b"$16\r\n".len()..].strip_suffix(b"\r\n").map(Bytes::copy_from_slice);
                assert_eq!(text.and_then(|text| Digest::parse(&text)), Some(digest));
            }
        }
        for wrong in ["", "123", "+000000000000001", "000000000000000A", "0000000000000001!", "00000000000000001"] {
            assert_eq!(Digest::parse(&wrong.into()), None, "{wrong}");
        }
    }

    #[test]
    fn a_sum_is_as_stable_as_its_least_stable_part() {
        for (one, other) in ALL.into_iter().flat_map(|one| ALL.map(|other| (one, other))) {
            let digest = |sum, state| Digest { sum, state };
            let sum = digest(u64::MAX, one).plus(digest(2, other));
            assert_eq!(sum, digest(1, one.max(other)));
            assert_eq!(sum.agrees_with(sum), one.max(other) == DigestState::Stable);
        }
    }
}
