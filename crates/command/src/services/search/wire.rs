//! The bytes of the parts of `RSEARCH`. Numbers are big-endian, a list or a string follows its length, and an option or a variant its tag.

use bytes::{Buf, Bytes};
use ringkv_base::binary::{put_bytes, put_count, put_version};
use ringkv_base::version::{Hlc, Version};
use ringkv_search::{Cell, Listed, Page, Partial, Rank, Reduced, Row, Rows, Statistics, Summary, Verb};
use ringkv_store::{Position, Prefixes};

/// Something that nodes send each other.
pub(super) trait Wire: Sized {
    fn put(&self, out: &mut Vec<u8>);

    /// `None` if the bytes are malformed. Strings share their buffer.
    fn take(input: &mut Bytes) -> Option<Self>;

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        self.put(&mut out);
        out
    }

    fn decode(mut bytes: Bytes) -> Option<Self> {
        Self::take(&mut bytes).filter(|_| bytes.is_empty())
    }
}

/// Implements [`Wire`] for a struct, as these fields in order.
macro_rules! wire_struct {
    ($type:ident: $($field:tt),+) => {
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $(self.$field.put(out);)+
            }

            fn take(input: &mut bytes::Bytes) -> Option<Self> {
                Some(Self { $($field: Wire::take(input)?),+ })
            }
        }
    };
}

/// Implements [`Wire`] for an enum, as the tag of a variant and its values in order.
macro_rules! wire_enum {
    ($type:ty: $($tag:literal => $variant:ident $(($($value:ident),+))?),+) => {
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $(($($value),+))? => {
                        out.push($tag);
                        $($($value.put(out);)+)?
                    })+
                }
            }

            fn take(input: &mut bytes::Bytes) -> Option<Self> {
                match u8::take(input)? {
                    $($tag => {
                        $($(let $value = Wire::take(input)?;)+)?
                        Some(Self::$variant $(($($value),+))?)
                    })+
                    _ => None,
                }
            }
        }
    };
}

macro_rules! wire_number {
    ($($type:ty: $get:ident),+) => {
        $(impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }

            fn take(input: &mut Bytes) -> Option<Self> {
                input.$get().ok()
            }
        })+
    };
}

pub(super) use {wire_enum, wire_struct};

wire_number!(u8: try_get_u8, u16: try_get_u16, u64: try_get_u64, f64: try_get_f64);
wire_struct!(Position: 0);
wire_struct!(Prefixes: 0);
wire_struct!(Rank: value, written_at, key);
wire_struct!(Row: rank, score, distance, cells, content);
wire_struct!(Rows: total, rows);
wire_struct!(Listed: written_at, key, row_bytes);
wire_struct!(Reduced: rows, partials);
wire_enum!(Partial: 0 => Total(count, value, error), 1 => Numbers(numbers), 2 => Values(values, ranks), 3 => First(row));
wire_struct!(Page: from, skip, count, is_loaded);
wire_struct!(Summary: documents, faults, last_fault);
wire_enum!(Verb: 0 => Search, 1 => Aggregate, 2 => Tags, 3 => HybridText, 4 => HybridVector);

/// They end each message that has them. So the best score needs no tag.
impl Wire for Statistics {
    fn put(&self, out: &mut Vec<u8>) {
        (self.documents, self.words).put(out);
        self.holders.put(out);
        if let Some(best) = self.best {
            best.put(out);
        }
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        let ((documents, words), holders) = Wire::take(input)?;
        Some(Self { documents, words, holders, best: f64::take(input) })
    }
}

impl Wire for usize {
    fn put(&self, out: &mut Vec<u8>) {
        (*self as u64).put(out);
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        u64::take(input)?.try_into().ok()
    }
}

impl Wire for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        Some(u8::take(input)? != 0)
    }
}

impl Wire for Version {
    fn put(&self, out: &mut Vec<u8>) {
        put_version(*self, out);
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        Some(Self::of_writer(Hlc(u64::take(input)?), u64::take(input)?))
    }
}

impl Wire for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self, out);
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        let length = input.try_get_u32().ok()? as usize;
        (length <= input.len()).then(|| input.split_to(length))
    }
}

impl Wire for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(self.as_bytes(), out);
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        Some(str::from_utf8(&<Bytes as Wire>::take(input)?).ok()?.to_owned())
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_count(self.len(), out);
        for item in self {
            item.put(out);
        }
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        (0..input.try_get_u32().ok()?).map(|_| T::take(input)).collect()
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        if let Some(item) = self {
            item.put(out);
        }
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        if bool::take(input)? { T::take(input).map(Some) } else { Some(None) }
    }
}

impl<T: Wire, E: Wire> Wire for Result<T, E> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_ok().put(out);
        match self {
            Ok(value) => value.put(out),
            Err(error) => error.put(out),
        }
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        if bool::take(input)? { T::take(input).map(Ok) } else { E::take(input).map(Err) }
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        Some((A::take(input)?, B::take(input)?))
    }
}

const LIST_TAG: u8 = 3;

impl Wire for Cell {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Missing => out.push(0),
            Self::Number(number) => (1_u8, *number).put(out),
            Self::Text(text) => (2_u8, text.clone()).put(out),
            Self::List(cells) => {
                out.push(LIST_TAG);
                cells.put(out);
            }
        }
    }

    fn take(input: &mut Bytes) -> Option<Self> {
        match u8::take(input)? {
            0 => Some(Self::Missing),
            1 => Wire::take(input).map(Self::Number),
            2 => Wire::take(input).map(Self::Text),
            // No list holds lists, which bounds the recursion.
            LIST_TAG => {
                let count = input.try_get_u32().ok()?;
                let element = |_| if *input.first()? == LIST_TAG { None } else { Self::take(input) };
                (0..count).map(element).collect::<Option<_>>().map(Self::List)
            }
            _ => None,
        }
    }
}
