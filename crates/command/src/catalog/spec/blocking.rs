//! How a command waits. Its handler never does: it replies nil, and is called again when its key has something.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::value::stream::StreamId;
use ringkv_base::value::{Kind, List, SortedSet, Stream, ValueRef};

use crate::errors::CommandError;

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
}

impl Awaited {
    /// How many elements `value` has for those who wait. As in Redis, a value of another kind ends only the wait of a consumer,
    /// whose group is gone then. There is no end to the errors that it has for consumers.
    pub(crate) fn elements_in(&self, value: Option<ValueRef<'_>>) -> usize {
        match self {
            Self::List => List::open(value).map_or(0, |list| list.len()),
            Self::SortedSet => SortedSet::open(value).map_or(0, |set| set.len()),
            Self::EntryAbove(id) => Stream::open(value).map_or(0, |stream| stream.after(*id).len()),
            Self::EntryForGroup(name) => {
                let undelivered = |stream: Stream<'_>| Some(stream.after(stream.group(name)?.1.last_delivered).len());
                Stream::open(value).ok().and_then(undelivered).unwrap_or(usize::MAX)
            }
        }
    }

    /// The kind of value from which it pops, if it does.
    pub(crate) fn popped_kind(&self) -> Option<Kind> {
        match self {
            Self::List => Some(Kind::List),
            Self::SortedSet => Some(Kind::SortedSet),
            Self::EntryAbove(_) | Self::EntryForGroup(_) => None,
        }
    }

    /// The consumer group for which it reads, if it does.
    pub(crate) fn group(&self) -> Option<&Bytes> {
        if let Self::EntryForGroup(group) = self { Some(group) } else { None }
    }

    /// Whether a client takes what it has waited for, so that others who wait for the same may find nothing.
    pub(crate) fn is_taken(&self) -> bool {
        !matches!(self, Self::EntryAbove(_))
    }
}
