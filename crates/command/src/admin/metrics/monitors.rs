//! Clients in MONITOR mode, and the lines that they still have to be sent.
//!
//! No command waits for a monitor. Lines are buffered in its feed until its session takes them. A monitor that does not
//! read is closed when too much is buffered, as Redis closes clients at the limit of their output buffers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{ClientCharge, KillToken};

/// Most bytes that are buffered for one monitor: Redis' limit for subscribers.
const PENDING_BYTES_MAX: usize = 32 << 20;

/// The clients in MONITOR mode.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    /// Number of monitors, which can be read without the lock.
    count: AtomicUsize,
    feeds: Mutex<Vec<Arc<MonitorFeed>>>,
}

/// Lines that one monitor has not been sent yet.
#[derive(Debug)]
pub struct MonitorFeed {
    pending: Mutex<PendingLines>,
    filled: Notify,
    /// Ends the monitor's session.
    kill_token: KillToken,
}

#[derive(Debug)]
struct PendingLines {
    lines: Vec<u8>,
    charge: ClientCharge,
}

impl PendingLines {
    fn push(&mut self, line: &[u8]) {
        self.lines.extend_from_slice(line);
        self.charge.resize(self.lines.len(), 0);
    }

    fn take(&mut self) -> Vec<u8> {
        self.charge.resize(0, 0);
        std::mem::take(&mut self.lines)
    }
}

impl Monitors {
    #[inline]
    pub(crate) fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Adds a monitor. The token ends its session if it does not read, and `charge` counts its lines.
    pub(crate) fn subscribe(&self, kill_token: KillToken, charge: ClientCharge) -> Arc<MonitorFeed> {
        let pending = Mutex::new(PendingLines { lines: Vec::new(), charge });
        let feed = Arc::new(MonitorFeed { pending, filled: Notify::new(), kill_token });
        self.edit_feeds(|feeds| feeds.push(Arc::clone(&feed)));
        feed
    }

    pub(crate) fn unsubscribe(&self, feed: &Arc<MonitorFeed>) {
        self.edit_feeds(|feeds| feeds.retain(|other| !Arc::ptr_eq(other, feed)));
    }

    /// Sends a line to all monitors, and closes those that have fallen too far behind.
    pub(crate) fn publish(&self, line: &[u8]) {
        self.edit_feeds(|feeds| feeds.retain(|feed| feed.push(line)));
    }

    fn edit_feeds(&self, change: impl FnOnce(&mut Vec<Arc<MonitorFeed>>)) {
        let mut feeds = self.feeds.lock();
        change(&mut feeds);
        self.count.store(feeds.len(), Ordering::Relaxed);
    }
}

impl MonitorFeed {
    /// Takes the buffered lines; waits until there are some.
    pub async fn next_lines(&self) -> Vec<u8> {
        loop {
            let lines = self.pending.lock().take();
            if !lines.is_empty() {
                return lines;
            }
            self.filled.notified().await;
        }
    }

    /// Buffers a line. If there is no room, ends the monitor's session and returns false.
    fn push(&self, line: &[u8]) -> bool {
        let mut pending = self.pending.lock();
        if pending.lines.len() + line.len() > PENDING_BYTES_MAX {
            drop(pending.take());
            self.kill_token.kill();
            return false;
        }
        pending.push(line);
        drop(pending);
        self.filled.notify_one();
        true
    }
}

/// Feeds are equal only if they are the same one.
impl PartialEq for MonitorFeed {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for MonitorFeed {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::client::memory::Account;

    fn charge() -> ClientCharge {
        Arc::<Account>::default().charge(crate::Purpose::Output, 0, 0)
    }

    #[tokio::test]
    async fn lines_are_buffered_until_they_are_taken() {
        let monitors = Monitors::default();
        assert!(!monitors.any());
        let feed = monitors.subscribe(KillToken::default(), charge());
        assert!(monitors.any());
        monitors.publish(b"+one\r\n");
        monitors.publish(b"+two\r\n");
        assert_eq!(feed.next_lines().await, b"+one\r\n+two\r\n");
        let (lines, ()) = tokio::join!(feed.next_lines(), async { monitors.publish(b"+three\r\n") });
        assert_eq!(lines, b"+three\r\n");
        monitors.unsubscribe(&feed);
        assert!(!monitors.any());
    }

    #[tokio::test]
    async fn a_monitor_that_does_not_read_is_closed_and_its_lines_are_dropped() {
        let monitors = Monitors::default();
        let (stalled, killed) = (KillToken::default(), KillToken::default());
        let (feed, other) =
            (monitors.subscribe(stalled.clone(), charge()), monitors.subscribe(killed.clone(), charge()));
        let line = vec![b'x'; PENDING_BYTES_MAX / 2];
        for _ in 0..3 {
            monitors.publish(&line);
            assert_eq!(other.next_lines().await.len(), line.len());
        }
        assert!(stalled.is_killed() && !killed.is_killed());
        assert_eq!(feed.pending.lock().lines.capacity(), 0);
        assert!(monitors.any(), "the other one goes on");
    }
}
