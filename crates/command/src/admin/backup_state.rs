//! What the cluster knows of its scheduled backups and of its restore. The tools tell it by CAPTURE REPORT, and INFO shows it.
//!
//! Every node has to know this, also after a restart and without a quorum. So it is kept in the table of the cluster's settings,
//! under keys that no setting has.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::config::check_name;
use ringkv_base::time::UnixMs;

use super::restore_lock::{BEHIND_SINCE, TIME, TOKEN};
use super::standby;
use crate::admin::config::cluster_settings::{fetch_settings, sharing};
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::context::{Context, Flow};
use crate::server::Server;

/// `ok` or `err`.
const STATUS: &str = "backup.status";
/// When the last good backup was done, in Unix milliseconds.
const GOOD_AT: &str = "backup.time";
/// An earlier backup that has far more than the last good one.
const SHRUNK_FROM: &str = "backup.shrunk_from";
/// The backup from which a standby has taken over.
const REPLACED_FROM: &str = "backup.replaced_from";
/// The seconds between two moments of a continuous backup.
const INTERVAL: &str = "backup.interval";
/// What the names of continuous backups have in place of an id, if the cluster had none.
const SOURCE: &str = "backup.source";
/// [`RUNNING`], [`STANDBY`] or [`DONE`].
const RESTORE: &str = "restore.state";
/// The backup that is being restored.
const RESTORE_NAME: &str = "restore.name";
const RUNNING: &str = "running";
const STANDBY: &str = "standby";
const DONE: &str = "done";

/// Keys of the table with their next values.
pub(super) type Values = Vec<(&'static str, Option<String>)>;

/// Whether a key of the table is one of these, or of those in `standby.rs` and `restore_lock.rs`.
pub(super) fn owns(key: &str) -> bool {
    key.starts_with("backup.") || key.starts_with("restore.")
}

/// CAPTURE REPORT GOOD \[seconds \[WHOLE\]\] | SHRUNK name | REPLACED name | FAILED | NONE | RESTORING name | RESTORED.
pub(crate) fn report(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let words: Vec<&[u8]> = context.request.args().skip(2).collect();
    let values = values_of(&words, context.server.replica.wall.now()).ok_or(CommandError::Syntax)?;
    if values.iter().any(|&(key, _)| key == RESTORE) {
        standby::check_report(context)?;
    }
    if values == restored_state() && is_restoring(context.server) {
        return Ok(standby::serve_end());
    }
    let shared = share(context.server, values);
    Ok(Flow::task(
        async move { shared.await.map_or(Bytes::from_static(b"+OK\r\n"), |error| reply::encoded_error(&error)) },
    ))
}

/// `None` if the words are no report.
fn values_of(words: &[&[u8]], now: UnixMs) -> Option<Values> {
    let text = |text: &str| Some(text.to_owned());
    let good = vec![(STATUS, text("ok")), (GOOD_AT, Some(now.0.to_string()))];
    // A whole backup reports these again if they still hold.
    let no_warnings = vec![(SHRUNK_FROM, None), (REPLACED_FROM, None)];
    let interval = |seconds: &[u8]| Some((INTERVAL, Some(u32::try_from(parse_i64(seconds)?).ok()?.to_string())));
    let (what, rest) = words.split_first()?;
    Some(match (what.to_ascii_uppercase().as_slice(), rest) {
        (b"GOOD", []) => [good, vec![(INTERVAL, None)], no_warnings].concat(),
        (b"GOOD", [seconds]) => [good, vec![interval(seconds)?]].concat(),
        (b"GOOD", [seconds, whole]) if whole.eq_ignore_ascii_case(b"WHOLE") => {
            [good, vec![interval(seconds)?], no_warnings].concat()
        }
        (b"SHRUNK", [name]) => vec![(SHRUNK_FROM, text(backup_name(name)?))],
        (b"REPLACED", [name]) => vec![(REPLACED_FROM, text(backup_name(name)?))],
        (b"FAILED", []) => vec![(STATUS, text("err"))],
        (b"NONE", []) => [vec![(STATUS, None), (GOOD_AT, None), (INTERVAL, None)], no_warnings].concat(),
        (b"RESTORING", [name]) => vec![(RESTORE, text(RUNNING)), (RESTORE_NAME, text(backup_name(name)?))],
        (b"RESTORED", []) => restored_state(),
        _ => return None,
    })
}

/// What a cluster is from its lock on, unless a restore reports that it runs to its end.
pub(super) fn standby_state() -> Values {
    vec![(RESTORE, Some(STANDBY.to_owned())), (RESTORE_NAME, None), (REPLACED_FROM, None)]
}

/// What it is while an import has the lock.
pub(super) fn importing_state() -> Values {
    vec![(RESTORE, Some(RUNNING.to_owned())), (RESTORE_NAME, Some("import".to_owned()))]
}

/// What it is after a restore.
pub(super) fn restored_state() -> Values {
    vec![(RESTORE, Some(DONE.to_owned())), (RESTORE_NAME, None), (TOKEN, None), (TIME, None), (BEHIND_SINCE, None)]
}

/// Changes the table. The future ends once that is in force at the linked nodes, with the error if any has not stored it.
fn share(server: &Server, values: Values) -> impl Future<Output = Option<String>> + use<> {
    let coordinator = Arc::clone(&server.coordinator);
    let table = Arc::clone(&server.runtime_config.of_cluster);
    table.insert(values, server.replica.number, server.replica.wall.now().0);
    async move {
        let sharing = sharing(&coordinator, &table);
        let published = sharing.publish(0).await;
        table.until_applied().await;
        sharing.error_of(published)
    }
}

/// The id that continuous backups are named after. It lasts as long as the data, also in a cluster that has no id of its own.
pub(crate) async fn source_id(server: &Server) -> String {
    fetch_settings(server).await;
    let of_cluster = || server.node.history.cluster_id().map(|id| id.to_string());
    if let Some(id) = server.runtime_config.of_cluster.value(SOURCE).or_else(of_cluster) {
        return id;
    }
    let id = server.replica.next_id().hlc().0.to_string();
    // The table repeats and logs what fails.
    share(server, vec![(SOURCE, Some(id.clone()))]).await;
    id
}

/// Whether the cluster may have only a part of a backup.
pub(crate) fn is_restoring(server: &Server) -> bool {
    server.runtime_config.restore_lock.is_held() || server.runtime_config.of_cluster.value(RESTORE_NAME).is_some()
}

fn backup_name(word: &[u8]) -> Option<&str> {
    str::from_utf8(word).ok().filter(|name| check_name(name).is_ok())
}

/// Whether `ringkv restore` has finished in this cluster, or has found that it has data. A standby counts too: it keeps clients away
/// by itself, and its pods have to be ready for a rolling upgrade.
pub fn is_restored(server: &Server) -> bool {
    server.runtime_config.of_cluster.value(RESTORE).is_some_and(|state| state == DONE || state == STANDBY)
}

/// The fields of `INFO persistence`. Those of which nothing was reported are left out.
pub(super) fn info_fields(server: &Server, now: UnixMs) -> impl Iterator<Item = (&'static str, String)> {
    let table = &server.runtime_config.of_cluster;
    let time = |key| table.value(key)?.parse::<u64>().ok();
    let age = |time: Option<u64>| Some((now.0.saturating_sub(time?) / 1000).to_string());
    let flag = |is_set: bool| Some(u8::from(is_set).to_string());
    let has = |key| table.value(key).is_some();
    let was_reported = |key| table.changed_at(key).is_some();
    let is_missing = server.settings.dir.is_some() && !was_reported(STATUS) && !is_restoring(server);
    let if_locked = |value: Option<String>| if has(TOKEN) { value } else { None };
    // A standby makes no backups, so those of its time as a cluster that served would only fire alerts.
    let is_standby = table.value(RESTORE).is_some_and(|state| state == STANDBY);
    let unless_standby = |value: Option<String>| if is_standby { None } else { value };
    let behind_since = time(TIME).or_else(|| time(BEHIND_SINCE));
    let fields = [
        ("backup_missing", flag(is_missing)),
        ("backup_state_kept", flag(was_reported(STATUS) || was_reported(RESTORE))),
        ("last_backup_status", unless_standby(table.value(STATUS))),
        ("last_backup_age_seconds", unless_standby(age(time(GOOD_AT)))),
        ("backup_interval_seconds", unless_standby(table.value(INTERVAL))),
        ("last_backup_shrunk", unless_standby(time(GOOD_AT).and(flag(has(SHRUNK_FROM))))),
        ("last_backup_shrunk_from", unless_standby(table.value(SHRUNK_FROM))),
        ("replaced_from_backup", table.value(REPLACED_FROM)),
        ("restore_state", table.value(RESTORE)),
        ("restore_name", table.value(RESTORE_NAME)),
        ("restore_unfinished", flag(has(RESTORE_NAME))),
        ("restore_locked", if_locked(flag(true))),
        ("standby_age_seconds", if_locked(age(behind_since))),
        ("standby_loading", if_locked(flag(!has(TIME)))),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?)))
}
