//! Fixed scenarios in which the settling of transactions has to come to an end.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringkv::config::AppendFsync;
use ringkv::database::Database;
use ringkv::mutation::Mutation;
use ringkv::peer::{OmittedValues, PeerReply, PeerRequest, TransactionRequest, UpdateRequest};
use ringkv::record::Record;
use ringkv::ring::Slot;
use ringkv::version::Version;

use crate::ledger_scenarios::steps::unlink;
use crate::support::cluster::{ClientReply, Setup, TestCluster, encoded, index};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::UnlinkedProposerIsGone => {
            Some(a_proposer_that_sends_requests_is_not_gone_although_it_is_not_dialled_yet)
        }
        Mutation::LearnedKeysAreForgotten => {
            Some(large_transactions_are_settled_together_although_no_node_has_them_all)
        }
        Mutation::JoinedKeysAreForgotten => {
            Some(an_attempt_whose_writes_are_refused_is_repeated_with_the_keys_in_its_way)
        }
        Mutation::OverlappingSettlingGoesOn => {
            Some(crate::overlapping_intents::two_settling_transactions_of_one_node_do_not_interrupt_each_other)
        }
        Mutation::ReplicaProposesItsRefresh => Some(the_refreshes_of_all_replicas_have_one_proposer),
        Mutation::SettlingHasNoBackoff => Some(two_nodes_without_a_link_do_not_interrupt_each_other_for_ever),
        Mutation::SettlesForUnlinkedNode | Mutation::SettlingIsPassedOn => {
            Some(an_intent_ends_at_a_node_that_the_others_cannot_dial)
        }
        Mutation::LateRequestIsSettled => Some(a_slow_attempt_does_not_cause_the_next_while_its_keys_are_read),
        Mutation::EndedIntentIsSettled => Some(an_intent_that_ends_just_after_it_was_found_abandoned_is_not_settled),
        Mutation::KeysAreFreeBetweenAttempts => Some(updates_that_wait_for_an_intent_do_not_keep_it_from_being_settled),
        Mutation::SettlingIsInterrupted => Some(two_nodes_that_settle_over_slow_links_do_not_interrupt_each_other),
        Mutation::ListedIntentIsDropped => Some(a_restart_keeps_an_intent_that_another_node_has),
        Mutation::SyncingNodeEndsIntent => Some(a_restart_keeps_an_intent_that_the_others_may_have_lost),
        _ => None,
    }
}

pub(crate) fn begin<'a>(ballot: Version, keys: &[&'a [u8]]) -> PeerRequest<'a> {
    PeerRequest::Transaction(TransactionRequest::Begin { ballot, settles: false, keys: keys.into() })
}

fn prepare(ballot: Version, key: &[u8]) -> PeerRequest<'_> {
    let omitted = OmittedValues::Trees;
    PeerRequest::Update(UpdateRequest::Prepare { key, ballot, force: true, omitted, oldest_id: None })
}

/// All keys of a large transaction in one part.
pub(crate) fn begin_large<'a>(ballot: Version, settles: bool, keys: &[&'a [u8]]) -> PeerRequest<'a> {
    let part = TransactionRequest::Part { ballot, settles, before: 0, total: keys.len(), keys: keys.into() };
    PeerRequest::Transaction(part)
}

/// The ballots of the intents of all running nodes.
pub(crate) fn ballots(cluster: &TestCluster) -> BTreeSet<Version> {
    let intents = |node| cluster.node(node).replica().store.undecided_transactions();
    cluster.running().into_iter().flat_map(intents).map(|(ballot, _, _)| ballot).collect()
}

pub(crate) async fn until_settled(cluster: &TestCluster) {
    cluster.wait_until("no intent is left", |cluster| ballots(cluster).is_empty()).await;
}

/// Attempts of several nodes would interrupt each other.
#[tokio::test(start_paused = true)]
async fn one_node_settles_what_all_replicas_find_abandoned() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let abandoned = cluster.next_version(0);
    for node in cluster.indices() {
        cluster.delay(node, &[0, 1, 2], 20);
        cluster.deliver(0, node, begin(abandoned, &[b"a", b"b"]));
    }
    let is_settled = |cluster: &TestCluster| {
        let ballots = ballots(cluster);
        assert!(ballots.iter().all(|ballot| ballot.node() == abandoned.node()), "{ballots:?}");
        ballots.is_empty()
    };
    cluster.wait_until("no intent is left", is_settled).await;
}

/// Otherwise each reader would have its transactions settled, and also those that settle them, without an end.
#[tokio::test(start_paused = true)]
async fn a_proposer_that_sends_requests_is_not_gone_although_it_is_not_dialled_yet() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    unlink(&cluster, 0, 2).await;
    cluster.sleep_ms(3000).await;
    cluster.network.heal_all();
    cluster.network.block_link(index(2), index(0));
    cluster.wait_until("node 0 has dialled", |cluster| cluster.is_linked(0, 2)).await;

    let running = cluster.next_version(0);
    cluster.deliver(0, 2, begin(running, &[b"a", b"b"]));
    assert!(cluster.set(0, "other", "v").await.is_done());
    cluster.sleep_ms(1).await;
    cluster.deliver(1, 2, prepare(cluster.next_version(1), b"a"));
    cluster.sleep_ms(5).await;
    assert_eq!(ballots(&cluster), [running].into());
    cluster.network.heal_all();
    until_settled(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_intent_ends_at_a_node_that_the_others_cannot_dial() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    // First node 1 has to settle it, and then node 2 itself.
    for other in [0, 1] {
        cluster.network.block_link(index(other), index(2));
        cluster.wait_until("the link is down", |cluster| !cluster.is_linked(other, 2)).await;
        cluster.deliver(0, 2, begin(cluster.next_version(0), &[b"a", b"b"]));
        assert!(cluster.is_linked(2, other) && !ballots(&cluster).is_empty());
        until_settled(&cluster).await;
    }
}

/// The attempt takes longer than `request_timeout`, so node 2 takes it for abandoned.
#[tokio::test(start_paused = true)]
async fn a_slow_attempt_does_not_cause_the_next_while_its_keys_are_read() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let abandoned = cluster.next_version(0);
    for node in cluster.indices() {
        cluster.delay(node, &[0, 1, 2], 24);
        cluster.deliver(0, node, begin(abandoned, &[b"a", b"b", &Database::INTERNAL.qualify(b"1")]));
    }
    let mut seen = BTreeSet::new();
    for _ in 0..600 {
        cluster.deliver(1, 2, PeerRequest::Read { key: b"a" });
        cluster.sleep_ms(5).await;
        seen.extend(ballots(&cluster));
    }
    assert_eq!((seen.len(), ballots(&cluster).len()), (2, 0), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn an_intent_that_ends_just_after_it_was_found_abandoned_is_not_settled() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    cluster.delay(0, &[1, 2], 5);
    // The periodic search for abandoned intents comes later.
    cluster.sleep_ms(7).await;
    let ballot = cluster.next_version(1);
    cluster.deliver(1, 0, begin(ballot, &[b"a", b"b"]));
    cluster.sleep_ms(cluster.config.request_timeout_ms).await;
    cluster.deliver(2, 0, prepare(cluster.next_version(2), b"a"));
    cluster.deliver(1, 0, PeerRequest::Transaction(TransactionRequest::Resolve { ballot, has_settled: false }));
    cluster.sleep_ms(1).await;
    assert_eq!(ballots(&cluster), [].into());
}

/// With some of these delays, the attempt ends just after node 0 has found it in its periodic search for abandoned intents.
#[tokio::test(start_paused = true)]
async fn a_node_does_not_settle_its_own_attempt_after_that_has_succeeded() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    for delay_ms in (25..=60).step_by(5) {
        cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], delay_ms));
        cluster.deliver(1, 0, begin(cluster.next_version(1), &[b"a", b"b", &Database::INTERNAL.qualify(b"1")]));
        until_settled(&cluster).await;
    }
}

/// The other key has no quorum, so the transaction keeps it and its commit record. Each node may then settle by itself.
#[tokio::test(start_paused = true)]
async fn a_slow_attempt_that_releases_a_key_does_not_cause_the_next() {
    for delay_ms in [20, 30, 50] {
        let cluster = Setup::new(5, (3, 2, 2)).start().await;
        cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], delay_ms));
        // The nodes measure their round trips.
        cluster.sleep_ms(10_000).await;
        let [released, left] = [[0, 1, 2], [2, 3, 4]].map(|nodes| cluster.key_kept_by(&nodes));
        let has_quorum = |key: &Vec<u8>| cluster.replicas_of_slot(Slot::of_key(key)).iter().all(|&node| node < 3);
        let mut records = (0..1000).map(|number| Database::INTERNAL.qualify(number.to_string().as_bytes()).to_vec());
        let (record, abandoned) = (records.find(has_quorum).unwrap(), cluster.next_version(3));
        for node in [0, 1, 2] {
            cluster.deliver(3, node, begin(abandoned, &[released.as_bytes(), left.as_bytes(), &record]));
        }
        cluster.crash(3);
        cluster.crash(4);
        let mut seen = BTreeSet::new();
        for _ in 0..600 {
            for (from, to) in [(0, 1), (1, 2), (2, 0)] {
                cluster.deliver(from, to, PeerRequest::Read { key: released.as_bytes() });
            }
            cluster.sleep_ms(5).await;
            seen.extend(ballots(&cluster));
        }
        assert_eq!(seen.len(), 2, "at {delay_ms} ms: {seen:?}");
        assert_eq!(cluster.call(1, &format!("INCR {released}")).await, ClientReply::value(":1"));
    }
}

/// The proposer is alive, so it has a whole timeout before settling begins.
#[tokio::test(start_paused = true)]
async fn a_read_waits_until_a_slow_attempt_has_settled_its_key() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let abandoned = cluster.next_version(0);
    for node in cluster.indices() {
        cluster.delay(node, &[0, 1, 2], 60);
        cluster.deliver(0, node, begin(abandoned, &[b"a", b"b", &Database::INTERNAL.qualify(b"1")]));
    }
    cluster.sleep_ms(cluster.config.request_timeout_ms).await;
    assert_eq!(cluster.get(1, "a").await, ClientReply::nil());
}

/// Settling takes more round trips than fit into the time of an ordinary promise.
#[tokio::test(start_paused = true)]
async fn a_transaction_is_settled_although_a_round_trip_takes_most_of_the_timeout() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let abandoned = cluster.next_version(0);
    for node in cluster.indices() {
        cluster.delay(node, &[0, 1, 2], cluster.config.request_timeout_ms / 3);
        cluster.deliver(0, node, begin(abandoned, &[b"a", b"b", &Database::INTERNAL.qualify(b"1")]));
    }
    until_settled(&cluster).await;
}

/// Node 0 settles for itself, and node 1 for node 2.
#[tokio::test(start_paused = true)]
async fn two_nodes_that_settle_over_slow_links_do_not_interrupt_each_other() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], 45));
    unlink(&cluster, 0, 2).await;
    // The nodes measure their round trips.
    cluster.sleep_ms(10_000).await;
    let abandoned = cluster.next_version(1);
    for node in cluster.indices() {
        cluster.deliver(1, node, begin(abandoned, &[b"a", b"b", &Database::INTERNAL.qualify(b"1")]));
    }
    let mut seen = BTreeSet::new();
    for _ in 0..600 {
        cluster.deliver(1, 0, PeerRequest::Read { key: b"a" });
        cluster.deliver(1, 2, PeerRequest::Read { key: b"a" });
        cluster.sleep_ms(5).await;
        seen.extend(ballots(&cluster));
    }
    assert!(seen.len() <= 3, "a node has needed a second attempt: {seen:?}");
    assert_eq!(ballots(&cluster), [].into());
}

/// Node 1 lacks the intent, and promises a later ballot more often than a prepare of node 0 can reach it.
#[tokio::test(start_paused = true)]
async fn updates_that_wait_for_an_intent_do_not_keep_it_from_being_settled() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    cluster.delay(0, &[1], 20);
    cluster.deliver(2, 0, begin(cluster.next_version(2), &[b"a", b"b"]));
    cluster.crash(2);
    for _ in 0..1000 {
        cluster.deliver(0, 1, prepare(cluster.next_version(1), b"a"));
        cluster.sleep_ms(1).await;
    }
    assert_eq!(ballots(&cluster), [].into());
}

/// Its intent would keep every change of members from ending.
#[tokio::test(start_paused = true)]
async fn a_proposer_that_keeps_none_of_the_keys_learns_that_they_are_settled() {
    let cluster = Setup::new(4, (3, 2, 2)).start().await;
    let one = cluster.key_kept_by(&[0, 1, 2]);
    let other = format!("{{{one}}}other");
    let abandoned = cluster.next_version(3);
    for node in cluster.indices() {
        cluster.deliver(3, node, begin(abandoned, &[one.as_bytes(), other.as_bytes()]));
    }
    until_settled(&cluster).await;
}

/// Node 2 has promised a later ballot, so it refuses a copy of the tombstone and has the key refreshed.
#[tokio::test(start_paused = true)]
async fn a_replica_that_has_missed_the_deletion_of_a_commit_record_gets_it() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let key = &*Database::INTERNAL.qualify(b"1");
    let [written, deleted, ballot] = [0; 3].map(|node| cluster.next_version(node));
    cluster.deliver(0, 2, PeerRequest::Write { record: Record::new(key, Some(b""), None), version: written });
    for node in [0, 1] {
        cluster.deliver(0, node, PeerRequest::Write { record: Record::new(key, None, None), version: deleted });
    }
    cluster.deliver(0, 2, prepare(ballot, key));
    let has_record = || cluster.node(2).replica().store.live_keys(Slot::of_key(key)) > 0;
    assert!(has_record());
    cluster.wait_until("it is deleted", |_| !has_record()).await;
}

/// Each node in turn misses a write, and refuses its copy for a later promise.
#[tokio::test(start_paused = true)]
async fn the_refreshes_of_all_replicas_have_one_proposer() {
    let cluster = Setup::new(3, (3, 2, 2)).with_two_rounds().start().await;
    let mut proposers = BTreeSet::new();
    for lacking in cluster.indices() {
        let writer = (lacking + 1) % 3;
        let [version, ballot] = [writer; 2].map(|node| cluster.next_version(node));
        for node in cluster.indices().filter(|&node| node != lacking) {
            cluster.deliver(writer, node, PeerRequest::Write { record: Record::new(b"k", Some(b"v"), None), version });
        }
        cluster.deliver(writer, lacking, prepare(ballot, b"k"));
        cluster.wait_until("it is refreshed", |cluster| cluster.version_at(lacking, "k") > Some(ballot)).await;
        proposers.extend(cluster.version_at(lacking, "k").map(Version::node));
    }
    assert_eq!(proposers.len(), 1, "{proposers:?}");
}

#[tokio::test(start_paused = true)]
async fn a_large_transaction_is_left_to_the_node_that_is_settling_it() {
    let cluster = Setup { part_keys: &[2], ..Setup::new(3, (3, 2, 2)) }.start().await;
    let keys = [&*Database::INTERNAL.qualify(b"large:1"), b"a", b"b"];
    let ballot = cluster.next_version(2);
    for node in cluster.indices() {
        cluster.deliver(2, node, begin_large(ballot, true, &keys));
    }
    // From now on an attempt of node 0 would have the larger ballot.
    cluster.sleep_ms(5).await;
    cluster.deliver(1, 0, PeerRequest::Transaction(TransactionRequest::Settle { keys: keys[..2].into() }));
    cluster.sleep_ms(20).await;
    assert_eq!(ballots(&cluster), [ballot].into());
    // Node 2 does not renew its attempt.
    until_settled(&cluster).await;
}

/// Node 0 settles and needs node 1, where an earlier attempt has left an intent with one more key.
#[tokio::test(start_paused = true)]
async fn a_large_transaction_is_settled_with_the_further_keys_of_an_earlier_attempt() {
    let cluster = Setup { part_keys: &[2], ..Setup::new(3, (3, 2, 2)) }.start().await;
    let keys = [&*Database::INTERNAL.qualify(b"large:1"), b"a", b"b", b"further"];
    let abandoned = cluster.next_version(2);
    for node in [0, 1] {
        cluster.deliver(2, node, begin_large(abandoned, false, &keys[..3]));
    }
    cluster.deliver(2, 1, begin_large(cluster.next_version(2), true, &keys));
    cluster.crash(2);
    until_settled(&cluster).await;
}

/// Each is in the way of another. A node learns the keys of the others only from attempts that fail.
#[tokio::test(start_paused = true)]
async fn large_transactions_are_settled_together_although_no_node_has_them_all() {
    let cluster = Setup { part_keys: &[2], ..Setup::new(5, (3, 2, 2)) }.start().await;
    cluster.crash(2);
    for (node, delay_ms) in [(0, 5), (1, 5), (4, 30)] {
        cluster.delay(node, &cluster.running(), delay_ms);
    }
    let intents = [(3, b"a", b"c"), (0, b"a", b"d"), (4, b"a", b"b"), (3, b"c", b"d")];
    for (number, (node, one, other)) in intents.into_iter().enumerate() {
        let record = Database::INTERNAL.qualify(format!("large:{number}").as_bytes()).to_vec();
        cluster.deliver(node, node, begin_large(cluster.next_version(node), false, &[one, other, &record]));
    }
    let mut seen = BTreeSet::new();
    for _ in 0..600 {
        seen.extend(ballots(&cluster));
        cluster.sleep_ms(5).await;
    }
    assert_eq!(ballots(&cluster), [].into());
    assert!(seen.len() < 3 * intents.len(), "too many attempts: {seen:?}");
}

/// Each key of node 0's intent gets two promises, but no other node can accept the writes of both.
#[tokio::test(start_paused = true)]
async fn an_attempt_whose_writes_are_refused_is_repeated_with_the_keys_in_its_way() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let record = Database::INTERNAL.qualify(b"1");
    for (node, keys) in [&[b"a", b"b", &record[..]][..], &[b"a", b"c"], &[b"b", b"d"]].into_iter().enumerate() {
        cluster.delay(node, &[0, 1, 2], 5);
        cluster.deliver(node, node, begin(cluster.next_version(node), keys));
    }
    until_settled(&cluster).await;
}

/// It cannot name all small transactions of these keys yet.
#[tokio::test(start_paused = true)]
async fn a_replica_that_catches_up_takes_no_part_in_settling_a_large_transaction() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    cluster.start(1);
    let keys = [&*Database::INTERNAL.qualify(b"large:1"), b"a", b"b"];
    assert_eq!(cluster.ask(0, 1, begin_large(cluster.next_version(0), true, &keys)), encoded(&PeerReply::Syncing));
}

/// Three nodes with disks, of which these have the intent of a transaction of node 0.
async fn cluster_with_intent(nodes: &[usize]) -> (Arc<TestCluster>, Version) {
    let setup = Setup::new(3, (3, 2, 2)).with(|config| config.request_timeout_ms = 1000);
    let cluster = Setup { disks: Some(AppendFsync::Always), ..setup }.start().await;
    assert!(cluster.set(0, "a", "1").await.is_done());
    let ballot = cluster.next_version(0);
    for &node in nodes {
        cluster.deliver(0, node, begin(ballot, &[b"a", b"b"]));
    }
    (cluster, ballot)
}

/// Settling would write the keys again, and interrupt their updates.
#[tokio::test(start_paused = true)]
async fn a_transaction_that_has_ended_while_a_node_was_down_is_not_settled() {
    let (cluster, ballot) = cluster_with_intent(&[2]).await;
    let before = cluster.version_at(0, "a");
    cluster.stop(2);
    cluster.start(2);
    assert_eq!(ballots(&cluster), [ballot].into());
    until_settled(&cluster).await;
    cluster.until_in_sync().await;
    assert_eq!(cluster.version_at(0, "a"), before);
}

/// If the other node then loses its memory, this is the only intent that is left.
#[tokio::test(start_paused = true)]
async fn a_restart_keeps_an_intent_that_another_node_has() {
    let (cluster, ballot) = cluster_with_intent(&[1, 2]).await;
    cluster.shut_down(2).await;
    cluster.start(2);
    cluster.sleep_ms(200).await;
    assert!(cluster.node(2).replica().store.is_transaction(ballot));
    until_settled(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_keeps_an_intent_that_the_others_may_have_lost() {
    let (cluster, ballot) = cluster_with_intent(&[2]).await;
    cluster.indices().for_each(|node| cluster.stop(node));
    cluster.indices().for_each(|node| cluster.start(node));
    cluster.sleep_ms(900).await;
    assert_eq!(ballots(&cluster), [ballot].into());
    until_settled(&cluster).await;
}

/// Each needs the promises of node 2. Reads ask for the next attempt as soon as one has failed.
#[tokio::test(start_paused = true)]
async fn two_nodes_without_a_link_do_not_interrupt_each_other_for_ever() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], 30));
    unlink(&cluster, 0, 1).await;
    for (offset_ms, key_count) in (0..240).step_by(20).flat_map(|offset_ms| [(offset_ms, 3), (offset_ms, 2)]) {
        let (abandoned, record) = (cluster.next_version(2), Database::INTERNAL.qualify(&[offset_ms]));
        // Without a commit record, an attempt that is refused leaves no intent.
        let keys = &[b"a", b"b", &record[..]][..key_count];
        for waited_ms in (0..).step_by(5) {
            for (node, begins_at_ms) in [(0, 0), (1, u64::from(offset_ms))] {
                if waited_ms == begins_at_ms {
                    cluster.deliver(2, node, begin(abandoned, keys));
                }
                cluster.deliver(2, node, PeerRequest::Read { key: b"a" });
            }
            if ballots(&cluster).is_empty() {
                break;
            }
            assert!(waited_ms < 5_000, "the second node has begun {offset_ms} ms later");
            cluster.sleep_ms(5).await;
        }
    }
}
