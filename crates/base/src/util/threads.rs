//! The threads over which a node spreads the work that belongs to no session: its links, and the rounds of its updates.
//!
//! They are the threads that serve sessions while one is not enough. Until then there are none, and all work stays where it is begun.

use std::any::Any;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::task::{self, BoxedFuture};
use super::wakeups::when_woken;

/// A thread with a runtime of its own.
#[derive(Clone, Debug)]
pub struct Thread {
    /// Its number within the node.
    pub number: usize,
    /// Its runtime.
    pub runtime: Handle,
    /// The thread runs for as long as this is held.
    pub life: Arc<dyn Any + Send + Sync>,
}

/// The threads that are in use.
#[derive(Debug, Default)]
pub struct Threads {
    in_use: watch::Sender<Vec<Thread>>,
    /// So that a node with one thread takes no lock.
    has_any: AtomicBool,
    /// How many tasks [`Self::follow`] has begun.
    followers: AtomicUsize,
}

impl Threads {
    /// Spreads the work over these threads from now on.
    pub fn set(&self, threads: Vec<Thread>) {
        self.has_any.store(!threads.is_empty(), Ordering::Relaxed);
        self.in_use.send_if_modified(|in_use| {
            let differs = !in_use.iter().map(|thread| thread.number).eq(threads.iter().map(|thread| thread.number));
            *in_use = threads;
            differs
        });
    }

    /// Whether work is spread over several threads at present.
    #[inline]
    pub fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    /// Calls `spawn`, whose tasks go to any one of the threads.
    #[inline]
    pub fn on_any(&self, spawn: impl FnOnce()) {
        let runtime = if self.has_any() { self.any() } else { None };
        let _entered = runtime.as_ref().map(Handle::enter);
        spawn();
    }

    #[cold]
    fn any(&self) -> Option<Handle> {
        fastrand::choice(self.in_use.borrow().iter()).map(|thread| thread.runtime.clone())
    }

    /// Runs lasting `work` on one of the threads, and moves it whenever they change. Further such work takes the next thread.
    /// The timers that it has begun stay with their runtimes, so each thread that it has used is kept until it ends.
    pub async fn follow(self: Arc<Self>, mut work: BoxedFuture<'static>) {
        let (turn, mut changes) = (self.followers.fetch_add(1, Ordering::Relaxed), self.in_use.subscribe());
        let mut used: Vec<Thread> = Vec::new();
        loop {
            // The first thread has the most other work, so it comes last.
            let thread = changes.borrow_and_update().iter().rev().cycle().nth(turn).cloned();
            let runtime = thread.as_ref().map_or_else(Handle::current, |thread| thread.runtime.clone());
            used.extend(thread.filter(|thread| used.iter().all(|known| known.number != thread.number)));
            let mut next_change = changes.clone();
            let task = runtime.spawn(task::boxed(async move {
                tokio::select! {
                    biased;
                    () = &mut work => None,
                    Ok(()) = when_woken(next_change.changed()) => Some(work),
                }
            }));
            match AbortOnDropHandle::new(task).await {
                Ok(Some(rest)) => work = rest,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Ok(None) | Err(_) => return,
            }
        }
    }
}

/// Registers a socket with the runtime of this thread. If that fails, the runtime of the previous thread keeps watching it, which
/// costs a wake of this thread each time.
#[cold]
pub fn watch_here(socket: &mut TcpStream) {
    match socket.as_fd().try_clone_to_owned().and_then(|descriptor| TcpStream::from_std(descriptor.into())) {
        Ok(here) => *socket = here,
        Err(error) => tracing::debug!(%error, "a connection stays with the runtime that it comes from"),
    }
}

#[cfg(test)]
mod tests {
    use std::thread::{self, ThreadId};

    use tokio::sync::{mpsc, oneshot};

    use super::*;

    async fn start(number: usize) -> (Thread, ThreadId) {
        let (started, runtime) = oneshot::channel();
        let (life, end) = oneshot::channel::<()>();
        let thread = thread::spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            started.send(runtime.handle().clone()).unwrap();
            runtime.block_on(end).unwrap_err();
        });
        (Thread { number, runtime: runtime.await.unwrap(), life: Arc::new(life) }, thread.thread().id())
    }

    #[tokio::test]
    async fn work_goes_to_the_threads_in_use_and_comes_back() {
        let (threads, (other, other_id)) = (Arc::new(Threads::default()), start(1).await);
        let (ask, mut questions) = mpsc::channel::<oneshot::Sender<ThreadId>>(1);
        let follower = tokio::spawn(Arc::clone(&threads).follow(task::boxed(async move {
            while let Some(answer) = questions.recv().await {
                answer.send(thread::current().id()).unwrap();
            }
        })));
        for (in_use, expected) in
            [(vec![], thread::current().id()), (vec![other], other_id), (vec![], thread::current().id())]
        {
            threads.set(in_use);
            let mut spawned = None;
            threads.on_any(|| spawned = Some(tokio::spawn(async { thread::current().id() })));
            assert_eq!(spawned.unwrap().await.unwrap(), expected);
            // It sees the change only when it has no question left, or when its runtime makes it yield.
            let mut questions_left = 10_000;
            loop {
                let (answer, answered) = oneshot::channel();
                ask.send(answer).await.unwrap();
                if answered.await.unwrap() == expected {
                    break;
                }
                questions_left -= 1;
                assert!(questions_left > 0, "the work has not moved");
            }
        }
        drop(ask);
        follower.await.unwrap();
    }
}
