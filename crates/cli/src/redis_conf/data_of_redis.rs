//! The files that Redis would load with a redis.conf. A node does not, so it must not start empty beside them.

use std::path::{Path, PathBuf};

use crate::output::for_shell;

/// The names of these files within the directory of Redis.
#[derive(Debug)]
pub(crate) struct DataOfRedis {
    pub(super) snapshot: PathBuf,
    /// The append-only file before Redis 7, and the directory that has replaced it.
    pub(super) log: PathBuf,
    pub(super) log_directory: PathBuf,
}

impl Default for DataOfRedis {
    fn default() -> Self {
        Self { snapshot: "dump.rdb".into(), log: "appendonly.aof".into(), log_directory: "appendonlydir".into() }
    }
}

impl DataOfRedis {
    /// Fails if Redis would load data from `dir`. `has_log` is its setting `appendonly`.
    pub(crate) fn require_none(&self, dir: &Path, has_log: bool) -> Result<(), String> {
        let mut logs = [&self.log_directory, &self.log].into_iter().map(|name| dir.join(name));
        if let Some(log) = logs.find(|log| has_log && log.exists()) {
            return Err(format!(
                "{} has data of Redis, and this node would start without them. Give the node another `dir` and port, and \
                 copy the keys of the running Redis with `ringkv import --from`.",
                log.display()
            ));
        }
        let snapshot = dir.join(&self.snapshot);
        if snapshot.exists() {
            let snapshot = snapshot.to_string_lossy();
            let moved = format!("{snapshot}.old");
            return Err(format!(
                "{snapshot} has data of Redis, and this node would start without them. Run `{}`, start the node, and run `{}`.",
                for_shell(["mv", &snapshot, &moved]),
                for_shell(["ringkv", "import", &moved, "--addr", "HOST:PORT"])
            ));
        }
        Ok(())
    }
}
