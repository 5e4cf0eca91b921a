//! Fixed scenarios for the rules by which a search sees every acknowledged write, and whole transactions
//! (docs/internals/search.md).

use std::cell::Cell;
use std::sync::{Arc, Mutex};

use ringkv::mutation::Mutation;
use ringkv::record::Record;
use ringkv::store::NewValue;
use ringkv::value::Hash;
use ringkv::version::Version;
use tokio::task::JoinSet;

use crate::ledger_scenarios::steps::{majorities, mute, reply, send, start, unlink};
use crate::support::cluster::members::join;
use crate::support::cluster::{ClientReply, Setup, TestCluster, slot};
use crate::support::rng::SeededRng;

const SEARCH: &str = "FT.SEARCH all * NOCONTENT LIMIT 0 10000";
const NOTHING: [&str; 0] = [];
const SUM: &str = "FT.AGGREGATE all * GROUPBY 0 REDUCE SUM 1 @v AS sum";
/// How long a message takes between the nodes of a [`Load`].
const DELAY_MS: u64 = 2;
/// How long the clients of a [`Load`] go on.
const LOAD_MS: u64 = 600;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    Some(match mutation {
        Mutation::PeersAreNotAsked | Mutation::OwnCopyIsIndexed => a_search_finds_a_write_that_its_node_has_missed,
        Mutation::KeyIsReadOnce => a_key_stays_open_while_a_source_has_another_version,
        Mutation::AbsencesAreEqual => an_absent_key_stays_open_too,
        Mutation::RunningRefreshIsJoined => a_search_waits_for_a_refresh_that_begins_after_it,
        Mutation::EarlierAnswerCounts => a_late_answer_does_not_count_in_the_next_refresh,
        Mutation::FirstBatchCounts | Mutation::NewSourceListsNothing => a_new_index_has_all_earlier_documents,
        Mutation::UnlistedKeyStays => a_document_whose_deletion_no_log_has_is_removed,
        Mutation::SyncingSourceCounts => a_node_that_has_lost_its_records_is_no_source,
        Mutation::AnyPeerCovers => each_shard_needs_its_own_sources,
        Mutation::IndexIgnoresSwitch => an_index_follows_its_keys_to_other_nodes,
        Mutation::ShardsAreNotFiltered | Mutation::FailedSearcherIsLeftOut => each_key_is_found_once_while_a_node_dies,
        Mutation::ExpiredDocumentStays => a_document_leaves_the_results_when_it_expires,
        Mutation::SearchSeesPartOfTransaction => searches_see_whole_transfers_and_neither_side_starves,
        _ => return None,
    })
}

/// Creates the index, and waits until all nodes have built it.
async fn create_index(cluster: &TestCluster) {
    assert_eq!(cluster.call(0, "FT.CREATE all SCHEMA v NUMERIC").await, ClientReply::value("+OK"));
    cluster.sleep_ms(500).await;
}

async fn indexed<const NODES: usize>(setup: Setup) -> (Arc<TestCluster>, [usize; NODES]) {
    let (cluster, nodes) = start(setup).await;
    create_index(&cluster).await;
    (cluster, nodes)
}

/// The sorted keys in the reply to a search.
fn keys_in(reply: ClientReply) -> Vec<String> {
    let ClientReply::Value(Some(text)) = reply else { panic!("the search has failed: {reply:?}") };
    let mut keys: Vec<String> =
        text.lines().filter(|line| !line.starts_with(['*', '$', ':'])).map(String::from).collect();
    keys.sort();
    keys
}

async fn found(cluster: &TestCluster, node: usize) -> Vec<String> {
    keys_in(cluster.call(node, SEARCH).await)
}

async fn add(cluster: &TestCluster, node: usize, key: &str) {
    assert_eq!(cluster.call(node, &format!("HSET {key} v 1")).await, ClientReply::value(":1"));
}

/// Adds so many documents, and returns their sorted keys.
async fn add_many(cluster: &TestCluster, prefix: &str, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|number| format!("{prefix}{number:04}")).collect();
    let commands: Vec<String> = keys.iter().map(|key| format!("HSET {key} v 1")).collect();
    assert_eq!(cluster.call_all(0, &commands).await, vec![ClientReply::value(":1"); count]);
    keys
}

/// Gives one node a record of `k`, as a message of a write would.
fn store(cluster: &TestCluster, node: usize, value: Option<NewValue<'_>>, version: Version) {
    let node = cluster.node(node);
    let replica = node.replica();
    replica.store.copy_fetched(slot("k"), Record::new(b"k", value, None), version, replica.wall.now());
}

#[tokio::test(start_paused = true)]
async fn a_search_finds_a_write_that_its_node_has_missed() {
    let (cluster, [writer, _, searcher]) = indexed(majorities(3, 3)).await;
    unlink(&cluster, writer, searcher).await;
    add(&cluster, writer, "k").await;
    assert_eq!(found(&cluster, searcher).await, ["k"]);
}

/// A write has reached only `early`, which shows it to the searcher while the strict read asks the others. Then it reaches `late`,
/// and so has its quorum, without another change at `early`. A refresh that hears only `early` has to read the key again.
async fn write_gets_its_quorum_later(is_deletion: bool) -> Vec<String> {
    let mut results = Vec::new();
    for turn in 0..2 {
        let (cluster, [searcher, one, other]) = indexed(majorities(3, 3)).await;
        let (early, late) = if turn == 0 { (one, other) } else { (other, one) };
        let mut hash = Hash::open(None).unwrap();
        if is_deletion {
            add(&cluster, searcher, "k").await;
            cluster.sleep_ms(100).await;
        } else {
            hash.insert(b"v", b"1");
        }
        let value = hash.into_value();
        let value = || value.as_ref().map(NewValue::from);
        // The followers look for changes every 100 ms from their start.
        cluster.sleep_ms(30).await;
        let version = cluster.next_version(early);
        store(&cluster, early, value(), version);
        // The time is too short for the other followers, whose reads would pass the write on.
        found(&cluster, searcher).await;
        cluster.sleep_ms(1).await;
        store(&cluster, late, value(), version);
        mute(&cluster, late, &[searcher]);
        results.extend(found(&cluster, searcher).await);
    }
    results
}

#[tokio::test(start_paused = true)]
async fn a_key_stays_open_while_a_source_has_another_version() {
    assert_eq!(write_gets_its_quorum_later(true).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn an_absent_key_stays_open_too() {
    assert_eq!(write_gets_its_quorum_later(false).await, ["k", "k"]);
}

#[tokio::test(start_paused = true)]
async fn a_search_waits_for_a_refresh_that_begins_after_it() {
    let (cluster, [writer, other, searcher]) = indexed(majorities(3, 3)).await;
    cluster.delay(writer, &[searcher], 300);
    cluster.delay(other, &[searcher], 300);
    let _earlier = send(&cluster, searcher, SEARCH).await;
    add(&cluster, writer, "k").await;
    assert_eq!(found(&cluster, searcher).await, ["k"]);
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_does_not_count_in_the_next_refresh() {
    let (cluster, [writer, other, searcher]) = indexed(majorities(3, 3)).await;
    cluster.delay(writer, &[searcher], 100);
    assert_eq!(found(&cluster, searcher).await, NOTHING);
    cluster.delay(other, &[searcher], 300);
    add(&cluster, writer, "k").await;
    assert_eq!(found(&cluster, searcher).await, ["k"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_index_has_all_earlier_documents() {
    let cluster = majorities(3, 3).start().await;
    let keys = add_many(&cluster, "d", 3000).await;
    assert_eq!(cluster.call(0, "FT.CREATE all SCHEMA v NUMERIC").await, ClientReply::value("+OK"));
    assert_eq!(found(&cluster, 0).await, keys);
}

/// One transaction logs more than a log holds. A single node keeps no tombstone, so no listing shows the deleted key.
#[tokio::test(start_paused = true)]
async fn a_document_whose_deletion_no_log_has_is_removed() {
    let (cluster, [node]) = indexed(Setup::new(1, (1, 1, 1))).await;
    add(&cluster, node, "k").await;
    assert_eq!(found(&cluster, node).await, ["k"]);
    let long_keys = (0..17).map(|number| format!("SET {number}{} v", "x".repeat(1 << 20)));
    let reply = cluster.connect(node).transaction(["DEL k".to_owned()].into_iter().chain(long_keys)).await;
    assert!(matches!(reply, ClientReply::Value(Some(_))), "{reply:?}");
    assert_eq!(found(&cluster, node).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_its_records_is_no_source() {
    let (cluster, [writer, restarted, searcher]) = indexed(majorities(3, 3)).await;
    cluster.delay(writer, &[searcher], 700);
    add(&cluster, writer, "k").await;
    cluster.start(restarted);
    cluster.delay(writer, &[restarted], 700);
    cluster.sleep_ms(20).await;
    cluster.dial_all();
    cluster.sleep_ms(20).await;
    assert!(cluster.is_linked(searcher, restarted) && cluster.is_syncing(restarted));
    assert_eq!(found(&cluster, searcher).await, ["k"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_the_definitions_does_not_deny_the_index() {
    let (cluster, [node, ..]) = indexed::<3>(majorities(3, 3)).await;
    cluster.isolate(node);
    cluster.start(node);
    let reply = cluster.connect(node).pipeline(&[SEARCH]).await.remove(0).unwrap();
    assert!(reply.starts_with("-NOQUORUM"), "{reply}");
}

#[tokio::test(start_paused = true)]
async fn each_shard_needs_its_own_sources() {
    let setup = majorities(5, 3).with(|config| config.virtual_nodes = 64);
    let (cluster, [writer, other, searcher, ..]) = indexed::<5>(setup).await;
    cluster.delay(writer, &[searcher], 300);
    cluster.delay(other, &[searcher], 300);
    add(&cluster, writer, "k").await;
    assert_eq!(found(&cluster, searcher).await, ["k"]);
}

#[tokio::test(start_paused = true)]
async fn an_index_follows_its_keys_to_other_nodes() {
    let cluster = Setup::new(3, (3, 2, 2)).with(|config| config.request_timeout_ms = 4_000).start().await;
    create_index(&cluster).await;
    let mut keys = add_many(&cluster, "d", 100).await;
    cluster.sleep_ms(500).await;
    cluster.change(join(3, None)).await;
    keys.extend(add_many(&cluster, "e", 100).await);
    for node in 0..4 {
        assert_eq!(found(&cluster, node).await, keys);
    }
    // Its write reaches only one of the former replicas in time.
    let key = cluster.key_kept_by(&[0, 1, 3]);
    cluster.delay(1, &[0], 100);
    cluster.delay(3, &[0], 100);
    assert_eq!(cluster.call(1, &format!("HSET {key} v 1")).await, ClientReply::value(":1"));
    assert!(found(&cluster, 0).await.contains(&key));
}

#[tokio::test(start_paused = true)]
async fn each_key_is_found_once_while_a_node_dies() {
    let (cluster, _) = indexed::<5>(majorities(5, 3).with(|config| config.virtual_nodes = 64)).await;
    let keys = add_many(&cluster, "d", 200).await;
    assert_eq!(found(&cluster, 0).await, keys);
    mute(&cluster, 1, &[0]);
    let search = send(&cluster, 0, SEARCH).await;
    cluster.crash(1);
    assert_eq!(keys_in(reply(search).await), keys);
}

#[tokio::test(start_paused = true)]
async fn a_document_leaves_the_results_when_it_expires() {
    let (cluster, [node, ..]) = indexed::<3>(majorities(3, 3)).await;
    add(&cluster, node, "k").await;
    assert_eq!(cluster.call(node, "HPEXPIRE k 200 FIELDS 1 v").await, ClientReply::value("*1\r\n:1"));
    assert_eq!(found(&cluster, node).await, ["k"]);
    cluster.sleep_ms(201).await;
    assert_eq!(found(&cluster, node).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn documents_are_found_again_when_a_clock_that_was_ahead_is_set_right() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    create_index(&cluster).await;
    cluster.call_all(0, &["HSET k v 1", "EXPIRE k 40"]).await;
    cluster.sleep_ms(1500).await;
    cluster.set_skew_ms(1, 55_000);
    cluster.sleep_ms(3000).await;
    assert_eq!(found(&cluster, 1).await, NOTHING);
    cluster.set_skew_ms(1, 0);
    cluster.sleep_ms(3000).await;
    assert_eq!(found(&cluster, 1).await, ["k"]);
    assert_eq!(cluster.call(1, "EXISTS k").await, ClientReply::value(":1"));
}

#[tokio::test(start_paused = true)]
async fn changes_of_definitions_at_several_nodes_have_one_order() {
    for down in 0..5 {
        let cluster = majorities(5, 3).start().await;
        cluster.crash(down);
        let nodes = cluster.running();
        for &node in &nodes {
            cluster.delay(node, &nodes, 3);
        }
        let successes = async |command: &str| {
            let mut clients: Vec<_> = nodes
                .iter()
                .map(|&node| {
                    let client = cluster.connect(node);
                    client.send(&[command.replace('#', &node.to_string())]);
                    client
                })
                .collect();
            let mut count = 0;
            for client in &mut clients {
                let reply = client.reply().await.unwrap();
                assert!(reply == "+OK" || reply.ends_with("already exists"), "{reply}");
                count += usize::from(reply == "+OK");
            }
            count
        };
        assert_eq!(successes("FT.CREATE all SCHEMA v# NUMERIC").await, 1);
        assert_eq!(successes("FT.ALIASADD other all").await, 1);
        assert_eq!(successes("FT.ALTER all SCHEMA ADD f# TAG").await, 4);
        for &node in &nodes {
            assert_eq!(cluster.call(nodes[0], &format!("FT.TAGVALS all f{node}")).await, ClientReply::value("*0"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_dies_in_its_turn_keeps_no_other_from_changing_a_definition() {
    for millis in (0..100).step_by(10) {
        let (cluster, [dying, other, third]) = indexed(majorities(3, 3)).await;
        cluster.delay(dying, &[other, third], 10);
        let _client = send(&cluster, dying, "FT.ALTER all SCHEMA ADD a TAG").await;
        cluster.sleep_ms(millis).await;
        cluster.crash(dying);
        assert_eq!(cluster.call(other, "FT.ALTER all SCHEMA ADD b TAG").await, ClientReply::value("+OK"));
        cluster.sleep_ms(1000).await;
        assert_eq!(cluster.call(third, "FT.TAGVALS all b").await, ClientReply::value("*0"));
    }
}

/// Clients that write at each running node, while others search the sum of all documents.
#[derive(Default, Debug)]
struct Load {
    /// The sum that each search has found.
    sums: Vec<String>,
    longest_search_ms: u64,
    writes: usize,
    longest_write_ms: u64,
}

impl Load {
    /// Each writer sends the commands that `draw` returns, again and again.
    async fn run(
        cluster: &Arc<TestCluster>,
        draw: impl Fn(&mut SeededRng) -> Vec<String> + Copy + Send + 'static,
    ) -> Self {
        let nodes = cluster.running();
        for &node in &nodes {
            cluster.delay(node, &nodes, DELAY_MS);
        }
        let end_ms = cluster.elapsed_ms() + LOAD_MS;
        let load = Arc::new(Mutex::new(Self::default()));
        let mut clients = JoinSet::new();
        for (seed, node) in (0..6).zip(nodes.iter().copied().cycle()) {
            let (cluster, load) = (Arc::clone(cluster), Arc::clone(&load));
            let is_writer = seed < 4;
            clients.spawn(async move {
                let mut client = cluster.connect(node);
                let mut rng = SeededRng::new(seed);
                while cluster.elapsed_ms() < end_ms {
                    let commands = if is_writer { draw(&mut rng) } else { vec![SUM.to_owned()] };
                    let sent_ms = cluster.elapsed_ms();
                    let reply = client.pipeline(&commands).await.pop().flatten().unwrap();
                    assert!(!reply.starts_with('-'), "{reply}");
                    load.lock().unwrap().note(is_writer, &reply, cluster.elapsed_ms() - sent_ms);
                    cluster.sleep_ms(1).await;
                }
            });
        }
        clients.join_all().await;
        std::mem::take(&mut *load.lock().unwrap())
    }

    fn note(&mut self, is_write: bool, reply: &str, took_ms: u64) {
        if is_write {
            self.writes += 1;
            self.longest_write_ms = self.longest_write_ms.max(took_ms);
        } else {
            self.sums.push(reply.lines().last().unwrap().to_owned());
            self.longest_search_ms = self.longest_search_ms.max(took_ms);
        }
    }

    fn assert_sums_are_zero(&self, case: &str) {
        assert!(!self.sums.is_empty() && self.sums.iter().all(|sum| sum == "0"), "{case}: {self:?}");
    }
}

/// A transaction that moves an amount between two accounts of one slot.
fn transfer(from: usize, to: usize, amount: u64) -> Vec<String> {
    let (take, give) = (format!("HINCRBY {{k}}{from} v -{amount}"), format!("HINCRBY {{k}}{to} v {amount}"));
    vec!["MULTI".to_owned(), take, give, "EXEC".to_owned()]
}

/// A cluster with the index and one empty account.
async fn bank(setup: Setup) -> Arc<TestCluster> {
    let cluster = setup.start().await;
    assert_eq!(cluster.call(0, "HSET {k}0 v 0").await, ClientReply::value(":1"));
    create_index(&cluster).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn searches_see_whole_transfers_and_neither_side_starves() {
    for (nodes, is_one_down) in [(3, false), (3, true), (5, false)] {
        for accounts in [3, 20, 1000] {
            let cluster = bank(Setup::new(nodes, (3, 2, 2))).await;
            if is_one_down {
                cluster.crash(0);
                cluster.sleep_ms(100).await;
            }
            let draw = move |rng: &mut SeededRng| transfer(rng.index(accounts), rng.index(accounts), rng.within(1..99));
            let load = Load::run(&cluster, draw).await;
            let case = format!("{nodes} nodes, one down: {is_one_down}, {accounts} accounts");
            load.assert_sums_are_zero(&case);
            assert!(load.longest_search_ms.max(load.longest_write_ms) < LOAD_MS / 3, "{case}: {load:?}");
        }
    }
}

/// No key stays unchanged for long and no round is without new keys, so the index never equals a store.
#[tokio::test(start_paused = true)]
async fn a_search_ends_although_each_transaction_writes_a_busy_key_and_a_new_one() {
    let cluster = bank(Setup::new(3, (3, 2, 2))).await;
    let load = Load::run(&cluster, |rng| transfer(0, rng.index(1 << 30), 1)).await;
    load.assert_sums_are_zero("new accounts");
    assert!(load.longest_search_ms < LOAD_MS / 3, "{load:?}");
}

#[tokio::test(start_paused = true)]
async fn writes_of_single_keys_prolong_no_refresh() {
    let cluster = bank(Setup::new(3, (3, 2, 2))).await;
    let load = Load::run(&cluster, |rng| vec![format!("HINCRBY {{k}}{} v 1", rng.index(20))]).await;
    // A search waits for the running refresh and for its own. Each takes three round trips, or four if replicas differ.
    assert!(load.longest_search_ms <= 8 * 2 * DELAY_MS, "{load:?}");
}

#[tokio::test(start_paused = true)]
async fn searches_see_whole_transactions_of_thousands_of_keys() {
    const ACCOUNTS: usize = 2500;
    for setup in [Setup::new(1, (1, 1, 1)), Setup::new(3, (3, 2, 2))] {
        let cluster = bank(setup).await;
        let nodes = cluster.running();
        for &node in &nodes {
            cluster.delay(node, &nodes, DELAY_MS);
        }
        let has_ended = Cell::new(false);
        let pay_all = async {
            let mut client = cluster.connect(0);
            for _ in 0..4 {
                let payments = (1..=ACCOUNTS).map(|account| format!("HINCRBY account{account} v 1"));
                let reply = client.transaction(payments.chain([format!("HINCRBY {{k}}0 v -{ACCOUNTS}")])).await;
                assert!(matches!(reply, ClientReply::Value(Some(_))), "{reply:?}");
            }
            has_ended.set(true);
        };
        let add_up = async {
            let mut client = cluster.connect(nodes[nodes.len() - 1]);
            while !has_ended.get() {
                let reply = client.last_reply(&[SUM]).await;
                assert!(reply.ends_with("\r\n0"), "{} nodes: {reply}", nodes.len());
            }
        };
        tokio::join!(pay_all, add_up);
    }
}

#[tokio::test(start_paused = true)]
async fn searches_and_transfers_go_on_beside_a_node_of_the_previous_release() {
    let cluster = bank(Setup::new(3, (3, 2, 2))).await;
    cluster.set_old_release(1, true);
    cluster.start(1);
    cluster.until_in_sync().await;
    let load = Load::run(&cluster, |rng| transfer(rng.index(20), rng.index(20), 1)).await;
    assert!(load.longest_search_ms.max(load.longest_write_ms) < LOAD_MS / 3, "{load:?}");
    for node in cluster.indices() {
        assert!(cluster.connect(node).last_reply(&[SUM]).await.ends_with("\r\n0"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_temporary_index_goes_with_its_documents_once_all_nodes_have_left_it_alone() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let exist = async || cluster.call(0, "EXISTS doc:1 doc:2 other").await;
    let created = cluster.call(1, "FT.CREATE all PREFIX 1 doc: TEMPORARY 3 NOOFFSETS SCHEMA v NUMERIC").await;
    assert_eq!(created, ClientReply::value("+OK"));
    for key in ["doc:1", "doc:2", "other"] {
        add(&cluster, 2, key).await;
    }

    // Searches keep it, and so do writes of its documents.
    for _ in 0..3 {
        cluster.sleep_ms(2000).await;
        assert_eq!(found(&cluster, 4).await, ["doc:1", "doc:2"]);
    }
    for value in 2..5 {
        cluster.sleep_ms(2000).await;
        assert_eq!(cluster.call(3, &format!("HSET doc:1 v {value}")).await, ClientReply::value(":0"));
    }

    // A node that is cut off may have served a search.
    cluster.isolate(4);
    cluster.sleep_ms(10_000).await;
    assert_eq!(exist().await, ClientReply::value(":3"));

    cluster.network.heal_all();
    cluster.sleep_ms(10_000).await;
    assert_eq!(exist().await, ClientReply::value(":1"));
    assert_eq!(cluster.connect(4).last_reply(&["FT._LIST"]).await, "*0");
}
