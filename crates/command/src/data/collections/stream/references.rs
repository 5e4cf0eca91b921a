//! Removing entries with regard to the groups that refer to them: XDELEX, XACKDEL, and KEEPREF, DELREF and ACKED in
//! trimming.

use ringkv_base::value::Stream;
use ringkv_base::value::stream::{StreamId, Threshold, Trim};
use ringkv_cluster::handler::UpdateContext;

use super::replies::StreamReplies;
use super::{ids, open, save};
use crate::data::collections::arguments::is;
use crate::data::collections::replies::Replies;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::updates::UpdateContextExt;
use crate::request::work::Work;

/// What becomes of an entry that some group has yet to read or to acknowledge.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Policy {
    /// It is removed, and stays pending where it is.
    #[default]
    KeepReferences,
    /// It is removed, and is pending nowhere afterwards.
    DeleteReferences,
    /// It stays.
    OnlyAcknowledged,
}

/// The reply of XDELEX and XACKDEL for one ID.
#[derive(Clone, Copy)]
enum Outcome {
    NotFound = -1,
    Deleted = 1,
    StillReferenced = 2,
}

impl Policy {
    /// The option with this name, in any case.
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let all = [Self::KeepReferences, Self::DeleteReferences, Self::OnlyAcknowledged];
        all.into_iter().find(|policy| is(word, policy.name()))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::KeepReferences => "KEEPREF",
            Self::DeleteReferences => "DELREF",
            Self::OnlyAcknowledged => "ACKED",
        }
    }

    /// Trims a stream, and returns the number of removed entries. Only KEEPREF removes them in blocks.
    pub(super) fn trim(
        self,
        context: &mut UpdateContext<'_>,
        stream: &mut Stream<'_>,
        trim: Trim,
    ) -> Result<usize, CommandError> {
        if self == Self::KeepReferences {
            return Ok(stream.trim(trim));
        }
        let ids = self.ids_to_trim(context, stream, trim)?;
        for &id in &ids {
            if self == Self::DeleteReferences {
                stream.remove_references(id);
            }
            stream.trim_entry(id);
        }
        Ok(ids.len())
    }

    /// The oldest entries that may go. With MAXLEN, newer ones take the places of those that have to stay.
    fn ids_to_trim(
        self,
        context: &mut UpdateContext<'_>,
        stream: &Stream<'_>,
        trim: Trim,
    ) -> Result<Vec<StreamId>, CommandError> {
        let (excess, spares_referenced) = (stream.excess(trim), self == Self::OnlyAcknowledged);
        let lookups = lookups_per_entry(stream);
        Work::Elements(lookups).announce(context)?;
        let read_by_all = stream.groups().map(|(.., progress)| progress.last_delivered).min();
        let last = read_by_all.filter(|_| spares_referenced).unwrap_or(StreamId::MAX);
        let mut ids = Vec::new();
        for (seen, entry) in stream.range(StreamId::MIN..=last).enumerate() {
            if ids.len() == excess || matches!(trim.threshold, Threshold::MinId(kept) if entry.id >= kept) {
                break;
            }
            Work::Elements(seen.saturating_mul(lookups)).announce(context)?;
            if !(spares_referenced && stream.is_referenced(entry.id)) {
                ids.push(entry.id);
            }
        }
        Ok(ids)
    }

    fn delete(self, stream: &mut Stream<'_>, id: StreamId) -> Outcome {
        match self {
            Self::OnlyAcknowledged if stream.is_referenced(id) => return Outcome::StillReferenced,
            Self::DeleteReferences => stream.remove_references(id),
            _ => {}
        }
        if stream.remove(id) { Outcome::Deleted } else { Outcome::NotFound }
    }
}

/// `XDELEX key [KEEPREF|DELREF|ACKED] IDS count id [id ...]`.
pub(super) fn delete(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let stream = open(context, 0)?;
    let (policy, ids) = parse_options(&context.args[2..])?;
    match stream {
        Some(stream) => for_each_id(context, stream, ids, |stream, id| policy.delete(stream, id)),
        None => find_none(context, ids),
    }
}

/// `XACKDEL key group [KEEPREF|DELREF|ACKED] IDS count id [id ...]`. It finds the IDs that are pending in the group,
/// also those of entries that have been deleted before.
pub(super) fn acknowledge_and_delete(context: &mut UpdateContext<'_>) -> Result<(), CommandError> {
    let stream = open(context, 0)?;
    let (policy, ids) = parse_options(&context.args[3..])?;
    let group = stream.as_ref().and_then(|stream| stream.group(context.args[2]));
    let Some((stream, (group, _))) = stream.zip(group) else { return find_none(context, ids) };
    for_each_id(context, stream, ids, |stream, id| {
        if !stream.remove_pending(group, id) {
            return Outcome::NotFound;
        }
        match policy.delete(stream, id) {
            Outcome::NotFound => Outcome::Deleted,
            outcome => outcome,
        }
    })
}

/// Parses a policy and `IDS count id [id ...]`, in any order.
fn parse_options<'a>(mut args: &'a [&'a [u8]]) -> Result<(Policy, &'a [&'a [u8]]), CommandError> {
    let (mut policy, mut ids) = (None, None);
    loop {
        args = match args {
            [] => return Ok((policy.unwrap_or_default(), ids.ok_or(CommandError::Syntax)?)),
            [word, count, rest @ ..] if is(word, "IDS") => {
                let count = parse_i64(count).and_then(|count| usize::try_from(count).ok()).filter(|&count| count > 0);
                let count = count.ok_or_else(|| CommandError::text("ERR Number of IDs must be a positive integer"))?;
                let Some((given, rest)) = rest.split_at_checked(count) else {
                    return Err(CommandError::text("ERR The `numids` parameter must match the number of arguments"));
                };
                ids = Some(given);
                rest
            }
            [word, rest @ ..] if policy.is_none() => {
                policy = Some(Policy::parse(word).ok_or(CommandError::Syntax)?);
                rest
            }
            _ => return Err(CommandError::Syntax),
        };
    }
}

/// Replies with the outcome for each ID, and saves the stream.
fn for_each_id(
    context: &mut UpdateContext<'_>,
    mut stream: Stream<'_>,
    ids: &[&[u8]],
    delete: impl Fn(&mut Stream<'_>, StreamId) -> Outcome,
) -> Result<(), CommandError> {
    Work::Elements(ids.len().saturating_mul(lookups_per_entry(&stream))).announce(context)?;
    context.array(ids.len());
    for id in ids {
        context.integer(delete(&mut stream, ids::exact(id)?) as i64);
    }
    save(context, 0, stream);
    Ok(())
}

/// The reply if there is no such stream or group. As in Redis, the IDs are not checked then.
fn find_none(context: &mut UpdateContext<'_>, ids: &[&[u8]]) -> Result<(), CommandError> {
    context.array_of(ids.iter(), |context, _| context.integer(Outcome::NotFound as i64))
}

/// An entry is looked up in the stream and in each group.
fn lookups_per_entry(stream: &Stream<'_>) -> usize {
    1 + stream.groups().len()
}
