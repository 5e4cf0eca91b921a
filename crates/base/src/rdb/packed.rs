//! The encodings that pack many elements into one string: listpack, ziplist, zipmap and intset.
//!
//! They are read from front to back, one element at a time, and no offset in them is ever followed. Only listpacks are
//! written, because streams have no other encoding.

use std::borrow::Cow;

use bytes::{Buf, BufMut};

use super::input::parse;
use super::{RdbError, StreamFormat};

/// The last byte of a listpack, a ziplist and a zipmap.
const END: u8 = 0xFF;
/// In a ziplist or a zipmap, this byte announces a length of four bytes.
const LONG_LENGTH: u8 = 0xFE;
/// The bytes of a listpack beside its elements: its size, its count and its end.
const LISTPACK_FRAME_BYTES: usize = 7;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Encoding {
    Listpack,
    Ziplist,
    Zipmap,
    Intset,
}

impl Encoding {
    fn invalid(self) -> RdbError {
        RdbError::Invalid(match self {
            Self::Listpack => "listpack",
            Self::Ziplist => "ziplist",
            Self::Zipmap => "zipmap",
            Self::Intset => "intset",
        })
    }
}

enum Element<'a> {
    Text(&'a [u8]),
    Integer(i64),
}

/// A cursor over the elements of a packed string.
pub(super) struct Packed<'a> {
    encoding: Encoding,
    rest: &'a [u8],
    /// The number of elements, unless it is too large for the header.
    count: Option<usize>,
    taken: usize,
    /// The bytes of each element of an intset.
    width: usize,
}

impl<'a> Packed<'a> {
    pub(super) fn open(encoding: Encoding, bytes: &'a [u8]) -> Result<Self, RdbError> {
        Self::after_header(encoding, bytes).ok_or_else(|| encoding.invalid())
    }

    fn after_header(encoding: Encoding, bytes: &'a [u8]) -> Option<Self> {
        let mut rest = if encoding == Encoding::Intset { bytes } else { bytes.strip_suffix(&[END])? };
        let mut width = 0;
        let count = match encoding {
            Encoding::Listpack | Encoding::Ziplist => {
                unsigned(&mut rest, 4).filter(|&size| size == bytes.len())?;
                if encoding == Encoding::Ziplist {
                    let _last_element_offset = unsigned(&mut rest, 4)?;
                }
                Some(unsigned(&mut rest, 2)?).filter(|&count| count < usize::from(u16::MAX))
            }
            Encoding::Zipmap => {
                Some(rest.try_get_u8().ok()?).filter(|&pairs| pairs < LONG_LENGTH).map(|pairs| 2 * usize::from(pairs))
            }
            Encoding::Intset => {
                width = unsigned(&mut rest, 4).filter(|width| matches!(width, 2 | 4 | 8))?;
                Some(unsigned(&mut rest, 4)?)
            }
        };
        Some(Self { encoding, rest, count, taken: 0, width })
    }

    /// Whether an element is left. At the end, their number has to be that of the header.
    pub(super) fn has_more(&self) -> Result<bool, RdbError> {
        if self.rest.is_empty() && self.count.is_some_and(|count| count != self.taken) {
            return Err(self.encoding.invalid());
        }
        Ok(!self.rest.is_empty())
    }

    pub(super) fn string(&mut self) -> Result<Cow<'a, [u8]>, RdbError> {
        Ok(match self.element()? {
            Element::Text(text) => text.into(),
            Element::Integer(number) => number.to_string().into_bytes().into(),
        })
    }

    pub(super) fn integer(&mut self) -> Result<i64, RdbError> {
        match self.element()? {
            Element::Text(text) => parse(text).ok_or_else(|| self.encoding.invalid()),
            Element::Integer(number) => Ok(number),
        }
    }

    fn element(&mut self) -> Result<Element<'a>, RdbError> {
        let element = match self.encoding {
            Encoding::Listpack => listpack_element(&mut self.rest),
            Encoding::Ziplist => ziplist_element(&mut self.rest),
            Encoding::Zipmap => zipmap_element(&mut self.rest, self.taken % 2 == 1),
            Encoding::Intset => signed(&mut self.rest, self.width),
        };
        self.taken += 1;
        element.ok_or_else(|| self.encoding.invalid())
    }
}

fn listpack_element<'a>(rest: &mut &'a [u8]) -> Option<Element<'a>> {
    let before = rest.len();
    let first = rest.try_get_u8().ok()?;
    let element = match first {
        0..0x80 => Element::Integer(first.into()),
        0x80..0xC0 => text(usize::from(first & 0x3F), rest)?,
        // The shifts extend the sign of a number of 13 bits.
        0xC0..0xE0 => Element::Integer((i16::from_be_bytes([first, rest.try_get_u8().ok()?]) << 3 >> 3).into()),
        0xE0..0xF0 => text(usize::from(first & 0x0F) << 8 | unsigned(rest, 1)?, rest)?,
        0xF0 => text(unsigned(rest, 4)?, rest)?,
        0xF1 => signed(rest, 2)?,
        0xF2 => signed(rest, 3)?,
        0xF3 => signed(rest, 4)?,
        0xF4 => signed(rest, 8)?,
        _ => return None,
    };
    // The element's size follows in groups of seven bits, the highest first, which may be zero.
    let (size, mut stated) = (before - rest.len(), 0);
    while stated < size {
        stated = stated << 7 | unsigned(rest, 1)? & 0x7F;
    }
    (stated == size).then_some(element)
}

fn ziplist_element<'a>(rest: &mut &'a [u8]) -> Option<Element<'a>> {
    let _previous_element_size = short_or_long_length(rest)?;
    let first = rest.try_get_u8().ok()?;
    match first {
        0..0x40 => text(first.into(), rest),
        0x40..0x80 => text(usize::from(first & 0x3F) << 8 | unsigned(rest, 1)?, rest),
        0x80 => text(rest.try_get_u32().ok()? as usize, rest),
        0xFE => signed(rest, 1),
        0xC0 => signed(rest, 2),
        0xF0 => signed(rest, 3),
        0xD0 => signed(rest, 4),
        0xE0 => signed(rest, 8),
        0xF1..=0xFD => Some(Element::Integer((first - 0xF1).into())),
        _ => None,
    }
}

fn zipmap_element<'a>(rest: &mut &'a [u8], is_value: bool) -> Option<Element<'a>> {
    let len = short_or_long_length(rest)?;
    let padding = if is_value { unsigned(rest, 1)? } else { 0 };
    let element = text(len, rest)?;
    rest.split_off(..padding).map(|_| element)
}

fn short_or_long_length(rest: &mut &[u8]) -> Option<usize> {
    match rest.try_get_u8().ok()? {
        END => None,
        LONG_LENGTH => unsigned(rest, 4),
        len => Some(len.into()),
    }
}

fn text<'a>(len: usize, rest: &mut &'a [u8]) -> Option<Element<'a>> {
    rest.split_off(..len).map(Element::Text)
}

fn unsigned(rest: &mut &[u8], width: usize) -> Option<usize> {
    rest.try_get_uint_le(width).ok()?.try_into().ok()
}

fn signed(rest: &mut &[u8], width: usize) -> Option<Element<'static>> {
    let unused_bits = 64 - 8 * width;
    Some(Element::Integer((rest.try_get_uint_le(width).ok()? << unused_bits).cast_signed() >> unused_bits))
}

/// Builds a listpack, which has to stay below 4 GiB.
pub(super) struct ListpackWriter {
    format: StreamFormat,
    elements: Vec<u8>,
    count: u16,
}

impl ListpackWriter {
    pub(super) fn new(format: StreamFormat) -> Self {
        Self { format, elements: Vec::new(), count: 0 }
    }

    pub(super) fn integer(&mut self, number: i64) {
        let start = self.elements.len();
        let bytes = number.to_le_bytes();
        let (first, rest) = match number {
            0..0x80 => (bytes[0], &bytes[..0]),
            -0x1000..0x1000 => (0xC0 | bytes[1] & 0x1F, &bytes[..1]),
            -0x8000..0x8000 => (0xF1, &bytes[..2]),
            -0x80_0000..0x80_0000 => (0xF2, &bytes[..3]),
            -0x8000_0000..0x8000_0000 => (0xF3, &bytes[..4]),
            _ => (0xF4, &bytes[..]),
        };
        self.elements.push(first);
        self.elements.extend_from_slice(rest);
        self.end_element(start);
    }

    /// As in Redis, a string that is the usual form of an integer is written as that.
    pub(super) fn string(&mut self, text: &[u8]) {
        if let Some(number) = parse::<i64>(text).filter(|&number| itoa::Buffer::new().format(number).as_bytes() == text)
        {
            return self.integer(number);
        }
        let start = self.elements.len();
        let len = text.len() as u64;
        match len {
            0..0x40 => self.elements.put_uint(0x80 | len, 1),
            0x40..0x1000 => self.elements.put_uint(0xE000 | len, 2),
            _ => self.elements.put_uint_le(len << 8 | 0xF0, 5),
        }
        self.elements.extend_from_slice(text);
        self.end_element(start);
    }

    /// Appends the size of the element that begins at `start`, for readers that go backwards.
    fn end_element(&mut self, start: usize) {
        let size = self.elements.len() - start;
        let groups = self.format.size_groups(size);
        for group in (0..groups).rev() {
            let bits = (size >> (7 * group)).to_le_bytes()[0];
            self.elements.push(if group == groups - 1 { bits } else { bits | 0x80 });
        }
        self.count = self.count.saturating_add(1);
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let size = self.elements.len() + LISTPACK_FRAME_BYTES;
        [&size.to_le_bytes()[..4], &self.count.to_le_bytes(), &self.elements, &[END]].concat()
    }
}
