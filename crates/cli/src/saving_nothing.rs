//! `save ""` without `appendonly`, with which Redis keeps no key on its disk.
//!
//! A single node does the same, unless its directory was in use with a log, on which its user relies. The files of the
//! data do not show that, so a directory that is used without a log gets a mark.

use std::io;

use ringkv_base::config::ServerConfig;
use ringkv_base::util::fsync::SmallFiles;
use ringkv_cluster::disk::LockedDirectory;

/// The name of the mark, which is an empty file.
const MARK: &str = "saves-nothing";
const KEEPS_LOG: &str = "with `save \"\"` this node still keeps all data in the log in its `dir`, whereas Redis keeps none; \
                         set `appendonly no` for that, or `appendonly yes` if the data are to be kept";

fn has_no_save_rules(server: &ServerConfig) -> bool {
    server.save.as_ref().is_some_and(|rules| rules.0.is_empty())
}

/// Switches the log off if Redis would have none. Returns a warning if this node keeps it nevertheless.
pub(super) fn obey(server: &mut ServerConfig, is_single: bool) -> Option<String> {
    if server.appendonly.is_some() || !has_no_save_rules(server) {
        return None;
    }
    let dir = server.dir.as_ref()?;
    if is_single && (!LockedDirectory::was_used(dir) || dir.join(MARK).exists()) {
        server.appendonly = Some(false);
        return None;
    }
    Some(KEEPS_LOG.to_owned())
}

/// Marks a new directory in which a node is about to keep no key.
pub(super) fn mark(server: &ServerConfig) -> io::Result<()> {
    match &server.dir {
        Some(dir)
            if server.appendonly == Some(false) && has_no_save_rules(server) && !LockedDirectory::was_used(dir) =>
        {
            dir.replace_file(MARK, &[])
        }
        _ => Ok(()),
    }
}
