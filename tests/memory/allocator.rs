//! An allocator that counts: the bytes in use, their peak, and what one task allocates while no other one runs.

#![allow(unsafe_code, reason = "an allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tikv_jemallocator::Jemalloc;
use tokio::task::{Id, try_id, yield_now};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

static IN_USE: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);
static LONGEST_STRETCH: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// On the thread that serves clients: the task that has allocated last, and how much since another one has run.
    static STRETCH: Cell<Option<(Option<Id>, usize)>> = const { Cell::new(None) };
}

struct Counting;

// SAFETY: each call is passed on unchanged, and counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(0, layout.size());
        // SAFETY: the caller's promises are those that this call needs.
        unsafe { Jemalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        IN_USE.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: as above.
        unsafe { Jemalloc.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(layout.size(), size);
        // SAFETY: as above.
        unsafe { Jemalloc.realloc(block, layout, size) }
    }
}

fn count(before: usize, after: usize) {
    let change = after.wrapping_sub(before);
    raise(&PEAK, IN_USE.fetch_add(change, Ordering::Relaxed).wrapping_add(change));
    if let Some((task, bytes)) = STRETCH.get()
        && let Some(current) = try_id()
    {
        let bytes = after.saturating_sub(before) + if task == Some(current) { bytes } else { 0 };
        STRETCH.set(Some((Some(current), bytes)));
        raise(&LONGEST_STRETCH, bytes);
    }
}

fn raise(most: &AtomicUsize, bytes: usize) {
    if bytes > most.load(Ordering::Relaxed) {
        most.store(bytes, Ordering::Relaxed);
    }
}

/// What some work has cost, in bytes.
pub(crate) struct Cost {
    /// The most memory in use, beyond that at its beginning.
    pub(crate) peak: usize,
    /// The most that a task has allocated while the thread served nobody else.
    pub(crate) stretch: usize,
}

/// Runs `work` beside a bystander that takes each turn it can get, for as long as other tasks are busy.
pub(crate) async fn measure<T>(work: impl Future<Output = T>) -> (T, Cost) {
    /// The clock moves on only while no task is ready, so the bystander sleeps after so many turns without any other work.
    const IDLE_TURNS: usize = 8;
    let bystander = tokio::spawn(async {
        loop {
            let mut idle_turns = 0;
            while idle_turns < IDLE_TURNS {
                STRETCH.set(Some((None, 0)));
                yield_now().await;
                idle_turns = if STRETCH.get() == Some((None, 0)) { idle_turns + 1 } else { 0 };
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    let before = IN_USE.load(Ordering::Relaxed);
    PEAK.store(before, Ordering::Relaxed);
    LONGEST_STRETCH.store(0, Ordering::Relaxed);
    let result = work.await;
    bystander.abort();
    STRETCH.set(None);
    (
        result,
        Cost {
            peak: PEAK.load(Ordering::Relaxed).saturating_sub(before),
            stretch: LONGEST_STRETCH.load(Ordering::Relaxed),
        },
    )
}
