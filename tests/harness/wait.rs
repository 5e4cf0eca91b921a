//! Waits for a condition, but never longer than a deadline.

use std::thread;
use std::time::{Duration, Instant};

/// How long a test waits for what normally takes no time: the machine may be slow, and busy with other tests.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);
/// The pauses grow with the wait, since most looks are an INFO, which takes processor time from the other tests.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// The first `Some` that `look` yields, unless there is none within `timeout`.
pub(crate) fn poll_for<T>(timeout: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        let found = look();
        if found.is_some() || began.elapsed() >= timeout {
            return found;
        }
        thread::sleep((began.elapsed() / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
    }
}

/// The first `Some` that `look` yields; `what` is named if there is none within `timeout`.
pub(crate) fn poll<T>(what: &str, timeout: Duration, look: impl FnMut() -> Option<T>) -> T {
    poll_for(timeout, look).unwrap_or_else(|| panic!("after {timeout:?}, still not: {what}"))
}

pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    poll(what, TIMEOUT, || holds().then_some(()));
}
