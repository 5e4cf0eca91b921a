//! What a quorum would find in a state, and whether that agrees with all that clients were told.

use crate::Scenario;
use crate::state::{LATER_BALLOT, State, Version, Versions, each_key};

/// What an update of some keys finds if two replicas promise.
pub(crate) struct Finding {
    pub(crate) quorum: [usize; 2],
    /// With those of the transactions that have to be settled first.
    pub(crate) keys: u8,
    pub(crate) settles: bool,
    pub(crate) newest: [Version; 2],
    /// The entries that the walk of the ledgers follows, and the groups whose receipts these have.
    pub(crate) winners: Versions,
    pub(crate) receipts: Versions,
}

/// One for each key and each quorum that can promise.
pub(crate) fn findings(scenario: &Scenario, state: &State) -> Vec<Finding> {
    let mut findings = Vec::new();
    let used = scenario.proposals.iter().fold(0, |keys, proposal| keys | proposal.keys);
    for (quorum, key) in
        [[0, 1], [0, 2], [1, 2]].into_iter().flat_map(|quorum| each_key(used).map(move |key| (quorum, key)))
    {
        let intents = || quorum.iter().flat_map(|&node| state.intents(scenario, node, 1 << key));
        let keys = intents().fold(1 << key, |keys, proposal| keys | proposal.keys);
        let can_promise =
            |node: usize| !state.replicas[node].is_down && state.reservations(scenario, node, keys).newest() == 0;
        if quorum.into_iter().all(can_promise) {
            let [one, other] = quorum.map(|node| state.replicas[node]);
            let newest = [0, 1].map(|key| one.newest(key).max(other.newest(key)));
            let (winners, receipts) = walk(scenario, state, keys, newest, one.entries.and(other.entries));
            findings.push(Finding { quorum, keys, settles: intents().next().is_some(), newest, winners, receipts });
        }
    }
    findings
}

/// Goes back from the newest versions. The newest attempt that is not above a version has won, and the walk goes on from its base.
fn walk(
    scenario: &Scenario,
    state: &State,
    keys: u8,
    mut cursors: [Version; 2],
    entries: Versions,
) -> (Versions, Versions) {
    let mut verdict = None;
    let mut judged_keys = 0;
    for key in each_key(keys & state.later.keys) {
        if cursors[key] == LATER_BALLOT {
            cursors[key] = state.later.bases[key];
            verdict = state.later.verdict;
            judged_keys |= 1 << key;
        }
    }
    let mut attempts: Vec<_> = state.sent(scenario).filter(|(_, proposal, _)| entries.has(proposal.ballot)).collect();
    attempts.sort_by_key(|(_, proposal, _)| std::cmp::Reverse(proposal.ballot));
    let mut winners = Versions::default();
    let mut receipts = Versions::default();
    for (_, proposal, group) in attempts {
        let shared = each_key(proposal.keys & keys);
        let is_excluded = proposal.keys & judged_keys != 0 && verdict.is_some_and(|won| !won.has(proposal.ballot));
        if proposal.keys & keys != 0 && !is_excluded && shared.clone().all(|key| proposal.ballot <= cursors[key]) {
            shared.for_each(|key| cursors[key] = group.entry_bases[key]);
            winners.add(proposal.ballot);
            receipts = receipts.and(group.receipts);
        }
    }
    (winners, receipts)
}

/// The writes that a version of a key contains, and the version of the plain write with which these begin, or 0.
fn contents(scenario: &Scenario, state: &State, key: usize, mut version: Version) -> (Versions, Version) {
    let mut contents = Versions::default();
    if version == LATER_BALLOT {
        version = state.later.bases[key];
    }
    while let Some((.., group)) = state.sent(scenario).find(|(_, proposal, _)| proposal.ballot == version) {
        contents.add(version);
        version = group.bases[key];
    }
    contents.add(version);
    (contents, version)
}

pub(crate) fn fault_of(scenario: &Scenario, state: &State) -> Option<String> {
    for Finding { quorum, keys, newest, receipts, .. } in findings(scenario, state) {
        for key in each_key(keys) {
            let (contents, plain_write) = contents(scenario, state, key, newest[key]);
            let lacks = |version| state.done.has(version) && version > plain_write && !contents.has(version);
            if scenario.plain_write.is_some_and(|(version, written)| written == key && lacks(version)) {
                return Some(format!("{quorum:?} lacks an acknowledged plain write"));
            }
            for (_, proposal, _) in state.sent(scenario).filter(|(_, proposal, _)| proposal.keys & 1 << key != 0) {
                let ballot = proposal.ballot;
                let has_effect = contents.has(ballot) || state.done.has(ballot);
                let is_known = !state.forgotten.has(ballot);
                let fault = if lacks(ballot) {
                    "lacks the acknowledged update"
                } else if state.repeated.has(ballot) && (has_effect || receipts.has(ballot)) {
                    "has the repeated update"
                } else if is_known && has_effect && !receipts.has(ballot) {
                    "would repeat the update"
                } else if receipts.has(ballot) && !has_effect && ballot > plain_write {
                    "would acknowledge the lost update"
                } else {
                    continue;
                };
                return Some(format!("{quorum:?} {fault} {ballot}"));
            }
        }
    }
    None
}
