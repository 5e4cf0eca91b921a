//! The members of a set of integers: as the texts that commands use, and as the gaps in which a record keeps them.
//!
//! A *gap* is the difference to the member before, or to zero, modulo 2^64 and in LEB128. The members ascend, so most
//! gaps are far shorter than their texts.

use super::Kind;
use super::flat::{self, Flat};
use super::wire;

/// The integer of which `text` is the shortest decimal form, if it has 64 bits.
pub(super) fn parse(text: &[u8]) -> Option<i64> {
    let (sign, digits) = match text {
        [b'0'] | [b'1'..=b'9', ..] => (1, text),
        [b'-', b'1'..=b'9', ..] => (-1, &text[1..]),
        _ => return None,
    };
    digits.iter().try_fold(0_i64, |number, &digit| {
        number.checked_mul(10)?.checked_add(sign * i64::from(char::from(digit).to_digit(10)?))
    })
}

/// The gaps of all members.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gaps<'a>(pub(super) &'a [u8]);

impl Gaps<'_> {
    /// Appends the gaps of a set; `None` if a member is no integer.
    pub(super) fn write(set: &Flat<'_>, out: &mut Vec<u8>) -> Option<()> {
        let mut before = 0;
        for (member, _) in set.iter() {
            let number = parse(member)?;
            put_gap(before, number, out);
            before = number;
        }
        Some(())
    }

    /// Appends the gaps after `number` was added if it is missing, or else removed.
    pub(super) fn write_toggled(self, number: i64, out: &mut Vec<u8>) {
        let (mut before, mut rest) = (0, self.0);
        while let Some((member, after)) = next_member(before, rest).filter(|&(member, _)| member < number) {
            (before, rest) = (member, after);
        }
        out.extend_from_slice(&self.0[..self.0.len() - rest.len()]);
        let next = match next_member(before, rest) {
            Some((member, after)) if member == number => next_member(member, after),
            next => {
                put_gap(before, number, out);
                before = number;
                next
            }
        };
        if let Some((member, after)) = next {
            put_gap(before, member, out);
            out.extend_from_slice(after);
        }
    }

    pub(super) fn len(self) -> usize {
        self.0.iter().filter(|&&byte| byte < 0x80).count()
    }

    pub(super) fn contains(self, member: &[u8]) -> bool {
        parse(member).is_some_and(|wanted| self.numbers().find(|&number| number >= wanted) == Some(wanted))
    }

    /// The flat set, which has `byte_len` bytes.
    pub(super) fn to_flat(self, byte_len: usize) -> Flat<'static> {
        flat_of(self.numbers(), self.len(), byte_len)
    }

    pub(super) fn numbers(self) -> impl Iterator<Item = i64> {
        std::iter::successors(next_member(0, self.0), |&(before, rest)| next_member(before, rest))
            .map(|(number, _)| number)
    }
}

/// The compact set of `count` ascending integers, in a block with room for `capacity` bytes.
pub(super) fn flat_of(numbers: impl Iterator<Item = i64>, count: usize, capacity: usize) -> Flat<'static> {
    let mut bytes = Vec::with_capacity(capacity);
    bytes.extend(Flat::empty(Kind::Set));
    bytes[1..flat::HEADER].copy_from_slice(&count.to_le_bytes()[..2]);
    let mut text = itoa::Buffer::new();
    for number in numbers {
        wire::put_bytes(&mut bytes, text.format(number).as_bytes());
    }
    Flat::from_bytes(bytes)
}

/// The member whose gap from `before` begins these bytes, and the bytes behind that gap.
#[inline]
fn next_member(before: i64, gaps: &[u8]) -> Option<(i64, &[u8])> {
    let (mut number, mut bytes, mut shift) = (before, gaps.iter(), 0);
    loop {
        let byte = *bytes.next()?;
        number = number.wrapping_add(i64::from(byte & 0x7f) << shift);
        if byte < 0x80 {
            return Some((number, bytes.as_slice()));
        }
        shift += 7;
    }
}

fn put_gap(before: i64, number: i64, out: &mut Vec<u8>) {
    let mut gap = number.wrapping_sub(before).cast_unsigned();
    while gap >= 0x80 {
        out.push(gap.to_le_bytes()[0] | 0x80);
        gap >>= 7;
    }
    out.push(gap.to_le_bytes()[0]);
}
