//! The specifications of the commands for the expiry of hash fields.

use super::expiry;
use super::expiry_arguments::TimeForm::{Absolute, Relative};
use super::specs::{FIELD, FIELDS, command};
use crate::catalog::common::{INTERNAL, KEY, NONDETERMINISTIC, READ_FAST, VALUE, WRITE_DENYOOM, WRITE_FAST};
use crate::catalog::spec::{Argument, ArgumentKind, CommandId, CommandSpec, Events, Flags, Group, KeySpec};
use crate::data::key::read_query::TimeUnit::{Milliseconds, Seconds};

const COMPLEXITY: &str = "O(log N) for each field";

const SECONDS: Argument = Argument::integer("seconds");
const MILLISECONDS: Argument = Argument::integer("milliseconds");
const UNIX_SECONDS: Argument = Argument::new("unix-time-seconds", ArgumentKind::UnixTime);
const UNIX_MILLISECONDS: Argument = Argument::new("unix-time-milliseconds", ArgumentKind::UnixTime);
const EX: Argument = SECONDS.token("EX");
const PX: Argument = MILLISECONDS.token("PX");
const EXAT: Argument = UNIX_SECONDS.token("EXAT");
const PXAT: Argument = UNIX_MILLISECONDS.token("PXAT");
const NX: Argument = Argument::word("nx", "NX");
const XX: Argument = Argument::word("xx", "XX");
const CONDITION: Argument =
    Argument::one_of("condition", &[NX, XX, Argument::word("gt", "GT"), Argument::word("lt", "LT")]).optional();
const PAIRS: Argument = Argument::block("data", &[FIELD, VALUE]).multiple();

pub(crate) const EXPIRY_COMMANDS: &[CommandSpec] = &[
    expire(CommandId::HExpire, "hexpire", "Lets fields of a hash expire after so many seconds.")
        .arguments(&[KEY, SECONDS, CONDITION, FIELDS])
        .handler(|context| expiry::hexpire(context, Relative(Seconds)))
        .events(Events::Custom(|events| expiry::hexpire_events(events, Relative(Seconds)))),
    expire(CommandId::HPExpire, "hpexpire", "Lets fields of a hash expire after so many milliseconds.")
        .arguments(&[KEY, MILLISECONDS, CONDITION, FIELDS])
        .handler(|context| expiry::hexpire(context, Relative(Milliseconds)))
        .events(Events::Custom(|events| expiry::hexpire_events(events, Relative(Milliseconds)))),
    expire(CommandId::HExpireAt, "hexpireat", "Lets fields of a hash expire at a Unix time in seconds.")
        .arguments(&[KEY, UNIX_SECONDS, CONDITION, FIELDS])
        .handler(|context| expiry::hexpire(context, Absolute(Seconds)))
        .events(Events::Custom(|events| expiry::hexpire_events(events, Absolute(Seconds)))),
    expire(CommandId::HPExpireAt, "hpexpireat", "Lets fields of a hash expire at a Unix time in milliseconds.")
        .arguments(&[KEY, UNIX_MILLISECONDS, CONDITION, FIELDS])
        .handler(|context| expiry::hexpire(context, Absolute(Milliseconds)))
        .events(Events::Custom(|events| expiry::hexpire_events(events, Absolute(Milliseconds)))),
    ttl(CommandId::HTtl, "httl", "Returns how many seconds fields of a hash have left.")
        .tips(NONDETERMINISTIC)
        .handler(|context| expiry::httl(context, Relative(Seconds))),
    ttl(CommandId::HPTtl, "hpttl", "Returns how many milliseconds fields of a hash have left.")
        .tips(NONDETERMINISTIC)
        .handler(|context| expiry::httl(context, Relative(Milliseconds))),
    ttl(CommandId::HExpireTime, "hexpiretime", "Returns when fields of a hash expire, in Unix seconds.")
        .handler(|context| expiry::httl(context, Absolute(Seconds))),
    ttl(CommandId::HPExpireTime, "hpexpiretime", "Returns when fields of a hash expire, in Unix milliseconds.")
        .handler(|context| expiry::httl(context, Absolute(Milliseconds))),
    command(CommandId::HPersist, "hpersist", -5, "Removes the expiries of fields of a hash.")
        .documented(Group::Hash, "7.4.0", COMPLEXITY)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, FIELDS])
        .handler(expiry::hpersist)
        .events(Events::Edit('h', "hpersist"))
        .in_place(),
    command(CommandId::HGetEx, "hgetex", -5, "Reads fields of a hash, and may change their expiries.")
        .documented(Group::Hash, "8.0.0", COMPLEXITY)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "access", "update"]))
        .arguments(&[
            KEY,
            Argument::one_of("expiration", &[EX, PX, EXAT, PXAT, Argument::word("persist", "PERSIST")]).optional(),
            FIELDS,
        ])
        .handler(expiry::hgetex)
        .events(Events::Custom(expiry::hgetex_events)),
    command(CommandId::HSetEx, "hsetex", -6, "Writes fields of a hash together with their expiries.")
        .documented(Group::Hash, "8.0.0", COMPLEXITY)
        .flags(WRITE_DENYOOM.union(Flags::FAST))
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[
            KEY,
            Argument::one_of("key-condition", &[NX, XX]).optional(),
            Argument::one_of("condition", &[Argument::word("fnx", "FNX"), Argument::word("fxx", "FXX")]).optional(),
            Argument::one_of("expiration", &[EX, PX, EXAT, PXAT, Argument::word("keepttl", "KEEPTTL")]).optional(),
            Argument::block("fields", &[Argument::integer("numfields"), PAIRS]).token("FIELDS"),
        ])
        .handler(expiry::hsetex)
        .events(Events::Custom(expiry::hsetex_events))
        .in_place(),
    CommandSpec::new(CommandId::RHExpire, "rhexpire", 3, "Removes expired fields from a hash.")
        .documented(Group::Internal, "0.2.0", COMPLEXITY)
        .flags(INTERNAL.union(Flags::WRITE))
        .keys(KeySpec::first(&["RW", "delete"]))
        .arguments(&[KEY, Argument::integer("count")])
        .handler(expiry::remove_expired)
        .events(Events::None),
];

/// What HEXPIRE and its variants share.
const fn expire(id: CommandId, name: &'static str, summary: &'static str) -> CommandSpec {
    command(id, name, -6, summary)
        .documented(Group::Hash, "7.4.0", COMPLEXITY)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "update"]))
        .in_place()
}

/// What HTTL and its variants share.
const fn ttl(id: CommandId, name: &'static str, summary: &'static str) -> CommandSpec {
    command(id, name, -5, summary)
        .documented(Group::Hash, "7.4.0", COMPLEXITY)
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, FIELDS])
}
