//! Keeps the clients of a thread from making its peers wait.
//!
//! A runtime serves all ready tasks in order. Behind a thousand clients with long batches, a peer would wait for seconds and take this
//! node for dead. So once such batches have kept the thread busy for a while, clients queue here. They then run one at a time, and the
//! sockets are polled after each slice of time. Peers and health checks never queue.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::codec::Request;
use ringkv_peer::HELLO_COMMAND;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Shorter batches are not counted: one of each client that a node allows takes a fraction of the timeout.
const LONG_BATCH: Duration = Duration::from_micros(25);
/// How much time long batches get before clients begin to queue, unless the thread runs out of work in between.
const BUSY_MAX: Duration = Duration::from_millis(40);
/// How much they then get between two polls of the sockets.
const SLICE: Duration = Duration::from_millis(2);
/// The longest turn of a peer.
const PEER_TURN_MAX: Duration = Duration::from_millis(20);
/// What a health check or a new link begins with.
const URGENT_COMMANDS: [&str; 6] = ["PING", "READY", "INFO", "AUTH", "HELLO", HELLO_COMMAND];

thread_local! {
    /// The time of long batches since the thread was idle or a slice has ended.
    static USED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static MUST_QUEUE: Cell<bool> = const { Cell::new(false) };
    /// A fair lock. Each client in the queue has a reference to it.
    static QUEUE: Arc<Mutex<()>> = Arc::default();
}

/// Counts a batch of a client that has had the thread for so long.
#[inline]
pub(super) fn count_batch(elapsed: Duration) {
    if elapsed >= LONG_BATCH {
        USED.set(USED.get() + elapsed);
        MUST_QUEUE.set(MUST_QUEUE.get() || USED.get() >= BUSY_MAX);
    }
}

/// Notes that the thread has no task that is ready, so no peer waits for it.
pub(crate) fn note_idle() {
    USED.set(Duration::ZERO);
}

/// Whether a client has to call [`wait`] before its next batch.
#[inline]
pub(super) fn must_queue() -> bool {
    MUST_QUEUE.get()
}

/// Whether a request that has arrived alone is served at once all the same.
pub(super) fn is_urgent(request: &Request<'_>) -> bool {
    URGENT_COMMANDS.iter().any(|name| request.arg(0).eq_ignore_ascii_case(name.as_bytes()))
}

/// Waits for the turn of a client.
pub(super) async fn wait() {
    let turn = QUEUE.with(Arc::clone).lock_owned().await;
    if USED.get() >= SLICE {
        tokio::task::yield_now().await;
        USED.set(Duration::ZERO);
    }
    drop(turn);
    MUST_QUEUE.set(QUEUE.with(Arc::strong_count) > 1);
}

/// The turn of a session that has more input. A peer speaks for all clients of its node, so it would fall behind with the turn of one client.
#[derive(Default)]
pub(super) struct Turn {
    ends_at: Option<Instant>,
}

impl Turn {
    /// Lets the other tasks run, unless the turn goes on. That of a peer lasts half as long as it has waited for them.
    pub(super) async fn give_way(&mut self, is_peer: bool) {
        let began = is_peer.then(Instant::now);
        if !is_peer || began >= self.ends_at {
            tokio::task::yield_now().await;
            self.ends_at = began.map(|began| Instant::now() + PEER_TURN_MAX.min(began.elapsed() / 2));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn clients_do_not_queue_while_their_thread_keeps_up() {
        for _ in 0..10 {
            count_batch(BUSY_MAX / 2);
            note_idle();
        }
        assert!(!must_queue());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_peer_gets_a_longer_turn_after_a_long_wait() {
        let goes_on = |turn: &mut Turn, is_peer| {
            std::pin::pin!(turn.give_way(is_peer)).poll(&mut Context::from_waker(Waker::noop())).is_ready()
        };
        for is_peer in [false, true] {
            let mut turn = Turn::default();
            tokio::join!(turn.give_way(is_peer), tokio::time::advance(Duration::from_secs(1)));
            assert_eq!(goes_on(&mut turn, is_peer), is_peer);
            tokio::time::advance(PEER_TURN_MAX).await;
            assert!(!goes_on(&mut turn, is_peer));
        }
    }

    #[tokio::test]
    async fn another_task_runs_between_the_long_batches_of_many_clients() {
        const CLIENTS: usize = 200;
        count_batch(BUSY_MAX);
        let served = Arc::new(parking_lot::Mutex::new(Vec::new()));
        for client in 0..CLIENTS {
            let served = Arc::clone(&served);
            tokio::spawn(async move {
                if must_queue() {
                    wait().await;
                }
                served.lock().push(client);
                count_batch(SLICE);
            });
        }
        let mut seen = 0;
        while seen < CLIENTS {
            tokio::task::yield_now().await;
            let count = served.lock().len();
            assert!(count - seen <= 2, "{} clients were served in a row", count - seen);
            seen = count;
        }
        assert!(served.lock().is_sorted());
        wait().await;
        assert!(!must_queue());
    }
}
