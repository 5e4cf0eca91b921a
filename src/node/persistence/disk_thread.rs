//! The thread that writes a node's files, so that no session ever waits in a system call for the disk.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::disk::Writer;
use crate::node::Node;

/// How long a change waits to be written, unless a reply waits for it.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// The running thread. It also ends when this is dropped.
pub struct DiskThread {
    stop: DropGuard,
    result: oneshot::Receiver<Result<(), String>>,
}

impl DiskThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the system has no more threads.
    pub fn spawn(node: Arc<Node>, mut writer: Writer) -> io::Result<Self> {
        let (stopped, (sender, result)) = (CancellationToken::new(), oneshot::channel());
        let stop = stopped.clone().drop_guard();
        std::thread::Builder::new().name("ringkv-disk".to_owned()).spawn(move || {
            while !stopped.is_cancelled() {
                match catch_unwind(AssertUnwindSafe(|| node.write_to_disk(&mut writer))) {
                    // A snapshot goes on. A serving thread that waits for this core would otherwise wait for a whole time slice.
                    Ok(true) => std::thread::yield_now(),
                    Ok(false) => writer.disk().wait_for_work(WRITE_INTERVAL),
                    Err(_) => writer.fail(&io::Error::other("a panic, which is a bug"), &node.state_for_disk()),
                }
            }
            // The writer has logged any error, in case nobody waits for it.
            drop(sender.send(node.close_disk(writer)));
        })?;
        Ok(Self { stop, result })
    }

    /// Waits until the data are on disk, however long that takes, and the directory is unlocked.
    ///
    /// # Errors
    /// Why the data could not be saved.
    pub async fn stop(self) -> Result<(), String> {
        drop(self.stop);
        self.result.await.unwrap_or_else(|_| Err("a panic, which is a bug".to_owned()))
    }
}
