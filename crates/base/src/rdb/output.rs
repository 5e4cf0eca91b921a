//! Writes the primitives of the format: lengths and strings. Nothing is compressed, since no reader needs that.

use bytes::BufMut;

use super::input::parse;
use crate::value::StringRef;
use crate::value::pieces::{Piece, SHORT_BYTES};

/// The length of the longest 32-bit integer in decimal form.
const INTEGER_TEXT_BYTES_MAX: usize = 11;

pub(super) fn length(out: &mut Vec<u8>, len: u64) {
    match (u16::try_from(len), u32::try_from(len)) {
        (Ok(len @ 0..0x40), _) => out.push(len.to_le_bytes()[0]),
        (Ok(len @ 0x40..0x4000), _) => out.put_u16(0x4000 | len),
        (_, Ok(len)) => {
            out.push(0x80);
            out.put_u32(len);
        }
        (_, Err(_)) => {
            out.push(0x81);
            out.put_u64(len);
        }
    }
}

/// Writes a string, as an integer if it is a small one.
pub(super) fn string(out: &mut Vec<u8>, text: &[u8]) {
    let Some(number) = as_integer(text) else {
        length(out, text.len() as u64);
        return out.extend_from_slice(text);
    };
    let (marker, width) = match number {
        -0x80..0x80 => (0xC0, 1),
        -0x8000..0x8000 => (0xC1, 2),
        _ => (0xC2, 4),
    };
    out.push(marker);
    out.extend_from_slice(&number.to_le_bytes()[..width]);
}

/// As [`string`], for an element that may be divided among pieces.
pub(super) fn put_string(piece: &mut Piece<'_>, text: &[u8]) {
    put_stored_string(piece, StringRef::Block(text));
}

/// As [`put_string`], for a string that may lie in pages.
pub(super) fn put_stored_string(piece: &mut Piece<'_>, text: StringRef<'_>) {
    match text {
        StringRef::Block(short) if short.len() <= SHORT_BYTES => piece.put_short(|out| string(out, short)),
        _ => {
            piece.put_short(|out| length(out, text.len() as u64));
            piece.put(text);
        }
    }
}

/// The integer whose decimal form is exactly `text`.
fn as_integer(text: &[u8]) -> Option<i32> {
    let number = Some(text).filter(|text| text.len() <= INTEGER_TEXT_BYTES_MAX).and_then(parse)?;
    (itoa::Buffer::new().format(number).as_bytes() == text).then_some(number)
}

/// Writes the number of `elements`, and each of them.
pub(super) fn sequence<T>(
    out: &mut Vec<u8>,
    elements: impl ExactSizeIterator<Item = T>,
    mut write: impl FnMut(&mut Vec<u8>, T),
) {
    length(out, elements.len() as u64);
    elements.for_each(|element| write(out, element));
}
