//! The commands and arguments of random sequences on strings, bitmaps and expiry.

use super::random::Theme;
use crate::rng::SeededRng;

pub(crate) const THEMES: &[Theme] = &[Theme { setup: &[], commands: &[COMMANDS], substitute }];

/// Templates of commands. A capital letter that stands alone is replaced by a random argument.
///
/// `K` is a key, `T` one of some keys in one slot, `V` a value, `I` an integer, `F` a number with a fraction, `O` an offset, `B`
/// a bit, `Y` the type of a bit field, `S` a number of seconds, `D` a duration in either unit, `A` a Unix time in seconds, `M`
/// one in milliseconds.
///
/// GT and LT are used with Unix times only: with durations, the clock would decide which expiry is later. No key expires during a
/// sequence either, because the clock would decide which server is asked before that and which after.
const COMMANDS: &[&str] = &[
    "SET K V",
    "SET K V NX",
    "SET K V XX",
    "SET K V GET",
    "SET K V NX GET",
    "SET K V XX GET",
    "SET K V KEEPTTL",
    "SET K V EX S",
    "SET K V EXAT A",
    "SET K V PXAT M NX",
    "SET K V XX KEEPTTL GET",
    "SET K V EX D",
    "SET K I",
    "SET K F",
    "SETNX K V",
    "SETEX K S V",
    "PSETEX K D V",
    "GETSET K V",
    "GETDEL K",
    "GETEX K",
    "GETEX K PERSIST",
    "GETEX K EX S",
    "GETEX K PXAT M",
    "GETEX K EX D",
    "GET K",
    "GET K",
    "MGET K K T",
    "MSET K V T V",
    "MSETNX T V T V",
    "APPEND K V",
    "STRLEN K",
    "GETRANGE K I I",
    "GETRANGE K O O",
    "SUBSTR K O I",
    "SETRANGE K O V",
    "SETRANGE K I \"\"",
    "INCR K",
    "DECR K",
    "INCRBY K I",
    "DECRBY K I",
    "INCRBYFLOAT K F",
    "INCRBYFLOAT K I",
    "LCS T T",
    "LCS T T LEN",
    "LCS T T IDX WITHMATCHLEN",
    "SETBIT K O B",
    "SETBIT K I B",
    "GETBIT K O",
    "GETBIT K I",
    "BITCOUNT K",
    "BITCOUNT K I I",
    "BITCOUNT K O I BIT",
    "BITPOS K B",
    "BITPOS K B I",
    "BITPOS K B I I",
    "BITPOS K B O I BIT",
    "BITOP AND T T T",
    "BITOP OR T T T",
    "BITOP XOR T T",
    "BITOP NOT T T",
    "BITFIELD K GET Y O",
    "BITFIELD K SET Y O I GET Y O",
    "BITFIELD K INCRBY Y O I OVERFLOW SAT INCRBY Y O I OVERFLOW FAIL INCRBY Y O I",
    "BITFIELD K OVERFLOW WRAP SET Y #1 I OVERFLOW FAIL SET Y O I",
    "BITFIELD_RO K GET Y O GET Y #2",
    "DEL K",
    "DEL K T K",
    "UNLINK K T",
    "EXISTS K T K",
    "TYPE K",
    "TOUCH K T",
    "~TTL K",
    "~PTTL K",
    "~EXPIRETIME K",
    "~PEXPIRETIME K",
    "EXPIRE K S",
    "EXPIRE K S NX",
    "EXPIRE K S XX",
    "EXPIRE K D",
    "EXPIREAT K A",
    "EXPIREAT K A GT",
    "EXPIREAT K A LT",
    "PEXPIREAT K M XX",
    "PEXPIREAT K M GT",
    "PEXPIREAT K I LT",
    "PERSIST K",
    "RENAME K K",
    "RENAME K T",
    "RENAME T T",
    "RENAMENX K K",
    "RENAMENX T T",
    "COPY K K",
    "COPY T K REPLACE",
    "COPY T T REPLACE",
    "?DUMP K",
    "%KEYS *",
    "%KEYS {t}*",
    "%SCAN 0 COUNT 1",
    "%SCAN 0 MATCH {t}* TYPE string",
];

const KEYS: &[&str] = &["a", "b", "{t}a"];
const TAGGED: &[&str] = &["{t}a", "{t}b", "{t}c"];
const VALUES: &[&str] = &[
    "\"\"",
    "0",
    "1",
    "-1",
    "9",
    "abc",
    "ohmytext",
    "\"\\x00\\xff\"",
    "\" 1\"",
    "1.5",
    "9223372036854775807",
    "<20*x>",
];
const INTEGERS: &[&str] = &[
    "0",
    "1",
    "-1",
    "2",
    "-3",
    "7",
    "100",
    "-100",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "x",
    "1.0",
];
const NUMBERS: &[&str] = &["0", "1.5", "-1.5", "0.1", "3.0e3", "-0.25", "100", "1e3", "x"];
const OFFSETS: &[&str] = &["0", "1", "3", "7", "8", "13", "40", "-1"];
const BITS: &[&str] = &["0", "1", "0", "1", "0", "1", "2"];
const TYPES: &[&str] = &["u1", "u4", "i5", "u8", "i8", "u16", "i16", "u63", "i64", "u64"];
const SECONDS: &[&str] = &["100", "1000", "10000", "0", "-1"];
const DURATIONS: &[&str] = &[
    "0",
    "-1",
    "100000",
    "1000000",
    "-100",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "x",
    "1.0",
];
const TIMESTAMPS: &[&str] = &["9999999990", "9999999995", "9999999999", "1"];
const TIMESTAMPS_MS: &[&str] = &["9999999990000", "9999999995500", "9999999999999", "1"];

fn substitute<'a>(word: &'a str, rng: &mut SeededRng) -> &'a str {
    match word {
        "K" => rng.pick(KEYS),
        "T" => rng.pick(TAGGED),
        "V" => rng.pick(VALUES),
        "I" => rng.pick(INTEGERS),
        "F" => rng.pick(NUMBERS),
        "O" => rng.pick(OFFSETS),
        "B" => rng.pick(BITS),
        "Y" => rng.pick(TYPES),
        "S" => rng.pick(SECONDS),
        "D" => rng.pick(DURATIONS),
        "A" => rng.pick(TIMESTAMPS),
        "M" => rng.pick(TIMESTAMPS_MS),
        other => other,
    }
}
