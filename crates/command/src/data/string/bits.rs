//! Finds, counts and changes the bits of a value. The first bit of a byte is its highest.

use std::ops::RangeInclusive;

use ringkv_base::value::{StringEditor, StringRef};

use crate::errors::CommandError;
use crate::integer::parse_i64;

/// The end of all bit offsets: a value has at most 512 MiB, as in Redis.
const OFFSET_END: i64 = 1 << 32;

/// A range of a value as clients write it: both ends are inclusive, negative ends count from the end of the value, and
/// whatever lies outside the value is ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Span {
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) unit: SpanUnit,
}

/// The unit of the ends of a [`Span`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SpanUnit {
    Byte,
    Bit,
}

impl Span {
    /// All of a value.
    pub(crate) const WHOLE: Self = Self { start: 0, end: -1, unit: SpanUnit::Byte };
    /// An empty range.
    pub(crate) const EMPTY: Self = Self { start: 1, end: 0, unit: SpanUnit::Byte };

    /// The indices below `length` that are in the range, if there are any.
    pub(crate) fn clip(self, length: usize) -> Option<RangeInclusive<usize>> {
        let length = i64::try_from(length).unwrap_or(i64::MAX);
        let from_start = |index: i64| if index < 0 { length.saturating_add(index).max(0) } else { index };
        let (start, end) = (from_start(self.start), from_start(self.end).min(length - 1));
        (start <= end).then_some(usize::try_from(start).ok()?..=usize::try_from(end).ok()?)
    }

    /// How many bytes of `value` the range touches.
    pub(crate) fn byte_count(self, value: StringRef<'_>) -> usize {
        self.bits(value).map_or(0, |bits| bits.end() / 8 - bits.start() / 8 + 1)
    }

    /// The offsets of the bits of `value` that are in the range, if there are any.
    fn bits(self, value: StringRef<'_>) -> Option<RangeInclusive<usize>> {
        match self.unit {
            SpanUnit::Bit => self.clip(value.len() * 8),
            SpanUnit::Byte => self.clip(value.len()).map(|bytes| bytes.start() * 8..=bytes.end() * 8 + 7),
        }
    }
}

/// Parses the offset of a bit.
pub(crate) fn parse_offset(text: &[u8]) -> Result<usize, CommandError> {
    parse_i64(text).and_then(checked_offset).ok_or(CommandError::BitOffset)
}

/// `offset`, if a value may have a bit there.
pub(crate) fn checked_offset(offset: i64) -> Option<usize> {
    usize::try_from(offset).ok().filter(|_| offset < OFFSET_END)
}

/// Whether the bit at `offset` is set. Bits beyond the end of the value are clear.
pub(crate) fn is_set(value: StringRef<'_>, offset: usize) -> bool {
    value.byte(offset / 8) & mask(offset) != 0
}

/// Sets or clears the bit at `offset`. The value grows to hold it.
pub(crate) fn set(value: &mut StringEditor<'_>, offset: usize, on: bool) {
    let byte = value.get().byte(offset / 8);
    value.write(offset / 8, &[if on { byte | mask(offset) } else { byte & !mask(offset) }]);
}

/// The number of bits that are set in a range of `value`.
pub(crate) fn count(value: StringRef<'_>, span: Span) -> usize {
    let Some(bits) = span.bits(value) else { return 0 };
    let (start, end) = (*bits.start(), *bits.end());
    let in_bytes: usize = value.parts(start / 8..end / 8 + 1).map(count_ones).sum();
    // Set bits in the first and the last byte that are outside the range.
    let before = value.byte(start / 8) & !(0xFF >> (start % 8));
    let after = value.byte(end / 8) & low_bits(7 - end % 8);
    in_bytes - (before.count_ones() + after.count_ones()) as usize
}

fn count_ones(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks::<8>();
    let in_words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones() as usize).sum::<usize>();
    in_words + rest.iter().map(|byte| byte.count_ones() as usize).sum::<usize>()
}

/// The offset of the first bit in a range of `value` that is set, or clear if not `on`. If the client gave no end of
/// the range (`open_ended`), the bits after the value count as clear.
pub(crate) fn position(value: StringRef<'_>, on: bool, span: Span, open_ended: bool) -> Option<usize> {
    let bits = span.bits(value)?;
    let (start, end) = (*bits.start(), *bits.end());
    let beyond = (open_ended && !on).then_some(end + 1);
    let skipped_byte = if on { 0x00 } else { 0xFF };
    // The rest of the first byte, from the start of the range on.
    let head = (start..=end.min(start | 7)).find(|&offset| is_set(value, offset) == on);
    if head.is_some() {
        return head;
    }
    let mut next = start / 8 + 1;
    for part in value.parts(next..end / 8 + 1) {
        let words = part.as_chunks::<8>().0;
        let skipped = words.iter().position(|word| *word != [skipped_byte; 8]).unwrap_or(words.len()) * 8;
        if let Some(byte) = part[skipped..].iter().position(|byte| *byte != skipped_byte) {
            let first = (next + skipped + byte) * 8;
            return (first..=end.min(first | 7)).find(|&offset| is_set(value, offset) == on).or(beyond);
        }
        next += part.len();
    }
    beyond
}

fn mask(offset: usize) -> u8 {
    0x80 >> (offset % 8)
}

/// A mask of the lowest `count` bits of a byte, at most seven.
fn low_bits(count: usize) -> u8 {
    (1 << count) - 1
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringkv_base::value::ValueRef;

    use super::*;

    fn span(start: i64, end: i64, unit: SpanUnit) -> Span {
        Span { start, end, unit }
    }

    #[test]
    fn a_span_is_clipped_to_the_value() {
        let clip = |start, end, length| span(start, end, SpanUnit::Byte).clip(length);
        assert_eq!(clip(0, -1, 3), Some(0..=2));
        assert_eq!(clip(-2, 100, 3), Some(1..=2));
        assert_eq!(clip(-100, -3, 3), Some(0..=0));
        assert_eq!(clip(i64::MIN, i64::MAX, 3), Some(0..=2));
        for (start, end, length) in [(0, -1, 0), (3, 3, 3), (2, 1, 3), (i64::MAX, i64::MAX, 3)] {
            assert_eq!(clip(start, end, length), None);
        }
        assert_eq!(Span::EMPTY.clip(9), None);
    }

    #[test]
    fn offsets_reach_as_far_as_the_longest_value() {
        assert_eq!(parse_offset(b"4294967295"), Ok(4_294_967_295));
        for text in ["4294967296", "-1", "x", "", "01"] {
            assert_eq!(parse_offset(text.as_bytes()), Err(CommandError::BitOffset), "{text}");
        }
    }

    proptest! {
        #[test]
        fn bits_are_counted_and_found_as_if_looked_at_one_by_one(
            value in prop::collection::vec(prop_oneof![Just(0_u8), Just(0xFF), any::<u8>()], 0..40),
            start in -330_i64..330,
            end in -330_i64..330,
            in_bits: bool,
            on: bool,
        ) {
            let value = StringRef::Block(&value);
            let span = span(start, end, if in_bits { SpanUnit::Bit } else { SpanUnit::Byte });
            let within: Vec<usize> = span.bits(value).into_iter().flatten().collect();
            prop_assert_eq!(count(value, span), within.iter().filter(|&&offset| is_set(value, offset)).count());
            let first = within.iter().copied().find(|&offset| is_set(value, offset) == on);
            prop_assert_eq!(position(value, on, span, false), first);
            let beyond = within.last().map(|last| last + 1).filter(|_| !on);
            prop_assert_eq!(position(value, on, span, true), first.or(beyond));
        }

        #[test]
        fn a_bit_that_is_written_is_read_back_and_no_other_changes(
            value in prop::collection::vec(any::<u8>(), 1..5),
            place: prop::sample::Index,
            on: bool,
        ) {
            let before = StringRef::Block(&value);
            let offset = place.index(value.len() * 8);
            let mut edited = StringEditor::open(Some(ValueRef::String(&value))).unwrap();
            set(&mut edited, offset, on);
            for other in 0..value.len() * 8 {
                let expected = if other == offset { on } else { is_set(before, other) };
                prop_assert_eq!(is_set(edited.get(), other), expected);
            }
        }
    }
}
