//! ACL LOG: the latest requests and logins that this node has denied.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;

use crate::codec::{Protocol, reply};
use crate::time::UnixMs;

/// How many entries are kept.
const ENTRIES_MAX: usize = 128;
/// How much of a text is kept. Clients that have not logged in choose some of them.
const TEXT_BYTES_MAX: usize = 1024;
/// Equal denials that follow each other within this time share an entry.
const GROUPING_MS: u64 = 60_000;

/// A request or login that was denied, and its user.
#[derive(PartialEq, Eq)]
struct DeniedRequest {
    reason: &'static str,
    context: &'static str,
    object: Vec<u8>,
    username: Vec<u8>,
}

/// Equal denials that followed each other, as one entry of the log.
struct Entry {
    event: DeniedRequest,
    count: i64,
    last_at: UnixMs,
    client_info: Vec<u8>,
}

/// The entries, newest first.
#[derive(Default)]
pub(super) struct DenialLog(Mutex<VecDeque<Entry>>);

impl DenialLog {
    /// Records that a request was denied because of `object`. `context` is where it stood, and `client_info` the line
    /// of its client in CLIENT LIST.
    pub(super) fn add(
        &self,
        (reason, object): (&'static str, &[u8]),
        context: &'static str,
        (username, client_info): (&[u8], &str),
        now: UnixMs,
    ) {
        let shortened = |text: &[u8]| text[..text.len().min(TEXT_BYTES_MAX)].to_vec();
        let event = DeniedRequest { reason, context, object: shortened(object), username: shortened(username) };
        let client_info = shortened(client_info.as_bytes());
        let mut entries = self.0.lock();
        let equal = entries.iter().position(|entry| entry.event == event && now.0 <= entry.last_at.0 + GROUPING_MS);
        let count = equal.and_then(|position| entries.remove(position)).map_or(1, |entry| entry.count + 1);
        entries.push_front(Entry { event, count, last_at: now, client_info });
        entries.truncate(ENTRIES_MAX);
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Appends the reply with the latest `count` entries.
    pub(super) fn write_reply(&self, count: usize, now: UnixMs, protocol: Protocol, out: &mut Vec<u8>) {
        let entries = self.0.lock();
        reply::array(out, entries.len().min(count));
        for Entry { event, count, last_at, client_info } in entries.iter().take(count) {
            reply::map(out, protocol, 7);
            reply::bulk(out, b"count");
            reply::integer(out, *count);
            for (name, value) in [
                ("reason", event.reason.as_bytes()),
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
        }
    }
}
