//! Fixed contests with tighter bounds, and the waits beside nodes that die or hang. Most run at three and five nodes, with both R.

use std::time::Duration;

use ringkv::mutation::Mutation;
use tokio::time::{Instant, timeout};

use super::contest::{Contest, Fault, REQUEST_TIMEOUT, timed};
use super::requests::{Request, SLOW_RUN, keys_of_all_parts};
use crate::support::cluster::{ClientReply, index};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::KeysAreNotClaimed => Some(many_keys_beside_sets_take_at_most_three_times_as_long_as_alone),
        Mutation::ReadDoesNotClaim => Some(a_read_gets_its_turn_between_transactions),
        Mutation::ClaimIsNotPassedOn => Some(both_ends_of_a_cut_link_get_their_turns),
        Mutation::DecisionWaitsBehindClaim => Some(a_read_does_not_hold_up_the_decision_that_it_needs),
        Mutation::AllDeadNodesCount => Some(scripts_go_on_while_a_zone_dies_or_hangs),
        Mutation::DeadlineIgnoresProgress => {
            Some(super::deadlines::requests_wait_for_as_long_as_a_large_transaction_is_renewed)
        }
        _ => None,
    }
}

fn contests(clients: &[(usize, Request)]) -> impl Iterator<Item = Contest> {
    [(3, 1), (3, 2), (5, 1), (5, 2)].into_iter().map(|(nodes, read_quorum)| Contest {
        seed: 1,
        nodes,
        read_quorum,
        has_fixed_proposers: false,
        far_ms: 1,
        fault: Fault::None,
        clients: clients.to_vec(),
    })
}

#[tokio::test(start_paused = true)]
async fn many_keys_beside_sets_take_at_most_three_times_as_long_as_alone() {
    for large in [Request::MSet, Request::Del] {
        let sets = keys_of_all_parts().enumerate().map(|(writer, key)| (writer % 3, Request::SetOf(key)));
        let clients: Vec<_> = std::iter::once((0, large)).chain(sets).collect();
        for contest in contests(&clients) {
            let waits = contest.run().await.unwrap();
            let longest: Vec<_> = waits.iter().map(|waits| waits.longest).collect();
            let alone = waits[0].alone;
            assert!(longest.iter().all(|&wait| wait <= 3 * alone), "{longest:?}, alone {alone:?}: {contest:?}");
        }
    }
}

/// The pipelines are transactions of the same keys, so each of the four requests waits for the three others.
#[tokio::test(start_paused = true)]
async fn many_keys_take_turns_with_pipelines_of_sets() {
    for large in [Request::MSet, Request::Del] {
        for contest in contests(&[(0, large), (0, Request::Sets), (1, Request::Sets), (2, Request::Sets)]) {
            let waits = contest.run().await.unwrap();
            let longest = waits.iter().map(|waits| waits.longest).max().unwrap();
            let one_turn_each: Duration = waits.iter().map(|waits| waits.alone).sum();
            assert!(longest <= 2 * one_turn_each, "{longest:?}, alone {one_turn_each:?}: {contest:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_strict_read_of_many_keys_beside_sets_takes_at_most_four_times_as_long_as_alone() {
    let keys: Vec<_> = (0..3000).map(|key| format!("{{k{key}}}")).collect();
    let read = format!("MGET {}", keys.join(" "));
    for contest in contests(&[]).filter(|contest| contest.read_quorum == 2) {
        let cluster = contest.start().await;
        let timed_read = async || {
            let began = Instant::now();
            assert!(matches!(cluster.call(0, &read).await, ClientReply::Value(_)));
            began.elapsed()
        };
        let alone = timed_read().await;
        let mut writer = cluster.connect(1);
        let writes = async {
            loop {
                timed(&mut writer, (1, Request::Sets), 3 * alone).await.unwrap();
            }
        };
        let beside = tokio::select! {
            biased;
            beside = timed_read() => beside,
            () = writes => unreachable!(),
        };
        assert!(beside <= 4 * alone, "{beside:?}, alone {alone:?}: {contest:?}");
    }
}

/// The SET is in doubt, so the GET fails and claims the key. The decision of the SET is queued behind the script.
#[tokio::test(start_paused = true)]
async fn a_read_does_not_hold_up_the_decision_that_it_needs() {
    let clients =
        [(1, Request::Del), (2, Request::SlowScript), (2, Request::Transaction), (2, Request::Get), (1, Request::Set)];
    for contest in contests(&clients).filter(|contest| contest.nodes == 3) {
        Contest { seed: 18_023_234_200_435_517_671, fault: Fault::DeadZone, ..contest }.run().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_script_beside_writes_of_its_key_runs_twice_at_most() {
    for rival in [Request::Set, Request::Incr, Request::Transaction] {
        for node in 0..3 {
            for contest in contests(&[(node, Request::SlowScript), ((node + 1) % 3, rival)]) {
                let longest = contest.run().await.unwrap_or_else(|error| panic!("{error}: {contest:?}"))[0].longest;
                assert!(longest < 3 * SLOW_RUN, "{longest:?}: {contest:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn both_ends_of_a_cut_link_get_their_turns() {
    for request in [Request::Transaction, Request::MSet] {
        for contest in
            contests(&[(1, request), (0, Request::Transaction), (0, Request::Transaction), (0, Request::Sets)])
        {
            let contest = Contest { fault: Fault::CutLink, ..contest };
            assert_eq!(contest.run().await.err(), None, "{contest:?}");
        }
    }
}

/// A proposer that cannot dial a node refuses its updates. That node must not go on sending them there.
#[tokio::test(start_paused = true)]
async fn a_busy_list_serves_all_nodes_beside_a_one_way_link() {
    let clients = [0, 1, 2].map(|node| [(node, Request::Push), (node, Request::Push), (node, Request::Range)]);
    for contest in contests(clients.as_flattened()) {
        let contest = Contest { fault: Fault::OneWayLink, ..contest };
        assert_eq!(contest.run().await.err(), None, "{contest:?}");
    }
}

/// The reader's node gets none of the writes, and the only replica that it reaches always has an undecided one.
#[tokio::test(start_paused = true)]
async fn a_read_gets_its_turn_between_transactions() {
    for contest in contests(&[(0, Request::Transaction), (1, Request::MGet), (0, Request::Script), (1, Request::Get)]) {
        let contest = Contest { fault: Fault::CutLink, ..contest };
        assert_eq!(contest.run().await.err(), None, "{contest:?}");
    }
}

/// The keys of the scripts are assigned to nodes of that zone.
#[tokio::test(start_paused = true)]
async fn scripts_go_on_while_a_zone_dies_or_hangs() {
    for hangs in [false, true] {
        for contest in contests(&[]) {
            let cluster = contest.start().await;
            let zone = Fault::dead_zone(contest.nodes);
            let tags = (0..).map(|number| format!("{{tag{number}}}"));
            let tags = tags.filter(|tag| zone.contains(&cluster.replicas_of(tag)[0])).take(3);
            let scripts = |(node, tag): (usize, String)| {
                let (mut client, end) = (cluster.connect(node), Instant::now() + 2 * REQUEST_TIMEOUT);
                let script = Request::Script.commands()[0].replace("{k0}", &tag);
                tokio::spawn(async move {
                    while Instant::now() < end {
                        let reply = timeout(REQUEST_TIMEOUT * 3 / 4, client.call(&script)).await;
                        assert!(matches!(reply, Ok(ClientReply::Value(_))), "{reply:?}");
                    }
                })
            };
            let nodes_and_tags = tags.flat_map(|tag| (zone.end..contest.nodes).map(move |node| (node, tag.clone())));
            let clients: Vec<_> = nodes_and_tags.map(scripts).collect();
            cluster.sleep_ms(101).await;
            zone.for_each(|node| if hangs { cluster.network.freeze(index(node)) } else { cluster.crash(node) });
            for client in clients {
                assert!(client.await.is_ok(), "hangs: {hangs}, {contest:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_delays_listings_and_scripts_only_until_it_is_suspect() {
    let unknown = format!("EVALSHA {} 0", "a".repeat(40));
    for command in ["DBSIZE", "SCAN 0", "RANDOMKEY", "KEYS *", &unknown, r#"SCRIPT LOAD "return 1""#] {
        for contest in contests(&[]) {
            let cluster = contest.start().await;
            assert!(cluster.set(0, "k", "v").await.is_done());
            cluster.sleep_ms(10).await;
            cluster.network.freeze(index(2));
            let began = Instant::now();
            let reply = cluster.connect(0).pipeline(&[command]).await.remove(0).unwrap();
            assert!(!reply.starts_with('-') || reply.starts_with("-NOSCRIPT"), "{command}: {reply}");
            assert!(began.elapsed() < REQUEST_TIMEOUT * 55 / 100, "{command}: {:?}, {contest:?}", began.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_question_for_many_unknown_scripts_takes_one_round_trip() {
    let digests: Vec<_> = (0..40).map(|number| format!("{number:040x}")).collect();
    for contest in contests(&[]) {
        let cluster = contest.start().await;
        let began = Instant::now();
        let reply = cluster.call(0, &format!("SCRIPT EXISTS {}", digests.join(" "))).await;
        assert_eq!(reply, ClientReply::value(&format!("*40{}", "\r\n:0".repeat(40))));
        assert!(began.elapsed() < Duration::from_millis(4), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn the_claim_of_a_node_that_dies_or_hangs_ends() {
    for (hangs, limit) in [(false, REQUEST_TIMEOUT / 20), (true, REQUEST_TIMEOUT / 2)] {
        let cluster = contests(&[]).next().unwrap().start().await;
        let (mut slow, mut writer) = (cluster.connect(0), cluster.connect(1));
        let failure = async {
            // By then the script runs for the second time.
            _ = timeout(SLOW_RUN * 3 / 2, slow.pipeline(&Request::SlowScript.commands())).await;
            if hangs { cluster.isolate(0) } else { cluster.crash(0) }
        };
        let writes = async {
            loop {
                let wait = timed(&mut writer, (1, Request::Set), REQUEST_TIMEOUT).await.unwrap();
                if wait > SLOW_RUN / 4 {
                    return wait;
                }
            }
        };
        let ((), wait) = tokio::join!(biased; failure, timeout(2 * REQUEST_TIMEOUT, writes));
        assert!(wait.is_ok_and(|wait| wait < SLOW_RUN / 2 + limit), "hangs: {hangs}");
    }
}

/// Each rival is at a proposer that can be reached, but the updates do not meet at one.
#[tokio::test(start_paused = true)]
async fn a_quick_update_that_keeps_losing_claims_its_keys_before_its_pauses_add_up() {
    use Request::{Incr, MGet, Script, Set, Transaction};
    for (seed, clients) in [
        (11_966_640_441_312_660_585, &[(1, Script), (2, Transaction), (0, Incr), (1, MGet), (2, Set)][..]),
        (223_559_506_378_542_373, &[(0, Script), (1, Transaction), (2, Set), (2, MGet)]),
    ] {
        for contest in contests(clients) {
            Contest { seed, has_fixed_proposers: true, fault: Fault::CutLink, ..contest }.run().await.unwrap();
        }
    }
}
