//! One type for the work of most tasks.
//!
//! The compiler generates tokio's code for a task again for each type of future or closure that is spawned, which slows the build.
//! Boxed work shares that code, for one more allocation per task. Tasks that a common request spawns are not boxed.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// A future of any type.
pub(crate) type BoxedFuture<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

pub(crate) fn boxed<'a, T>(work: impl Future<Output = T> + Send + 'a) -> BoxedFuture<'a, T> {
    Box::pin(work)
}

/// Runs `work` on a thread that may block, as [`tokio::task::spawn_blocking`] does.
pub(crate) fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>)
}
