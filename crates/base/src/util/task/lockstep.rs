//! Threads that take turns with the tasks of a simulation, so that a seed gives the same history each time.
//!
//! A slow script needs a stack of its own, because it may wait for other nodes in the middle of its run. Here such a thread
//! has a *driver*: a task that lets it run, and blocks the runtime until the thread waits or ends. So only one of them runs
//! at any moment, in the order in which the runtime polls its tasks.

use std::cell::{Cell, OnceCell};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};

use crate::mutation;

thread_local! {
    static IS_ON: Cell<bool> = const { Cell::new(false) };
    /// Set on a thread that has a driver.
    static TURNS: OnceCell<Turns> = const { OnceCell::new() };
}

/// How a thread talks to its driver.
struct Turns {
    begun: Receiver<()>,
    ended: SyncSender<()>,
    driver: Arc<Notify>,
}

/// From now on, the blocking work that tasks on this thread start takes turns with these tasks.
pub fn run_threads_in_lockstep() {
    IS_ON.set(true);
}

pub(super) fn is_on() -> bool {
    IS_ON.get()
}

/// What wakes the driver of this thread, if it has one.
pub(super) fn driver() -> Option<Arc<Notify>> {
    TURNS.with(|turns| turns.get().map(|turns| Arc::clone(&turns.driver)))
}

/// Lets the runtime go on until the driver is woken. If the driver is dropped instead, this thread unwinds.
pub(super) fn wait_for_next_turn() {
    let has_turn = |turns: &Turns| turns.ended.send(()).is_ok() && turns.begun.recv().is_ok();
    if !TURNS.with(|turns| turns.get().is_some_and(has_turn)) {
        resume_unwind(Box::new("the simulation has ended"));
    }
}

/// Does `work` on a new thread, as its driver.
pub(super) async fn run<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> T {
    let (sender, mut result) = oneshot::channel();
    drive(Box::new(move || drop(sender.send(work())))).await;
    result.try_recv().expect("the thread does not panic")
}

async fn drive(work: Box<dyn FnOnce() + Send>) {
    // This is dropped after the channels, whose end makes a waiting thread unwind.
    let mut thread = JoinOnDrop(None);
    let (begin_turn, begun) = sync_channel(1);
    let (ended, end_of_turn) = sync_channel(1);
    let wakeup = Arc::new(Notify::new());
    thread.0 = Some(spawn(work, Turns { begun, ended, driver: Arc::clone(&wakeup) }));
    while end_of_turn.recv().is_ok() {
        wakeup.notified().await;
        begin_turn.send(()).expect("the thread waits for its turn");
    }
}

/// Starts a thread that goes on with the runtime, the mutation and the random numbers of this one.
fn spawn(work: Box<dyn FnOnce() + Send>, turns: Turns) -> JoinHandle<()> {
    let runtime = Handle::current();
    let broken_rule = mutation::get();
    let seed = fastrand::u64(..);
    thread::spawn(move || {
        let _runtime = runtime.enter();
        mutation::set(broken_rule);
        fastrand::seed(seed);
        run_threads_in_lockstep();
        TURNS.with(|own| drop(own.set(turns)));
        work();
    })
}

struct JoinOnDrop(Option<JoinHandle<()>>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        // A panic of the thread shows as its missing result.
        drop(self.0.take().map(JoinHandle::join));
    }
}
