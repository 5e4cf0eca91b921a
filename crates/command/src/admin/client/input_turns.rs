//! When more of a long request is read. Its length is not known before its end, so its memory cannot be reserved at once.
//!
//! Such requests share half of the working memory. Beyond that one at a time has the *turn*, and the others wait in their sockets.
//! So they never all wait for each other with a part of their bytes.

use parking_lot::Mutex;
use ringkv_base::memory::working::{PATIENCE, POLL_INTERVAL, STALL_TIME, WorkingMemory};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

#[derive(Debug, Default)]
pub struct InputTurns {
    /// The id of the client that has the turn, and when it last sent something. One that stalls loses it.
    holder: Mutex<Option<(u64, Instant)>>,
    queue: tokio::sync::Mutex<()>,
    ended: Notify,
}

impl InputTurns {
    /// Waits until more may be read of this client. False if there is no room for more.
    pub async fn wait(&self, client: u64, memory: &WorkingMemory) -> bool {
        let is_crowded = || memory.buffered_bytes() > memory.room().capacity / 2;
        let has_turn = self.holder.lock().is_some_and(|(holder, _)| holder == client);
        if !has_turn && is_crowded() {
            let _first = self.queue.lock().await;
            while is_crowded() && !self.take(client) {
                _ = timeout(POLL_INTERVAL, self.ended.notified()).await;
            }
        }
        let began = Instant::now();
        loop {
            if let Some((_, sent_at)) = self.holder.lock().as_mut().filter(|(holder, _)| *holder == client) {
                *sent_at = Instant::now();
            }
            let room = memory.room();
            let fits = memory.taken(room) <= room.capacity;
            if fits || began.elapsed() >= PATIENCE {
                return fits || memory.buffered_bytes() <= room.capacity / 2;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn take(&self, client: u64) -> bool {
        let mut holder = self.holder.lock();
        let is_free = holder.is_none_or(|(_, sent_at)| sent_at.elapsed() >= STALL_TIME);
        if is_free {
            *holder = Some((client, Instant::now()));
        }
        is_free
    }

    /// Ends the turn of this client, if it has it.
    pub fn end(&self, client: u64) {
        if self.holder.lock().take_if(|(holder, _)| *holder == client).is_some() {
            self.ended.notify_one();
        }
    }
}
