//! `ringkv import`, `verify`, `export`, `backup`, `restore`, `takeover` and `undo`: data from Redis into a cluster,
//! and from a cluster into an RDB file or a running Redis.
//!
//! These are ordinary clients, so every key is read and written with a quorum, and the size of the cluster does not
//! matter. Each works through one pipelined batch at a time for each server, with blocking I/O, which also bounds its
//! memory.

mod arguments;
mod backup;
mod capture;
mod cleanup;
mod client;
mod consent;
mod dry_run;
mod durability;
mod endpoint;
mod eviction;
mod export;
mod files;
mod fingerprint;
mod follow;
mod import;
mod import_lock;
mod index_size;
mod indexes;
mod libraries;
mod live;
mod loader;
mod name_list;
mod nodes;
mod progress;
mod room;
mod scan;
mod seen;
mod servers;
mod shards;
mod signals;
mod snapshot;
mod source;
mod summary;
mod temporary_key;
mod upload;
mod usage;
mod verify;

use super::Failure;
use super::output::failure;

pub(crate) use arguments::{ExportArguments, ImportArguments, VerifyArguments};
pub(crate) use backup::{BackupArguments, RestoreArguments, TakeoverArguments, UndoArguments};
pub(super) use backup::{backup, restore, takeover, undo};
pub use backup::{chain, command_to_restore_rules};
pub(super) use export::export;
pub(super) use import::import;
pub(super) use progress::note;
pub(super) use verify::verify;

/// How much of a key is shown in a message.
const SHOWN_KEY_BYTES_MAX: usize = 100;

fn with_advice(mut failure: Failure, advice: &str) -> Failure {
    failure.message.extend(["\n", advice]);
    failure
}

/// Names a key in a message.
fn describe_key(database: u64, key: &[u8]) -> String {
    let end = str::from_utf8(key).map_or(SHOWN_KEY_BYTES_MAX, |text| text.floor_char_boundary(SHOWN_KEY_BYTES_MAX));
    let (beginning, rest) = key.split_at(end.min(key.len()));
    format!("key '{}{}' of database {database}", shown(beginning), if rest.is_empty() { "" } else { "..." })
}

/// A name on one line. Text stays text, and only control characters, quotes and bytes of no text are escaped.
fn shown(name: &[u8]) -> String {
    str::from_utf8(name).map_or_else(|_| name.escape_ascii().to_string(), |name| name.escape_debug().to_string())
}

/// What [`failure`] was given.
fn reason_of(failure: &Failure) -> &str {
    failure.message.strip_prefix("ringkv: ").unwrap_or(&failure.message)
}
