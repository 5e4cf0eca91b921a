//! The specifications of the steps of RENAME and COPY, which only nodes send to each other.

use crate::catalog::common::{INTERNAL, VALUE, WRITE_FAST};
use crate::catalog::spec::{Argument, CommandId, CommandSpec, Events, Flags, Group, KeySpec};
use crate::data::key::updates::moves;

/// A time in Unix milliseconds, or `-` for none.
const EXPIRY: Argument = Argument::string("expiry");
/// The temporary expiry of a value that is being renamed.
const TEMP_EXPIRY: Argument = Argument::string("mark");

pub(crate) const STEPS: &[CommandSpec] = &[
    step(CommandId::RHold, "rhold", 2, "Returns what a key holds, as a step of an update.")
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[Argument::key()])
        .handler(moves::rhold)
        .events(Events::None),
    step(CommandId::RPlace, "rplace", -5, "Writes what is moved under its new name.")
        .keys(KeySpec::first(&["OW", "update"]))
        .arguments(&[Argument::key(), VALUE, EXPIRY, TEMP_EXPIRY, Argument::word("nx", "NX").optional()])
        .handler(moves::rplace)
        .events(Events::Replace('g', "rename_to")),
    step(CommandId::RTake, "rtake", 4, "Deletes what was moved under its old name, if it is still there.")
        .keys(KeySpec::first(&["RM", "delete"]))
        .arguments(&[Argument::key(), VALUE, EXPIRY])
        .handler(moves::rtake)
        .events(Events::Remove('g', "rename_from")),
    step(CommandId::RSettle, "rsettle", -3, "Gives what was moved its true expiry, or deletes it.")
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[Argument::key(), TEMP_EXPIRY, EXPIRY.optional()])
        .handler(moves::rsettle)
        .events(Events::Remove('g', "del")),
    CommandSpec::new(
        CommandId::RCopyTag,
        "rcopytag",
        -3,
        "Copies values to the keys that new rules for hash tags give their names.",
    )
    .documented(Group::Internal, "0.6.0", "O(N), N being the number of keys")
    .flags(INTERNAL.union(Flags::WRITE))
    .keys(KeySpec::every(1, &["RW", "update"]))
    .arguments(&[Argument::key().multiple()])
    .handler(moves::copy_to_tag)
    .events(Events::None),
];

const fn step(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::Internal, "0.1.0", "O(1)")
        .flags(INTERNAL.union(WRITE_FAST))
}
