//! PFADD, PFCOUNT and PFMERGE: estimates of the number of distinct elements, stored in strings.
//!
//! The format, the hash and the estimator are those of Redis, so a value can be moved between the two with GET and SET
//! and counts the same in both. Unlike there, PFCOUNT does not write its result into the value: that would make a
//! replicated write of a read. Each node keeps its recent results in memory instead (`counts.rs`).

mod counts;
mod dense;
mod estimate;
mod hash;
mod registers;
mod sketch;
mod sparse;
#[cfg(test)]
mod tests;

use ringkv_cluster::handler::UpdateContext;

use crate::catalog::spec::{Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec};
use crate::errors::CommandError;
use crate::integer::saturating_i64;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

use registers::{REGISTERS, Registers};
use sketch::Sketch;

const PER_KEY: &str = "O(N), N being the number of keys";
const SOURCES: KeySpec = KeySpec { first: 2, ..KeySpec::every(1, &["RO", "access"]) };

pub(crate) const COMMANDS: &[CommandSpec] = &[
    CommandSpec::new(CommandId::PfAdd, "pfadd", -2, "Adds elements to an estimate of distinct elements.")
        .documented(Group::HyperLogLog, "2.8.9", "O(N), N being the number of elements")
        .flags(Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST))
        .also_in(Categories::HYPERLOGLOG)
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[Argument::key(), Argument::new("element", ArgumentKind::String).optional().multiple()])
        .handler(add)
        .events(Events::Edit('$', "pfadd")),
    CommandSpec::new(CommandId::PfCount, "pfcount", -2, "Estimates how many distinct elements were added to the keys.")
        .documented(Group::HyperLogLog, "2.8.9", PER_KEY)
        .flags(Flags::READONLY)
        .also_in(Categories::HYPERLOGLOG)
        .keys(KeySpec::every(1, &["RW", "access"]))
        .arguments(&[Argument::key().multiple()])
        .handler(count),
    CommandSpec::new(CommandId::PfMerge, "pfmerge", -2, "Adds the elements of other estimates to an estimate.")
        .documented(Group::HyperLogLog, "2.8.9", PER_KEY)
        .flags(Flags::WRITE.union(Flags::DENYOOM))
        .also_in(Categories::HYPERLOGLOG)
        .keys(KeySpec::first(&["RW", "access", "insert"]).then(&SOURCES))
        .arguments(&[Argument::key_of(0, "destkey"), Argument::key_of(1, "sourcekey").multiple()])
        .handler(merge)
        .events(Events::Edit('$', "pfadd")),
];

/// `PFADD key [element ...]`.
fn add(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut sketch = open(context, 0)?;
    let mut changed = context.current[0].is_none();
    for element in &context.args[2..] {
        let (index, rank) = hash::register_and_rank(element);
        changed |= sketch.raise(index, rank)?;
    }
    if changed {
        context.store(0, Some(sketch.into_bytes().into()));
    }
    context.integer(changed.into());
    Ok(())
}

/// `PFCOUNT key [key ...]`.
fn count(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let count = match context.current.len() {
        1 => open(context, 0)?.count()?,
        _ => estimate::cardinality(&union(context)?.0),
    };
    context.integer(saturating_i64(count));
    Ok(())
}

/// `PFMERGE destination [source ...]`.
fn merge(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let (registers, any_dense) = union(context)?;
    let mut sketch = open(context, 0)?;
    if any_dense {
        sketch.set_dense(&registers);
    } else {
        for (index, &rank) in registers.iter().enumerate().filter(|&(_, &rank)| rank > 0) {
            sketch.raise(index, rank)?;
        }
    }
    context.store(0, Some(sketch.into_bytes().into()));
    context.ok();
    Ok(())
}

/// The registers of all keys together, and whether any of the values is dense.
fn union(context: &mut UpdateContext<'_>) -> Result<(Registers, bool), CommandError> {
    Work::Steps(context.current.iter().flatten().count() * REGISTERS).announce(context)?;
    let (mut registers, mut any_dense) = ([0; REGISTERS], false);
    for position in 0..context.current.len() {
        let sketch = open(context, position)?;
        sketch.merge_into(&mut registers)?;
        any_dense |= sketch.is_dense();
    }
    Ok((registers, any_dense))
}

/// The value of the key at `position`; an empty one if there is none.
fn open<'a>(context: &UpdateContext<'a>, position: usize) -> Result<Sketch<'a>, CommandError> {
    let Some(current) = context.current[position] else { return Ok(Sketch::EMPTY) };
    let string = current.value.as_string().ok_or(CommandError::WrongType)?;
    string
        .as_block()
        .and_then(Sketch::open)
        .ok_or_else(|| CommandError::text("WRONGTYPE Key is not a valid HyperLogLog string value."))
}
