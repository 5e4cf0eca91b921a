//! Cheaper ways to wait, for futures that are polled with each request.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::task::{self, BoxedFuture};

/// After so many batches of one request in a row, the next ones wait for no others.
const LONE_BATCHES_MAX: u8 = 8;

/// Makes a future that is polled only after its own waker was used, or after it has moved to another task.
///
/// `select!` polls all its branches whenever one is woken. With this, a quiet branch costs a few instructions each time. It must not
/// be nested, since the inner future would not learn of a move.
pub fn when_woken<'a, T>(future: impl Future<Output = T> + Send + 'a) -> WhenWoken<'a, T> {
    let signal = Arc::new(Signal { is_woken: AtomicBool::new(true), task: Mutex::new(Waker::noop().clone()) });
    WhenWoken {
        future: task::boxed(future),
        waker: Waker::from(Arc::clone(&signal)),
        signal,
        task: Waker::noop().clone(),
    }
}

/// The future of [`when_woken`].
pub struct WhenWoken<'a, T> {
    future: BoxedFuture<'a, T>,
    signal: Arc<Signal>,
    /// It sets the signal.
    waker: Waker,
    /// The same as in the signal, for a comparison without its lock.
    task: Waker,
}

struct Signal {
    is_woken: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.lock().wake_by_ref();
    }
}

impl<T> WhenWoken<'_, T> {
    #[cold]
    fn move_to(&mut self, task: &Waker) {
        self.task.clone_from(task);
        self.signal.task.lock().clone_from(task);
        self.signal.is_woken.store(true, Ordering::Relaxed);
    }
}

impl<T> Future for WhenWoken<'_, T> {
    type Output = T;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let this = self.get_mut();
        if !this.task.will_wake(context.waker()) {
            this.move_to(context.waker());
        }
        if !this.signal.is_woken.load(Ordering::Relaxed) || !this.signal.is_woken.swap(false, Ordering::Acquire) {
            return Poll::Pending;
        }
        this.future.as_mut().poll(&mut Context::from_waker(&this.waker))
    }
}

/// One timer for many waits, which nearly all end before it does. A timer for each would cost more than a short command.
#[derive(Default)]
pub struct SharedTimer(Arc<Ticks>);

#[derive(Default)]
struct Ticks {
    has_come: Notify,
    is_awaited: AtomicBool,
}

/// It ticks when it is dropped, so no wait is left behind by a runtime that stops.
struct NextTick(Arc<Ticks>);

impl Drop for NextTick {
    fn drop(&mut self) {
        self.0.is_awaited.store(false, Ordering::SeqCst);
        self.0.has_come.notify_waiters();
    }
}

impl SharedTimer {
    /// Waits for between half of `limit` and all of it. All callers pass the same limit. The timer runs only while somebody waits.
    pub async fn sleep_up_to(&self, limit: Duration) {
        for _ in 0..2 {
            let tick = self.0.has_come.notified();
            if !self.0.is_awaited.swap(true, Ordering::SeqCst) {
                self.tick_after(limit / 2);
            }
            tick.await;
        }
    }

    #[cold]
    fn tick_after(&self, period: Duration) {
        let tick = NextTick(Arc::clone(&self.0));
        let pause = sleep(period);
        tokio::spawn(task::boxed(async move {
            pause.await;
            drop(tick);
        }));
    }
}

/// Whether a batch should let other tasks run before it leaves. That polls the sockets, which costs a lone client a system call.
///
/// Requests that arrive in the same poll share a batch in any case. So when more clients come, their first such batch shows it.
#[derive(Debug, Default)]
pub struct BatchSizes {
    lone_batches: AtomicU8,
}

impl BatchSizes {
    /// Whether the last batches suggest that further requests would join the next one.
    #[must_use]
    pub fn is_worth_waiting(&self) -> bool {
        self.lone_batches.load(Ordering::Relaxed) < LONE_BATCHES_MAX
    }

    /// Notes a batch of so many requests.
    pub fn note(&self, size: usize) {
        let lone_batches = if size > 1 { 0 } else { self.lone_batches.load(Ordering::Relaxed).saturating_add(1) };
        self.lone_batches.store(lone_batches, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::AtomicUsize;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_future_is_polled_for_its_own_wakeups_and_after_a_move() {
        let polls = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&polls);
        let mut pause = Box::pin(sleep(Duration::from_secs(1)));
        let mut quiet = when_woken(poll_fn(move |context| {
            counted.fetch_add(1, Ordering::Relaxed);
            pause.as_mut().poll(context)
        }));
        let first_task = tokio::spawn(async move {
            for _ in 0..10 {
                tokio::select! {
                    biased;
                    () = &mut quiet => unreachable!("its time has not come"),
                    () = sleep(Duration::from_millis(1)) => {}
                }
            }
            Some(quiet)
        });
        let quiet = first_task.await.unwrap().unwrap();
        assert_eq!(polls.load(Ordering::Relaxed), 1);
        tokio::spawn(quiet).await.unwrap();
        assert_eq!(polls.load(Ordering::Relaxed), 3);
    }

    #[test]
    fn batches_wait_again_as_soon_as_requests_meet() {
        let sizes = BatchSizes::default();
        let waits_after = |size| {
            sizes.note(size);
            sizes.is_worth_waiting()
        };
        assert_eq!((0..1000).filter(|_| waits_after(1)).count(), usize::from(LONE_BATCHES_MAX) - 1);
        assert!(waits_after(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_shared_timer_waits_for_at_least_half_of_the_limit() {
        let timer = SharedTimer::default();
        let wait_after = async |millis| {
            sleep(Duration::from_millis(millis)).await;
            let began = Instant::now();
            timer.sleep_up_to(Duration::from_millis(20)).await;
            began.elapsed().as_millis()
        };
        assert_eq!(tokio::join!(wait_after(0), wait_after(9), wait_after(15), wait_after(100)), (20, 11, 15, 20));
    }
}
