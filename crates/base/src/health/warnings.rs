//! What fails no request yet, but should be seen to.

use super::node_report::{Backups, NodeReport, NodeState, ReportedClock};
use super::settings;
use super::verdict::{Row, Verdict};

/// By then a daily backup has run.
pub const DAILY_BACKUP_SECONDS: u64 = 26 * 3600;
/// The warning for a cluster that has never had a scheduled backup.
pub const NO_BACKUP: &str = "no scheduled backup has ever run; start `ringkv backup --keep 7 --every 10`, or send CAPTURE REPORT NONE if none is wanted";

pub(super) fn of(reports: &[&NodeReport], rows: &[Row], backups: Option<Backups>, verdict: &Verdict) -> Vec<String> {
    let settings: Vec<_> = reports.iter().map(|report| (report.id.as_str(), &report.settings)).collect();
    let clocks = reports.iter().filter_map(|report| clock_warning(report));
    clocks
        .chain(rows.iter().filter_map(|row| slow_warning(reports, row)))
        .chain(settings::warnings(&settings))
        .chain(expiry_warning(reports))
        .chain(space_warning(reports))
        .chain(damage_warning(reports))
        .chain(build_warning(reports))
        .chain(refusal_warning(reports))
        .chain(backups.and_then(backup_warning).map(str::to_owned))
        .chain(
            reports
                .iter()
                .any(|report| report.seconds_without_backup > Some(DAILY_BACKUP_SECONDS))
                .then(|| NO_BACKUP.to_owned()),
        )
        .chain(takeover_warning(reports))
        .chain(drop_warning(reports))
        .chain(standby_warning(reports))
        .chain(recovery_advice(verdict, rows))
        .collect()
}

/// What is said of a certificate that has so many seconds left.
#[must_use]
pub fn certificate_warning(owner: &str, seconds: i64) -> String {
    let when = match seconds {
        ..=0 => "has expired".to_owned(),
        1..7200 => format!("expires in {} min", seconds / 60),
        7200..172_800 => format!("expires in {} hours", seconds / 3600),
        _ => format!("expires in {} days", seconds / 86_400),
    };
    format!(
        "a TLS certificate of {owner} {when}, so that new connections fail; replace its file (`ringkv init --renew` makes one)"
    )
}

fn expiry_warning(reports: &[&NodeReport]) -> Option<String> {
    let (ids, seconds): (Vec<_>, Vec<_>) =
        reports.iter().filter_map(|report| Some((&*report.id, report.certificate_expires_in?))).unzip();
    Some(certificate_warning(&ids.join(", "), seconds.into_iter().min()?))
}

fn space_warning(reports: &[&NodeReport]) -> Option<String> {
    let ids: Vec<&str> = reports.iter().filter(|report| report.is_disk_space_low).map(|report| &*report.id).collect();
    (!ids.is_empty()).then(|| {
        format!("the disk of {} may be too full for the next snapshots; free space, or enlarge it", ids.join(", "))
    })
}

fn backup_warning(backups: Backups) -> Option<&'static str> {
    let failure = backups.has_last_failed.then_some("the last scheduled backup has failed; see its log");
    failure.or(backups.has_stalled().then_some("the continuous backup has stopped; start it again, or see its log"))
}

fn standby_warning(reports: &[&NodeReport]) -> Option<String> {
    let age = reports.iter().filter_map(|report| report.standby_age_seconds).min();
    let state =
        age.map_or_else(|| "without a whole backup so far".to_owned(), |age| format!("with the state of {age} s ago"));
    let is_standby = reports.iter().any(|report| report.is_standby);
    is_standby.then(|| format!("this cluster is a standby, {state}; it serves no keys until `ringkv takeover` runs"))
}

/// What is wrong with a clock, and what to do. No request is refused for it.
fn clock_warning(report: &NodeReport) -> Option<String> {
    let id = &report.id;
    let apart = |ms: i64| format!("{} s", ms.unsigned_abs().div_ceil(1000));
    match report.clock {
        ReportedClock::Right => None,
        ReportedClock::Off(ms) => {
            let side = if ms < 0 { "behind" } else { "ahead of" };
            let remedy = "it goes by theirs until it is set right (chrony, ntpd, timedatectl)";
            Some(format!("the clock of {id} is {} {side} most nodes'; {remedy}", apart(ms)))
        }
        ReportedClock::Disputed(ms) => Some(format!(
            "the clock of {id} is {} from the others', and no majority agrees; keys with an expiry end at different times until \
             clocks are set right (chrony, ntpd, timedatectl)",
            apart(ms)
        )),
    }
}

/// A slow node may not have replied here in time, but it has told the others.
fn slow_warning(reports: &[&NodeReport], Row { id, .. }: &Row) -> Option<String> {
    let cause = match reports.iter().find(|report| report.id == *id) {
        Some(own) => own.slow_cause.as_ref(),
        None => reports.iter().find_map(|report| report.peers.get(id)?.slow_cause.as_ref()),
    }?;
    Some(format!("{id} is slow because of its {cause}; the other nodes avoid waiting for it, but its own clients wait"))
}

/// What to do if the quorum is lost with nodes that do not come back.
fn recovery_advice(verdict: &Verdict, rows: &[Row]) -> Option<String> {
    let down: Vec<&str> =
        rows.iter().filter(|row| row.state == NodeState::Down && !row.is_loading).map(|row| row.id.as_str()).collect();
    (matches!(verdict, Verdict::Unavailable(_)) && !down.is_empty()).then(|| {
        format!(
            "start the nodes that are down. If they are lost for good, save what is left with `ringkv backup --without-quorum --to DIR`, \
             and go on with `ringkv recover --dead {}`",
            down.join(",")
        )
    })
}

fn refusal_warning(reports: &[&NodeReport]) -> Option<String> {
    let error = reports.iter().find_map(|report| report.refusal.as_ref())?;
    Some(format!("a change was refused: {error}. If pods were scaled away, set their number back before they stop"))
}

fn takeover_warning(reports: &[&NodeReport]) -> Option<String> {
    let name = reports.iter().find_map(|report| report.replaced_from.as_ref())?;
    Some(format!(
        "a standby has taken over from the backup {name}, so keep clients away; see the log of the last backup"
    ))
}

fn drop_warning(reports: &[&NodeReport]) -> Option<String> {
    let name = reports.iter().find_map(|report| report.fuller_backup.as_ref())?;
    Some(format!("the data has dropped sharply since the backup {name}, which is kept; see the log of the last backup"))
}

fn damage_warning(reports: &[&NodeReport]) -> Option<String> {
    let ids: Vec<&str> = reports.iter().filter(|report| report.has_found_damage).map(|report| &*report.id).collect();
    (!ids.is_empty()).then(|| format!("{} found damaged files when starting; see the log", ids.join(", ")))
}

fn build_warning(reports: &[&NodeReport]) -> Option<String> {
    let progress = |report: &&NodeReport| Some(format!("{} {} %", report.id, report.indexed_percent?));
    let nodes: Vec<String> = reports.iter().filter_map(progress).collect();
    (!nodes.is_empty()).then(|| format!("search indexes are being built: {}", nodes.join(", ")))
}
