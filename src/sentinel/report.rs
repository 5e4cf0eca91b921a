//! What nodes tell each other for their Sentinel ports, and the latest report of each peer.
//!
//! The request `RSENTINEL json` carries the sender's report, and its reply that of the receiver. So a node learns of a
//! peer also when only one of their two links works.

use std::collections::{BTreeMap, BTreeSet};

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::{PeerMessage, ServerRequest};
use serde::{Deserialize, Serialize};

use super::choice::Opinion;

/// One node's report. Fields that later releases add are ignored.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// The node's incarnation, and a number that grows with each change. Reports arrive by two links, in any order.
    pub(super) version: (u64, u64),
    /// The `run_id` of its INFO.
    pub(super) run_id: String,
    /// Its Sentinel port.
    pub(super) port: Option<u16>,
    /// Whether a client has asked that port for the master.
    pub(super) was_asked: bool,
    pub(super) opinion: Opinion,
    /// The same for the hash tags that a client of any port has asked for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) tags: BTreeMap<String, Opinion>,
    /// Whether a client has been told the master of `spread`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_spread_used: bool,
}

impl Report {
    pub(super) fn parse(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }

    /// Its opinion on the master of a tag, or else of the configured name.
    pub(super) fn opinion_on(&self, tag: Option<&str>) -> Opinion {
        let Some(tag) = tag else { return self.opinion };
        Opinion { is_candidate: self.opinion.is_candidate, ..self.tags.get(tag).copied().unwrap_or_default() }
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers and texts are valid JSON")
    }

    pub(super) fn to_request(&self) -> PeerMessage {
        ServerRequest::Sentinel(&self.to_json()).into()
    }
}

/// The reports of the peers.
#[derive(Debug, Default)]
pub(super) struct PeerReports {
    /// The last one of each member, also of those that are down.
    last: VecMap<NodeNumber, Report>,
    /// The peers that have reported, or failed to, since their links came up.
    heard: BTreeSet<NodeNumber>,
}

impl PeerReports {
    pub(super) fn insert(&mut self, node: NodeNumber, report: Report) {
        if self.heard.insert(node) || self.last.get(&node).is_none_or(|last| last.version < report.version) {
            self.last.insert(node, report);
        }
    }

    /// Notes that `node` has not answered with a report, so that no choice waits for it.
    pub(super) fn insert_failure(&mut self, node: NodeNumber) {
        if self.heard.insert(node) {
            self.last.remove(&node);
        }
    }

    /// Forgets the nodes that have left. The reports of those that are not `linked` no longer count as current.
    pub(super) fn retain(&mut self, linked: &BTreeSet<NodeNumber>, is_member: impl Fn(NodeNumber) -> bool) {
        self.heard.retain(|node| linked.contains(node));
        self.last.retain(|&node, _| is_member(node));
    }

    pub(super) fn has_heard(&self, node: NodeNumber) -> bool {
        self.heard.contains(&node)
    }

    pub(super) fn last(&self) -> &VecMap<NodeNumber, Report> {
        &self.last
    }

    /// The reports of the peers that can be reached.
    pub(super) fn current(&self) -> impl Iterator<Item = (NodeNumber, &Report)> {
        self.last.iter().map(|(&node, report)| (node, report)).filter(|&(node, _)| self.has_heard(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::choice::Choice;

    const PEER: NodeNumber = NodeNumber(1);

    fn report(version: (u64, u64)) -> Report {
        Report { version, ..Report::default() }
    }

    fn current(reports: &PeerReports) -> Vec<(u64, u64)> {
        reports.current().map(|(_, report)| report.version).collect()
    }

    #[test]
    fn a_report_keeps_its_form_on_the_wire() {
        let json = r#"{"version":[7,2],"run_id":"ab","port":26379,"was_asked":true,"opinion":{"is_candidate":true,"choice":{"epoch":3,"master":1},"confirms":false}}"#;
        let opinion = Opinion { is_candidate: true, choice: Some(Choice { epoch: 3, master: PEER }), confirms: false };
        let report = Report {
            version: (7, 2),
            run_id: "ab".to_owned(),
            port: Some(26379),
            was_asked: true,
            opinion,
            ..Report::default()
        };
        assert_eq!(report.to_json(), json.as_bytes());
        assert_eq!(Report::parse(json.replacen('{', r#"{"later":1,"#, 1).as_bytes()).unwrap(), report);
        assert!(Report::parse(b"{}").is_err());
    }

    #[test]
    fn a_late_report_or_a_failure_does_not_replace_a_current_one() {
        let mut reports = PeerReports::default();
        reports.insert(PEER, report((1, 5)));
        reports.insert(PEER, report((1, 4)));
        reports.insert_failure(PEER);
        assert_eq!(current(&reports), [(1, 5)]);
        reports.insert(PEER, report((2, 0)));
        assert_eq!(current(&reports), [(2, 0)]);
    }

    #[test]
    fn a_report_from_before_a_lost_link_never_counts_again() {
        let mut reports = PeerReports::default();
        reports.insert(PEER, report((1, 5)));
        reports.retain(&BTreeSet::new(), |_| true);
        assert_eq!((current(&reports), reports.last().len()), (vec![], 1));
        reports.insert_failure(PEER);
        assert_eq!((current(&reports), reports.has_heard(PEER)), (vec![], true));
    }
}
