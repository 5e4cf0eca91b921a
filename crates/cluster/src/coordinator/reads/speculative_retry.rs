//! How long a read waits for a single replica before it asks another one.
//!
//! The reply nearly always comes long before that, so the timer is the only cost. Resetting a timer costs a tenth of
//! creating and cancelling one, so each session keeps its timer.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// A read that waits for one replica asks the next after this fraction of `request_timeout`: so a hung replica costs
/// only that fraction, and one that is merely busy is not replaced.
const DELAY_DIVISOR: u32 = 8;

/// The timer of a client that waits for replicas, for one response at a time.
#[derive(Debug, Default)]
pub struct SpeculativeRetry {
    timer: Option<Pin<Box<Sleep>>>,
    /// When the next request to wait for was started, if that is known.
    started_at: Option<Instant>,
}

impl SpeculativeRetry {
    /// Sets when the next request to wait for was started, so that the clock is not read again.
    pub fn set_start(&mut self, at: Instant) {
        self.started_at = Some(at);
    }

    /// Waits for a response from one replica. `None` if that takes so long that more replicas should be asked.
    pub(in crate::coordinator) async fn wait_or_retry<T>(
        &mut self,
        request_timeout: Duration,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        let mut response = pin!(response);
        let (mut is_set, started_at) = (false, self.started_at.take());
        poll_fn(|context| {
            if let Poll::Ready(response) = response.as_mut().poll(context) {
                return Poll::Ready(Some(response));
            }
            if !std::mem::replace(&mut is_set, true) {
                self.set(started_at.unwrap_or_else(Instant::now) + request_timeout / DELAY_DIVISOR);
            }
            self.poll_timer(context).map(|()| None)
        })
        .await
    }

    fn set(&mut self, ends_at: Instant) {
        match &mut self.timer {
            Some(timer) => timer.as_mut().reset(ends_at),
            None => self.timer = Some(Box::pin(sleep_until(ends_at))),
        }
    }

    fn poll_timer(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.timer.as_mut().map_or(Poll::Pending, |timer| timer.as_mut().poll(context))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(800);

    #[tokio::test(start_paused = true)]
    async fn each_wait_ends_after_its_fraction_of_the_timeout() {
        let mut timer = SpeculativeRetry::default();
        for late in [99, 101, 99, 50, 101, 101, 99] {
            let started_at = Instant::now();
            let reply = timer.wait_or_retry(TIMEOUT, tokio::time::sleep(Duration::from_millis(late))).await;
            assert_eq!(reply.is_some(), late < 100, "{late}");
            assert_eq!(started_at.elapsed(), Duration::from_millis(late.min(100)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_timer_that_expired_between_two_waits_does_not_shorten_the_next() {
        let mut timer = SpeculativeRetry::default();
        assert_eq!(timer.wait_or_retry(TIMEOUT, tokio::time::sleep(Duration::from_millis(1))).await, Some(()));
        tokio::time::sleep(TIMEOUT).await;
        assert_eq!(timer.wait_or_retry(TIMEOUT, tokio::time::sleep(Duration::from_millis(99))).await, Some(()));
    }
}
