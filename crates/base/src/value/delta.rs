//! The difference between two values as bytes, so that a replica which holds the old value need not be sent the new
//! one.
//!
//! A delta names positions, never nodes, so it applies to any value that equals its base. It states the sizes of base
//! and result; that the base is the right one is otherwise for the caller to establish, by its version.

use std::ops::Range;
use std::ptr;
use std::sync::Arc;

use smallvec::{SmallVec, smallvec};

use super::affix::{common_prefix, common_suffix};
use super::flat::{self, Flat};
use super::rules::may_be_empty;
use super::tree::PREFETCHED_MAX;
use super::wire::{self, Reader, TREE, ensure};
use super::{DecodeError, Kind, StringEditor, StringRef, Tree, TreeValue, Value, ValueRef};

/// A collection is rebased if at most this fraction of it differs.
const REBASED_DIVISOR: usize = 4;

const OTHER_BASE: &str = "the delta was made for another value";
const OTHER_RESULT: &str = "the delta does not give the result that it states";

/// The delta from `base` to `new`, if they are strings or have the same kind and representation, and it is at most half as
/// long as `new`.
///
/// For a tree that was made from `base` the time is proportional to what changed; a large unrelated tree is given up at
/// once.
#[must_use]
pub fn diff(base: ValueRef<'_>, new: ValueRef<'_>) -> Option<Vec<u8>> {
    match (base, new) {
        (ValueRef::Packed(base), _) => return diff(base.unpack().as_ref(), new),
        (_, ValueRef::Packed(new)) => return diff(base, new.unpack().as_ref()),
        _ if tag_of(base) != tag_of(new) => return None,
        _ => {}
    }
    let max_bytes = new.byte_len() / 2;
    let mut out = Vec::with_capacity(128);
    out.push(tag_of(base));
    match (base, new) {
        (ValueRef::String(base), ValueRef::String(new)) => diff_bytes(base, new, max_bytes, &mut out)?,
        (ValueRef::Flat(base), ValueRef::Flat(new)) => {
            // The header changes with the number of entries, and would leave no common prefix.
            out.extend_from_slice(&base[..flat::HEADER]);
            out.extend_from_slice(&new[..flat::HEADER]);
            diff_bytes(&base[flat::HEADER..], &new[flat::HEADER..], max_bytes, &mut out)?;
        }
        _ if let Some((base, new)) = base.as_string().zip(new.as_string()) => {
            let ranges = new.changed_ranges(base, max_bytes)?;
            let all = ranges.first().zip(ranges.last()).map_or(0..0, |(first, last)| first.start..last.end);
            (all.len() <= max_bytes).then(|| put_overwrite(&mut out, base.len(), new, all))?;
        }
        (ValueRef::Tree(base), ValueRef::Tree(new)) if base.trees.len() == new.trees.len() => {
            for (base, new) in base.trees.iter().zip(&new.trees) {
                diff_tree(base, new, max_bytes.checked_sub(out.len())?, &mut out)?;
            }
        }
        _ => return None,
    }
    (out.len() <= max_bytes).then_some(out)
}

/// As [`diff`], in steps: a string in pages gets one delta for each place at which it has changed.
///
/// Only the first step changes the length, and the others write the final bytes, so these may be applied to `new` again.
/// [`apply`] also takes all steps in a row.
#[must_use]
pub fn diff_in_steps(base: ValueRef<'_>, new: ValueRef<'_>) -> Option<SmallVec<[Vec<u8>; 1]>> {
    let (Some(old), Some(string @ StringRef::Pages(_))) = (base.as_string(), new.as_string()) else {
        return diff(base, new).map(|delta| smallvec![delta]);
    };
    let mut ranges = string.changed_ranges(old, string.len() / 2)?;
    if ranges.is_empty() {
        ranges.push(0..0);
    }
    let step = |(number, range): (usize, Range<usize>)| {
        let mut out = vec![tag_of(base)];
        put_overwrite(&mut out, if number == 0 { old.len() } else { string.len() }, string, range);
        out
    };
    Some(ranges.into_iter().rev().enumerate().map(step).collect())
}

/// Makes a large collection that was built anew from `base` instead, if it differs little from that. Then [`diff`] finds its delta.
/// Returns the bytes that differ, too. The time is proportional to the size of `new`.
#[must_use]
pub fn rebase(base: ValueRef<'_>, new: ValueRef<'_>) -> Option<(usize, Value)> {
    let (ValueRef::Tree(old), ValueRef::Tree(built)) = (base, new) else { return None };
    let is_alike = base.byte_len().abs_diff(new.byte_len()) <= new.byte_len() / REBASED_DIVISOR;
    if !is_alike || old.kind != built.kind || old.trees.len() != built.trees.len() {
        return None;
    }
    let mut value = TreeValue::clone(built);
    let mut changed_bytes = 0;
    for (tree, base) in value.trees.iter_mut().zip(&old.trees) {
        let (bytes, rebased) = tree.rebased_on(base, tree.byte_len() / REBASED_DIVISOR)?;
        changed_bytes += bytes;
        *tree = rebased;
    }
    debug_assert!(value == **built);
    Some((changed_bytes, Value::Tree(Arc::new(value))))
}

/// About how many bytes of `base` [`apply`] copies, if these may be many.
#[must_use]
pub fn copied_bytes(base: ValueRef<'_>, delta: &[u8]) -> usize {
    let is_overwrite = || Edit::read(&mut Reader(delta.get(1..)?), base.byte_len()).ok().filter(Edit::is_overwrite);
    match base.as_string() {
        Some(StringRef::Pages(_)) if is_overwrite().is_some() => 0,
        string => string.map_or(0, StringRef::len),
    }
}

/// The value that `delta` makes of `base`. A tree shares with `base` what did not change.
///
/// # Errors
/// If the delta is malformed, or the base or the result does not have the kind and sizes that it states.
pub fn apply(base: ValueRef<'_>, delta: &[u8]) -> Result<Value, DecodeError> {
    if let ValueRef::Packed(base) = base {
        return apply(base.unpack().as_ref(), delta);
    }
    let mut reader = Reader(delta);
    ensure(reader.byte()? == tag_of(base), OTHER_BASE)?;
    let value = match base {
        _ if let Ok(string) = StringEditor::open(Some(base)) => apply_string(string, &mut reader)?,
        ValueRef::String(_) | ValueRef::Packed(_) => unreachable!("it has been opened or unpacked"),
        ValueRef::Flat(old) => {
            ensure(old.starts_with(reader.take(flat::HEADER)?), OTHER_BASE)?;
            let (header, old) = (reader.take(flat::HEADER)?, &old[flat::HEADER..]);
            let bytes = Edit::read(&mut reader, old.len())?.apply(header, old);
            ensure(Flat::parse(&bytes)?.kind() == base.kind(), OTHER_RESULT)?;
            Value::Flat(bytes.into())
        }
        ValueRef::Tree(base) => {
            let mut value = TreeValue::clone(base);
            for (index, tree) in value.trees.iter_mut().enumerate() {
                apply_tree(tree, &mut reader)?;
                ensure(may_be_empty(value.kind, index) || !tree.is_empty(), "the collection is empty")?;
            }
            Value::Tree(Arc::new(value))
        }
    };
    reader.finish().map(|()| value)
}

fn tag_of(value: ValueRef<'_>) -> u8 {
    wire::tag_of(value.kind()) | if matches!(value, ValueRef::Tree(_)) && !value.is_paged() { TREE } else { 0 }
}

fn diff_bytes(base: &[u8], new: &[u8], max_bytes: usize, out: &mut Vec<u8>) -> Option<()> {
    let prefix = if ptr::eq(base, new) { base.len() } else { common_prefix(base, new) };
    let suffix = common_suffix(&base[prefix..], &new[prefix..]);
    let inserted = &new[prefix..new.len() - suffix];
    (inserted.len() <= max_bytes).then(|| {
        for number in [base.len(), new.len(), prefix, suffix] {
            wire::put_number(out, number);
        }
        wire::put_bytes(out, inserted);
    })
}

/// Appends the edit that writes a `range` of `new` over a base of `base_len` bytes. If it is longer, the range is its end.
fn put_overwrite(out: &mut Vec<u8>, base_len: usize, new: StringRef<'_>, range: Range<usize>) {
    for number in [base_len, new.len(), range.start, new.len() - range.end, range.len()] {
        wire::put_number(out, number);
    }
    new.parts(range).for_each(|part| out.extend_from_slice(part));
}

/// New bytes in place of all that lies between the first and the last bytes of a base.
struct Edit<'a> {
    prefix: usize,
    removed: usize,
    suffix: usize,
    inserted: &'a [u8],
}

impl<'a> Edit<'a> {
    fn read(reader: &mut Reader<'a>, base_len: usize) -> Result<Self, DecodeError> {
        ensure(reader.number()? == base_len, OTHER_BASE)?;
        let (len, prefix, suffix, inserted) = (reader.number()?, reader.number()?, reader.number()?, reader.bytes()?);
        ensure(prefix.saturating_add(suffix) <= base_len && prefix + inserted.len() + suffix == len, OTHER_RESULT)?;
        Ok(Self { prefix, removed: base_len - prefix - suffix, suffix, inserted })
    }

    /// Whether no byte of the base moves or is cut off.
    fn is_overwrite(&self) -> bool {
        self.inserted.len() == self.removed || self.suffix == 0 && self.inserted.len() > self.removed
    }

    fn apply(&self, header: &[u8], base: &[u8]) -> Vec<u8> {
        [header, &base[..self.prefix], self.inserted, &base[base.len() - self.suffix..]].concat()
    }
}

/// Applies one edit of any kind, or a row of steps. The first tag has been read.
fn apply_string(mut string: StringEditor<'_>, reader: &mut Reader<'_>) -> Result<Value, DecodeError> {
    loop {
        let edit = Edit::read(reader, string.get().len())?;
        if !edit.is_overwrite() {
            return Ok(edit.apply(&[], &string.get().to_bytes()).into());
        }
        string.write(edit.prefix, edit.inserted);
        if reader.0.is_empty() {
            return Ok(string.into_value());
        }
        ensure(reader.byte()? == wire::tag_of(Kind::String), OTHER_BASE)?;
    }
}

fn diff_tree(base: &Tree, new: &Tree, max_bytes: usize, out: &mut Vec<u8>) -> Option<()> {
    let splices = new.splices_from(base, max_bytes)?;
    for number in [base.len(), base.byte_len(), new.len(), new.byte_len(), splices.len()] {
        wire::put_number(out, number);
    }
    for splice in splices {
        wire::put_number(out, splice.inserted.start);
        wire::put_number(out, splice.removed.len());
        wire::put_entries(out, splice.entries(new));
    }
    Some(())
}

fn apply_tree(tree: &mut Tree, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    ensure((reader.number()?, reader.number()?) == (tree.len(), tree.byte_len()), OTHER_BASE)?;
    let result = (reader.number()?, reader.number()?);
    let count = reader.number()?;
    for done in 0..count {
        if done.is_multiple_of(PREFETCHED_MAX) && count - done > 1 {
            tree.prefetch_at(next_positions(*reader).take(PREFETCHED_MAX.min(count - done)));
        }
        let (start, removed, inserted) = (reader.number()?, reader.number()?, reader.number()?);
        ensure(start.saturating_add(removed) <= tree.len(), "a splice is beyond the end of the collection")?;
        for index in 0..inserted {
            let (key, value) = (reader.bytes()?, reader.bytes()?);
            match index < removed {
                true => tree.replace_at(start + index, key, value),
                false => tree.insert_at(start + index, key, value),
            }
        }
        tree.remove_range(start + inserted..start + removed);
    }
    ensure(result == (tree.len(), tree.byte_len()), OTHER_RESULT)
}

/// Where the splices that follow begin, before any of them is applied.
fn next_positions(mut reader: Reader<'_>) -> impl Iterator<Item = usize> {
    let mut shift = 0_usize;
    std::iter::from_fn(move || {
        let (start, removed, inserted) = (reader.number().ok()?, reader.number().ok()?, reader.number().ok()?);
        (0..inserted).try_for_each(|_| reader.bytes().and_then(|_| reader.bytes()).map(drop)).ok()?;
        let position = start.wrapping_sub(shift);
        shift = shift.wrapping_add(inserted).wrapping_sub(removed);
        Some(position)
    })
}
