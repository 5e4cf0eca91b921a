//! Integers of any width at any bit of a value: what BITFIELD and `BITFIELD_RO` read and write.
//!
//! One thing differs from Redis 7: where `OVERFLOW SAT` meets a SET of a signed field to a number close to -2^63, Redis'
//! own comparison overflows and it writes the largest number that the field can hold. Here it is the smallest.

use ringkv_base::codec::reply;
use ringkv_base::value::{StringEditor, StringRef};

use crate::errors::CommandError;
use crate::integer::parse_i64;

use super::bits::checked_offset;

/// The position and type of an integer within a value, whose highest bit comes first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Field {
    offset: usize,
    /// Signed: 1 to 64. Unsigned: 1 to 63.
    width: u8,
    is_signed: bool,
}

/// One operation of a BITFIELD.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BitFieldOp {
    /// Returns the integer.
    Get(Field),
    /// Writes this integer and returns the previous one.
    Set(Field, i64, Overflow),
    /// Adds this number and returns the sum.
    IncrBy(Field, i64, Overflow),
}

/// The treatment of a number that does not fit into a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Overflow {
    /// Its lowest bits are written.
    Wrap,
    /// The nearest number that the field can hold is written.
    Saturate,
    /// Nothing is written.
    Fail,
}

/// Reads the arguments of BITFIELD and `BITFIELD_RO` after the key.
pub(crate) fn parse_operations<'a>(args: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<BitFieldOp>, CommandError> {
    let args: Vec<&[u8]> = args.into_iter().collect();
    let (mut rest, mut operations, mut overflow) = (args.as_slice(), Vec::new(), Overflow::Wrap);
    while let [name, after @ ..] = rest {
        let is = |word: &str| name.eq_ignore_ascii_case(word.as_bytes());
        rest = match *after {
            [kind, offset, ref rest @ ..] if is("GET") => {
                operations.push(BitFieldOp::Get(Field::parse(kind, offset)?));
                rest
            }
            [kind, offset, number, ref rest @ ..] if is("SET") || is("INCRBY") => {
                let field = Field::parse(kind, offset)?;
                let number = parse_i64(number).ok_or(CommandError::NotAnInteger)?;
                let operation = if is("SET") { BitFieldOp::Set } else { BitFieldOp::IncrBy };
                operations.push(operation(field, number, overflow));
                rest
            }
            [kind, ref rest @ ..] if is("OVERFLOW") => {
                overflow = Overflow::parse(kind)?;
                rest
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    Ok(operations)
}

/// The fields that a BITFIELD reads, if it only reads.
pub(crate) fn read_only_fields(operations: &[BitFieldOp]) -> Option<Vec<Field>> {
    let field = |operation: &BitFieldOp| match operation {
        BitFieldOp::Get(field) => Some(*field),
        BitFieldOp::Set(..) | BitFieldOp::IncrBy(..) => None,
    };
    operations.iter().map(field).collect()
}

/// Appends an array of the integers in these `fields` of `value`.
pub(crate) fn write_reply(fields: &[Field], value: StringRef<'_>, out: &mut Vec<u8>) {
    reply::array(out, fields.len());
    for field in fields {
        reply::integer(out, field.read(value));
    }
}

impl BitFieldOp {
    pub(crate) fn field(self) -> Field {
        let (Self::Get(field) | Self::Set(field, ..) | Self::IncrBy(field, ..)) = self;
        field
    }

    /// The length in bytes that a value must have for this operation to write.
    pub(crate) fn bytes_needed(self) -> usize {
        match self {
            Self::Get(_) => 0,
            Self::Set(field, ..) | Self::IncrBy(field, ..) => field.end(),
        }
    }

    /// Applies the operation to a value that is long enough. Returns the integer to reply with; `None` if
    /// [`Overflow::Fail`] prevented the write.
    pub(crate) fn apply(self, value: &mut StringEditor<'_>) -> Option<i64> {
        match self {
            Self::Get(field) => Some(field.read(value.get())),
            Self::Set(field, number, overflow) => {
                let old = field.read(value.get());
                // An unsigned field treats a negative number as a huge one.
                let wanted = if field.is_signed { i128::from(number) } else { i128::from(number.cast_unsigned()) };
                field.write(value, field.fit(wanted, overflow)?);
                Some(old)
            }
            Self::IncrBy(field, increment, overflow) => {
                let sum = field.fit(i128::from(field.read(value.get())) + i128::from(increment), overflow)?;
                field.write(value, sum);
                Some(sum)
            }
        }
    }
}

impl Overflow {
    fn parse(word: &[u8]) -> Result<Self, CommandError> {
        let names: [(&[u8], Self); 3] = [(b"WRAP", Self::Wrap), (b"SAT", Self::Saturate), (b"FAIL", Self::Fail)];
        let named = names.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name));
        named.map(|(_, overflow)| overflow).ok_or(CommandError::OverflowType)
    }
}

impl Field {
    /// Parses a field: a type such as `u8`, and an offset in bits or in multiples of the field's width (`#3`).
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, CommandError> {
        let (is_signed, digits) = match kind {
            [b'i', digits @ ..] => (true, digits),
            [b'u', digits @ ..] => (false, digits),
            _ => return Err(CommandError::BitfieldType),
        };
        let width = parse_i64(digits).and_then(|width| u8::try_from(width).ok());
        let width = width.filter(|width| (1..=63 + u8::from(is_signed)).contains(width));
        let width = width.ok_or(CommandError::BitfieldType)?;
        let offset = match offset {
            [b'#', index @ ..] => parse_i64(index).and_then(|index| index.checked_mul(i64::from(width))),
            offset => parse_i64(offset),
        };
        let offset = offset.and_then(checked_offset).ok_or(CommandError::BitOffset)?;
        Ok(Self { offset, width, is_signed })
    }

    /// The index after the last byte that the field touches.
    fn end(self) -> usize {
        (self.offset + usize::from(self.width)).div_ceil(8)
    }

    /// Reads the integer from `value`. Bits beyond the end of the value are zero.
    pub(crate) fn read(self, value: StringRef<'_>) -> i64 {
        self.wrap((self.word(value) >> self.shift()).cast_signed())
    }

    /// The bytes that the field touches, as one number.
    fn word(self, value: StringRef<'_>) -> u128 {
        (self.offset / 8..self.end()).fold(0, |word, byte| word << 8 | u128::from(value.byte(byte)))
    }

    /// Writes the lowest bits of `number` to `value`, which is long enough.
    fn write(self, value: &mut StringEditor<'_>, number: i64) {
        let mask = ((1_u128 << self.width) - 1) << self.shift();
        let word = self.word(value.get()) & !mask | (i128::from(number).cast_unsigned() << self.shift()) & mask;
        let bytes = word.to_be_bytes();
        value.write(self.offset / 8, &bytes[bytes.len() - (self.end() - self.offset / 8)..]);
    }

    /// The number of bits after the field in its last byte.
    fn shift(self) -> usize {
        self.end() * 8 - self.offset - usize::from(self.width)
    }

    /// What the field holds after `number` was written to it; `None` if nothing is written.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let min = if self.is_signed { -(1_i128 << (self.width - 1)) } else { 0 };
        let max = min + (1_i128 << self.width) - 1;
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => i64::try_from(number.clamp(min, max)).ok(),
            Overflow::Fail => i64::try_from(number).ok().filter(|_| (min..=max).contains(&number)),
        }
    }

    /// The lowest bits of `number`, read as an integer of this field's type.
    fn wrap(self, number: i128) -> i64 {
        let spare = i128::BITS - u32::from(self.width);
        let low = number << spare;
        let number = if self.is_signed { low >> spare } else { (low.cast_unsigned() >> spare).cast_signed() };
        i64::try_from(number).expect("a field of 64 bits is signed")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringkv_base::value::ValueRef;

    use super::super::bits;
    use super::*;

    fn field() -> impl Strategy<Value = Field> {
        (0_usize..70, 1_u8..=64, any::<bool>()).prop_map(|(offset, width, is_signed)| Field {
            offset,
            width: if is_signed { width } else { width.min(63) },
            is_signed,
        })
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back_and_no_other_bit_changes(
            bytes in prop::collection::vec(any::<u8>(), 17),
            field in field(),
            number: i64,
        ) {
            let mut value = StringEditor::open(Some(ValueRef::String(&bytes))).unwrap();
            let number = field.wrap(i128::from(number));
            field.write(&mut value, number);
            prop_assert_eq!(field.read(value.get()), number);
            for offset in (0..field.offset).chain(field.offset + usize::from(field.width)..17 * 8) {
                prop_assert_eq!(bits::is_set(value.get(), offset), bits::is_set(StringRef::Block(&bytes), offset));
            }
        }

        #[test]
        fn a_number_that_fits_is_kept_in_every_overflow_mode(field in field(), number: i64) {
            let wrapped = field.wrap(i128::from(number));
            for overflow in [Overflow::Wrap, Overflow::Saturate, Overflow::Fail] {
                prop_assert_eq!(field.fit(i128::from(wrapped), overflow), Some(wrapped));
            }
        }
    }
}
