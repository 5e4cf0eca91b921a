//! ACL LOG: the latest requests and logins that this node has denied.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::time::UnixMs;

/// How many entries are kept.
const ENTRIES_MAX: usize = 128;
/// How much of a text is kept. Clients that have not logged in choose some of them.
const TEXT_BYTES_MAX: usize = 1024;
/// Equal denials that follow each other within this time share an entry.
const GROUPING_MS: u64 = 60_000;

/// A request or login that was denied, and its user.
#[derive(PartialEq, Eq)]
struct DeniedRequest {
    reason: DenialReason,
    context: &'static str,
    object: Vec<u8>,
    username: Vec<u8>,
}

/// Equal denials that followed each other, as one entry of the log.
struct Entry {
    event: DeniedRequest,
    /// Counts the entries of this process, from 0.
    id: u64,
    count: i64,
    first_at: UnixMs,
    last_at: UnixMs,
    client_info: Vec<u8>,
}

/// The latest denials, and the numbers of all.
#[derive(Default)]
pub(super) struct DenialLog {
    /// Newest first.
    entries: Mutex<VecDeque<Entry>>,
    next_id: AtomicU64,
    /// By [`DenialReason`].
    totals: [AtomicU64; DenialReason::ALL.len()],
}

/// What was not allowed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DenialReason {
    Auth,
    Command,
    Key,
    Channel,
}

impl DenialReason {
    const ALL: [Self; 4] = [Self::Auth, Self::Command, Self::Key, Self::Channel];

    /// Its name in ACL LOG, and its field in INFO.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Auth => ("auth", "acl_access_denied_auth"),
            Self::Command => ("command", "acl_access_denied_cmd"),
            Self::Key => ("key", "acl_access_denied_key"),
            Self::Channel => ("channel", "acl_access_denied_channel"),
        }
    }
}

impl DenialLog {
    /// Records that a request was denied because of `object`. `context` is where it stood, and `client_info` the line
    /// of its client in CLIENT LIST.
    pub(super) fn add(
        &self,
        (reason, object): (DenialReason, &[u8]),
        context: &'static str,
        (username, client_info): (&[u8], &str),
        now: UnixMs,
    ) {
        let shortened = |text: &[u8]| text[..text.len().min(TEXT_BYTES_MAX)].to_vec();
        let event = DeniedRequest { reason, context, object: shortened(object), username: shortened(username) };
        let client_info = shortened(client_info.as_bytes());
        let mut entries = self.entries.lock();
        let equal = entries.iter().position(|entry| entry.event == event && now.0 <= entry.last_at.0 + GROUPING_MS);
        let (id, count, first_at) = match equal.and_then(|position| entries.remove(position)) {
            Some(entry) => (entry.id, entry.count + 1, entry.first_at),
            None => (self.next_id.fetch_add(1, Ordering::Relaxed), 1, now),
        };
        self.totals[reason as usize].fetch_add(1, Ordering::Relaxed);
        entries.push_front(Entry { event, id, count, first_at, last_at: now, client_info });
        entries.truncate(ENTRIES_MAX);
    }

    /// The number of all denials for each reason, with its field in INFO.
    pub(super) fn totals(&self) -> impl Iterator<Item = (&'static str, &AtomicU64)> {
        DenialReason::ALL.into_iter().map(|reason| (reason.names().1, &self.totals[reason as usize]))
    }

    pub(super) fn clear(&self) {
        self.entries.lock().clear();
    }

    /// Appends the reply with the latest `count` entries.
    pub(super) fn write_reply(&self, count: usize, now: UnixMs, protocol: Protocol, out: &mut Vec<u8>) {
        let entries = self.entries.lock();
        reply::array(out, entries.len().min(count));
        for Entry { event, id, count, first_at, last_at, client_info } in entries.iter().take(count) {
            reply::map(out, protocol, 10);
            reply::bulk(out, b"count");
            reply::integer(out, *count);
            for (name, value) in [
                ("reason", event.reason.names().0.as_bytes()),
                ("context", event.context.as_bytes()),
                ("object", &event.object),
                ("username", &event.username),
            ] {
                reply::bulk(out, name.as_bytes());
                reply::bulk(out, value);
            }
            reply::bulk(out, b"age-seconds");
            reply::double(out, protocol, Duration::from_millis(now.0.saturating_sub(last_at.0)).as_secs_f64());
            reply::bulk(out, b"client-info");
            reply::bulk(out, client_info);
            for (name, number) in
                [("entry-id", *id), ("timestamp-created", first_at.0), ("timestamp-last-updated", last_at.0)]
            {
                reply::bulk(out, name.as_bytes());
                reply::count(out, number);
            }
        }
    }
}
