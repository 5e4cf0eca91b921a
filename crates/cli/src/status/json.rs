//! The status as one line of JSON, for programs. Unknown values are null.

use std::collections::BTreeMap;

use ringkv_base::health::Survey;
use ringkv_base::health::verdict::{Assessment, Row};
use serde::Serialize;

use super::table;

/// The fields are written in this order.
#[derive(Serialize)]
struct ClusterStatus<'a> {
    verdict: &'a str,
    reason: &'a str,
    exit_code: u8,
    cluster: &'a str,
    n: u16,
    w: u16,
    r: u16,
    nodes: Vec<NodeStatus<'a>>,
    warnings: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_backup_age_seconds: Option<u64>,
}

#[derive(Serialize)]
struct NodeStatus<'a> {
    id: &'a str,
    address: &'a str,
    state: &'a str,
    answered: bool,
    keys_held: Option<u64>,
    slots_owned: Option<u16>,
    sync_percent: Option<u8>,
    clock_offset_ms: Option<i64>,
    hints: Option<u64>,
    hint_bytes: Option<u64>,
    lag_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a str>,
}

#[derive(Serialize)]
struct Unavailable<'a> {
    verdict: &'a str,
    reason: &'a str,
    exit_code: u8,
    /// Why each address gave no report.
    asked: &'a BTreeMap<String, String>,
}

/// The cluster at a glance, with the line about the `change` that is under way.
pub(super) fn text(assessment: &Assessment, change: Option<&str>) -> String {
    let Assessment { cluster, quorum, rows, backups, warnings, verdict } = assessment;
    let (n, w, r) = *quorum;
    line(&ClusterStatus {
        verdict: verdict.word(),
        reason: verdict.reason(),
        exit_code: verdict.exit_code(),
        cluster,
        n,
        w,
        r,
        nodes: rows.iter().map(node).collect(),
        warnings,
        change,
        last_backup_age_seconds: backups.and_then(|backups| backups.age_seconds),
    })
}

/// The output if no node replied.
pub(super) fn no_reply(survey: &Survey) -> String {
    let reason = &table::no_reply_reason(survey);
    line(&Unavailable { verdict: "UNAVAILABLE", reason, exit_code: super::UNAVAILABLE, asked: &survey.errors })
}

fn node(row: &Row) -> NodeStatus<'_> {
    NodeStatus {
        id: &row.id,
        address: &row.address,
        state: row.state_word(),
        answered: row.error.is_none(),
        keys_held: row.keys_held,
        slots_owned: row.slots_owned,
        sync_percent: row.sync_percent,
        clock_offset_ms: row.clock_offset_ms,
        hints: row.hints.map(|(count, _)| count),
        hint_bytes: row.hints.map(|(_, bytes)| bytes),
        lag_ms: row.lag_ms,
        zone: row.zone.as_deref(),
    }
}

fn line(status: &impl Serialize) -> String {
    serde_json::to_string(status).expect("only a map whose keys are no strings would fail") + "\n"
}

#[cfg(test)]
mod tests {
    use ringkv_base::health::UNAVAILABLE;
    use ringkv_base::health::node_report::NodeState;
    use ringkv_base::health::verdict::Verdict;

    use super::*;

    #[test]
    fn a_node_that_says_nothing_has_nulls() {
        let row = Row {
            id: "node-2".to_owned(),
            address: "h:7002".to_owned(),
            zone: None,
            state: NodeState::Down,
            error: Some("no answer".to_owned()),
            keys_held: None,
            slots_owned: Some(16_384),
            sync_percent: None,
            clock_offset_ms: Some(-3),
            hints: Some((12, 3456)),
            lag_ms: None,
            is_loading: false,
        };
        let verdict = Verdict::Degraded("node-2 is down".to_owned());
        let (cluster, warnings) = ("a \"b\"".to_owned(), vec!["late".to_owned()]);
        let assessment = Assessment { cluster, quorum: (3, 2, 1), rows: vec![row], backups: None, warnings, verdict };
        let expected = "{\"verdict\":\"degraded\",\"reason\":\"node-2 is down\",\"exit_code\":1,\"cluster\":\"a \\\"b\\\"\",\
                        \"n\":3,\"w\":2,\"r\":1,\"nodes\":[{\"id\":\"node-2\",\"address\":\"h:7002\",\"state\":\"down\",\
                        \"answered\":false,\"keys_held\":null,\"slots_owned\":16384,\"sync_percent\":null,\
                        \"clock_offset_ms\":-3,\"hints\":12,\"hint_bytes\":3456,\"lag_ms\":null}],\"warnings\":[\"late\"]}\n";
        assert_eq!(text(&assessment, None), expected);
    }

    #[test]
    fn without_a_reply_each_address_has_its_reason_on_the_same_line() {
        let survey = Survey { errors: [("h:1".to_owned(), "a\\b\n\u{1b}".to_owned())].into(), ..Survey::default() };
        let text = no_reply(&survey);
        assert!(text.starts_with("{\"verdict\":\"UNAVAILABLE\",\"reason\":\""), "{text}");
        assert!(
            text.ends_with(&format!(",\"exit_code\":{UNAVAILABLE},\"asked\":{{\"h:1\":\"a\\\\b\\n\\u001b\"}}}}\n")),
            "{text}"
        );
        assert_eq!(text.lines().count(), 1);
    }
}
