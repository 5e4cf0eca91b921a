//! Persistence: a node's log and snapshots.
//!
//! The store notes its changes in a journal. One thread, the [`Writer`], appends them to the log, syncs it, and now and
//! then writes a snapshot, after which older files go. A second one only appends, whenever a reply waits. Sessions
//! see only [`Disk`], which says how far the log is written and synced, and whether the disk is well.
//!
//! What a node loads does not make it count toward a quorum. It catches up like a node without a disk, only sooner,
//! and with one replica less if its log is intact.
//! `docs/internals/disk.md` has the rules and the format.

mod block;
mod durability;
mod entry_reader;
mod files;
mod header;
mod load;
mod log;
mod redis_files;
mod schedule;
mod simulated;
mod snapshot;
mod spill;
mod state;
mod voucher;
mod vouching;
mod write_waits;
mod writer;

use std::io;

pub(crate) use durability::KeptLog;
pub use files::{Directory, LockedDirectory};
pub use header::Identity;
pub(crate) use header::Origin;
pub use redis_files::warn_of_redis_files;
pub use ringkv_base::util::file::File;
pub use simulated::SimulatedDirectory;
pub use state::{Disk, DiskStatus, Health};
pub(crate) use voucher::Author;
pub(crate) use writer::NodeState;
pub use writer::Writer;

/// A file of this name lets a single node start once from a damaged directory.
pub(crate) const ACCEPT_DAMAGE: &str = "accept-damage";

/// Why a node cannot use its directory. None of its data has been changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has locked the directory.
    #[error(
        "another process uses it; give each node its own with --dir, or keep the data only in memory with --in-memory"
    )]
    Locked,
    /// The directory cannot be created, listed or locked.
    #[error(
        "{0}; name a directory that this user can create or write to with --dir, or keep the data only in memory with --in-memory"
    )]
    Io(#[from] io::Error),
    /// A file cannot be opened.
    #[error("cannot open {file}: {source}")]
    Unreadable {
        /// Its name.
        file: String,
        /// The error of the system.
        source: io::Error,
    },
    /// A later release has written a file.
    #[error("{file} was written by {writer} in format {format}, which this release cannot read; start that release")]
    Format {
        /// Its name.
        file: String,
        /// Its format.
        format: String,
        /// The release.
        writer: String,
    },
    /// A file is of another node or cluster.
    #[error(
        "{file} was written with {name} '{theirs}', but this node has '{ours}'; start it as it was, or with an empty \
         directory. `ringkv set` and `ringkv tags` change a running cluster. `ringkv backup` and `ringkv import` move data to another cluster"
    )]
    Foreign {
        /// Its name.
        file: String,
        /// What differs.
        name: &'static str,
        /// The value in the file.
        theirs: String,
        /// The value of this node.
        ours: String,
    },
    /// Cold values were switched off while the data do not fit into memory.
    #[error(
        "its keys take {needed} bytes, and maxmemory leaves {limit} for them; set cold_bytes_max as before, or raise maxmemory"
    )]
    NeedsColdValues {
        /// The memory that the keys would take.
        needed: usize,
        /// The memory for keys.
        limit: usize,
    },
    /// The only node of a cluster has lost data.
    #[error(
        "{0}, and no other node has a copy; restore a backup, or create a file named {ACCEPT_DAMAGE} in the directory \
         to start with what is left"
    )]
    Damaged(String),
}
