//! Frees nodes without stalling the caller: a few at once, the rest on a background thread.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::mpsc::{self, SyncSender};
use std::{mem, thread};

use triomphe::{Arc, UniqueArc};

use super::node::{Children, Node, Subtree, prefetch_counts};

/// The inner nodes that a caller frees itself, with their leaves. The paths that a few writes have replaced stay below
/// it.
const FREED_BY_CALLER: usize = 32;
/// The batches that may wait for the thread.
const QUEUE_LEN: usize = 1024;

type Batch = Vec<UniqueArc<Children>>;

static QUEUE: LazyLock<SyncSender<Batch>> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::sync_channel(QUEUE_LEN);
    if let Err(error) =
        thread::Builder::new().name("ringkv-free".into()).spawn(move || receiver.into_iter().for_each(drop))
    {
        tracing::warn!(%error, "cannot start the thread that frees large values; deleting them will delay other commands");
    }
    sender
});

thread_local! {
    static FREES_AT_ONCE: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, and has this thread free all values that it drops meanwhile. Their memory can then be used for the next ones.
pub fn freeing_at_once<T>(work: impl FnOnce() -> T) -> T {
    let before = FREES_AT_ONCE.replace(true);
    let result = work();
    FREES_AT_ONCE.set(before);
    result
}

/// Takes the subtrees that one operation lets go of.
#[derive(Default)]
pub(super) struct Reclaimer {
    freed: usize,
    pub(super) deferred: Batch,
}

impl Reclaimer {
    pub(super) fn release(&mut self, subtree: Subtree) {
        let Node::Inner(children) = subtree.node else { return };
        let Some(mut children) = Arc::into_unique(children) else { return };
        if self.freed < FREED_BY_CALLER {
            self.freed += 1;
            prefetch_counts(&children);
            // Leaves are dropped with their parent.
            if children.first().is_some_and(|child| matches!(child.node, Node::Inner(_))) {
                children.drain(..).for_each(|child| self.release(child));
            }
        } else {
            self.deferred.push(children);
        }
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        if !self.deferred.is_empty() && !FREES_AT_ONCE.get() {
            // If the thread cannot keep up, the error holds the batch and it is freed here.
            drop(QUEUE.try_send(mem::take(&mut self.deferred)));
        }
    }
}
