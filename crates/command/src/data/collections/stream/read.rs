//! XREAD and XREADGROUP. Their handlers never wait: they reply nil if there is nothing to read.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::database::name_of;
use ringkv_base::value::Stream;
use ringkv_base::value::stream::{Consumer, ConsumerTimes, Entry, Group, Pending, StreamId};
use ringkv_cluster::handler::UpdateContext;

use super::replies::StreamReplies;
use super::{ids, open, open_group, parse_count, save, unlimited_if_zero};
use crate::catalog::spec::{Awaited, Blocking};
use crate::data::collections::arguments::is;
use crate::data::collections::replies::{Replies, check_size};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::reserve;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

const NEW_WITHOUT_GROUP: &str =
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";

/// The error for more streams than ids.
fn unbalanced(has_group: bool) -> CommandError {
    let (command, id) = if has_group { ("xreadgroup", "ID or '>'") } else { ("xread", "ID, '+', or '$'") };
    CommandError::text(format!(
        "ERR Unbalanced '{command}' list of streams: for each stream key an {id} must be specified."
    ))
}

/// How XREAD and XREADGROUP wait. What a consumer has read stays pending, so nothing is put back.
pub(super) const BLOCKING: Blocking = Blocking {
    timeout,
    awaited,
    takes: |args| Options::parse(args).map_or(1, |options| options.count),
    put_back: None,
};

/// The value of BLOCK, where 0 stands for no limit. Without that option the timeout is zero.
fn timeout(args: &[&[u8]]) -> Result<Option<Duration>, CommandError> {
    let block_ms = Options::parse(args)?.block_ms;
    Ok((block_ms != Some(0)).then(|| Duration::from_millis(block_ms.unwrap_or(0))))
}

/// What a read of one stream waits for. A consumer that asks for its pending entries never waits.
fn awaited(args: &[&[u8]]) -> Result<Awaited, CommandError> {
    let Options { first_id, reader, .. } = Options::parse(args)?;
    match (reader, &args[first_id..]) {
        (Some(GroupReader { group, min_idle_ms: Some(min_idle_ms), .. }), [_]) => {
            Ok(Awaited::EntryToClaim { group: Bytes::copy_from_slice(group), min_idle_ms })
        }
        (Some(reader), [_]) => Ok(Awaited::EntryForGroup(Bytes::copy_from_slice(reader.group))),
        (None, [b"+"]) => Ok(Awaited::EntryAbove(StreamId::MIN)),
        (None, [id]) => Ok(Awaited::EntryAbove(ids::exact(id)?)),
        _ => Err(CommandError::Syntax),
    }
}

struct Options<'a> {
    block_ms: Option<u64>,
    /// The index of the first ID among the arguments. There is one for each key.
    first_id: usize,
    /// The maximum number of entries from each stream.
    count: usize,
    reader: Option<GroupReader<'a>>,
}

/// On whose behalf XREADGROUP reads.
#[derive(Clone, Copy)]
struct GroupReader<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    /// Whether entries are delivered without becoming pending.
    no_ack: bool,
    /// CLAIM: pending entries that have been idle for so long are delivered before the new ones.
    min_idle_ms: Option<u64>,
}

impl<'a> Options<'a> {
    fn parse(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        let has_group = is(args[0], "XREADGROUP");
        let check_allowed = |option| match has_group {
            true => Ok(()),
            false => Err(CommandError::text(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))),
        };
        let (mut block_ms, mut count, mut names, mut no_ack) = (None, 0, None, false);
        let mut min_idle_ms = None;
        let mut at = 1;
        let first_key = loop {
            at += match args[at..] {
                [word, _, ..] if is(word, "STREAMS") => break at + 1,
                [word, ms, ..] if is(word, "BLOCK") => {
                    let ms = parse_i64(ms).ok_or(CommandError::TimeoutNotAnInteger)?;
                    block_ms = Some(u64::try_from(ms).map_err(|_| CommandError::TimeoutNegative)?);
                    2
                }
                [word, value, ..] if is(word, "COUNT") => {
                    count = parse_count(value)?;
                    2
                }
                [word, group, consumer, ..] if is(word, "GROUP") => {
                    check_allowed("GROUP")?;
                    names = Some((group, consumer));
                    3
                }
                [word, ms, ..] if is(word, "CLAIM") => {
                    check_allowed("CLAIM")?;
                    min_idle_ms = Some(parse_min_idle(ms)?);
                    2
                }
                [word, ..] if is(word, "NOACK") => {
                    check_allowed("NOACK")?;
                    no_ack = true;
                    1
                }
                _ => return Err(CommandError::Syntax),
            };
        };
        let keys_and_ids = args.len() - first_key;
        if !keys_and_ids.is_multiple_of(2) {
            return Err(unbalanced(has_group));
        }
        if has_group && names.is_none() {
            return Err(CommandError::text("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(Self {
            block_ms,
            first_id: first_key + keys_and_ids / 2,
            count: unlimited_if_zero(count),
            reader: names.map(|(group, consumer)| GroupReader { group, consumer, no_ack, min_idle_ms }),
        })
    }
}

fn parse_min_idle(arg: &[u8]) -> Result<u64, CommandError> {
    let ms = parse_i64(arg).ok_or_else(|| CommandError::text("ERR min-idle-time is not an integer or out of range"))?;
    u64::try_from(ms).map_err(|_| CommandError::text("ERR min-idle-time must be a positive integer"))
}

/// `XREAD [COUNT count] [BLOCK ms] STREAMS key [key ...] id [id ...]`, and XREADGROUP, which also has
/// `GROUP group consumer`, `[CLAIM min-idle]` and `[NOACK]`.
pub(super) fn read(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let Options { first_id, count, reader, .. } = Options::parse(context.args)?;
    let (start, mut served) = (context.out.len(), 0);
    // If a key is named twice, the second read sees what the first has changed.
    let mut streams = BTreeMap::new();
    for (position, id) in context.args[first_id..].iter().enumerate() {
        check_size(context, start)?;
        served += usize::from(match reader {
            None => read_alone(context, position, id, count)?,
            Some(reader) => {
                let key = context.keys[position];
                let (stream, ..) = open_group(context, position, reader.group, " in XREADGROUP with GROUP option")?;
                let (_, stream) = streams.entry(key).or_insert((position, stream));
                reader.read(context, key, stream, id, count)?
            }
        });
    }
    for (position, stream) in streams.into_values() {
        save(context, position, stream);
    }
    // The header is known only now, and is moved before the elements.
    let elements_bytes = context.out.len() - start;
    match context.protocol {
        _ if served == 0 => context.null_array(),
        Protocol::Resp2 => context.array(served),
        Protocol::Resp3 => context.map(served),
    }
    context.out[start..].rotate_left(elements_bytes);
    Ok(())
}

/// Replies with the part of one stream in an XREAD. False if the stream has no part.
fn read_alone(context: &mut UpdateContext<'_>, position: usize, id: &[u8], count: usize) -> Result<bool, CommandError> {
    let stream = open(context, position)?;
    let id = match id {
        b"$" => return Ok(false),
        b"+" => stream.as_ref().and_then(Stream::last).and_then(|last| last.id.predecessor()).unwrap_or(StreamId::MAX),
        b">" => return Err(CommandError::text(NEW_WITHOUT_GROUP)),
        _ => ids::exact(id)?,
    };
    let Some(entries) = stream.as_ref().map(|stream| stream.after(id)).filter(|entries| entries.len() > 0) else {
        return Ok(false);
    };
    begin_part(context, context.keys[position]);
    context.entries(entries.take(count))?;
    Ok(true)
}

impl GroupReader<'_> {
    /// Replies with the part of one stream in an XREADGROUP. False if the stream has no part.
    fn read(
        self,
        context: &mut UpdateContext<'_>,
        key: &[u8],
        stream: &mut Stream<'_>,
        id: &[u8],
        count: usize,
    ) -> Result<bool, CommandError> {
        // As in Redis, the highest ID means the same as `>`.
        let pending_from = match id {
            b"$" => return Err(meaningless_in_group('$')),
            b"+" => return Err(meaningless_in_group('+')),
            b">" => None,
            _ => ids::exact(id)?.successor(),
        };
        let Some((group, progress)) = stream.group(self.group) else { return Ok(false) };
        let claimed = match (self.min_idle_ms, pending_from) {
            (Some(min_idle_ms), None) => longest_idle(context, stream, group, min_idle_ms, count)?,
            _ => Vec::new(),
        };
        let has_new = stream.last().is_some_and(|entry| entry.id > progress.last_delivered);
        if pending_from.is_none() && !has_new && claimed.is_empty() {
            stream.touch_consumer(group, self.consumer, context.now);
            return Ok(false);
        }
        begin_part(context, key);
        let has_pending = |start| {
            let consumer = stream.consumer(group, self.consumer);
            consumer.is_some_and(|consumer| stream.pending_of(consumer, start..=StreamId::MAX).len() > 0)
        };
        if pending_from.is_some_and(|start| !has_pending(start)) {
            stream.touch_consumer(group, self.consumer, context.now);
            context.array(0);
            return Ok(true);
        }
        let consumer = stream.put_consumer(group, self.consumer, ConsumerTimes::active(context.now));
        if let Some(start) = pending_from {
            deliver_again(context, stream, consumer, start, count)?;
            return Ok(true);
        }
        let mut ids = Vec::new();
        let new = stream.after(progress.last_delivered).take(count - claimed.len()).inspect(|entry| ids.push(entry.id));
        if self.min_idle_ms.is_some() {
            reply_with_deliveries(context, stream, &claimed, new)?;
        } else {
            context.entries(new)?;
        }
        for pending in claimed {
            let deliveries = Pending::one_more(pending.deliveries);
            stream.put_pending(Pending { consumer, delivered_at: context.now, deliveries, ..pending });
        }
        stream.put_group(self.group, stream.advanced(progress, &ids));
        if !self.no_ack {
            for id in ids {
                stream.put_pending(Pending { id, consumer, delivered_at: context.now, deliveries: 1 });
            }
        }
        Ok(true)
    }
}

/// Up to `count` entries that a consumer may claim, the longest idle first.
fn longest_idle(
    context: &mut UpdateContext<'_>,
    stream: &Stream<'_>,
    group: Group,
    min_idle_ms: u64,
    count: usize,
) -> Result<Vec<Pending>, CommandError> {
    let pending = stream.pending(group, StreamId::ALL).len();
    Work::Pass(pending * size_of::<Pending>()).announce(context)?;
    reserve::building(context, || 2 * pending * size_of::<Pending>())?;
    let claimed: Vec<Pending> = stream.claimable(group, min_idle_ms, context.now).take(count).collect();
    Work::Elements(claimed.len()).announce(context)?;
    Ok(claimed)
}

/// Replies to a read with CLAIM, in which each entry also has its idle time and its earlier deliveries.
fn reply_with_deliveries<'s>(
    context: &mut UpdateContext<'_>,
    stream: &'s Stream<'_>,
    claimed: &[Pending],
    new: impl ExactSizeIterator<Item = Entry<'s>>,
) -> Result<(), CommandError> {
    let (start, now) = (context.out.len(), context.now);
    context.array(claimed.len() + new.len());
    let claimed = claimed.iter().filter_map(|pending| {
        let idle_ms = if stream.delivery(pending).is_some() { pending.idle_ms(now) } else { now.0 };
        Some((stream.get(pending.id)?, idle_ms, pending.deliveries))
    });
    for (entry, idle_ms, deliveries) in claimed.chain(new.map(|entry| (entry, 0, 0))) {
        check_size(context, start)?;
        context.array(4);
        context.id(entry.id);
        context.fields(entry);
        context.unsigned(idle_ms);
        context.unsigned(deliveries);
    }
    Ok(())
}

/// The error for an ID that only XREAD takes.
fn meaningless_in_group(id: char) -> CommandError {
    CommandError::text(format!(
        "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
         specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return an empty result set."
    ))
}

/// Replies with the consumer's pending entries from `start` on. One that has been deleted has nil for its fields.
fn deliver_again(
    context: &mut UpdateContext<'_>,
    stream: &mut Stream<'_>,
    consumer: Consumer,
    start: StreamId,
    count: usize,
) -> Result<(), CommandError> {
    Work::Elements(stream.pending_of(consumer, start..=StreamId::MAX).len().min(count)).announce(context)?;
    let pending: Vec<Pending> = stream.pending_of(consumer, start..=StreamId::MAX).take(count).collect();
    context.array_of(pending.into_iter(), |context, pending| match stream.get(pending.id) {
        Some(entry) => {
            context.entry(entry);
            let deliveries = Pending::one_more(pending.deliveries);
            stream.put_pending(Pending { delivered_at: context.now, deliveries, ..pending });
        }
        None => {
            context.array(2);
            context.id(pending.id);
            context.null_array();
        }
    })
}

/// Begins the part of one stream; its entries follow.
fn begin_part(context: &mut UpdateContext<'_>, key: &[u8]) {
    if context.protocol == Protocol::Resp2 {
        context.array(2);
    }
    context.bulk(name_of(key));
}
