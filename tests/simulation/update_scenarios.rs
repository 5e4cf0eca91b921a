//! Fixed scenarios for the rules of promises, of updates in one round, and of settling.

use std::sync::Arc;

use ringkv::mutation::Mutation;
use ringkv::peer::{OmittedValues, Payload, PeerRequest, TransactionRequest, TransactionWrite, UpdateRequest};
use ringkv::record::Record;
use ringkv::version::Version;

use crate::support::cluster::transfers::{TRANSFER, total_of};
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::PromiseIsIgnored | Mutation::PromiseIsForgotten => {
            Some(an_unfinished_update_hides_no_write_from_after_its_promises)
        }
        Mutation::OneRoundIgnoresPromises => Some(an_unfinished_update_hides_no_update_in_one_round),
        Mutation::UnchangedIsNotChecked => Some(an_update_that_would_change_nothing_sees_the_last_write),
        Mutation::ListingMissesItsRound => Some(a_script_lists_the_keys_that_its_pipeline_has_just_made),
        Mutation::IntentIsForgotten => Some(a_read_does_not_spread_one_key_of_a_transaction_in_doubt),
        Mutation::SettlingOnlyReads => Some(a_transaction_that_was_settled_without_its_writes_stays_without_effect),
        Mutation::SettlingCopiesBases => {
            Some(a_transaction_stays_whole_whenever_its_only_holder_dies_while_settling_it)
        }
        _ => None,
    }
}

/// Three nodes between which only the requests of clients move records.
fn without_repairs() -> Setup {
    Setup::new(3, (3, 2, 2)).without_anti_entropy().hint_bytes_max(0)
}

/// Nodes 0 and 1 promise a ballot of node 0.
fn promise(cluster: &TestCluster, key: &[u8], ballot: Version) {
    for node in [0, 1] {
        let prepare =
            UpdateRequest::Prepare { key, ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None };
        cluster.deliver(0, node, PeerRequest::Update(prepare));
    }
}

/// Nodes 0 and 1 promise a transaction that writes these values, and only node 0 accepts it.
fn accept_at_one_node(cluster: &TestCluster, values: [(&str, &str); 2]) {
    let ballot = cluster.next_version(0);
    for node in [0, 1] {
        let keys = values.map(|(key, _)| key.as_bytes()).into();
        cluster.deliver(0, node, PeerRequest::Transaction(TransactionRequest::Begin { ballot, settles: false, keys }));
    }
    let mut writes = Vec::new();
    for (key, value) in values {
        promise(cluster, key.as_bytes(), ballot);
        let record = Record::new(key.as_bytes(), Some(Payload::string(value.as_bytes())), None);
        writes.push(TransactionWrite { record, base: Version::default() });
    }
    cluster.deliver(0, 0, PeerRequest::Transaction(TransactionRequest::Accept { ballot, writes, entry: &[] }));
}

/// A cluster, and a key of which only node 0 has the write of an update. Its ballot is ahead of the clock of node 2.
async fn with_unfinished_update() -> (Arc<TestCluster>, String) {
    let cluster = without_repairs().skews_ms(&[20_000, 0, 0]).start().await;
    let key = cluster.key_on(&[2, 1, 0]);
    let ballot = cluster.next_version(0);
    promise(&cluster, key.as_bytes(), ballot);
    let record = Record::new(key.as_bytes(), Some(Payload::string(b"unfinished")), None);
    cluster.deliver(
        0,
        0,
        PeerRequest::Update(UpdateRequest::Accept {
            record: record.into(),
            ballot,
            base: Version::default(),
            entry: &[],
        }),
    );
    (cluster, key)
}

/// The update has not seen the write, so it cannot come after it.
#[tokio::test(start_paused = true)]
async fn an_unfinished_update_hides_no_write_from_after_its_promises() {
    let (cluster, key) = with_unfinished_update().await;
    cluster.sleep_ms(5 * cluster.config.request_timeout_ms).await;
    assert!(cluster.set(2, &key, "later").await.is_done());
    assert_eq!(cluster.get(0, &key).await, ClientReply::value("later"));
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_update_hides_no_update_in_one_round() {
    let (cluster, key) = with_unfinished_update().await;
    let length = cluster.call(2, &format!("APPEND {key} x")).await;
    let expected = if length == ClientReply::value(":1") { "x" } else { "unfinishedx" };
    assert_eq!(cluster.get(0, &key).await, ClientReply::value(expected), "after {length:?}");
}

/// No node has a record, so the catch-up lists no slot.
#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_gets_the_promises_and_intents_of_empty_slots() {
    let cluster = without_repairs().with(|config| config.request_timeout_ms = 1_000).start().await;
    let [older, ballot] = [0; 2].map(|node| cluster.next_version(node));
    promise(&cluster, b"k", ballot);
    cluster.start(1);
    cluster.sleep_ms(900).await;
    let begin = TransactionRequest::Begin { ballot: cluster.next_version(0), settles: false, keys: vec![b"a", b"b"] };
    cluster.deliver(0, 2, PeerRequest::Transaction(begin));
    cluster.wait_until("it has caught up", |cluster| !cluster.is_syncing(1)).await;
    assert!(cluster.node(1).replica().store.has_intents());
    let write = PeerRequest::Write { record: Record::new(b"k", Some(b"v"), None), version: older };
    assert!(cluster.ask(0, 1, write).starts_with(b"-PROMISED"));
}

/// The write has not reached the proposer yet.
#[tokio::test(start_paused = true)]
async fn an_update_that_would_change_nothing_sees_the_last_write() {
    let cluster = without_repairs().start().await;
    let key = cluster.key_on(&[0, 2, 1]);
    cluster.delay(1, &[0], 50);
    assert!(cluster.set(1, &key, "v").await.is_done());
    assert_eq!(cluster.call(0, &format!("SET {key} w XX GET")).await, ClientReply::value("v"));
}

/// Ends all cuts but those of `away`, and waits until the two other nodes are linked.
async fn link_all_but(cluster: &TestCluster, away: usize) {
    cluster.network.heal_all();
    cluster.isolate(away);
    cluster.until_unlinked(away).await;
    let [one, other] = [1, 2].map(|step| (away + step) % 3);
    cluster.wait_until("they are linked", |_| cluster.is_linked(one, other) && cluster.is_linked(other, one)).await;
}

/// Node 1 has promised, and the proposer is cut off with writes that it cannot revert. It then reads one account with node 2,
/// before nodes 1 and 2 settle the transfer.
#[tokio::test(start_paused = true)]
async fn a_read_does_not_spread_one_key_of_a_transaction_in_doubt() {
    let cluster = without_repairs().with_two_rounds().start().await;
    link_all_but(&cluster, 2).await;
    cluster.delay(0, &[1], 20);
    let transfer = format!("{TRANSFER} a b 5");
    tokio::join!(cluster.call(0, &transfer), async {
        cluster.wait_until("the proposer's copy is read", |cluster| cluster.value_at(0, "a").is_some()).await;
        cluster.network.cut(index(0), index(1));
    });
    link_all_but(&cluster, 1).await;
    // It may be refused while the transfer is not settled.
    cluster.get(0, "a").await;
    link_all_but(&cluster, 0).await;
    assert_eq!(cluster.call(1, &total_of("a b")).await, ClientReply::value(":0"));
}

/// Only node 0 has the writes of a transfer, and is away while the others settle it and write one account.
#[tokio::test(start_paused = true)]
async fn a_transaction_that_was_settled_without_its_writes_stays_without_effect() {
    let cluster = without_repairs().start().await;
    accept_at_one_node(&cluster, [("a", "-5"), ("b", "5")]);
    link_all_but(&cluster, 0).await;
    assert_eq!(cluster.call(1, "INCRBY a 0").await, ClientReply::value(":0"));
    link_all_but(&cluster, 1).await;
    assert_eq!(cluster.call(0, &total_of("a b")).await, ClientReply::value(":0"));
}

/// Node 2 answers late, so it gets the long value as a delta, which it refuses. If that value is large, node 1 does so as well.
#[tokio::test(start_paused = true)]
async fn a_transaction_stays_whole_whenever_its_only_holder_dies_while_settling_it() {
    for large_value_bytes in [1 << 20, 1 << 10] {
        let mut outcomes = Vec::new();
        for after_ms in (5..120).step_by(10).chain([3000]) {
            let cluster = Setup { large_value_bytes, ..without_repairs() }.start().await;
            accept_at_one_node(&cluster, [("long", &"v".repeat(2000)), ("short", "v")]);
            cluster.delay(0, &[1], 20);
            cluster.delay(2, &[0], 30);
            let keys = [b"long".as_slice(), b"short"].into();
            cluster.deliver(1, 0, PeerRequest::Transaction(TransactionRequest::Settle { keys }));
            cluster.sleep_ms(after_ms).await;
            cluster.crash(0);
            cluster.sleep_ms(3000).await;
            outcomes.push(cluster.call(1, "EXISTS long short").await);
        }
        outcomes.dedup();
        assert_eq!(outcomes, [":0", ":2"].map(ClientReply::value), "large from {large_value_bytes} bytes");
    }
}

/// With W = N, a script may list its node's own copies without a round trip, and so could share a group with earlier updates.
#[tokio::test(start_paused = true)]
async fn a_script_lists_the_keys_that_its_pipeline_has_just_made() {
    let cluster = Setup::new(3, (3, 3, 1)).start().await;
    let create = r#"EVAL "redis.call('SET', KEYS[1], 1) return redis.call('INCR', KEYS[2])" 2 {t}shared {t}other"#;
    let list = r#"EVAL "return #redis.call('KEYS', '*')" 1 {t}shared"#;
    let replies = cluster.call_all(0, &[create, list]).await;
    assert_eq!(replies, [ClientReply::value(":1"), ClientReply::value(":2")]);
}
