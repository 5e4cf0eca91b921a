//! The replies of read commands, made from the record that was found.

use ringkv_base::codec::{Protocol, reply};
use ringkv_base::rdb;
use ringkv_base::time::UnixMs;
use ringkv_base::value::{Kind, StringRef, ValueRef};
use ringkv_cluster::handler::UpdateContext;
use ringkv_store::{Lookup, StoredRecord, key_memory};

use crate::data::string::value_query::ValueQuery;
use crate::errors::CommandError;
use crate::integer::{parse_i64, saturating_i64};
use crate::request::work::Work;
use crate::request::{reserve, streaming};

/// Makes the query of a command from its arguments and the time.
pub(crate) type ParseRead = fn(&[&[u8]], UnixMs) -> Result<ReadQuery, CommandError>;

/// The property of a key's record that a command reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadQuery {
    /// GET: the value.
    Value,
    /// MGET: the value if it is a string, else nil.
    ValueOrNil,
    /// STRLEN: its length in bytes.
    Length,
    /// GETRANGE, GETBIT, BITCOUNT, BITPOS and the like: something about a part of the value.
    Part(ValueQuery),
    /// TYPE: what kind of value it is.
    Type,
    /// TTL, PTTL: the remaining time to live, at this time.
    Remaining(TimeUnit, UnixMs),
    /// EXPIRETIME, PEXPIRETIME: when it expires.
    ExpiresAt(TimeUnit),
    /// DUMP: the value at this time, in the form that RESTORE takes.
    Payload(UnixMs),
    /// OBJECT ENCODING: the encoding that Redis would choose for the value.
    Encoding,
    /// OBJECT FREQ: how often it is used.
    Frequency,
    /// OBJECT IDLETIME: for how long it was not used.
    IdleTime,
    /// OBJECT REFCOUNT: how many keys share the value.
    References,
}

/// The unit of a time in a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TimeUnit {
    Seconds,
    Milliseconds,
}

impl ReadQuery {
    /// Whether the reply to a string is that string.
    #[inline]
    pub(crate) fn wants_string(self) -> bool {
        matches!(self, Self::Value | Self::ValueOrNil)
    }

    /// Whether the summary of a value is enough for the reply.
    pub(crate) fn is_brief(self) -> bool {
        !matches!(self, Self::Value | Self::ValueOrNil | Self::Part(_) | Self::Payload(_) | Self::Encoding)
    }

    /// About the memory that it takes to reply from this value, if that may be much.
    #[inline]
    pub(crate) fn reply_bytes(self, value: ValueRef<'_>) -> usize {
        match (self, value.as_string()) {
            (Self::Value | Self::ValueOrNil, Some(string)) => string.len(),
            (Self::Part(part @ ValueQuery::Range(_)), Some(string)) => part.byte_count(string),
            (Self::Payload(_), _) => 2 * value.byte_len(),
            _ => 0,
        }
    }

    /// What it takes to reply from this value.
    #[inline]
    pub(crate) fn work(self, value: ValueRef<'_>) -> Work {
        match (self, value.as_string()) {
            (Self::Value | Self::ValueOrNil, Some(string)) => Work::Pass(string.len()),
            (Self::Part(part), Some(string)) => Work::Pass(part.byte_count(string)),
            (Self::Payload(_), _) => Work::Bytes(value.byte_len()),
            _ => Work::Elements(0),
        }
    }
}

/// Replies from this node's own store, without an intermediate copy of the value.
#[inline(always)]
#[allow(clippy::inline_always, reason = "a call would cost each GET one percent")]
pub(crate) fn reply_from_store(query: ReadQuery, lookup: Lookup<'_>, protocol: Protocol, out: &mut Vec<u8>) {
    if query.wants_string()
        && let Some(value) = lookup.live().and_then(StoredRecord::string)
    {
        return reply::bulk(out, value);
    }
    match lookup {
        Lookup::Missing | Lookup::Tombstone { .. } => write_reply(query, None, protocol, out),
        Lookup::Live(record)
            if let Some(stub) = record.stub()
                && query.is_brief() =>
        {
            write_metadata(query, (stub.info().kind, stub.info().bytes), record.expires_at(), protocol, out);
        }
        Lookup::Live(record) => {
            write_reply(query, record.value().map(|value| (value, record.expires_at())), protocol, out);
        }
    }
}

/// Answers a query as a handler does. That is for those that may need a whole value, and so are sent to it.
pub(crate) fn apply(query: ReadQuery, context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let live = context.current[0].map(|current| (current.value, current.expires_at));
    if let Some((value, _)) = live {
        query.work(value).announce(context)?;
        if stream(query, value, context) {
            return Ok(());
        }
        reserve::reply(context, query.reply_bytes(value))?;
    }
    write_reply(query, live, context.protocol, context.out);
    Ok(())
}

/// Streams the reply if it has all of a large value, and returns whether it does.
#[inline]
pub(crate) fn stream(query: ReadQuery, value: ValueRef<'_>, context: &mut UpdateContext<'_>) -> bool {
    match (query, value.as_string()) {
        (ReadQuery::Value | ReadQuery::ValueOrNil, Some(string)) => streaming::strings(context, string.len()),
        (ReadQuery::Payload(_), _) => streaming::payload(context),
        _ => false,
    }
}

/// Replies from the live value and its expiry, if there is one.
pub(crate) fn write_reply(
    query: ReadQuery,
    live: Option<(ValueRef<'_>, Option<UnixMs>)>,
    protocol: Protocol,
    out: &mut Vec<u8>,
) {
    let Some((value, expires_at)) = live else {
        return match query {
            ReadQuery::Length => reply::integer(out, 0),
            ReadQuery::Part(part) => part.write_reply(None, out),
            ReadQuery::Type => reply::simple(out, "none"),
            ReadQuery::Remaining(..) | ReadQuery::ExpiresAt(_) => reply::integer(out, -2),
            _ => reply::null(out, protocol),
        };
    };
    match (query, value.as_string()) {
        (ReadQuery::Value | ReadQuery::ValueOrNil, Some(string)) => reply::string(out, string),
        (ReadQuery::Part(part), Some(string)) => part.write_reply(Some(string), out),
        (ReadQuery::Payload(now), _) if value.has_field_expiries() => {
            match value.to_value().without_expired_fields(now) {
                Some(hash) => reply::bulk(out, &rdb::dump_for_client(hash.as_ref())),
                None => reply::null(out, protocol),
            }
        }
        (ReadQuery::Payload(_), _) => reply::bulk(out, &rdb::dump_for_client(value)),
        (ReadQuery::Encoding, string) => {
            let encoding =
                value.encoding().unwrap_or_else(|| string.and_then(StringRef::as_block).map_or("raw", encoding));
            reply::bulk(out, encoding.as_bytes());
        }
        _ => write_metadata(query, (value.kind(), value.byte_len()), expires_at, protocol, out),
    }
}

/// Replies to a query that does not need the content of a value, or needs a string and has found none.
pub(crate) fn write_metadata(
    query: ReadQuery,
    (kind, bytes): (Kind, usize),
    expires_at: Option<UnixMs>,
    protocol: Protocol,
    out: &mut Vec<u8>,
) {
    // Redis rounds to the nearest second.
    let in_unit =
        |unit, ms: u64| saturating_i64(if unit == TimeUnit::Seconds { ms.saturating_add(500) / 1000 } else { ms });
    match query {
        ReadQuery::Type => reply::simple(out, kind.name()),
        ReadQuery::Remaining(unit, now) => {
            reply::integer(out, expires_at.map_or(-1, |at| in_unit(unit, at.0.saturating_sub(now.0))));
        }
        ReadQuery::ExpiresAt(unit) => reply::integer(out, expires_at.map_or(-1, |at| in_unit(unit, at.0))),
        ReadQuery::Frequency => reply::error(out, &CommandError::FrequencyNotTracked.to_string()),
        ReadQuery::IdleTime => reply::error(out, &CommandError::IdleTimeNotTracked.to_string()),
        ReadQuery::Length if kind == Kind::String => reply::integer(out, saturating_i64(bytes as u64)),
        ReadQuery::References => reply::integer(out, 1),
        ReadQuery::ValueOrNil => reply::null(out, protocol),
        ReadQuery::Value | ReadQuery::Length | ReadQuery::Part(_) | ReadQuery::Payload(_) | ReadQuery::Encoding => {
            reply::error(out, &CommandError::WrongType.to_string());
        }
    }
}

/// The longest string that Redis stores in one allocation with its header.
const EMBEDDED_BYTES_MAX: usize = 44;

/// The encoding that Redis would choose for this value.
pub(crate) fn encoding(value: &[u8]) -> &'static str {
    match value.len() {
        _ if parse_i64(value).is_some() => "int",
        0..=EMBEDDED_BYTES_MAX => "embstr",
        _ => "raw",
    }
}

/// MEMORY USAGE key [SAMPLES count]. Values know their memory, so nothing is sampled.
pub(crate) fn memory_usage(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut options = context.args[3..].iter();
    while let Some(option) = options.next() {
        let count = options.next().filter(|_| option.eq_ignore_ascii_case(b"SAMPLES")).ok_or(CommandError::Syntax)?;
        if parse_i64(count).ok_or(CommandError::NotAnInteger)? < 0 {
            return Err(CommandError::Syntax);
        }
    }
    match context.current[0] {
        Some(current) => {
            reply::count(context.out, key_memory(context.args[2].len(), current.value, current.expires_at.is_some()));
        }
        None => reply::null(context.out, context.protocol),
    }
    Ok(())
}
