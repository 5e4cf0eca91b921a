//! The replies of read commands, made from the record that was found.

use crate::codec::{Protocol, reply};
use crate::command::catalog::spec::{CommandId, CommandSpec};
use crate::command::catalog::table;
use crate::command::errors::CommandError;
use crate::command::integer::{parse_i64, saturating_i64};
use crate::command::string::value_query::{self, ValueQuery};
use crate::command::work::Work;
use crate::handler::UpdateContext;
use crate::peer::{ReadRecord, ReadValue, Summary};
use crate::rdb;
use crate::store::{Lookup, StoredRecord};
use crate::time::UnixMs;
use crate::value::{Kind, ValueRef};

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
    /// DUMP: the value in the form that RESTORE takes.
    Payload,
    /// OBJECT ENCODING: the encoding that Redis would choose for the value.
    Encoding,
    /// OBJECT FREQ: how often it is used.
    Frequency,
    /// OBJECT IDLETIME: for how long it was not used.
    IdleTime,
    /// OBJECT REFCOUNT: how many keys share the value.
    References,
    /// MEMORY USAGE: the size of the record in memory.
    Footprint {
        /// The length of the key.
        key_bytes: usize,
    },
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
    pub(super) fn is_brief(self) -> bool {
        !matches!(self, Self::Value | Self::ValueOrNil | Self::Part(_) | Self::Payload | Self::Encoding)
    }

    /// What the command `spec` with these arguments reads from its only key, at the time `now`; `None` if it is not such
    /// a command.
    pub(crate) fn parse(spec: &CommandSpec, args: &[&[u8]], now: UnixMs) -> Result<Option<Self>, CommandError> {
        use CommandId as Id;
        Ok(Some(match spec.id {
            Id::Get => Self::Value,
            Id::StrLen => Self::Length,
            Id::GetRange | Id::SubStr => Self::Part(value_query::range(args)?),
            Id::GetBit => Self::Part(value_query::bit(args)?),
            Id::BitCount => Self::Part(value_query::count(args)),
            Id::BitPos => Self::Part(value_query::position(args)?),
            Id::Type => Self::Type,
            Id::Ttl => Self::Remaining(TimeUnit::Seconds, now),
            Id::PTtl => Self::Remaining(TimeUnit::Milliseconds, now),
            Id::ExpireTime => Self::ExpiresAt(TimeUnit::Seconds),
            Id::PExpireTime => Self::ExpiresAt(TimeUnit::Milliseconds),
            Id::Dump => Self::Payload,
            Id::ObjectEncoding => Self::Encoding,
            Id::ObjectFreq => Self::Frequency,
            Id::ObjectIdleTime => Self::IdleTime,
            Id::ObjectRefCount => Self::References,
            Id::MemoryUsage => memory_usage(args)?,
            _ => return Ok(None),
        }))
    }
}

/// Replies from this node's own store, without an intermediate copy of the value.
#[inline]
pub(crate) fn reply_from_store(query: ReadQuery, lookup: Lookup<'_>, protocol: Protocol, out: &mut Vec<u8>) {
    if let (true, Some(value)) = (query.wants_string(), lookup.live().and_then(StoredRecord::string)) {
        return reply::bulk(out, value);
    }
    match lookup {
        Lookup::Missing | Lookup::Tombstone { .. } => write_reply(query, None, protocol, out),
        Lookup::Live(record) => {
            write_reply(query, record.value().map(|value| (value, record.expires_at())), protocol, out);
        }
    }
}

/// Replies with what a quorum read has found.
pub(crate) fn reply_from_quorum(query: ReadQuery, found: Option<&ReadRecord>, protocol: Protocol, out: &mut Vec<u8>) {
    match found.and_then(|found| Some((found.value.as_ref()?, found.expires_at))) {
        None => write_reply(query, None, protocol, out),
        Some((ReadValue::Whole(value), expires_at)) => {
            write_reply(query, Some((value.as_ref(), expires_at)), protocol, out);
        }
        Some((ReadValue::Summary(summary), expires_at)) => write_metadata(query, *summary, expires_at, protocol, out),
    }
}

/// Whether the command reads a part of a string.
pub(in crate::command) fn reads_part(id: CommandId) -> bool {
    matches!(id, CommandId::GetRange | CommandId::SubStr | CommandId::GetBit | CommandId::BitCount | CommandId::BitPos)
}

/// The handler of those commands, and of DUMP and OBJECT ENCODING, which need all of a collection and so are queries.
pub(crate) fn apply(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let spec = table::resolve(context.args.iter().copied())?;
    let query = ReadQuery::parse(spec, context.args, context.now)?.ok_or(CommandError::Syntax)?;
    let live = context.current[0].map(|current| (current.value, current.expires_at));
    match (query, live) {
        (ReadQuery::Payload, Some((value, _))) => Work::Bytes(value.byte_len()).announce(context)?,
        (ReadQuery::Part(part), Some((ValueRef::String(string), _))) => {
            Work::Pass(part.byte_count(string)).announce(context)?;
        }
        _ => {}
    }
    write_reply(query, live, context.protocol, context.out);
    Ok(())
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
        (ReadQuery::Value | ReadQuery::ValueOrNil, Some(string)) => reply::bulk(out, string),
        (ReadQuery::Part(part), Some(string)) => part.write_reply(Some(string), out),
        (ReadQuery::Payload, _) => reply::bulk(out, &rdb::dump(value)),
        (ReadQuery::Encoding, string) => {
            let encoding = value.encoding().unwrap_or_else(|| encoding(string.unwrap_or_default()));
            reply::bulk(out, encoding.as_bytes());
        }
        _ => write_metadata(query, Summary { kind: value.kind(), bytes: value.byte_len() }, expires_at, protocol, out),
    }
}

/// Replies to a query that does not need the content of a value, or needs a string and has found none.
fn write_metadata(query: ReadQuery, value: Summary, expires_at: Option<UnixMs>, protocol: Protocol, out: &mut Vec<u8>) {
    // Redis rounds to the nearest second.
    let in_unit =
        |unit, ms: u64| saturating_i64(if unit == TimeUnit::Seconds { ms.saturating_add(500) / 1000 } else { ms });
    match query {
        ReadQuery::Type => reply::simple(out, value.kind.name()),
        ReadQuery::Remaining(unit, now) => {
            reply::integer(out, expires_at.map_or(-1, |at| in_unit(unit, at.0.saturating_sub(now.0))));
        }
        ReadQuery::ExpiresAt(unit) => reply::integer(out, expires_at.map_or(-1, |at| in_unit(unit, at.0))),
        ReadQuery::Frequency => reply::error(out, &CommandError::FrequencyNotTracked.to_string()),
        ReadQuery::IdleTime => reply::error(out, &CommandError::IdleTimeNotTracked.to_string()),
        ReadQuery::Length if value.kind == Kind::String => reply::integer(out, saturating_i64(value.bytes as u64)),
        ReadQuery::References => reply::integer(out, 1),
        ReadQuery::Footprint { key_bytes } => {
            reply::integer(
                out,
                saturating_i64(StoredRecord::footprint(key_bytes, value.bytes, expires_at.is_some()) as u64),
            );
        }
        ReadQuery::ValueOrNil => reply::null(out, protocol),
        ReadQuery::Value | ReadQuery::Length | ReadQuery::Part(_) | ReadQuery::Payload | ReadQuery::Encoding => {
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

/// MEMORY USAGE key [SAMPLES count]. A string needs no sampling.
pub(crate) fn memory_usage(args: &[&[u8]]) -> Result<ReadQuery, CommandError> {
    let mut options = args[3..].iter();
    while let Some(option) = options.next() {
        let count = options.next().filter(|_| option.eq_ignore_ascii_case(b"SAMPLES")).ok_or(CommandError::Syntax)?;
        if parse_i64(count).ok_or(CommandError::NotAnInteger)? < 0 {
            return Err(CommandError::Syntax);
        }
    }
    Ok(ReadQuery::Footprint { key_bytes: args[2].len() })
}
