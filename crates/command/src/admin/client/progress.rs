//! What a connection waits for at present, as other connections can see it: a request that runs, or a client that does not read.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::activity::text::{KEPT_BYTES_MAX, kept};
use ringkv_base::database::name_of;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use tokio::time::Instant;

use crate::catalog::spec::CommandId;

#[derive(Debug, Default)]
pub struct Progress {
    is_running: AtomicBool,
    /// Since when it has had requests whose names have become keys, or 0. The rules for hash tags do not change meanwhile.
    uses_keys_since: AtomicU64,
    request: Mutex<RunningRequest>,
    unread_since: Mutex<Option<Instant>>,
}

/// The key is copied, since a handle would keep the buffer of all requests.
#[derive(Debug)]
struct RunningRequest {
    start: Option<(Instant, CommandId)>,
    key: [u8; KEPT_BYTES_MAX],
    key_len: Option<usize>,
}

impl Default for RunningRequest {
    fn default() -> Self {
        Self { start: None, key: [0; KEPT_BYTES_MAX], key_len: None }
    }
}

impl Progress {
    /// Shows a request that has to wait, until [`Self::end_request`].
    #[inline]
    pub fn begin_request(&self, began: Instant, (command, key): (CommandId, Option<&[u8]>)) {
        let (mut request, key) = (self.request.lock(), key.map(kept));
        request.start = Some((began, command));
        request.key_len = key.map(<[u8]>::len);
        if let Some(key) = key {
            request.key[..key.len()].copy_from_slice(key);
        }
        self.is_running.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub fn end_request(&self) {
        self.is_running.store(false, Ordering::Relaxed);
    }

    #[inline]
    pub fn begin_using_keys(&self, now: UnixMs) {
        self.uses_keys_since.store(now.0, Ordering::Relaxed);
    }

    #[inline]
    pub fn end_using_keys(&self) {
        self.uses_keys_since.store(0, Ordering::Release);
    }

    pub(crate) fn uses_keys_since(&self) -> Option<UnixMs> {
        Some(self.uses_keys_since.load(Ordering::SeqCst)).filter(|&since| since > 0).map(UnixMs)
    }

    /// For how long a request has been running, with its command and its key.
    pub(crate) fn request(&self, time_min: Duration) -> Option<(Duration, CommandId, Option<Vec<u8>>)> {
        let request = self.is_running.load(Ordering::Relaxed).then(|| self.request.lock())?;
        let (began, command) = request.start.filter(|(began, _)| began.elapsed() >= time_min)?;
        Some((began.elapsed(), command, request.key_len.map(|len| request.key[..len].to_vec())))
    }

    /// The slot of the last key that it has waited for, as far as the beginning of that tells.
    pub fn last_slot(&self, rules: &HashTags) -> Option<Slot> {
        let request = self.request.lock();
        Some(rules.slot_of(name_of(&request.key[..request.key_len?])))
    }

    /// Notes whether the client has taken some of the output that waits.
    pub fn note_write(&self, is_taken: bool) {
        let mut since = self.unread_since.lock();
        *since = (!is_taken).then(|| since.unwrap_or_else(Instant::now));
    }

    /// For how long it has taken nothing.
    pub(crate) fn unread_time(&self) -> Duration {
        self.unread_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }
}
