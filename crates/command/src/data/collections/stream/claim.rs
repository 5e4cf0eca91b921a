//! XCLAIM and XAUTOCLAIM, which give pending entries to another consumer.

use ringkv_base::time::UnixMs;
use ringkv_base::value::Stream;
use ringkv_base::value::stream::{Consumer, ConsumerTimes, Group, Pending, Progress, StreamId};
use ringkv_cluster::handler::UpdateContext;

use super::replies::StreamReplies;
use super::{ids, open_group, save};
use crate::data::collections::arguments::{at_least, is};
use crate::data::collections::replies::Replies;
use crate::errors::{CommandError, sanitize};
use crate::integer::{parse_i64, saturating_i64};
use crate::request::work::Work;

const DEFAULT_COUNT: usize = 100;
/// The highest COUNT that Redis accepts.
const COUNT_MAX: usize = usize::MAX >> 5;
const INVALID_COUNT: &str = "ERR COUNT must be > 0";
/// XAUTOCLAIM looks at up to so many pending entries for each that it is asked for.
const ATTEMPTS_PER_ENTRY: usize = 10;

/// `XCLAIM key group consumer min-idle id [id ...] [IDLE ms] [TIME ms] [RETRYCOUNT n] [FORCE] [JUSTID] [LASTID id]`.
pub(super) fn claim(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let args = context.args;
    let (mut stream, group, progress) = open_group(context, 0, args[2], "")?;
    let mut claim = Claim::new(context, "XCLAIM")?;
    let ids: Vec<StreamId> = args[5..].iter().map_while(|id| ids::exact(id).ok()).collect();
    let last_delivered = claim.parse_options(&args[5 + ids.len()..])?;
    if last_delivered > progress.last_delivered {
        stream.put_group(args[2], Progress { last_delivered, ..progress });
    }
    stream.touch_consumer(group, claim.consumer_name, claim.now);
    for id in ids {
        claim.attempt(&mut stream, group, id);
    }
    claim.reply(context, &stream)?;
    save(context, 0, stream);
    Ok(())
}

/// `XAUTOCLAIM key group consumer min-idle start [COUNT count] [JUSTID]`.
pub(super) fn auto_claim(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let mut claim = Claim::new(context, "XAUTOCLAIM")?;
    let start = ids::start(context.args[5])?;
    let (mut count, mut options) = (DEFAULT_COUNT, context.args[6..].iter());
    while let Some(word) = options.next() {
        if is(word, "JUSTID") {
            claim.just_id = true;
            continue;
        }
        count = at_least(options.next().filter(|_| is(word, "COUNT")).ok_or(CommandError::Syntax)?, 1, INVALID_COUNT)?;
        if count > COUNT_MAX {
            return Err(CommandError::text(INVALID_COUNT));
        }
    }
    let (before, group, _) = open_group(context, 0, context.args[2], "")?;
    let mut stream = before.clone();
    stream.touch_consumer(group, claim.consumer_name, claim.now);
    let mut candidates = before.pending(group, start..=StreamId::MAX).map(|pending| pending.id);
    for (attempt, id) in candidates.by_ref().take(count * ATTEMPTS_PER_ENTRY).enumerate() {
        Work::Elements(attempt).announce(context)?;
        claim.attempt(&mut stream, group, id);
        if claim.claimed.len() + claim.deleted.len() == count {
            break;
        }
    }
    context.array(3);
    context.id(candidates.next().unwrap_or(StreamId::MIN));
    claim.reply(context, &stream)?;
    context.array_of(claim.deleted.into_iter(), StreamReplies::id)?;
    save(context, 0, stream);
    Ok(())
}

/// The conditions of one command, and what it has found so far.
struct Claim<'a> {
    consumer_name: &'a [u8],
    /// Set once the consumer has got an entry.
    consumer: Option<Consumer>,
    now: UnixMs,
    min_idle_ms: u64,
    delivered_at: UnixMs,
    /// The number of deliveries to record instead of counting this one.
    deliveries: Option<u64>,
    /// Whether entries that are not pending are claimed too.
    force: bool,
    /// Whether the reply has only IDs, which does not count as a delivery.
    just_id: bool,
    claimed: Vec<StreamId>,
    /// Entries that were pending, but are no longer in the stream.
    deleted: Vec<StreamId>,
}

impl<'a> Claim<'a> {
    fn new(context: &UpdateContext<'a>, command: &str) -> Result<Self, CommandError> {
        Ok(Self {
            consumer_name: context.args[3],
            consumer: None,
            now: context.now,
            min_idle_ms: u64::try_from(number(context.args[4], "min-idle-time", command)?).unwrap_or(0),
            delivered_at: context.now,
            deliveries: None,
            force: false,
            just_id: false,
            claimed: Vec::new(),
            deleted: Vec::new(),
        })
    }

    /// Reads the options of XCLAIM, and returns the value of LASTID, or 0-0.
    fn parse_options(&mut self, options: &[&[u8]]) -> Result<StreamId, CommandError> {
        let now = saturating_i64(self.now.0);
        let (mut last_id, mut time, mut options) = (StreamId::MIN, now, options.iter());
        while let Some(word) = options.next() {
            let unknown = || CommandError::text(format!("ERR Unrecognized XCLAIM option '{}'", sanitize(word)));
            let mut value = || options.next().ok_or_else(unknown);
            match word.to_ascii_uppercase().as_slice() {
                b"FORCE" => self.force = true,
                b"JUSTID" => self.just_id = true,
                b"IDLE" => time = now.saturating_sub(number(value()?, "IDLE option", "XCLAIM")?),
                b"TIME" => time = number(value()?, "TIME option", "XCLAIM")?,
                b"RETRYCOUNT" => self.deliveries = number(value()?, "RETRYCOUNT option", "XCLAIM")?.try_into().ok(),
                b"LASTID" => last_id = ids::exact(value()?)?,
                _ => return Err(unknown()),
            }
        }
        // A time before 1970 or in the future means now.
        self.delivered_at = u64::try_from(time.min(now)).map_or(self.now, UnixMs);
        Ok(last_id)
    }

    /// Claims an entry if it meets the conditions.
    fn attempt(&mut self, stream: &mut Stream<'_>, group: Group, id: StreamId) {
        if stream.get(id).is_none() {
            if stream.remove_pending(group, id) {
                self.deleted.push(id);
            }
            return;
        }
        let earlier_deliveries = match stream.get_pending(group, id) {
            Some(pending) if pending.idle_ms(self.now) >= self.min_idle_ms => pending.deliveries,
            None if self.force => 1,
            _ => return,
        };
        let counted = if self.just_id { earlier_deliveries } else { Pending::one_more(earlier_deliveries) };
        let deliveries = self.deliveries.unwrap_or(counted);
        let consumer = *self
            .consumer
            .get_or_insert_with(|| stream.put_consumer(group, self.consumer_name, ConsumerTimes::active(self.now)));
        stream.put_pending(Pending { id, consumer, delivered_at: self.delivered_at, deliveries });
        self.claimed.push(id);
    }

    /// Replies with the claimed entries.
    fn reply(&self, context: &mut UpdateContext<'_>, stream: &Stream<'_>) -> Result<(), CommandError> {
        context.array_of(self.claimed.iter(), |context, &id| match stream.get(id) {
            Some(entry) if !self.just_id => context.entry(entry),
            _ => context.id(id),
        })
    }
}

fn number(arg: &[u8], what: &str, command: &str) -> Result<i64, CommandError> {
    parse_i64(arg).ok_or_else(|| CommandError::text(format!("ERR Invalid {what} argument for {command}")))
}
