//! Measures the free space of a node's directory. INFO does not do that itself, since a file system can hang.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ringkv_base::util::task;
use ringkv_command::Server;

const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped. INFO leaves the figure out while the file system does not tell it.
pub(super) async fn measure(server: Arc<Server>, directory: PathBuf) {
    loop {
        let directory = directory.clone();
        let space = task::spawn_blocking(move || rustix::fs::statvfs(directory).ok()).await.ok().flatten();
        *server.free_disk_bytes.lock() =
            space.filter(|space| space.f_blocks > 0).map(|space| space.f_bavail.saturating_mul(space.f_frsize));
        tokio::time::sleep(INTERVAL).await;
    }
}
