//! What the cluster knows of its scheduled backups and of its restore. The tools tell it by CAPTURE REPORT, and INFO shows it.
//!
//! Every node has to know this, also after a restart and without a quorum. So it is kept in the table of the cluster's settings,
//! under keys that no setting has.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::reply;
use crate::command::admin::config::cluster_settings::sharing;
use crate::command::request::context::Flow;
use crate::command::server::Server;
use crate::config::check_name;
use crate::time::UnixMs;

/// `ok` or `err`.
const STATUS: &str = "backup.status";
/// When the last good backup was done, in Unix milliseconds.
const GOOD_AT: &str = "backup.time";
/// An earlier backup that has far more than the last good one.
const SHRUNK_FROM: &str = "backup.shrunk_from";
/// [`RUNNING`] or [`DONE`].
const RESTORE: &str = "restore.state";
/// The backup that is being restored.
const RESTORE_NAME: &str = "restore.name";
const RUNNING: &str = "running";
const DONE: &str = "done";

/// Whether a key of the table is one of these.
pub(super) fn owns(key: &str) -> bool {
    [STATUS, GOOD_AT, SHRUNK_FROM, RESTORE, RESTORE_NAME].contains(&key)
}

/// CAPTURE REPORT GOOD | SHRUNK name | FAILED | NONE | RESTORING name | RESTORED. `None` if the words after REPORT are not these.
pub(in crate::command) fn report(server: &Server, words: &[&[u8]]) -> Option<Flow> {
    let (now, text) = (server.replica.wall.now(), |text: &str| Some(text.to_owned()));
    let (what, rest) = words.split_first()?;
    let values = match (what.to_ascii_uppercase().as_slice(), rest) {
        (b"GOOD", []) => vec![(STATUS, text("ok")), (GOOD_AT, Some(now.0.to_string())), (SHRUNK_FROM, None)],
        (b"SHRUNK", [name]) => vec![(SHRUNK_FROM, text(backup_name(name)?))],
        (b"FAILED", []) => vec![(STATUS, text("err"))],
        (b"NONE", []) => vec![(STATUS, None), (GOOD_AT, None), (SHRUNK_FROM, None)],
        (b"RESTORING", [name]) => vec![(RESTORE, text(RUNNING)), (RESTORE_NAME, text(backup_name(name)?))],
        (b"RESTORED", []) => vec![(RESTORE, text(DONE)), (RESTORE_NAME, None)],
        _ => return None,
    };
    let (coordinator, table) = (Arc::clone(&server.coordinator), Arc::clone(&server.runtime_config.of_cluster));
    table.insert(values, server.replica.number, now.0);
    Some(Flow::task(async move {
        let sharing = sharing(&coordinator, &table);
        let error = sharing.error_of(sharing.publish(0).await);
        error.map_or(Bytes::from_static(b"+OK\r\n"), |error| reply::encoded_error(&error))
    }))
}

fn backup_name(word: &[u8]) -> Option<&str> {
    str::from_utf8(word).ok().filter(|name| check_name(name).is_ok())
}

/// Whether `ringkv restore` has finished in this cluster, or has found that it has data.
pub(crate) fn is_restored(server: &Server) -> bool {
    server.runtime_config.of_cluster.value(RESTORE).is_some_and(|state| state == DONE)
}

/// The fields of `INFO persistence`. Those of which nothing was reported are left out.
pub(super) fn info_fields(server: &Server, now: UnixMs) -> impl Iterator<Item = (&'static str, String)> {
    let table = &server.runtime_config.of_cluster;
    let good_at = table.value(GOOD_AT).and_then(|ms| ms.parse().ok());
    let flag = |key| Some(u8::from(table.value(key).is_some()).to_string());
    let fields = [
        ("last_backup_status", table.value(STATUS)),
        ("last_backup_age_seconds", good_at.map(|at| (now.0.saturating_sub(at) / 1000).to_string())),
        ("last_backup_shrunk", good_at.and(flag(SHRUNK_FROM))),
        ("last_backup_shrunk_from", table.value(SHRUNK_FROM)),
        ("restore_state", table.value(RESTORE)),
        ("restore_name", table.value(RESTORE_NAME)),
        ("restore_unfinished", flag(RESTORE_NAME)),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?)))
}
