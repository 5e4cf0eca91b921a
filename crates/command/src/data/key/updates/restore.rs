//! RESTORE: a value from a payload of DUMP, with or without a time to live.

use ringkv_base::rdb::{Payload, RdbError};
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Kind, Value, ValueRef};
use ringkv_cluster::handler::UpdateContext;

use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::reserve;
use crate::request::updates::{UpdateContextExt, check_length};
use crate::request::work::Work;

/// RESTORE key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency] [APPEND length].
///
/// With APPEND, the payload is the next part of a value that has this length so far. An
/// [upload](crate::data::key::upload) collects a large value in that way.
///
/// IDLETIME and FREQ are checked and then ignored, since nothing tracks them. A time to live whose end overflows is
/// refused; Redis overflows there and deletes the key.
pub(crate) fn restore(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let options = Options::parse(&context.args[4..])?;
    if context.current[0].is_some() && !options.replace && options.length_before.is_none() {
        return Err(CommandError::BusyKey);
    }
    let ttl = parse_i64(context.args[2]).ok_or(CommandError::NotAnInteger)?;
    let ttl = u64::try_from(ttl).map_err(|_| CommandError::InvalidTtl)?;
    // A compressed element may take only a few bytes.
    Work::Elements(context.args[3].len() / 16).announce(context)?;
    if let Some(ValueRef::String(block)) = context.current().map(|current| current.value)
        && options.length_before.is_some()
    {
        // A string in one block is copied into pages.
        Work::Pass(block.len()).announce(context)?;
        reserve::building(context, || block.len())?;
    }
    let mut value = decode(context.args[3])?;
    let sent_bytes = value.as_ref().byte_len();
    if let Some(length_before) = options.length_before {
        value = append(context.current[0].map(|current| current.value), length_before, value)?;
    }
    reserve::write(context, sent_bytes, reserve::growth(context, 0, value.as_ref().memory_len()))?;
    let expires_at = match ttl {
        0 => None,
        at if options.is_absolute => Some(UnixMs(at)),
        ms => Some(context.now.0 + ms).filter(|&at| i64::try_from(at).is_ok()).map(UnixMs),
    };
    match (value.without_expired_fields(context.now), expires_at) {
        (_, None) if ttl > 0 => return Err(CommandError::InvalidExpireTime("restore")),
        (Some(value), _) if expires_at.is_none_or(|at| at > context.now) => context.put(0, value, expires_at),
        _ => context.delete(0),
    }
    context.ok();
    Ok(())
}

/// The value with its next `part`. The request may be repeated, so a part that the value already has changes nothing.
fn append(current: Option<ValueRef<'_>>, length_before: usize, part: Value) -> Result<Value, CommandError> {
    let unfitting = || CommandError::text("ERR the key does not hold the earlier parts of this value");
    let Some(current) = current else { return if length_before == 0 { Ok(part) } else { Err(unfitting()) } };
    if current.kind() != part.as_ref().kind() {
        return Err(unfitting());
    }
    // These come out the same if a part is added twice. Fields may also expire, which changes the length.
    let is_unordered = matches!(current.kind(), Kind::Hash | Kind::Set | Kind::SortedSet);
    let length_after = length_before.saturating_add(part.as_ref().length());
    let joined =
        if is_unordered || current.length() == length_before { current.with_part(part.as_ref()) } else { None };
    match joined {
        Some(joined) if current.as_string().is_some() => check_length(joined.as_ref().byte_len()).map(|()| joined),
        Some(joined) => Ok(joined),
        None if current.length() >= length_after => Ok(current.to_value()),
        None => Err(unfitting()),
    }
}

/// The value of a payload, if all of it can be kept.
fn decode(payload: &[u8]) -> Result<Value, CommandError> {
    let decoded = Payload::parse(payload).and_then(Payload::decode).map_err(|error| match error {
        RdbError::Checksum => CommandError::PayloadVersionOrChecksum,
        _ => CommandError::BadPayload,
    })?;
    match decoded.unsupported.first() {
        Some(what) => Err(CommandError::text(format!("ERR the payload holds {what}, which ringkv cannot keep"))),
        None => decoded.value.ok_or(CommandError::BadPayload),
    }
}

/// The options of RESTORE.
#[derive(Clone, Copy, Default)]
struct Options {
    replace: bool,
    /// ABSTTL: the time to live is a point in time.
    is_absolute: bool,
    /// APPEND: the length of the value to which the payload is added.
    length_before: Option<usize>,
}

/// The one of IDLETIME and FREQ that was given; they exclude each other.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    IdleTime,
    Frequency,
}

impl Options {
    fn parse(words: &[&[u8]]) -> Result<Self, CommandError> {
        let (mut options, mut usage) = (Self::default(), None);
        let mut words = words.iter();
        while let Some(option) = words.next() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            match () {
                () if is("REPLACE") => options.replace = true,
                () if is("ABSTTL") => options.is_absolute = true,
                () if is("APPEND") => {
                    let length = usize::try_from(number(words.next())?);
                    options.length_before = Some(length.map_err(|_| CommandError::NotAnInteger)?);
                }
                () if is("IDLETIME") && usage != Some(Usage::Frequency) => {
                    usage = Some(Usage::IdleTime);
                    if number(words.next())? < 0 {
                        return Err(CommandError::InvalidIdleTime);
                    }
                }
                () if is("FREQ") && usage != Some(Usage::IdleTime) => {
                    usage = Some(Usage::Frequency);
                    if !(0..=255).contains(&number(words.next())?) {
                        return Err(CommandError::InvalidFrequency);
                    }
                }
                () => return Err(CommandError::Syntax),
            }
        }
        Ok(options)
    }
}

fn number(word: Option<&&[u8]>) -> Result<i64, CommandError> {
    parse_i64(word.ok_or(CommandError::Syntax)?).ok_or(CommandError::NotAnInteger)
}

#[cfg(test)]
mod tests {
    use crate::testing::{NOW, TestBench};

    // The expected replies are those of redis-server 7.0.15.

    /// The payload of `a`, quoted for an inline request.
    const A: &str = r#""\x00\x01a\x0a\x00\xbf\xfe\xef\x9b\x8f6}\xb4""#;

    const OK: &str = "+OK\r\n";

    #[test]
    fn a_dumped_value_is_restored_under_another_key() {
        let mut bench = TestBench::single_node();
        bench.ask("SET k 12345678901");
        let dumped = bench.ask_bytes("DUMP k");
        assert_eq!(dumped, b"$23\r\n\x00\x0b12345678901\x09\x00\xe0\xbc\x03\x1b\x73\x91\x06\xa1\r\n");
        assert_eq!(bench.ask("DUMP nope"), "$-1\r\n");
        assert_eq!(bench.ask(&format!("RESTORE r 0 {A}")), OK);
        assert_eq!((bench.ask("GET r"), bench.ask("TTL r")), ("$1\r\na\r\n".to_owned(), ":-1\r\n".to_owned()));
    }

    #[test]
    fn the_time_to_live_counts_from_now_or_is_a_point_in_time() {
        let mut bench = TestBench::single_node();
        let absolute = NOW.0 + 5;
        for (options, pttl) in [
            (format!("1000 {A}"), 1000),
            (format!("{absolute} {A} ABSTTL"), 5),
            (format!("0 {A} absttl"), -1),
            (format!("1 {A} ABSTTL"), -2),
        ] {
            assert_eq!(bench.ask(&format!("RESTORE k {options} REPLACE")), OK, "{options}");
            assert_eq!(bench.ask("PTTL k"), format!(":{pttl}\r\n"), "{options}");
        }
        assert_eq!(bench.ask(&format!("RESTORE k 9223372036854775807 {A} ABSTTL")), OK);
        assert_eq!(bench.ask("PEXPIRETIME k"), ":9223372036854775807\r\n");
        let refused = bench.ask(&format!("RESTORE k 9223372036854775807 {A} REPLACE"));
        assert_eq!(refused, "-ERR invalid expire time in 'restore' command\r\n", "our own: Redis deletes the key");
        assert_eq!(bench.ask("PEXPIRETIME k"), ":9223372036854775807\r\n");
    }

    #[test]
    fn a_key_that_exists_stays_unless_it_may_be_replaced() {
        let mut bench = TestBench::single_node();
        bench.ask("SET k v");
        for words in [format!("0 {A}"), format!("x {A}"), "-1 bad".to_owned(), format!("0 {A} FREQ 5 FREQ 6")] {
            let reply = bench.ask(&format!("RESTORE k {words}"));
            assert_eq!(reply, "-BUSYKEY Target key name already exists.\r\n", "{words}");
        }
        assert_eq!(bench.ask(&format!("RESTORE k 0 {A} replace")), OK);
        assert_eq!(bench.ask("GET k"), "$1\r\na\r\n");
    }

    #[test]
    fn argument_errors_come_in_the_order_of_redis() {
        let mut bench = TestBench::single_node();
        bench.ask("SET k v");
        for (words, error) in [
            (format!("x {A} REPLACE"), "value is not an integer or out of range"),
            ("-1 bad REPLACE".to_owned(), "Invalid TTL value, must be >= 0"),
            ("0 bad REPLACE".to_owned(), "DUMP payload version or checksum are wrong"),
            (format!("0 {A} FOO"), "syntax error"),
            (format!("0 {A} IDLETIME"), "syntax error"),
            (format!("0 {A} IDLETIME x"), "value is not an integer or out of range"),
            (format!("0 {A} IDLETIME -1"), "Invalid IDLETIME value, must be >= 0"),
            (format!("0 {A} FREQ 256"), "Invalid FREQ value, must be >= 0 and <= 255"),
            (format!("0 {A} FREQ -1"), "Invalid FREQ value, must be >= 0 and <= 255"),
            (format!("0 {A} FREQ 5 IDLETIME 5"), "syntax error"),
            (format!("0 {A} IDLETIME 5 FREQ 5"), "syntax error"),
        ] {
            assert_eq!(bench.ask(&format!("RESTORE k {words}")), format!("-ERR {error}\r\n"), "{words}");
        }
        for options in ["IDLETIME 5", "freq 255", "IDLETIME 5 IDLETIME 6"] {
            assert_eq!(bench.ask(&format!("RESTORE k 0 {A} REPLACE {options}")), OK, "{options}");
        }
        assert_eq!(bench.ask("RESTORE k 0"), "-ERR wrong number of arguments for 'restore' command\r\n");
    }

    #[test]
    fn a_collection_is_restored_and_dumped() {
        let mut bench = TestBench::single_node();
        let list = r#""\x12\x01\x02\x0a\x0a\x00\x00\x00\x01\x00\x81a\x02\xff\x0a\x00\x09\xb9\xed\xf5\x94\xde\xd9\x95""#;
        assert_eq!(bench.ask(&format!("RESTORE k 0 {list}")), OK);
        assert_eq!(bench.ask("TYPE k"), "+list\r\n");
        assert!(bench.ask_bytes("DUMP k").starts_with(b"$14\r\n\x01\x01\x01a\x09\x00"));
    }

    #[test]
    fn a_hash_is_restored_with_the_expiries_of_its_fields() {
        let mut bench = TestBench::single_node();
        // A hash of Valkey 9.1.0 after HPEXPIREAT.
        let hash = r#""\x16\x01\x01a\xc0\x01\xff\x9frN\x18\x09\x00\x00P\x00$\xb6\x8ao\x1b\x99\x0f\x86""#;
        assert_eq!(bench.ask(&format!("RESTORE k 0 {hash}")), OK);
        assert_eq!(bench.ask("HPEXPIRETIME k FIELDS 1 a"), "*1\r\n:9999999999999\r\n");
    }

    #[test]
    fn what_cannot_be_kept_is_refused_by_its_name() {
        let mut bench = TestBench::single_node();
        // An empty value of a module.
        let module = r#""\x07\x01\x00\x0a\x00\x01\xeb\x55\x0e\xde\xaf\x5d\xdd""#;
        let reply = bench.ask(&format!("RESTORE k 0 {module}"));
        assert_eq!(reply, "-ERR the payload holds a value of the module type AAAAAAAAA, which ringkv cannot keep\r\n");
        assert_eq!(bench.ask("EXISTS k"), ":0\r\n");
    }
}
