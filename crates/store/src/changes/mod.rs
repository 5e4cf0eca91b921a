//! Who learns of changes: the log, joining nodes, backups, and clients that track keys or wait for them.

pub(super) mod awaited_keys;
pub(super) mod capture;
pub(super) mod change;
pub(super) mod entry;
pub(super) mod entry_buffer;
pub(super) mod feed;
pub(super) mod journal;
mod last_changes;
pub(super) mod observers;
pub(super) mod recent;
pub(super) mod replay;
pub(super) mod watched_keys;
pub(super) mod young_keys;
