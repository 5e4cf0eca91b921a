//! The threads that write a node's files, so that no session syncs, and no replica stops when its disk hangs.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::disk::{Disk, Writer};
use crate::node::Node;

/// How long a change waits to be written, unless a reply waits for it.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// The running thread of the writer, which owns that of the log. Both also end when this is dropped.
pub struct DiskThread {
    stop: DropGuard,
    result: oneshot::Receiver<Result<(), String>>,
}

impl DiskThread {
    /// Starts the threads.
    ///
    /// # Errors
    /// If the system has no more threads.
    pub fn spawn(node: Arc<Node>, mut writer: Writer) -> io::Result<Self> {
        let (stopped, (sender, result)) = (CancellationToken::new(), oneshot::channel());
        let stop = stopped.clone().drop_guard();
        let log_thread = LogThread::spawn(Arc::clone(writer.disk()))?;
        std::thread::Builder::new().name("ringkv-disk".to_owned()).spawn(move || {
            while !stopped.is_cancelled() {
                match catch_unwind(AssertUnwindSafe(|| node.write_to_disk(&mut writer))) {
                    // A snapshot goes on. A serving thread that waits for this core would otherwise wait for a whole time slice.
                    Ok(true) => std::thread::yield_now(),
                    Ok(false) => writer.disk().wait_for_work(WRITE_INTERVAL),
                    Err(_) => writer.fail(&io::Error::other("a panic, which is a bug"), &node.state_for_disk()),
                }
            }
            drop(log_thread);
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

/// The thread that appends to the log whenever a reply waits. Dropping this waits until it has ended.
struct LogThread {
    disk: Arc<Disk>,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl LogThread {
    fn spawn(disk: Arc<Disk>) -> io::Result<Self> {
        let stop = CancellationToken::new();
        let (stopped, its_disk) = (stop.clone(), Arc::clone(&disk));
        let thread = std::thread::Builder::new().name("ringkv-append".to_owned()).spawn(move || {
            while !stopped.is_cancelled() {
                its_disk.wait_for_log_work();
                its_disk.write_log();
            }
        })?;
        Ok(Self { disk, stop, thread: Some(thread) })
    }
}

impl Drop for LogThread {
    fn drop(&mut self) {
        self.stop.cancel();
        self.disk.request_write();
        if let Some(Err(_)) = self.thread.take().map(JoinHandle::join) {
            tracing::error!("the thread of the log has panicked, which is a bug");
        }
    }
}
