//! Versions: which of two writes of a key is the later one, without a leader to ask.
//!
//! Wall clocks alone cannot tell: a node whose clock runs ahead would swallow every later write of the others. So each
//! write is stamped from a hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014), which every version
//! that a node sees pushes forward. Ties are broken by the writing node and its incarnation. The incarnation keeps a
//! node that restarted empty from using one version for two different writes.

use std::fmt::{self, Write as _};

use crate::mutation::{Mutation, is_on};
use crate::ring::NodeNumber;
use crate::time::UnixMs;

/// Bits of a [`Hlc`] that count events within one millisecond.
const COUNTER_BITS: u32 = 16;
/// The readings of the clock within one microsecond.
const COUNTS_PER_MICROSECOND: u64 = (1 << COUNTER_BITS) / 1000;
/// Bits of a version's writer id that hold the incarnation; the others hold the node.
const INCARNATION_BITS: u32 = 48;
/// Bytes of a [`Version`]'s text form: three hexadecimal numbers of fixed width and two dashes.
pub const VERSION_TEXT_BYTES: usize = 16 + 1 + 4 + 1 + 12;

/// A reading of the hybrid logical clock: 48 bits of Unix milliseconds, then a 16-bit counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Hlc(pub u64);

impl Hlc {
    /// The first reading within the millisecond `now`, or within the last one that there is room for.
    #[must_use]
    pub fn first_of(now: UnixMs) -> Self {
        Self(now.0.min(u64::MAX >> COUNTER_BITS) << COUNTER_BITS)
    }

    /// The first reading within a microsecond. The counter tells the microseconds of a millisecond apart.
    #[must_use]
    pub fn of_micros(micros: u64) -> Self {
        Self(Self::first_of(UnixMs(micros / 1000)).0 + micros % 1000 * COUNTS_PER_MICROSECOND)
    }

    /// The latest microsecond whose first reading is not above this one.
    #[must_use]
    pub fn micros(self) -> u64 {
        let counter = self.0 & ((1 << COUNTER_BITS) - 1);
        self.wall().0 * 1000 + (counter / COUNTS_PER_MICROSECOND).min(999)
    }

    /// The next larger reading. A full counter flows over into the milliseconds, which keeps the order.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The wall-clock part.
    #[must_use]
    pub fn wall(self) -> UnixMs {
        UnixMs(self.0 >> COUNTER_BITS)
    }
}

/// One process life of a node: its wall clock at start, raised above the earlier incarnations that peers remember.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Incarnation(u64);

impl Incarnation {
    /// The smallest incarnation of a process; zero stands for none.
    pub const FIRST: Self = Self(1);

    /// The incarnation `number`, cut to the 48 bits that a version has room for (enough until the year 10889).
    #[must_use]
    pub fn new(number: u64) -> Self {
        Self(number & ((1 << INCARNATION_BITS) - 1))
    }

    /// The number.
    #[must_use]
    pub fn get(self) -> u64 {
        self.0
    }

    /// The smallest incarnation above this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self::new(self.0 + 1)
    }
}

/// How far a node has come in its life: a process, and the number of a change of its store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct LogPosition {
    /// The process.
    pub incarnation: Incarnation,
    /// The sequence number of the change.
    pub sequence: u64,
}

/// The stamp of one write: totally ordered, equal only for the same write.
///
/// ```
/// # use ringkv_base as ringkv;
/// use ringkv::ring::NodeNumber;
/// use ringkv::version::{Hlc, Incarnation, Version};
/// let earlier = Version::new(Hlc(7), NodeNumber(2), Incarnation::new(9));
/// let later = Version::new(Hlc(8), NodeNumber(0), Incarnation::new(1));
/// assert!(earlier < later);
/// assert_eq!(Version::parse(later.to_string().as_bytes()), Some(later));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Version {
    hlc: Hlc,
    /// Node in the high 16 bits, incarnation in the low 48.
    writer_id: u64,
}

impl Version {
    /// The version of the write that `node` stamped with `hlc` in its `incarnation`.
    #[must_use]
    pub fn new(hlc: Hlc, node: NodeNumber, incarnation: Incarnation) -> Self {
        let number = if is_on(Mutation::NoIncarnation) { 0 } else { incarnation.0 };
        Self { hlc, writer_id: u64::from(node.0) << INCARNATION_BITS | number }
    }

    /// When it was written, by the writer's hybrid logical clock.
    #[must_use]
    pub fn hlc(self) -> Hlc {
        self.hlc
    }

    /// A bound above all versions up to this time, and below all that are stamped later.
    #[must_use]
    pub fn last_of(time: Hlc) -> Self {
        Self::new(time.next(), NodeNumber(0), Incarnation::default())
    }

    /// The node that coordinated the write.
    #[must_use]
    pub fn node(self) -> NodeNumber {
        NodeNumber((self.writer_id >> INCARNATION_BITS) as u16)
    }

    /// The incarnation of that node.
    #[must_use]
    pub fn incarnation(self) -> Incarnation {
        Incarnation::new(self.writer_id)
    }

    /// The node and incarnation that wrote it, in one word.
    #[must_use]
    pub fn writer_id(self) -> u64 {
        self.writer_id
    }

    /// The version with the clock reading `hlc` and another version's `writer_id`.
    #[must_use]
    pub fn of_writer(hlc: Hlc, writer_id: u64) -> Self {
        Self { hlc, writer_id }
    }

    /// A hash of the version: sums of such hashes tell sets of versions apart. It takes two multiplications only, because
    /// every write computes it.
    #[must_use]
    #[inline]
    pub fn hash64(self) -> u64 {
        let mut word = self.hlc.0.wrapping_mul(0xff51_afd7_ed55_8ccd) ^ self.writer_id;
        word ^= word >> 32;
        word = word.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        word ^ word >> 32
    }

    /// The text form, `hlc-node-incarnation` in hexadecimal. Its width is fixed, so that text, too, sorts by time.
    #[must_use]
    pub fn to_text(self) -> [u8; VERSION_TEXT_BYTES] {
        let [hlc, writer_id] = [to_hex(self.hlc.0), to_hex(self.writer_id)];
        let mut text = [b'-'; VERSION_TEXT_BYTES];
        text[..16].copy_from_slice(&hlc);
        text[17..21].copy_from_slice(&writer_id[..4]);
        text[22..].copy_from_slice(&writer_id[4..]);
        text
    }

    /// Reads the text form; `None` if `text` is not one.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text: &[u8; VERSION_TEXT_BYTES] = text.try_into().ok()?;
        if text[16] != b'-' || text[21] != b'-' {
            return None;
        }
        let (mut hlc, mut writer_id) = ([0; 16], [0; 16]);
        hlc.copy_from_slice(&text[..16]);
        writer_id[..4].copy_from_slice(&text[17..21]);
        writer_id[4..].copy_from_slice(&text[22..]);
        let (hlc, writer_id) = (Hlc(parse_hex(hlc)?), parse_hex(writer_id)?);
        Some(Self::new(hlc, NodeNumber((writer_id >> INCARNATION_BITS) as u16), Incarnation::new(writer_id)))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_text().iter().try_for_each(|&byte| f.write_char(char::from(byte)))
    }
}

/// One in each byte of a word.
const EACH: u64 = 0x0101_0101_0101_0101;

/// What a key held when an update was computed from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Base {
    /// The version of its newest record, or the flush marker if it had none.
    pub version: Version,
    /// Whether it had a value that had not expired.
    pub is_live: bool,
}

/// A number's sixteen lower-case hexadecimal digits. Eight at a time, since every message between nodes has some.
#[inline]
#[must_use]
pub fn to_hex(number: u64) -> [u8; 16] {
    let halves =
        [number >> 32, number & u64::from(u32::MAX)].map(|half| hex_digits(spread_nibbles(half)).to_be_bytes());
    let mut digits = [0; 16];
    digits[..8].copy_from_slice(&halves[0]);
    digits[8..].copy_from_slice(&halves[1]);
    digits
}

/// The number with these digits; `None` if they are not written as [`to_hex`] writes them.
#[inline]
#[must_use]
pub fn parse_hex(digits: [u8; 16]) -> Option<u64> {
    let (high, low) = digits.split_first_chunk()?;
    let low = low.first_chunk()?;
    Some(parse_hex_half(u64::from_be_bytes(*high))? << 32 | parse_hex_half(u64::from_be_bytes(*low))?)
}

/// The eight digits of 32 bits, each in a byte of its own.
#[inline]
fn spread_nibbles(half: u64) -> u64 {
    let word = (half | half << 16) & 0x0000_FFFF_0000_FFFF;
    let word = (word | word << 8) & 0x00FF_00FF_00FF_00FF;
    (word | word << 4) & (0x0F * EACH)
}

/// The ASCII characters of eight digits.
#[inline]
fn hex_digits(digits: u64) -> u64 {
    let above_nine = (digits + 6 * EACH) >> 4 & EACH;
    digits + u64::from(b'0') * EACH + above_nine * u64::from(b'a' - b'0' - 10)
}

/// The 32 bits written in these ASCII characters; `None` if they are not eight lower-case hexadecimal digits.
#[inline]
fn parse_hex_half(text: u64) -> Option<u64> {
    let digits = (text & (0x0F * EACH)) + 9 * (text >> 6 & EACH);
    // A character that is no digit gives either more than four bits, or a digit that is written differently.
    if digits & (0xF0 * EACH) != 0 || hex_digits(digits) != text {
        return None;
    }
    let word = (digits | digits >> 4) & 0x00FF_00FF_00FF_00FF;
    let word = (word | word >> 8) & 0x0000_FFFF_0000_FFFF;
    Some((word | word >> 16) & u64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_survives_a_round_trip_at_the_edges() {
        for (hlc, node, incarnation) in
            [(0, 0, 0), (1, 1, 1), (u64::MAX, u16::MAX, (1 << INCARNATION_BITS) - 1), (0x10, 0xa0, 0xf00)]
        {
            let version = Version::new(Hlc(hlc), NodeNumber(node), Incarnation::new(incarnation));
            assert_eq!(version.to_text(), version.to_string().as_bytes());
            assert_eq!(Version::parse(&version.to_text()), Some(version));
        }
    }

    #[test]
    fn text_that_is_no_version_is_refused() {
        let right = "0000000000000001-0002-000000000003";
        assert!(Version::parse(right.as_bytes()).is_some());
        let wrong =
            ["", "1-2-3", &right[1..], "0000000000000001_0002-000000000003", "0000000000000001-0002_000000000003"];
        for text in
            wrong.into_iter().chain(["000000000000000G-0002-000000000003", "0000000000000001-000A-000000000003"])
        {
            assert_eq!(Version::parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn every_byte_but_a_digit_is_refused_at_every_place() {
        let right = to_hex(0x0123_4567_89ab_cdef);
        assert_eq!(&right, b"0123456789abcdef");
        for place in 0..right.len() {
            for byte in 0..=u8::MAX {
                let mut text = right;
                text[place] = byte;
                let expected = std::str::from_utf8(&text).ok().filter(|_| !byte.is_ascii_uppercase());
                let expected = expected.and_then(|text| u64::from_str_radix(text.trim_start_matches('+'), 16).ok());
                assert_eq!(parse_hex(text), expected.filter(|_| byte != b'+'), "{byte} at {place}");
            }
        }
    }

    #[test]
    fn neighbouring_versions_differ_in_half_of_their_hash_bits() {
        let version =
            |hlc, node, incarnation| Version::new(Hlc(hlc), NodeNumber(node), Incarnation::new(incarnation)).hash64();
        let (one, hlc) = (version(1 << 40, 1, 1 << 40), 1_u64 << 40);
        let others = [version(hlc + 1, 1, hlc), version(hlc, 2, hlc), version(hlc, 1, hlc + 1)];
        for other in others {
            assert!((16..48).contains(&(one ^ other).count_ones()), "{one:x} {other:x}");
        }
    }

    #[test]
    fn readings_stay_in_order_up_to_the_latest_time() {
        let times = [0, 1, 1 << 47, (1 << 48) - 1, 1 << 48, u64::MAX].map(|ms| Hlc::first_of(UnixMs(ms)));
        assert!(times.is_sorted(), "{times:?}");
    }

    #[test]
    fn time_outranks_node_and_node_outranks_incarnation() {
        let version = |hlc, node, incarnation| Version::new(Hlc(hlc), NodeNumber(node), Incarnation::new(incarnation));
        assert!(version(1, 9, 9) < version(2, 0, 0));
        assert!(version(1, 1, 9) < version(1, 2, 0));
        assert!(version(1, 1, 1) < version(1, 1, 2));
    }
}
