//! The check of a running cluster, which also shows what no file can: backups, clocks, and the limits of the machines.

use ringkv_base::health::node_report::{ColdDisk, NodeReport};
use ringkv_base::health::settings::Safeguard;
use ringkv_base::health::verdict::{Assessment, Verdict, assess};
use ringkv_base::health::warnings::{DAILY_BACKUP_SECONDS, NO_BACKUP};
use ringkv_store::ColdValues;

use super::Checked;
use super::checklist::{self, Facts, is_weak};
use crate::Failure;
use crate::connection::Access;
use crate::membership::{SURVEY_TIMEOUT, block_on};
use crate::output::failure;
use crate::status::{no_reply_reason, survey};

/// The alert has the same limit.
const CLOCK_OFFSET_MS_MAX: u64 = 1000;

pub(super) fn check(addresses: &[String], access: &Access) -> Result<Checked, Failure> {
    let found = block_on(async { Ok(survey(addresses, access, SURVEY_TIMEOUT).await) })?;
    let Assessment { cluster, quorum, rows, backups, warnings, verdict } =
        assess(&found).ok_or_else(|| failure(no_reply_reason(&found)))?;
    let reports: Vec<&NodeReport> = found.reports.values().collect();
    if let Some(report) = reports.iter().find(|report| report.settings.safeguards.is_none()) {
        return Err(failure(format!("{} does not show its settings; the user needs +config|get", report.id)));
    }
    let lacking =
        |safeguard| reports.iter().filter(move |report| !report.settings.has(safeguard)).map(|report| &report.id);
    let has = |safeguard| lacking(safeguard).next().is_none();
    let is_set = |key, unset| reports.iter().all(|report| report.settings.value(key) != Some(unset));
    let facts = Facts {
        addresses: rows.iter().map(|row| row.address.clone()).collect(),
        quorum,
        has_log: has(Safeguard::Log),
        limits_memory: is_set("maxmemory", "0"),
        has_cold_values: is_set("cold_bytes_max", "0"),
        limits_clients: is_set("maxmemory_clients", "0"),
        needs_login: has(Safeguard::Login),
        has_users: has(Safeguard::Users),
        has_own_secret: has(Safeguard::OwnSecret),
        weak: access
            .password
            .iter()
            .filter(|password| is_weak(password.reveal()))
            .map(|_| "the password of this login".to_owned())
            .collect(),
        has_only_tls: has(Safeguard::OnlyTls),
        has_http: has(Safeguard::Http),
    };
    let mut findings = facts.findings();
    findings.extend(
        lacking(Safeguard::OpenFiles)
            .map(|id| format!("{id} has too few open files for `max_clients`; raise its hard limit (LimitNOFILE=)")),
    );
    findings.extend(
        lacking(Safeguard::MemoryMargin)
            .map(|id| format!("`maxmemory` and its margin exceed the memory of {id}; lower it with `ringkv set`")),
    );
    findings.extend(reports.iter().filter_map(|report| small_disk_finding(&report.id, report.cold_disk?)));
    let astray =
        rows.iter().filter(|row| row.clock_offset_ms.is_some_and(|ms| ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX));
    findings.extend(
        astray.map(|row| format!("the clock of {} differs by over a second; run time synchronisation", row.id)),
    );
    if reports.iter().all(|report| report.seconds_without_backup.is_some()) {
        findings.push(NO_BACKUP.to_owned());
    } else if backups.and_then(|backups| backups.age_seconds) > Some(DAILY_BACKUP_SECONDS) {
        findings.push("the last good backup is more than a day old; see whether its job still runs".to_owned());
    }
    if let Verdict::Degraded(reason) | Verdict::Unavailable(reason) = &verdict {
        findings.push(format!("{reason}; see `ringkv status`"));
    }
    findings.extend(warnings.into_iter().filter(|warning| warning != NO_BACKUP));
    let state = if findings.is_empty() { "ready for production" } else { "not ready for production" };
    Ok(Checked {
        text: format!("cluster {cluster}: {state}\n{}", checklist::lines(&findings)),
        is_clean: findings.is_empty(),
    })
}

/// The finding for a node whose disk is too small for as many cold values as it may get.
fn small_disk_finding(id: &str, disk: ColdDisk) -> Option<String> {
    let advised = ColdValues::advised_disk_bytes(disk.cold_bytes_max);
    let room = disk.used_bytes.saturating_add(disk.free_bytes);
    // The file system and the small files take a little of a disk that has exactly the advised size.
    if room >= advised - advised / 16 {
        return None;
    }
    let [used, free, advised] = [disk.used_bytes, disk.free_bytes, advised].map(|bytes| bytes >> 20);
    Some(format!(
        "{id} has {used} MiB on its disk and {free} MiB free, but its `cold_bytes_max` needs {advised} MiB; enlarge the disk, or lower that"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_needs_room_for_three_times_the_cold_values() {
        let disk = |free: u64| ColdDisk { used_bytes: 500 << 20, free_bytes: free << 20, cold_bytes_max: 400 << 20 };
        assert_eq!(small_disk_finding("a", disk(690)), None);
        let finding = small_disk_finding("a", disk(300)).unwrap();
        assert!(
            finding.starts_with("a has 500 MiB on its disk and 300 MiB free, but its `cold_bytes_max` needs 1200 MiB")
        );
    }
}
