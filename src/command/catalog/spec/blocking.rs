//! How a command waits. Its handler never does: it replies nil, and is called again when its key has something.

use std::time::Duration;

use bytes::Bytes;

use crate::command::errors::CommandError;
use crate::value::stream::StreamId;
use crate::value::{Kind, Stream, ValueRef};

/// What has to be known of a command in order to wait for it. It waits for the keys of its first
/// [`KeySpec`](super::KeySpec).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Blocking {
    /// For how long it waits; `None` is for ever.
    pub(crate) timeout: FromArguments<Result<Option<Duration>, CommandError>>,
    /// What it waits for, if it names one key.
    pub(crate) awaited: FromArguments<Result<Awaited, CommandError>>,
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
    /// Whether the wait ends if the key holds `value`. As in Redis, a value of another kind ends only the wait of a
    /// consumer, whose group is gone then.
    pub(crate) fn is_met_by(&self, value: Option<ValueRef<'_>>) -> bool {
        let has_entry_above = |stream: &Stream<'_>, id| stream.last().is_some_and(|entry| entry.id > id);
        match self {
            Self::List => value.is_some_and(|value| value.kind() == Kind::List),
            Self::SortedSet => value.is_some_and(|value| value.kind() == Kind::SortedSet),
            Self::EntryAbove(id) => Stream::open(value).is_ok_and(|stream| has_entry_above(&stream, *id)),
            Self::EntryForGroup(name) => Stream::open(value).ok().is_none_or(|stream| {
                stream.group(name).is_none_or(|(_, progress)| has_entry_above(&stream, progress.last_delivered))
            }),
        }
    }

    /// Whether a client takes what it has waited for, so that others who wait for the same may find nothing.
    pub(crate) fn is_taken(&self) -> bool {
        !matches!(self, Self::EntryAbove(_))
    }
}
