//! Commands that ask other nodes, and that no other command may overtake. Several of one name in a row are served together.

use bytes::Bytes;
use ringkv_base::codec::Request;
use ringkv_base::pubsub::SubscriptionKind;
use ringkv_search::Verb;
use tokio::time::Instant;

/// What is left to do for one of them. `command/request/joined.rs` does it.
#[derive(Debug)]
pub(crate) enum JoinedCommand {
    /// WATCH, with its keys.
    Watch(Vec<Bytes>),
    /// PUBSUB NUMSUB or SHARDNUMSUB, with its channels.
    CountSubscribers(SubscriptionKind, Vec<Bytes>),
    /// OBJECT IDLETIME, with its key.
    IdleTime(Bytes),
    /// A subscription or its end is confirmed when other nodes know of it, and not before this time.
    Confirm(Option<Instant>),
    /// FT.SEARCH or FT.AGGREGATE.
    Search(Box<SearchRequest>),
}

/// The words of a search behind the name of its command.
#[derive(Debug)]
pub(crate) struct SearchRequest {
    pub(crate) verb: Verb,
    pub(crate) words: Vec<Bytes>,
}

/// The last commands of a batch.
#[derive(Debug, Default)]
pub(crate) struct Joined {
    pub(crate) name: Bytes,
    pub(crate) commands: Vec<JoinedCommand>,
    /// How many arguments they have.
    pub(crate) arguments: usize,
}

impl Joined {
    /// Whether a request is one more of these commands.
    pub(crate) fn is_continued_by(&self, request: &Request<'_>) -> bool {
        let is_idle_time = || request.len() > 1 && request.arg(1).eq_ignore_ascii_case(b"IDLETIME");
        self.name.eq_ignore_ascii_case(request.arg(0))
            && (!matches!(self.commands.first(), Some(JoinedCommand::IdleTime(_))) || is_idle_time())
    }
}
