//! The nodes that hold a stream's entries. Each is a base ID and a listpack:
//!
//! ```text
//! header   live entries, deleted entries, number of shared names, shared names..., 0
//! entry    flags, ID less the base in two parts, fields, number of the entry's elements before this one
//! fields   with the flag for shared names: values...; without it: number of fields, (name, value)...
//! ```

use crate::rdb::input::Input;
use crate::rdb::packed::{Encoding, ListpackWriter, Packed};
use crate::rdb::{RdbError, StreamFormat, output};
use crate::value::Stream;
use crate::value::stream::{Entry, StreamId};

const DELETED: i64 = 1;
const SHARED_NAMES: i64 = 2;
/// A node is closed at the limits that Redis has by default.
const ENTRIES_MAX: usize = 100;
const BYTES_MAX: usize = 4096;
/// Every entry gets its own copy of the shared names, so their size could be quadratic in that of the node.
const NAME_EXPANSION_MAX: u64 = 1024;
const INVALID: RdbError = RdbError::Invalid("entries of a stream");

/// Appends the entries of one node to `stream`.
pub(super) fn decode(input: &mut Input<'_>, stream: &mut Stream<'_>) -> Result<(), RdbError> {
    let start = input.consumed();
    let base = StreamId::from_bytes(input.string()?.try_into().map_err(|_| INVALID)?);
    let bytes = input.string()?;
    let mut name_budget = (input.consumed() - start) * NAME_EXPANSION_MAX;
    let mut node = Packed::open(Encoding::Listpack, &bytes)?;
    let (_live, _deleted) = (node.integer()?, node.integer()?);
    let names = (0..node.integer()?).map(|_| node.string()).collect::<Result<Vec<_>, _>>()?;
    let name_bytes = names.iter().map(|name| name.len() as u64).sum();
    let _end_of_header = node.integer()?;
    while node.has_more()? {
        let flags = node.integer()?;
        let id = StreamId::new(
            base.ms.wrapping_add_signed(node.integer()?),
            base.sequence.wrapping_add_signed(node.integer()?),
        );
        let fields: Result<Vec<_>, RdbError> = if flags & SHARED_NAMES == 0 {
            (0..node.integer()?).map(|_| Ok((node.string()?, node.string()?))).collect()
        } else {
            name_budget =
                name_budget.checked_sub(name_bytes).ok_or(RdbError::Invalid("size of a stream's field names"))?;
            names.iter().map(|name| Ok((name.clone(), node.string()?))).collect()
        };
        let (fields, _elements) = (fields?, node.integer()?);
        if flags & DELETED == 0 && (fields.is_empty() || !stream.append(id, fields)) {
            return Err(INVALID);
        }
    }
    Ok(())
}

/// The number of nodes in which the entries of a stream are written.
pub(in crate::rdb) fn node_count(stream: &Stream<'_>) -> u64 {
    let mut entries = stream.range(StreamId::ALL);
    let mut count = 0;
    while next_node(&mut entries).count() > 0 {
        count += 1;
    }
    count
}

/// Appends the node that begins with the entry at `position`, and returns the number of its entries.
pub(in crate::rdb) fn encode_node(
    out: &mut Vec<u8>,
    stream: &Stream<'_>,
    position: usize,
    format: StreamFormat,
) -> usize {
    let entries: Vec<_> = next_node(&mut stream.at(position..stream.len())).collect();
    encode(out, &entries, format);
    entries.len()
}

/// Takes the entries of one node.
fn next_node<'e>(entries: &mut impl Iterator<Item = Entry<'e>>) -> impl Iterator<Item = Entry<'e>> {
    let mut bytes = 0;
    let below_limit = std::iter::from_fn(move || {
        let entry = if bytes < BYTES_MAX { entries.next()? } else { return None };
        bytes += entry.fields().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        Some(entry)
    });
    below_limit.take(ENTRIES_MAX)
}

fn encode(out: &mut Vec<u8>, entries: &[Entry<'_>], format: StreamFormat) {
    let count = |count: usize| (count as u64).cast_signed();
    let (base, names) = (entries[0].id, entries[0].fields().map(|(name, _)| name));
    let mut node = ListpackWriter::new(format);
    for number in [entries.len(), 0, names.clone().count()] {
        node.integer(count(number));
    }
    names.clone().for_each(|name| node.string(name));
    node.integer(0);
    for entry in entries {
        let shares_names = entry.fields().map(|(name, _)| name).eq(names.clone());
        let fields = count(entry.fields().count());
        node.integer(if shares_names { SHARED_NAMES } else { 0 });
        node.integer(entry.id.ms.wrapping_sub(base.ms).cast_signed());
        node.integer(entry.id.sequence.wrapping_sub(base.sequence).cast_signed());
        if shares_names {
            entry.fields().for_each(|(_, value)| node.string(value));
            node.integer(3 + fields);
        } else {
            node.integer(fields);
            entry.fields().flat_map(|(name, value)| [name, value]).for_each(|text| node.string(text));
            node.integer(4 + 2 * fields);
        }
    }
    output::string(out, &base.to_bytes());
    output::string(out, &node.finish());
}
