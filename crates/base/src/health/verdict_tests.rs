//! Verdicts on clusters of three nodes with N=3, W=2, R=1, from the views of their nodes.

use super::super::sample::info;
use super::*;
use crate::ring::{HashRing, NodeId};

/// Replies of the nodes with these numbers; the others do not reply.
fn survey(replies: &[(u16, String)]) -> Survey {
    let report = |(number, text): &(u16, String)| (format!("h:700{number}"), NodeReport::parse(text).unwrap());
    let addresses = (1..=3).map(|number| format!("h:700{number}"));
    let mut survey = Survey { reports: replies.iter().map(report).collect(), ..Survey::default() };
    survey.errors = addresses
        .filter(|address| !survey.reports.contains_key(address))
        .map(|address| (address, "no answer".to_owned()))
        .collect();
    survey
}

fn assessed(replies: &[(u16, String)]) -> Assessment {
    assess(&survey(replies)).expect("somebody answers")
}

/// Views of all three nodes, each of the other two in order.
fn all(one: [&str; 2], two: [&str; 2], three: [&str; 2]) -> Vec<(u16, String)> {
    vec![
        (1, info(1, &[(2, one[0]), (3, one[1])])),
        (2, info(2, &[(1, two[0]), (3, two[1])])),
        (3, info(3, &[(1, three[0]), (2, three[1])])),
    ]
}

fn states(assessment: &Assessment) -> Vec<NodeState> {
    assessment.rows.iter().map(|row| row.state).collect()
}

const UP: [&str; 2] = ["alive", "alive"];

#[test]
fn nodes_that_all_see_each_other_have_converged() {
    let assessment = assessed(&all(UP, UP, UP));
    assert_eq!(assessment.verdict, Verdict::Converged("3 nodes alive, nothing known to differ".to_owned()));
    assert_eq!((assessment.verdict.exit_code(), assessment.quorum), (0, (3, 2, 1)));
    let row = &assessment.rows[1];
    assert_eq!((row.id.as_str(), row.address.as_str(), row.keys_held), ("node-2", "h:7002", Some(7)));
    assert_eq!((row.slots_owned, row.clock_offset_ms, row.hints, row.lag_ms), (Some(SLOT_COUNT), Some(20), None, None));
}

#[test]
fn a_node_that_the_others_miss_is_down_and_the_rest_goes_on() {
    let replies = [(1, info(1, &[(2, "down"), (3, "alive")])), (3, info(3, &[(1, "alive"), (2, "down")]))];
    let assessment = assessed(&replies);
    let text = "node-2 is down, writes and reads go on (2 of 3 nodes, W=2)";
    assert_eq!(assessment.verdict, Verdict::Degraded(text.to_owned()));
    assert_eq!(assessment.verdict.exit_code(), 1);
    assert_eq!(assessment.rows[1].error.as_deref(), Some("no answer"));
}

#[test]
fn with_two_of_three_down_nothing_can_be_written_but_reads_go_on() {
    let assessment = assessed(&[(1, info(1, &[(2, "down"), (3, "down")]))]);
    let text = "all of the keys cannot be written (W=2), reads go on: node-2, node-3 are down";
    assert_eq!(assessment.verdict, Verdict::Unavailable(text.to_owned()));
    assert_eq!(assessment.verdict.exit_code(), 2);
}

#[test]
fn a_node_that_hangs_and_is_not_missed_yet_is_trouble() {
    let replies = [(1, info(1, &[(2, "alive"), (3, "alive")])), (3, info(3, &[(1, "alive"), (2, "alive")]))];
    let Verdict::Degraded(text) = assessed(&replies).verdict else { panic!("it does not answer") };
    assert!(text.contains("node-2 does not answer here (no answer), though other nodes reach it"), "{text}");
}

#[test]
fn a_verdict_names_the_silent_nodes_that_it_depends_on() {
    let mut replies = vec![(1, info(1, &[(2, "alive"), (3, "syncing")])), (3, info(3, &[(1, "alive"), (2, "alive")]))];
    replies[1].1.push_str("slots_syncing:9\r\n");
    let Verdict::Degraded(text) = assessed(&replies).verdict else { panic!("node-2 may be well") };
    assert!(
        text.ends_with("writes and reads go on only if the others still reach node-2 (2 of 3 nodes, W=2)"),
        "{text}"
    );
}

#[test]
fn a_node_that_has_not_noticed_a_death_promises_nothing() {
    let mut replies = vec![(1, info(1, &[(2, "down"), (3, "syncing")])), (3, info(3, &[(1, "alive"), (2, "alive")]))];
    replies[1].1.push_str("slots_syncing:9\r\n");
    let Verdict::Unavailable(text) = assessed(&replies).verdict else { panic!("node-1 alone counts") };
    assert!(text.starts_with("all of the keys cannot be written (W=2), reads go on: node-2 is down"), "{text}");
}

#[test]
fn a_suspect_is_trouble_and_counts() {
    let Verdict::Degraded(text) = assessed(&all(["suspect", "alive"], UP, ["alive", "suspect"])).verdict else {
        panic!("somebody is slow")
    };
    assert_eq!(text, "node-2 is slow to answer, writes and reads go on (3 of 3 nodes, W=2)");
}

#[test]
fn a_suspect_that_does_not_reply_here_either_is_reported_once() {
    let replies = [(1, info(1, &[(2, "suspect"), (3, "alive")])), (3, info(3, &[(1, "alive"), (2, "suspect")]))];
    let Verdict::Degraded(text) = assessed(&replies).verdict else { panic!("it does not answer") };
    assert_eq!(text, "node-2 does not answer (no answer), writes and reads go on (3 of 3 nodes, W=2)");
}

#[test]
fn a_node_that_catches_up_is_repaired_and_counts_for_nothing() {
    let mut replies = all(["syncing", "alive"], UP, ["alive", "syncing"]);
    replies[1].1.push_str("slots_syncing:1000\r\nsync_percent:93\r\n");
    let assessment = assessed(&replies);
    assert_eq!(assessment.verdict, Verdict::Repairing("node-2 is catching up (93 %)".to_owned()));
    assert_eq!(assessment.verdict.exit_code(), 1);

    let mut replies = vec![(1, info(1, &[(2, "syncing"), (3, "down")])), (2, info(2, &[(1, "alive"), (3, "down")]))];
    replies[1].1.push_str("slots_syncing:1000\r\n");
    let verdict = assessed(&replies).verdict;
    let text = "all of the keys cannot be written (W=2), reads go on: node-3 is down; node-2 is catching up";
    assert_eq!(verdict, Verdict::Unavailable(text.to_owned()));
}

#[test]
fn differing_slots_are_counted_once_and_hints_are_added_up() {
    let mut replies = all(UP, UP, UP);
    let more = |peer: u16, hints: u16, age: u16| {
        format!(
            "peer1_convergence:id=node-{peer},slots_differing=4,agreed_age_ms={age},hints={hints},hint_bytes=100\r\n"
        )
    };
    replies[0].1.push_str(&more(3, 5, 700));
    replies[1].1.push_str(&more(3, 2, 900));
    let assessment = assessed(&replies);
    let text = "4 slots differ between replicas; 7 missed writes wait for delivery";
    assert_eq!(assessment.verdict, Verdict::Repairing(text.to_owned()));
    let seen: Vec<_> = assessment.rows.iter().map(|row| (row.hints, row.lag_ms)).collect();
    assert_eq!(seen, [(None, Some(700)), (None, Some(900)), (Some((7, 200)), Some(900))]);
}

#[test]
fn the_majority_decides_on_the_state_of_a_node() {
    // node-3 is cut off from both others.
    let assessment = assessed(&all(["alive", "down"], ["alive", "down"], ["down", "down"]));
    assert_eq!(states(&assessment), [NodeState::Alive, NodeState::Alive, NodeState::NoQuorum]);
    let Verdict::Degraded(text) = assessment.verdict else { panic!("the two others go on") };
    assert!(text.contains("node-3 reaches too few others and answers NOQUORUM"), "{text}");
    assert!(text.ends_with("writes and reads go on elsewhere than at node-3 (2 of 3 nodes, W=2)"), "{text}");

    // One link alone is cut.
    let assessment = assessed(&all(["down", "alive"], ["down", "alive"], UP));
    assert_eq!(states(&assessment), [NodeState::Alive; 3]);
    let Verdict::Degraded(text) = assessment.verdict else { panic!("a link is cut") };
    assert!(text.contains("node-2 does not reach node-1; node-1 does not reach node-2"), "{text}");
}

#[test]
fn nodes_that_are_all_cut_off_from_each_other_are_unavailable_though_each_answers() {
    let apart = ["down", "down"];
    assert_eq!(assessed(&all(apart, apart, apart)).verdict.exit_code(), 2);
}

#[test]
fn without_the_ring_the_worst_case_is_assumed() {
    let other_ring = |text: String| text.replace("virtual_nodes:16", "virtual_nodes:17");
    let one = other_ring(info(1, &[(2, "down"), (3, "alive")]));
    assert_eq!(assessed(&[(1, one)]).verdict.exit_code(), 1);
    let two = other_ring(info(1, &[(2, "down"), (3, "down")]));
    assert_eq!(assessed(&[(1, two)]).verdict.exit_code(), 2);
}

#[test]
fn keys_without_quorum_are_reported_as_a_share() {
    let single = |text: String| {
        text.replace("replication_factor:3", "replication_factor:1").replace("write_quorum:2", "write_quorum:1")
    };
    let ids: Vec<NodeId> = (1..=3).map(|number| NodeId::from(format!("node-{number}").as_str())).collect();
    let (three, one) = (HashRing::new(&ids, 16, 3), HashRing::new(&ids, 16, 1));
    let text = single(info(1, &[(2, "down"), (3, "alive")]));
    let text = text.replace(&three.fingerprint().to_string(), &one.fingerprint().to_string());
    let Verdict::Unavailable(line) = assessed(&[(1, text)]).verdict else { panic!("a third of the keys is gone") };
    let percent = 100.0 * f64::from(one.shares()[1].primary_slots) / f64::from(SLOT_COUNT);
    assert!(
        line.starts_with(&format!("{percent:.1} % of the keys have no quorum (W=1, R=1): node-2 is down")),
        "{line}"
    );
}

#[test]
fn a_restarted_node_is_syncing_before_the_others_know() {
    let mut replies = all(UP, UP, UP);
    replies[2].1.push_str("slots_syncing:16384\r\nsync_percent:0\r\n");
    let assessment = assessed(&replies);
    assert_eq!(assessment.rows[2].state, NodeState::Syncing);
    assert_eq!(assessment.verdict, Verdict::Repairing("node-3 is catching up (0 %)".to_owned()));
}

#[test]
fn a_survivor_without_quorum_shows_it() {
    let assessment = assessed(&[(1, info(1, &[(2, "down"), (3, "down")]))]);
    assert_eq!(states(&assessment), [NodeState::NoQuorum, NodeState::Down, NodeState::Down]);
}

#[test]
fn a_wrong_clock_is_warned_of() {
    let with = |more: &str| {
        let mut replies = all(UP, UP, UP);
        replies[1].1.push_str(more);
        assessed(&replies)
    };
    let off = with("clock_state:off\r\nclock_off_by_ms:3600000\r\n");
    assert_eq!(off.verdict.exit_code(), 0);
    assert!(off.warnings[0].starts_with("the clock of node-2 is 3600 s ahead of most nodes'"), "{:?}", off.warnings);
    assert!(off.warnings[0].contains("set it right") || off.warnings[0].contains("set right"), "{:?}", off.warnings);
}

#[test]
fn policies_of_eviction_that_differ_are_a_warning() {
    let warnings = |policies: [&str; 3]| {
        let with_policy = |((number, text), policy)| (number, format!("{text}\nmaxmemory_policy:{policy}"));
        assessed(&all(UP, UP, UP).into_iter().zip(policies).map(with_policy).collect::<Vec<_>>()).warnings
    };
    assert_eq!(warnings(["allkeys-lru"; 3]), Vec::<String>::new());
    assert_eq!(
        warnings(["noeviction", "allkeys-lru", "noeviction"]),
        [
            "maxmemory_policy differs (allkeys-lru at node-2; noeviction at node-1, node-3); set the same at all nodes with `ringkv set`"
        ]
    );
}

#[test]
fn damaged_files_are_a_warning() {
    let with_damage = |((number, text), count)| (number, format!("{text}\ndisk_damage_found:{count}"));
    let infos: Vec<_> = all(UP, UP, UP).into_iter().zip([0, 2, 0]).map(with_damage).collect();
    assert_eq!(assessed(&infos).warnings, ["node-2 found damaged files when starting; see the log"]);
}

#[test]
fn a_build_of_search_indexes_shows_its_progress() {
    let with_progress = |((number, text), percent)| (number, format!("{text}\nsearch_percent_indexed:{percent}"));
    let infos: Vec<_> = all(UP, UP, UP).into_iter().zip([40, 100, 0]).map(with_progress).collect();
    assert_eq!(assessed(&infos).warnings, ["search indexes are being built: node-1 40 %, node-3 0 %"]);
}

#[test]
fn without_replies_there_is_no_assessment() {
    assert_eq!(assess(&survey(&[])), None);
}

#[test]
fn a_node_whose_disk_has_failed_counts_for_reads_alone() {
    let verdict_with = |failed: u16| {
        let reports = (1..=3).map(|number| {
            let peers: Vec<_> = (1..=3).filter(|&peer| peer != number).map(|peer| (peer, "alive")).collect();
            let text = format!("{}\ndisk_unwell:{}\ndisk_error:full", info(number, &peers), u8::from(number <= failed));
            (number.to_string(), NodeReport::parse(&text).unwrap())
        });
        assess(&Survey { reports: reports.collect(), ..Survey::default() }).unwrap().verdict
    };
    assert!(matches!(verdict_with(1), Verdict::Degraded(reason) if reason.contains("its disk (full)")));
    assert!(matches!(verdict_with(2), Verdict::Unavailable(reason) if reason.contains("reads go on")));
}

#[test]
fn a_change_is_not_converged_and_shows_how_far_each_node_has_copied() {
    let mut replies = all(UP, UP, UP);
    replies[0].1.push_str("topology_changing:1\r\nsync_percent:100\r\ntopology_copied_percent:100\r\n");
    // The second one does not say how far it has come.
    replies[1].1.push_str("topology_changing:1\r\nsync_percent:0\r\nslots_owned:0\r\n");
    replies[2].1.push_str("topology_changing:1\r\nsync_percent:0\r\nslots_owned:0\r\ntopology_copied_percent:33\r\n");
    let Assessment { verdict, rows, .. } = assessed(&replies);
    assert_eq!(verdict, Verdict::Changing("members or settings are being changed; node-3 has copied 33 %".to_owned()));
    assert_eq!(rows.iter().map(|row| row.sync_percent).collect::<Vec<_>>(), [Some(100), None, Some(33)]);
    assert_eq!(verdict.exit_code(), 1);
}

#[test]
fn a_node_that_is_a_cluster_of_its_own_is_named_on_both_sides() {
    let alone = (1, "node_id:node-1\r\nseparate_nodes:node-1\r\n".to_owned());
    let member = |own, other| {
        (own, info(own, &[(1, "down"), (other, "alive")]) + "topology_epoch:4\r\nseparate_nodes:node-1\r\n")
    };
    for (replies, quorum) in [(vec![alone.clone()], (1, 1, 1)), (vec![alone, member(2, 3), member(3, 2)], (3, 2, 1))] {
        let assessment = assessed(&replies);
        let Verdict::Degraded(text) = &assessment.verdict else { panic!("{assessment:?}") };
        assert_eq!((text.matches("node-1 has taken writes as a cluster").count(), assessment.quorum), (1, quorum));
    }
}

#[test]
fn a_slow_node_is_named_by_its_own_report_or_else_by_those_of_others() {
    let text = info(1, &[(2, "alive,slow=disk"), (3, "alive")]);
    for (own, expected) in [
        ("none", &["node-2 is slow because of its disk"][..]),
        ("link", &["node-1 is slow because of its link", "node-2 is slow because of its disk"]),
    ] {
        let mut survey = Survey::default();
        survey.reports.insert("1".to_owned(), NodeReport::parse(&format!("{text}slow_cause:{own}")).unwrap());
        let warnings = assess(&survey).unwrap().warnings;
        assert_eq!(warnings.iter().filter_map(|warning| warning.split(';').next()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_refused_change_is_a_warning_that_says_what_to_do() {
    let mut replies = all(["alive"; 2], ["alive"; 2], ["alive"; 2]);
    replies[1].1.push_str("topology_refusal:OOM node-1 would go above its maxmemory\r\n");
    let [warning] = &assessed(&replies).warnings[..] else { panic!("not one warning") };
    assert!(warning.contains("OOM node-1") && warning.contains("set their number back"), "{warning}");
}
