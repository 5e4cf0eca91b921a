//! Decodes a value of any record type.

use std::mem::take;

use super::format::{FIRST_VALKEY_VERSION, value_type as types};
use super::input::{Input, parse};
use super::packed::Encoding::{self, Intset, Listpack, Ziplist, Zipmap};
use super::packed::Packed;
use super::parts::Parts;
use super::{RdbError, Unsupported, module, skip, stream};
use crate::time::UnixMs;
use crate::value::{Hash, List, Set, SortedSet, Value};

/// The two kinds of nodes of a list: one large element, or a listpack.
const PLAIN_NODE: u64 = 1;
const PACKED_NODE: u64 = 2;

/// What a record or a payload holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Decoded {
    /// What ringkv can keep of it: nothing of an unsupported type or of a collection without elements.
    pub value: Option<Value>,
    /// What it cannot keep.
    pub unsupported: Vec<Unsupported>,
}

/// Returns the last part of the value.
pub(super) fn value(
    input: &mut Input<'_>,
    value_type: u8,
    version: u16,
    parts: &mut Parts<'_>,
) -> Result<Decoded, RdbError> {
    let is_valkey = version >= FIRST_VALKEY_VERSION;
    let nothing = |what| Ok(Decoded { value: None, unsupported: vec![what] });
    let value = match value_type {
        _ if is_valkey && value_type > types::VALKEY_EXPIRING_HASH => return Err(RdbError::UnknownType(value_type)),
        types::STRING => Some(input.string_in_parts(parts)?.into()),
        types::LIST | types::LIST_ZIPLIST | types::LIST_OF_ZIPLISTS | types::LIST_OF_LISTPACKS => {
            list(input, value_type, parts)?
        }
        types::SET => set(input, None, parts)?,
        types::SET_INTSET => set(input, Some(Intset), parts)?,
        types::SET_LISTPACK => set(input, Some(Listpack), parts)?,
        types::HASH => hash(input, None, parts)?,
        types::HASH_ZIPMAP => hash(input, Some(Zipmap), parts)?,
        types::HASH_ZIPLIST => hash(input, Some(Ziplist), parts)?,
        types::HASH_LISTPACK => hash(input, Some(Listpack), parts)?,
        types::SORTED_SET | types::SORTED_SET_TEXT_SCORES | types::SORTED_SET_ZIPLIST | types::SORTED_SET_LISTPACK => {
            sorted_set(input, value_type, parts)?
        }
        types::EXPIRING_HASH_1..=types::EXPIRING_HASH_LISTPACK_2 => expiring_hash(input, value_type, is_valkey, parts)?,
        types::STREAM_1 | types::STREAM_2 | types::STREAM_3 | types::STREAM_4 | types::STREAM_5 => {
            return stream::decode(input, value_type, parts);
        }
        types::MODULE => return module::decode(input),
        types::ARRAY => return nothing(skip::array(input)?),
        types::KEYDB_CRON_JOB => return nothing(skip::cron_job(input)?),
        _ => return Err(RdbError::UnknownType(value_type)),
    };
    Ok(Decoded { value, unsupported: Vec::new() })
}

/// Reads a count, and calls `element` so many times.
fn counted(
    input: &mut Input<'_>,
    mut element: impl FnMut(&mut Input<'_>) -> Result<(), RdbError>,
) -> Result<(), RdbError> {
    (0..input.length()?).try_for_each(|_| element(input))
}

/// Reads a packed string, and calls `element` until it has taken everything.
fn packed(
    input: &mut Input<'_>,
    encoding: Encoding,
    mut element: impl FnMut(&mut Packed<'_>) -> Result<(), RdbError>,
) -> Result<(), RdbError> {
    let bytes = input.string()?;
    let mut packed = Packed::open(encoding, &bytes)?;
    while packed.has_more()? {
        element(&mut packed)?;
    }
    Ok(())
}

fn unique(is_new: bool) -> Result<(), RdbError> {
    is_new.then_some(()).ok_or(RdbError::Invalid("repetition of an element"))
}

fn list(input: &mut Input<'_>, value_type: u8, parts: &mut Parts<'_>) -> Result<Option<Value>, RdbError> {
    let mut list = List::default();
    let mut add = |element: &[u8]| {
        parts.add(element.len(), || take(&mut list).into_value())?;
        list.push_back(element);
        Ok(())
    };
    let mut node = |input: &mut Input<'_>, encoding| match encoding {
        None => add(&input.string()?),
        Some(encoding) => packed(input, encoding, |from| add(&from.string()?)),
    };
    match value_type {
        types::LIST => counted(input, |input| node(input, None)),
        types::LIST_ZIPLIST => node(input, Some(Ziplist)),
        types::LIST_OF_ZIPLISTS => counted(input, |input| node(input, Some(Ziplist))),
        _ => counted(input, |input| match input.length()? {
            PLAIN_NODE => node(input, None),
            PACKED_NODE => node(input, Some(Listpack)),
            _ => Err(RdbError::Invalid("node of a list")),
        }),
    }?;
    Ok(list.into_value())
}

fn set(input: &mut Input<'_>, encoding: Option<Encoding>, parts: &mut Parts<'_>) -> Result<Option<Value>, RdbError> {
    let mut set = Set::default();
    let mut add = |member: &[u8]| {
        parts.add(member.len(), || take(&mut set).into_value())?;
        unique(set.insert(member))
    };
    match encoding {
        None => counted(input, |from| add(&from.string()?)),
        Some(encoding) => packed(input, encoding, |from| add(&from.string()?)),
    }?;
    Ok(set.into_value())
}

fn hash(input: &mut Input<'_>, encoding: Option<Encoding>, parts: &mut Parts<'_>) -> Result<Option<Value>, RdbError> {
    let mut hash = Hash::default();
    let mut add = |field: &[u8], value: &[u8]| {
        parts.add(field.len() + value.len(), || take(&mut hash).into_value())?;
        unique(hash.insert(field, value))
    };
    match encoding {
        None => counted(input, |from| add(&from.string()?, &from.string()?)),
        Some(encoding) => packed(input, encoding, |from| add(&from.string()?, &from.string()?)),
    }?;
    Ok(hash.into_value())
}

/// A hash with an expiry beside each field, which reads as 0 where there is none.
fn expiring_hash(
    input: &mut Input<'_>,
    value_type: u8,
    is_valkey: bool,
    parts: &mut Parts<'_>,
) -> Result<Option<Value>, RdbError> {
    let mut hash = Hash::default();
    let mut add = |field: &[u8], value: &[u8], expiry: u64| {
        i64::try_from(expiry).map_err(|_| RdbError::Invalid("expiry of a field"))?;
        parts.add(field.len() + value.len(), || take(&mut hash).into_value())?;
        unique(hash.insert(field, value))?;
        hash.set_expiry(field, (expiry != 0).then_some(UnixMs(expiry)));
        Ok(())
    };
    // The later of Redis' plain types counts each expiry from the earliest one, which it writes as 1.
    let earliest = if value_type >= types::EXPIRING_HASH_2 { input.time()? } else { 1 };
    match value_type {
        _ if is_valkey => counted(input, |from| add(&from.string()?, &from.string()?, from.time()?)),
        types::EXPIRING_HASH_LISTPACK_1 | types::EXPIRING_HASH_LISTPACK_2 => {
            packed(input, Listpack, |from| add(&from.string()?, &from.string()?, from.integer()?.cast_unsigned()))
        }
        _ => counted(input, |from| {
            let expiry = from.length()?.checked_sub(1).map_or(0, |later| earliest.saturating_add(later));
            add(&from.string()?, &from.string()?, expiry)
        }),
    }?;
    Ok(hash.into_value())
}

fn sorted_set(input: &mut Input<'_>, value_type: u8, parts: &mut Parts<'_>) -> Result<Option<Value>, RdbError> {
    let mut set = SortedSet::default();
    let mut add = |member: &[u8], score: Option<f64>| {
        let score = score.filter(|score| !score.is_nan()).ok_or(RdbError::Invalid("score"))?;
        parts.add(member.len(), || take(&mut set).into_value())?;
        unique(set.insert(member, score).is_none())
    };
    match value_type {
        types::SORTED_SET => counted(input, |from| add(&from.string()?, Some(f64::from_le_bytes(from.array()?)))),
        types::SORTED_SET_TEXT_SCORES => counted(input, |from| add(&from.string()?, text_score(from)?)),
        types::SORTED_SET_ZIPLIST => packed(input, Ziplist, |from| add(&from.string()?, parse(&from.string()?))),
        _ => packed(input, Listpack, |from| add(&from.string()?, parse(&from.string()?))),
    }?;
    Ok(set.into_value())
}

fn text_score(input: &mut Input<'_>) -> Result<Option<f64>, RdbError> {
    Ok(match input.byte()? {
        0xFD => Some(f64::NAN),
        0xFE => Some(f64::INFINITY),
        0xFF => Some(f64::NEG_INFINITY),
        len => parse(&input.bytes(len.into())?),
    })
}
