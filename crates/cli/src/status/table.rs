//! The text of `ringkv status`: a line for each node, and the verdict.

use ringkv_base::health::Survey;
use ringkv_base::health::node_report::NodeState;
use ringkv_base::health::verdict::{Assessment, Row};
use ringkv_base::ring::SLOT_COUNT;

use crate::output::aligned;

/// What to do if no node replies.
const NO_REPLY: &str = "no node answers; start one, or name one with --addr host:port or all with --config FILE";
/// Stands for an unknown value.
const UNKNOWN: &str = "-";
const HEADS: [&str; COLUMNS] = ["node", "address", "state", "keys", "share", "caught up", "clock", "owed", "lag"];
const COLUMNS: usize = 9;
/// Columns with text, aligned left; the others are numbers, aligned right.
const TEXT_COLUMNS: usize = 3;

/// The cluster at a glance, with the line about the `change` that is under way.
pub(super) fn text(assessment: &Assessment, change: Option<&str>) -> String {
    let Assessment { cluster, quorum: (n, w, r), rows, backups, warnings, verdict } = assessment;
    let mut lines = vec![HEADS.map(str::to_owned)];
    lines.extend(rows.iter().map(cells));
    let table = aligned(&lines, TEXT_COLUMNS);
    let warnings: String = warnings.iter().flat_map(|warning| ["warning: ", warning, "\n"]).collect();
    let change = change.map(|line| format!("{line}\n")).unwrap_or_default();
    let age = backups.and_then(|backups| backups.age_seconds).map(|seconds| duration(seconds.saturating_mul(1000)));
    let backup = age.map(|age| format!("last good backup: {age} ago\n")).unwrap_or_default();
    let verdict = format!("{}: {}", verdict.word(), verdict.reason());
    format!(
        "cluster {cluster}: nodes = {}, N={n}, W={w}, R={r}\n\n{table}\n{backup}{change}{warnings}{verdict}\n",
        rows.len()
    )
}

/// If no node replied: what to do, and the addresses asked.
pub(super) fn no_reply(survey: &Survey) -> String {
    let asked: Vec<String> = survey.errors.iter().map(|(address, reason)| format!("  {address}: {reason}\n")).collect();
    format!("UNAVAILABLE: {}\n{}", no_reply_reason(survey), asked.concat())
}

/// Why no node has reported, and what to do.
pub(crate) fn no_reply_reason(survey: &Survey) -> String {
    let busy = || {
        let address = survey.busy.first()?;
        Some(format!("{address} runs, but replies with an error: {}", survey.errors.get(address)?))
    };
    survey.first_refusal().or_else(busy).unwrap_or_else(|| NO_REPLY.to_owned())
}

fn cells(row: &Row) -> [String; COLUMNS] {
    let or_unknown = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.to_owned());
    [
        row.zone.as_ref().map_or_else(|| row.id.clone(), |zone| format!("{} ({zone})", row.id)),
        row.address.clone(),
        state(row),
        or_unknown(row.keys_held.map(|keys| keys.to_string())),
        or_unknown(row.slots_owned.map(|slots| format!("{:.1}%", 100.0 * f64::from(slots) / f64::from(SLOT_COUNT)))),
        or_unknown(row.sync_percent.map(|percent| format!("{percent}%"))),
        or_unknown(row.clock_offset_ms.map(|offset_ms| format!("{offset_ms:+} ms"))),
        or_unknown(row.hints.map(|(hints, bytes)| format!("{hints} ({} KiB)", bytes.div_ceil(1024)))),
        or_unknown(row.lag_ms.map(duration)),
    ]
}

/// The state, in brackets if the node itself did not reply.
fn state(row: &Row) -> String {
    let word = row.state_word();
    match (row.state, &row.error) {
        (NodeState::Down, _) | (_, None) => word.to_owned(),
        (_, Some(_)) => format!("({word})"),
    }
}

/// A time in its two largest units at most.
fn duration(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0 => format!("{ms} ms"),
        1..60 => format!("{seconds}.{} s", ms % 1000 / 100),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::health::verdict::Verdict;

    use super::*;

    #[test]
    fn columns_are_aligned_and_what_is_not_known_is_a_dash() {
        let known = Row {
            id: "node-1".to_owned(),
            address: "127.0.0.1:7001".to_owned(),
            zone: None,
            state: NodeState::Alive,
            error: None,
            keys_held: Some(12_345),
            slots_owned: Some(SLOT_COUNT),
            sync_percent: Some(100),
            clock_offset_ms: Some(-3),
            hints: Some((12, 3456)),
            lag_ms: Some(1200),
            is_loading: false,
        };
        let unknown = Row {
            id: "b".to_owned(),
            state: NodeState::Down,
            error: Some("no answer".to_owned()),
            keys_held: None,
            slots_owned: None,
            sync_percent: None,
            clock_offset_ms: None,
            hints: None,
            lag_ms: None,
            ..known.clone()
        };
        let verdict = Verdict::Degraded("b is down".to_owned());
        let (rows, warnings) = (vec![known, unknown], vec!["a clock is wrong".to_owned()]);
        let assessment =
            Assessment { cluster: "test".to_owned(), quorum: (3, 2, 1), rows, backups: None, warnings, verdict };
        let expected = "\
cluster test: nodes = 2, N=3, W=2, R=1

node    address         state   keys   share  caught up  clock        owed    lag
node-1  127.0.0.1:7001  alive  12345  100.0%       100%  -3 ms  12 (4 KiB)  1.2 s
b       127.0.0.1:7001  down       -       -          -      -           -      -

warning: a clock is wrong
degraded: b is down
";
        assert_eq!(text(&assessment, None), expected);
    }

    #[test]
    fn a_state_that_only_others_report_is_in_brackets() {
        let row = |state, error: Option<&str>| Row {
            id: String::new(),
            address: String::new(),
            zone: None,
            state,
            error: error.map(str::to_owned),
            keys_held: None,
            slots_owned: None,
            sync_percent: None,
            clock_offset_ms: None,
            hints: None,
            lag_ms: None,
            is_loading: false,
        };
        assert_eq!(state(&row(NodeState::Suspect, Some(""))), "(suspect)");
        assert_eq!(state(&row(NodeState::Syncing, None)), "syncing");
        assert_eq!(state(&row(NodeState::Down, Some(""))), "down");
    }

    #[test]
    fn times_are_short() {
        let texts = [999, 1000, 59_999, 60_000, 3_600_000, 90_000_000].map(duration);
        assert_eq!(texts, ["999 ms", "1.0 s", "59.9 s", "1 min 0 s", "1 h 0 min", "25 h 0 min"]);
    }
}
