//! Tasks, and threads for work that blocks. A node starts and blocks such threads only here, so that a simulation can
//! decide when they run.
//!
//! The compiler generates tokio's code for a task again for each type of future or closure that is spawned, which slows the build.
//! Boxed work shares that code, for one more allocation per task. Small tasks that a common request spawns are not boxed.

mod lockstep;

use std::any::Any;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::lanes::{Lane, Owner, Permit};
use super::phases::{self, Phase};

pub use lockstep::run_threads_in_lockstep;

/// A future of any type.
pub type BoxedFuture<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Moves a future to the heap and erases its type.
pub fn boxed<'a, T>(work: impl Future<Output = T> + Send + 'a) -> BoxedFuture<'a, T> {
    Box::pin(work)
}

/// Runs these futures side by side within the present task, and returns their results in order.
pub async fn join_all<T>(futures: Vec<BoxedFuture<'_, T>>) -> Vec<T> {
    let mut running: Vec<_> = futures.into_iter().map(|future| (future, None)).collect();
    std::future::poll_fn(|context| {
        for (future, result) in running.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                *result = Some(output);
            }
        }
        if running.iter().all(|(_, result)| result.is_some()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(|(_, result)| result).collect()
}

/// Runs `work` on a thread that may block, as [`tokio::task::spawn_blocking`] does.
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    match lockstep::is_on() {
        true => tokio::spawn(boxed(lockstep::run(work))),
        false => tokio::task::spawn_blocking(work),
    }
}

/// Does slow `work` on a thread that serves no clients. Work that may take much memory or time is a job (`memory/job.rs`) instead.
pub async fn off_thread<T: Send + 'static>(lane: Lane, work: impl FnOnce() -> T + Send + 'static) -> T {
    in_lane(lane, Owner::current(), |_permit| work()).await
}

/// The same for work that keeps its permit itself. In a simulation it has none.
pub async fn in_lane<T: Send + 'static>(
    lane: Lane,
    owner: Owner,
    work: impl FnOnce(Option<Permit>) -> T + Send + 'static,
) -> T {
    phases::spent(Phase::Work);
    // The simulations in one process must not wait for each other.
    let permit = if lockstep::is_on() { None } else { Some(Permit::acquire(lane, owner).await) };
    phases::spent(Phase::Throttle);
    // The type of the result is erased, so that all callers share the code of one task.
    let ended = spawn_blocking(move || Box::new(work(permit)) as Box<dyn Any + Send>).await;
    phases::spent(Phase::Work);
    match ended {
        Ok(result) => *result.downcast().unwrap_or_else(|_| unreachable!("the work returns this type")),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is stopping, and drops this task next.
        Err(_) => std::future::pending().await,
    }
}

/// Blocks a thread of `spawn_blocking` until `future` ends. Unlike with tokio's function, the future may call it again.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let wakeup =
        Arc::new(Wakeup { is_due: AtomicBool::new(false), thread: thread::current(), driver: lockstep::driver() });
    let waker = Waker::from(Arc::clone(&wakeup));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        wakeup.wait();
    }
}

/// Wakes one call of [`block_on`].
struct Wakeup {
    is_due: AtomicBool,
    thread: Thread,
    /// In a simulation, this wakes the task that gives the thread its turns.
    driver: Option<Arc<Notify>>,
}

impl Wakeup {
    fn wait(&self) {
        while !self.is_due.swap(false, Ordering::Acquire) {
            match self.driver {
                Some(_) => lockstep::wait_for_next_turn(),
                None => thread::park(),
            }
        }
    }
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        match &self.driver {
            Some(driver) => driver.notify_one(),
            None => self.thread.unpark(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    /// The outer timer fires while the inner call blocks the thread.
    async fn sleep_in_nested_calls() {
        let inner = async { block_on(sleep(Duration::from_millis(20))) };
        off_thread(Lane::Reads, || block_on(async { tokio::join!(sleep(Duration::from_millis(5)), inner) })).await;
    }

    #[tokio::test]
    async fn a_nested_call_does_not_take_the_wakeup_of_the_outer_one() {
        tokio::time::timeout(Duration::from_secs(30), sleep_in_nested_calls()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn paused_time_passes_while_a_thread_in_lockstep_waits() {
        run_threads_in_lockstep();
        let began = Instant::now();
        sleep_in_nested_calls().await;
        assert_eq!(began.elapsed(), Duration::from_millis(20));
    }

    #[tokio::test(start_paused = true)]
    async fn a_thread_in_lockstep_ends_with_its_task() {
        run_threads_in_lockstep();
        let (held, mut released) = tokio::sync::oneshot::channel::<()>();
        let task = spawn_blocking(move || {
            block_on(std::future::pending::<()>());
            drop(held);
        });
        sleep(Duration::from_secs(1)).await;
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        assert_eq!(released.try_recv(), Err(tokio::sync::oneshot::error::TryRecvError::Closed));
    }
}
