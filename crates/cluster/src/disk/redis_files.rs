//! Notices the files of a Redis where a node keeps its own. The node does not load them, though its user may expect it.

use std::fs;
use std::path::{Path, PathBuf};

use ringkv_base::util::sort;

/// Warns if there are files of Redis in `dir`, the directory of a node without keys. The nodes of a cluster.toml each
/// have a directory named `node` below the configured one, so that is searched, too.
pub fn warn_of_redis_files(dir: &Path, node: &str) {
    let configured = dir.parent().filter(|_| dir.ends_with(node));
    let mut paths: Vec<PathBuf> = configured.into_iter().chain([dir]).flat_map(entries).collect();
    sort::ascending(&mut paths);
    if let Some(path) = paths.iter().find(|path| has_extension(path, "rdb")) {
        let path = path.display();
        tracing::warn!(
            "this node has no keys: it does not load {path}, a snapshot of Redis; `ringkv import {path} --addr HOST:PORT` does"
        );
    }
    let is_append_only = |path: &Path| has_extension(path, "aof");
    if let Some(path) =
        paths.iter().find(|path| is_append_only(path) || entries(path).any(|file| is_append_only(&file)))
    {
        tracing::warn!(
            "this node has no keys: it does not load {}, an append-only file of Redis; start Redis with it, and copy its keys \
             with `ringkv import --from redis://HOST:PORT --addr HOST:PORT`",
            path.display()
        );
    }
}

/// What is in a directory; nothing if it is none, or if this user may not read it.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension == wanted)
}
