//! What keeps three nodes from being ready, and how it is reported.

use ringkv_base::health::sample::info;

use super::*;

/// INFO of the three nodes, each with additional lines.
fn all(more: [&str; 3]) -> Vec<String> {
    let peers = [[2, 3], [1, 3], [1, 2]];
    let one =
        |((number, others), more): ((u16, [u16; 2]), &str)| info(number, &others.map(|peer| (peer, "alive"))) + more;
    (1..=3).zip(peers).zip(more).map(one).collect()
}

fn found(replies: &[String]) -> VecMap<String, String> {
    let mut survey = Survey::default();
    for text in replies {
        let report = NodeReport::parse(text).unwrap();
        survey.reports.insert(report.id.replace("node-", "h:700"), report);
    }
    for address in ["h:7001", "h:7002", "h:7003"].map(str::to_owned) {
        if !survey.reports.contains_key(&address) {
            survey.errors.insert(address, "refused".to_owned());
        }
    }
    reasons_in(&survey).into_iter().map(|(node, reason)| (node, reason.to_string())).collect()
}

fn only(node: &str, text: &str) -> VecMap<String, String> {
    VecMap::from_iter([(node.to_owned(), text.to_owned())])
}

#[test]
fn nodes_that_all_count_for_each_other_are_ready() {
    assert_eq!(found(&all([""; 3])), VecMap::new());
    // Under load some slots always differ for a moment.
    let differing = "peer0_convergence:id=node-2,slots_differing=9,hints=0,hint_bytes=0\r\n";
    assert_eq!(found(&all([differing, "", ""])), VecMap::new());
}

#[test]
fn a_node_that_died_unnoticed_is_missed() {
    assert_eq!(found(&all([""; 3])[..2]), only("node-3", "does not answer (refused)"));
}

#[test]
fn a_node_that_has_not_caught_up_says_so_before_the_others_know() {
    let syncing = "slots_syncing:9000\r\nsync_percent:45\r\n";
    assert_eq!(found(&all(["", "", syncing])), only("node-3", "has not caught up, 45 %"));
}

#[test]
fn what_one_node_thinks_of_another_counts() {
    for (health, text) in [
        ("down", "cannot be reached by node-2"),
        ("syncing", "does not count yet for node-2"),
        ("suspect", "is slow to answer node-2"),
    ] {
        let mut replies = all([""; 3]);
        replies[1] = info(2, &[(1, "alive"), (3, health)]);
        assert_eq!(found(&replies), only("node-3", text));
    }
    // A node that has just started reaches no other yet, which says nothing of the others.
    let mut replies = all([""; 3]);
    replies[1] = info(2, &[(1, "down"), (3, "down")]) + "slots_syncing:9\r\n";
    assert_eq!(found(&replies), only("node-2", "has not caught up"));

    let mut replies = all([""; 3]);
    replies[1] = info(2, &[(1, "alive")]);
    assert_eq!(found(&replies), only("node-3", "is not known to node-2: their configurations differ"));
}

#[test]
fn hints_for_a_node_are_waited_for() {
    let hints = "peer1_convergence:id=node-3,slots_differing=0,hints=5,hint_bytes=100\r\n";
    let text = "is still sent the writes that it missed, 10 left";
    assert_eq!(found(&all([hints, hints, ""])), only("node-3", text));
}

#[test]
fn without_replies_the_addresses_are_waited_for() {
    assert_eq!(found(&[]).len(), 3);
    assert_eq!(found(&[])["h:7002"], "does not answer (refused)");
}

#[test]
fn a_reason_is_reported_when_it_changes_and_progress_at_intervals() {
    let mut reporter = ProgressReporter::default();
    let begin = Instant::now();
    let mut report = |second, text: &str, progress: &str| {
        let reason = NotReadyReason { text: text.to_owned(), progress: progress.to_owned() };
        reporter.changes(&VecMap::from_iter([("a".to_owned(), reason)]), begin + Duration::from_secs(second))
    };
    assert_eq!(report(0, "is behind", ", 1 %"), "waits for a: is behind, 1 %\n");
    assert_eq!(report(1, "is behind", ", 2 %"), "");
    assert_eq!(report(10, "is behind", ", 9 %"), "waits for a: is behind, 9 %\n");
    assert_eq!(report(11, "is slow", ""), "waits for a: is slow\n");
    assert_eq!(report(30, "is slow", ""), "");
}

#[test]
fn the_goal_and_the_limit_of_the_wait_are_parsed() {
    let read = |words: &str| parse_limit(&words.split(' ').map(str::to_owned).collect::<Vec<_>>());
    assert_eq!(read("ready").unwrap(), Duration::from_mins(5));
    assert_eq!(read("ready 20").unwrap(), Duration::from_secs(20));
    for wrong in ["20", "ready 1", "ready 86401", "ready soon", "READY", "converged 3"] {
        let failure = read(wrong).unwrap_err();
        assert_eq!(failure.exit_code, 2);
        assert!(failure.message.contains("--wait ready [SECONDS]"), "{failure:?}");
    }
}
