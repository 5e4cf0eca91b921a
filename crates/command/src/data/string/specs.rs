//! The specifications of the commands on counters, strings and bitmaps. GET and SET are among those on keys.

use crate::catalog::common::{KEY, NUMKEYS, OFFSET, PER_KEY, READ_FAST, START, VALUE, WRITE_DENYOOM, WRITE_FAST};
use crate::catalog::spec::{
    Access, Argument, ArgumentKind, Categories, CommandId, CommandSpec, Events, Flags, Group, KeySpec,
};
use crate::data::key::read_query::{self, ReadQuery};

use super::updates::{bitfield, bits, bounded, compare, counters, floats, set, strings};
use super::{lcs, value_query};

const WRITE_DENYOOM_FAST: Flags = WRITE_DENYOOM.union(Flags::FAST);

pub(crate) const COUNTERS: &[CommandSpec] = &[
    counter(CommandId::Incr, "incr", 2, "Adds one to a key's integer and returns the sum; a missing key counts as 0.")
        .arguments(&[Argument::key()])
        .handler(counters::incr)
        .events(Events::Edit('$', "incrby")),
    counter(
        CommandId::Decr,
        "decr",
        2,
        "Subtracts one from a key's integer and returns the result; a missing key counts as 0.",
    )
    .arguments(&[Argument::key()])
    .handler(counters::decr)
    .events(Events::Edit('$', "incrby")),
    counter(CommandId::IncrByFloat, "incrbyfloat", 3, "Adds to a key's floating-point number and returns the sum.")
        .documented(Group::String, "2.6.0", "O(1)")
        .arguments(&[Argument::key(), Argument::new("increment", ArgumentKind::Double)])
        .handler(floats::incr_by_float)
        .events(Events::Edit('$', "incrbyfloat")),
    counter(CommandId::IncrBy, "incrby", 3, "Adds to a key's integer and returns the sum.")
        .arguments(&[Argument::key(), Argument::integer("increment")])
        .handler(counters::incr_by)
        .events(Events::Edit('$', "incrby")),
    counter(CommandId::IncrEx, "increx", -2, "Adds to a key's number within bounds, and may set when it expires.")
        .documented(Group::String, "8.8.0", "O(1)")
        .arguments(&[
            KEY,
            Argument::one_of(
                "increment",
                &[
                    Argument::new("float", ArgumentKind::Double).token("BYFLOAT"),
                    Argument::integer("integer").token("BYINT"),
                ],
            )
            .optional(),
            Argument::word("saturate", "SATURATE").optional(),
            Argument::string("lowerbound").token("LBOUND").optional(),
            Argument::string("upperbound").token("UBOUND").optional(),
            EXPIRATION.optional(),
            Argument::word("enx", "ENX").optional(),
        ])
        .handler(bounded::incr_ex)
        .events(Events::Custom(bounded::events)),
    counter(CommandId::DecrBy, "decrby", 3, "Subtracts from a key's integer and returns the result.")
        .arguments(&[Argument::key(), Argument::integer("decrement")])
        .handler(counters::decr_by)
        .events(Events::Edit('$', "incrby")),
];

const SECONDS: Argument = Argument::integer("seconds");
const MILLISECONDS: Argument = Argument::integer("milliseconds");
const RANGE_ARGUMENTS: &[Argument] = &[KEY, Argument::integer("start"), Argument::integer("end")];
const PAIRS: Argument = Argument::block("key_value", &[KEY, VALUE]).multiple();

const EX: Argument = SECONDS.token("EX");
const PX: Argument = MILLISECONDS.token("PX");
const EXAT: Argument = Argument::new("unix-time-seconds", ArgumentKind::UnixTime).token("EXAT");
const PXAT: Argument = Argument::new("unix-time-milliseconds", ArgumentKind::UnixTime).token("PXAT");
/// The options of GETEX and INCREX.
const EXPIRATION: Argument =
    Argument::one_of("expiration", &[EX, PX, EXAT, PXAT, Argument::word("persist", "PERSIST")]);
/// The expiry that SET and MSETEX give to a key.
pub(crate) const NEW_EXPIRY: Argument =
    Argument::one_of("expiration", &[EX, PX, EXAT, PXAT, Argument::word("keepttl", "KEEPTTL")]);

pub(crate) const NX: Argument = Argument::word("nx", "NX");
pub(crate) const XX: Argument = Argument::word("xx", "XX");
pub(crate) const IFEQ: Argument = Argument::string("comparison-value").token("IFEQ");
pub(crate) const IFNE: Argument = Argument::string("ifne-value").token("IFNE");
pub(crate) const IFDEQ: Argument = Argument::string("ifdeq-digest").token("IFDEQ");
pub(crate) const IFDNE: Argument = Argument::string("ifdne-digest").token("IFDNE");

const PER_BYTE: &str = "O(N), N being the length of the value";

pub(crate) const STRINGS: &[CommandSpec] = &[
    string(
        CommandId::SetNx,
        "setnx",
        3,
        "Writes a key's value unless the key exists, and returns 1 if it has written it.",
    )
    .documented(Group::String, "1.0.0", "O(1)")
    .flags(WRITE_DENYOOM_FAST)
    .keys(KeySpec::first(&["OW", "insert"]))
    .arguments(&[KEY, VALUE])
    .handler(set::set_nx)
    .events(Events::Replace('$', "set")),
    string(CommandId::SetEx, "setex", 4, "Writes a key's value, which expires after so many seconds.")
        .documented(Group::String, "2.0.0", "O(1)")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["OW", "update"]))
        .arguments(&[KEY, SECONDS, VALUE])
        .handler(set::set_ex)
        .events(Events::Custom(set::expiring_events)),
    string(CommandId::PSetEx, "psetex", 4, "Writes a key's value, which expires after so many milliseconds.")
        .documented(Group::String, "2.6.0", "O(1)")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["OW", "update"]))
        .arguments(&[KEY, MILLISECONDS, VALUE])
        .handler(set::pset_ex)
        .events(Events::Custom(set::expiring_events)),
    string(CommandId::GetSet, "getset", 3, "Writes a key's value and returns the one before.")
        .documented(Group::String, "1.0.0", "O(1)")
        .flags(WRITE_DENYOOM_FAST)
        .keys(KeySpec::first(&["RW", "access", "update"]))
        .arguments(&[KEY, VALUE])
        .handler(set::get_set)
        .events(Events::Replace('$', "set"))
        .counts_lookup(),
    string(CommandId::GetDel, "getdel", 2, "Deletes a key and returns the value that it had.")
        .documented(Group::String, "6.2.0", "O(1)")
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "access", "delete"]))
        .arguments(&[KEY])
        .handler(set::get_del)
        .events(Events::Remove('g', "del"))
        .counts_lookup(),
    string(CommandId::GetEx, "getex", -2, "Returns a key's value, and changes when it expires if told to.")
        .documented(Group::String, "6.2.0", "O(1)")
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "access", "update"]))
        .arguments(&[KEY, EXPIRATION.optional()])
        .handler(set::get_ex)
        .events(Events::Expiry)
        .counts_lookup(),
    string(CommandId::MSetNx, "msetnx", -3, "Writes the values of several keys unless any of them exists.")
        .documented(Group::String, "1.0.1", PER_KEY)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::every(2, &["OW", "insert"]))
        .arguments(&[PAIRS])
        .handler(set::mset_nx)
        .events(Events::Replace('$', "set")),
    string(CommandId::MSetEx, "msetex", -4, "Writes the values of several keys with one expiry, all or none.")
        .documented(Group::String, "8.4.0", PER_KEY)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec { step: 2, ..KeySpec::counted(1, &["OW", "update"]) })
        .arguments(&[NUMKEYS, PAIRS, Argument::one_of("condition", &[NX, XX]).optional(), NEW_EXPIRY.optional()])
        .handler(set::mset_ex)
        .events(Events::Custom(set::mset_ex_events)),
    string(CommandId::Digest, "digest", 2, "Returns the XXH3 hash of a key's value, in hexadecimal.")
        .documented(Group::String, "8.4.0", PER_BYTE)
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY])
        .handler(compare::digest),
    string(CommandId::DelEx, "delex", -2, "Deletes a key, perhaps on a condition on its value or its digest.")
        .documented(Group::String, "8.4.0", PER_BYTE)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RW", "delete", "variable_flags"]))
        .arguments(&[KEY, Argument::one_of("condition", &[IFEQ, IFNE, IFDEQ, IFDNE]).optional()])
        .handler(compare::del_ex)
        .events(Events::Remove('g', "del"))
        .key_access(|_| Access { read: false, write: true })
        .key_flags(compare::key_flags),
    string(CommandId::DelIfEq, "delifeq", 3, "Deletes a key if it has this value.")
        .documented(Group::String, "9.0.0", PER_BYTE)
        .flags(WRITE_FAST)
        .keys(KeySpec::first(&["RM", "delete"]))
        .arguments(&[KEY, VALUE])
        .handler(compare::del_if_eq)
        .events(Events::Remove('g', "del")),
    string(CommandId::Append, "append", 3, "Adds to the end of a key's value and returns its new length.")
        .documented(Group::String, "2.0.0", PER_BYTE)
        .flags(WRITE_DENYOOM_FAST)
        .keys(KeySpec::first(&["RW", "insert"]))
        .arguments(&[KEY, VALUE])
        .handler(strings::append)
        .in_place()
        .events(Events::Edit('$', "append")),
    range(CommandId::GetRange, "getrange", "2.4.0", "Returns a part of a key's value, the end included."),
    range(CommandId::SubStr, "substr", "1.0.0", "Does the same as GETRANGE."),
    string(CommandId::SetRange, "setrange", 4, "Writes over a part of a key's value and returns its new length.")
        .documented(Group::String, "2.2.0", PER_BYTE)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[KEY, Argument::integer("offset"), VALUE])
        .handler(strings::set_range)
        .in_place()
        .events(Events::Edit('$', "setrange")),
    string(CommandId::Lcs, "lcs", -3, "Returns the longest subsequence that two values have in common.")
        .documented(Group::String, "7.0.0", "O(N*M), N and M being the lengths of the values")
        .flags(Flags::READONLY)
        .keys(KeySpec::first_two(&["RO", "access"]))
        .arguments(&[
            Argument::key_of(0, "key1"),
            Argument::key_of(0, "key2"),
            Argument::word("len", "LEN").optional(),
            Argument::word("idx", "IDX").optional(),
            Argument::integer("len").token("MINMATCHLEN").optional(),
            Argument::word("withmatchlen", "WITHMATCHLEN").optional(),
        ])
        .handler(lcs::lcs),
];

const END: Argument = Argument::integer("end");
const ENCODING: Argument = Argument::string("encoding");
const UNIT: Argument =
    Argument::one_of("index_unit", &[Argument::word("byte", "BYTE"), Argument::word("bit", "BIT")]).optional();
/// GET of a BITFIELD.
const GET: Argument = Argument::block("encoding_offset", &[ENCODING, OFFSET]).token("GET");
const OVERFLOW: Argument = Argument::one_of(
    "wrap_sat_fail",
    &[Argument::word("wrap", "WRAP"), Argument::word("sat", "SAT"), Argument::word("fail", "FAIL")],
)
.token("OVERFLOW")
.optional();
const WRITES: Argument = Argument::one_of(
    "write_operation",
    &[
        Argument::block("encoding_offset_value", &[ENCODING, OFFSET, Argument::integer("value")]).token("SET"),
        Argument::block("encoding_offset_increment", &[ENCODING, OFFSET, Argument::integer("increment")])
            .token("INCRBY"),
    ],
);

const BITOP_SOURCES: KeySpec = KeySpec { first: 3, ..KeySpec::every(1, &["RO", "access"]) };

const PER_FIELD: &str = "O(N), N being the number of fields";

pub(crate) const BITMAPS: &[CommandSpec] = &[
    bitmap(CommandId::SetBit, "setbit", 4, "Sets or clears a bit and returns what it was.")
        .documented(Group::Bitmap, "2.2.0", PER_BYTE)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "access", "update"]))
        .arguments(&[KEY, OFFSET, Argument::integer("value")])
        .handler(bits::set_bit)
        .in_place()
        .events(Events::Edit('$', "setbit")),
    bitmap(CommandId::GetBit, "getbit", 3, "Returns a bit.")
        .documented(Group::Bitmap, "2.2.0", "O(1)")
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, OFFSET])
        .read(|args, _| Ok(ReadQuery::Part(value_query::bit(args)?)))
        .handler(|context| read_query::apply(ReadQuery::Part(value_query::bit(context.args)?), context)),
    bitmap(CommandId::BitCount, "bitcount", -2, "Counts the bits that are set, in all of a value or a part.")
        .documented(Group::Bitmap, "2.6.0", PER_BYTE)
        .flags(Flags::READONLY)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[
            KEY,
            Argument::block("index", &[START, Argument::block("end_index", &[END, UNIT]).optional()]).optional(),
        ])
        .handler(|context| read_query::apply(ReadQuery::Part(value_query::count(context.args)?), context)),
    bitmap(CommandId::BitPos, "bitpos", -3, "Returns where the first bit is that is set, or clear.")
        .documented(Group::Bitmap, "2.8.7", PER_BYTE)
        .flags(Flags::READONLY)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[
            KEY,
            Argument::integer("bit"),
            Argument::block("index", &[START, Argument::block("end_index", &[END, UNIT]).optional()]).optional(),
        ])
        .handler(|context| read_query::apply(ReadQuery::Part(value_query::position(context.args)?), context)),
    bitmap(CommandId::BitOp, "bitop", -4, "Combines the values of keys bit by bit into another value.")
        .documented(Group::Bitmap, "2.6.0", "O(N), N being the length of all values")
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::second(&["OW", "update"]).then(&BITOP_SOURCES))
        .arguments(&[
            Argument::string("operation"),
            Argument::key_of(0, "destkey"),
            Argument::key_of(1, "key").multiple(),
        ])
        .handler(bits::bit_op)
        .events(Events::Replace('$', "set")),
    bitmap(CommandId::BitField, "bitfield", -2, "Reads, writes and increments integers at any bits of a value.")
        .documented(Group::Bitmap, "3.2.0", PER_FIELD)
        .flags(WRITE_DENYOOM)
        .keys(KeySpec::first(&["RW", "access", "update", "variable_flags"]))
        .arguments(&[
            KEY,
            Argument::one_of("operation", &[GET, Argument::block("write", &[OVERFLOW, WRITES])]).multiple().optional(),
        ])
        .handler(bitfield::bit_field)
        .in_place()
        .events(Events::Edit('$', "setbit"))
        .key_access(bitfield::key_access)
        .key_flags(
            |args| if bitfield::key_access(args).write { &["RW", "access", "update"] } else { &["RO", "access"] },
        ),
    bitmap(CommandId::BitFieldRo, "bitfield_ro", -2, "Reads integers at any bits of a value.")
        .documented(Group::Bitmap, "6.0.0", PER_FIELD)
        .flags(READ_FAST)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(&[KEY, GET.multiple_with_token().optional()])
        .handler(bitfield::bit_field_ro),
];

const fn counter(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary)
        .documented(Group::String, "1.0.0", "O(1)")
        .flags(WRITE_DENYOOM_FAST)
        .also_in(Categories::STRING)
        .keys(KeySpec::first(&["RW", "access", "update"]))
}

/// A command that returns a part of a value.
const fn range(id: CommandId, name: &'static str, since: &'static str, summary: &'static str) -> CommandSpec {
    string(id, name, 4, summary)
        .documented(Group::String, since, "O(N), N being the length of the part")
        .flags(Flags::READONLY)
        .keys(KeySpec::first(&["RO", "access"]))
        .arguments(RANGE_ARGUMENTS)
        .handler(|context| read_query::apply(ReadQuery::Part(value_query::range(context.args)?), context))
}

const fn string(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).also_in(Categories::STRING)
}

const fn bitmap(id: CommandId, name: &'static str, arity: i8, summary: &'static str) -> CommandSpec {
    CommandSpec::new(id, name, arity, summary).also_in(Categories::BITMAP)
}
