//! Decompression of `LibLZF` data: literal bytes, and references to earlier output.
//!
//! A control byte below 32 is followed by that many literal bytes plus one. Any other control byte begins a reference:
//! its upper three bits are the length less 2, its lower five bits the upper bits of the distance less 1. If all bits
//! of the length are set, the next byte is added to it. The last byte is the rest of the distance.
//!
//! Output may be 88 times as long as the input. So it is measured first, and memory is allocated only for what the
//! input really yields.

/// Decompresses `input`; `None` if it is malformed or does not yield exactly `len` bytes.
pub(super) fn decompress(input: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut measured = 0_usize;
    let mut rest = input;
    while !rest.is_empty() {
        measured = measured.checked_add(next_segment(&mut rest)?.len(measured)?).filter(|&measured| measured <= len)?;
    }
    if measured < len {
        return None;
    }
    let mut out = Vec::with_capacity(len);
    let mut rest = input;
    while !rest.is_empty() {
        match next_segment(&mut rest)? {
            Segment::Literal(bytes) => out.extend_from_slice(bytes),
            Segment::Reference { distance, len } => repeat(&mut out, distance, len),
        }
    }
    Some(out)
}

/// Appends `len` bytes, copied from `distance` bytes before the end. If `len` exceeds `distance`, the bytes repeat.
fn repeat(out: &mut Vec<u8>, distance: usize, mut len: usize) {
    let from = out.len() - distance;
    while len > 0 {
        let end = out.len().min(from + len);
        out.extend_from_within(from..end);
        len -= end - from;
    }
}

/// What follows one control byte.
enum Segment<'a> {
    Literal(&'a [u8]),
    Reference { distance: usize, len: usize },
}

impl Segment<'_> {
    /// Length of the output; `None` if a reference reaches back beyond the `before` earlier bytes.
    fn len(&self, before: usize) -> Option<usize> {
        match *self {
            Self::Literal(bytes) => Some(bytes.len()),
            Self::Reference { distance, len } => (distance <= before).then_some(len),
        }
    }
}

/// Removes the next segment from the front of `input`; `None` if it is truncated.
fn next_segment<'a>(input: &mut &'a [u8]) -> Option<Segment<'a>> {
    let control = byte(input)?;
    if control < 32 { literal(input, usize::from(control) + 1) } else { reference(input, control) }
}

fn literal<'a>(input: &mut &'a [u8], len: usize) -> Option<Segment<'a>> {
    let (bytes, rest) = input.split_at_checked(len)?;
    *input = rest;
    Some(Segment::Literal(bytes))
}

fn reference<'a>(input: &mut &'a [u8], control: u8) -> Option<Segment<'a>> {
    let more = if control >> 5 == 7 { byte(input)? } else { 0 };
    let low = byte(input)?;
    let distance = usize::from(u16::from_be_bytes([control & 31, low])) + 1;
    Some(Segment::Reference { distance, len: usize::from(control >> 5) + usize::from(more) + 2 })
}

fn byte(input: &mut &[u8]) -> Option<u8> {
    let (&first, rest) = input.split_first()?;
    *input = rest;
    Some(first)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Reference implementation, byte by byte.
    fn decompress_bytewise(input: &[u8]) -> Option<Vec<u8>> {
        let (mut out, mut at) = (Vec::new(), 0);
        while at < input.len() {
            let control = usize::from(input[at]);
            at += 1;
            if control < 32 {
                out.extend_from_slice(input.get(at..=at + control)?);
                at += control + 1;
                continue;
            }
            let mut run = control >> 5;
            if run == 7 {
                run += usize::from(*input.get(at)?);
                at += 1;
            }
            let from = out.len().checked_sub(((control & 31) << 8) + usize::from(*input.get(at)?) + 1)?;
            at += 1;
            (from..from + run + 2).for_each(|at| out.push(out[at]));
        }
        Some(out)
    }

    #[test]
    fn references_may_overlap_their_own_output() {
        assert_eq!(decompress(b"\x00a\xe0\x01\x00", 11), Some(b"aaaaaaaaaaa".to_vec()));
        assert_eq!(decompress(b"\x02abc\x20\x02\x20\x00", 9), Some(b"abcabcccc".to_vec()));
        assert_eq!(decompress(b"", 0), Some(Vec::new()));
    }

    #[test]
    fn truncated_data_and_references_too_far_back_are_refused() {
        for input in [&b"\x00"[..], b"\x05abc", b"\x00a\xe0", b"\x00a\xe0\x01", b"\x00a\x20\x01", b"\x20\x00"] {
            for len in 0..20 {
                assert_eq!(decompress(input, len), None, "{input:?} {len}");
            }
        }
        assert_eq!(decompress(b"\x00a\xe0\x01\x00", usize::MAX), None);
    }

    proptest! {
        #[test]
        fn bytewise_decompression_agrees(
            pieces in prop::collection::vec(
                prop_oneof![
                    prop::collection::vec(any::<u8>(), 1..=32).prop_map(|bytes| {
                        [&[u8::try_from(bytes.len() - 1).unwrap()][..], &bytes].concat()
                    }),
                    (1..7_u8, 0..40_u8).prop_map(|(len, low)| vec![len << 5, low]),
                    (any::<u8>(), 0..2_u8, any::<u8>()).prop_map(|(more, high, low)| vec![7 << 5 | high, more, low]),
                    prop::collection::vec(any::<u8>(), 0..3),
                ],
                0..40,
            ),
            off in -1..=1_isize,
        ) {
            let input = pieces.concat();
            let plain = decompress_bytewise(&input);
            let len = plain.as_ref().map_or(input.len(), Vec::len).saturating_add_signed(off);
            prop_assert_eq!(decompress(&input, len), plain.filter(|plain| plain.len() == len));
        }
    }
}
