//! How a command waits. Its handler never does: it replies nil, and is called again when its key has something.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::time::UnixMs;
use ringkv_base::value::stream::StreamId;
use ringkv_base::value::{Kind, List, SortedSet, Stream, ValueRef};

use crate::errors::CommandError;

/// So many claimable entries are counted. The consumers for any further ones are woken in a later wave.
const CLAIMABLE_COUNTED_MAX: usize = 1024;

/// What has to be known of a command in order to wait for it. It waits for the keys of its first
/// [`KeySpec`](super::KeySpec).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Blocking {
    /// For how long it waits; `None` is for ever.
    pub(crate) timeout: FromArguments<Result<Option<Duration>, CommandError>>,
    /// What it waits for, if it names one key.
    pub(crate) awaited: FromArguments<Result<Awaited, CommandError>>,
    /// How many elements it takes at most, if it names one key.
    pub(crate) takes: FromArguments<usize>,
    /// How to put back what it has taken for a client that has left, unless that is not lost without the client.
    pub(crate) put_back: Option<FromArguments<PutBack>>,
}

/// A function of a command's arguments, its name first.
pub(crate) type FromArguments<T> = fn(&[&[u8]]) -> T;

/// The command that puts elements back. The key follows its name, and the elements follow its options, last first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PutBack {
    pub(crate) name: &'static str,
    pub(crate) options: &'static [&'static str],
}

/// What a key has to hold for a client's wait to end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Awaited {
    /// A list.
    List,
    /// A sorted set.
    SortedSet,
    /// A stream with an entry above this ID.
    EntryAbove(StreamId),
    /// A stream with an entry that this group has not been given.
    EntryForGroup(Bytes),
    /// A stream with such an entry, or with one that has been pending in the group for so long.
    EntryToClaim { group: Bytes, min_idle_ms: u64 },
}

/// The pending entries that a waiting consumer can claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Claimable {
    pub(crate) count: usize,
    /// No entry can be claimed before this time, unless it is released.
    pub(crate) from: UnixMs,
}

impl Awaited {
    /// How many elements `value` has for those who wait. As in Redis, a value of another kind ends only the wait of a consumer,
    /// whose group is gone then. There is no end to the errors that it has for consumers.
    pub(crate) fn elements_in(&self, value: Option<ValueRef<'_>>) -> usize {
        match self {
            Self::List => List::open(value).map_or(0, |list| list.len()),
            Self::SortedSet => SortedSet::open(value).map_or(0, |set| set.len()),
            Self::EntryAbove(id) => Stream::open(value).map_or(0, |stream| stream.after(*id).len()),
            Self::EntryForGroup(name) | Self::EntryToClaim { group: name, .. } => {
                let undelivered = |stream: Stream<'_>| Some(stream.after(stream.group(name)?.1.last_delivered).len());
                Stream::open(value).ok().and_then(undelivered).unwrap_or(usize::MAX)
            }
        }
    }

    /// What `value` has for a consumer that claims, beside [`Self::elements_in`]. `None` for all others who wait.
    /// To find that takes a pass over the pending entries, which is spared before the time `from` of an earlier answer.
    pub(crate) fn claimable_in(&self, value: Option<ValueRef<'_>>, now: UnixMs, from: UnixMs) -> Option<Claimable> {
        let &Self::EntryToClaim { ref group, min_idle_ms } = self else { return None };
        let stream = Stream::open(value).ok()?;
        let (group, _) = stream.group(group)?;
        if now < from && !stream.has_released(group) {
            return Some(Claimable { count: 0, from });
        }
        let count = stream.claimable(group, min_idle_ms, now).take(CLAIMABLE_COUNTED_MAX).count();
        let from = if count > 0 { now } else { stream.next_claimable_at(group, min_idle_ms, now) };
        Some(Claimable { count, from })
    }

    /// The kind of value from which it pops, if it does.
    pub(crate) fn popped_kind(&self) -> Option<Kind> {
        match self {
            Self::List => Some(Kind::List),
            Self::SortedSet => Some(Kind::SortedSet),
            Self::EntryAbove(_) | Self::EntryForGroup(_) | Self::EntryToClaim { .. } => None,
        }
    }

    /// The consumer group for which it reads, if it does.
    pub(crate) fn group(&self) -> Option<&Bytes> {
        if let Self::EntryForGroup(group) | Self::EntryToClaim { group, .. } = self { Some(group) } else { None }
    }

    /// Whether a client takes what it has waited for, so that others who wait for the same may find nothing.
    pub(crate) fn is_taken(&self) -> bool {
        !matches!(self, Self::EntryAbove(_))
    }
}
