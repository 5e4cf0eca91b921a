//! Fixed scenarios for large transactions. Here a part has two keys, so that a few keys make one large.

use std::sync::Arc;
use std::time::Duration;

use ringkv::config::AppendFsync;
use ringkv::database::Database;
use ringkv::mutation::Mutation;
use ringkv::peer::{
    FaultRates, OmittedValues, Payload, PeerRequest, TransactionRequest, TransactionWrite, UpdateRequest,
};
use ringkv::record::Record;
use ringkv::version::Version;

use crate::support::cluster::transfers::{read_and_write, total_of};
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::PartIsNotConfirmed => Some(replicas_that_have_dropped_the_first_parts_do_not_count),
        Mutation::PartTravelsAlone => Some(no_update_takes_a_key_between_its_promise_and_its_intent),
        Mutation::SmallIsSettledInParts => Some(a_small_transaction_that_is_settled_with_a_large_one_stays_whole),
        _ => None,
    }
}

/// A cluster in which each message takes 5 ms, and keys that hold `old`.
struct Keys {
    cluster: Arc<TestCluster>,
    names: Vec<String>,
}

impl Keys {
    async fn new(setup: Setup, prefix: &str, count: usize) -> Self {
        let cluster = Setup { part_keys: &[2], ..setup }.start().await;
        let names: Vec<String> = (0..count).map(|number| format!("{prefix}{number:02}")).collect();
        for name in &names {
            assert!(cluster.set(0, name, "old").await.is_done());
        }
        for (one, other) in cluster.indices().flat_map(|one| cluster.indices().map(move |other| (one, other))) {
            cluster.network.set_delay(index(one), index(other), Duration::from_millis(5));
        }
        cluster.sleep_ms(200).await;
        Self { cluster, names }
    }

    /// Gives all keys the value `new` in one transaction.
    async fn write(&self, node: usize) -> ClientReply {
        let (count, written) = (self.names.len(), self.names.join("! "));
        self.cluster.call(node, &read_and_write(count, "new", &format!("{written}!"))).await
    }

    /// Has node 0 write them, and lets `fault` happen.
    async fn write_until(&self, fault: impl Future<Output = ()>) {
        let write = async {
            self.write(0).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = write => {}
            () = fault => {}
        }
    }

    /// The value of all keys, once nothing is undecided.
    async fn common_value(&self) -> ClientReply {
        let cluster = &self.cluster;
        let is_decided = |node| cluster.node(node).replica().store.undecided_transactions().is_empty();
        cluster.sleep_ms(1000).await;
        cluster.wait_until("it is settled", |cluster| cluster.running().into_iter().all(is_decided)).await;
        let mut values = Vec::new();
        for name in &self.names {
            values.push(cluster.get(2, name).await);
        }
        assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
        assert!(matches!(self.write(2).await, ClientReply::Value(_)), "the keys are free");
        values.remove(0)
    }
}

fn old_then_new() -> [ClientReply; 2] {
    ["old", "new"].map(ClientReply::value)
}

#[tokio::test(start_paused = true)]
async fn it_takes_effect_whole_or_not_at_all_at_whichever_part_its_proposer_dies() {
    for nodes in [3, 5] {
        let mut outcomes = Vec::new();
        for after_ms in (3..120).step_by(14) {
            let keys = Keys::new(Setup::new(nodes, (3, 2, 2)), "k", 7).await;
            keys.write_until(keys.cluster.sleep_ms(after_ms)).await;
            keys.cluster.crash(0);
            outcomes.push(keys.common_value().await);
        }
        outcomes.dedup();
        assert_eq!(outcomes, old_then_new(), "{nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn it_takes_effect_whole_or_not_at_all_at_whichever_part_the_power_is_cut() {
    let mut outcomes = Vec::new();
    for after_ms in (3..220).step_by(27) {
        let keys = Keys::new(Setup { disks: Some(AppendFsync::Always), ..Setup::new(5, (3, 2, 2)) }, "k", 7).await;
        let cluster = &keys.cluster;
        keys.write_until(cluster.sleep_ms(after_ms)).await;
        cluster.indices().for_each(|node| cluster.cut_power(node, after_ms));
        cluster.indices().for_each(|node| cluster.start(node));
        cluster.until_in_sync().await;
        outcomes.push(keys.common_value().await);
    }
    outcomes.dedup();
    assert_eq!(outcomes, old_then_new());
}

#[tokio::test(start_paused = true)]
async fn it_stays_whole_at_whichever_part_the_node_that_settles_it_dies() {
    for after_ms in (0..160).step_by(22) {
        let keys = Keys::new(Setup::new(5, (5, 3, 3)), "k", 7).await;
        let cluster = &keys.cluster;
        keys.write_until(cluster.wait_until("a key is written", |_| cluster.value_at(4, "k00").unwrap() == "new"))
            .await;
        cluster.crash(0);
        cluster
            .wait_until("it is being settled", |_| cluster.node(4).replica().store.undecided_transactions().len() > 1)
            .await;
        cluster.sleep_ms(after_ms).await;
        cluster.crash(1);
        assert_eq!(keys.common_value().await, ClientReply::value("new"), "after {after_ms} ms");
    }
}

/// It takes ten times `request_timeout`. Each DEL of a missing key leaves a promise, which becomes a minimum ballot.
#[tokio::test(start_paused = true)]
async fn it_may_take_long_while_other_keys_of_its_slot_are_served_and_updates_of_its_keys_wait() {
    let keys = Keys::new(Setup::new(3, (3, 2, 2)).with_two_rounds(), "{slot}", 200).await;
    let cluster = &keys.cluster;
    let others = async {
        for number in 0.. {
            assert_eq!(cluster.call(2, &format!("DEL {{slot}}missing{number}")).await, ClientReply::value(":0"));
        }
    };
    let waiting = async {
        cluster.sleep_ms(100).await;
        cluster.call(2, "SET {slot}00 later GET").await
    };
    let began = tokio::time::Instant::now();
    tokio::select! {
        (large, waiting) = async { tokio::join!(keys.write(1), waiting) } => {
            assert!(matches!(large, ClientReply::Value(_)), "{large:?}");
            assert_eq!(waiting, ClientReply::value("new"));
        }
        () = others => {}
    }
    assert!((2000..2500).contains(&began.elapsed().as_millis()), "one attempt is enough: {:?}", began.elapsed());
}

/// Carrying it out and settling it each take more than ten times `request_timeout`.
#[tokio::test(start_paused = true)]
async fn clients_of_its_keys_get_no_error_however_long_it_takes() {
    for (nodes, proposer_dies) in [(3, false), (3, true), (5, false), (5, true)] {
        let keys = Keys::new(Setup::new(nodes, (3, 2, 2)), "k", 300).await;
        let cluster = &keys.cluster;
        let holders = cluster.replicas_of("k00");
        let origin = cluster.indices().end - 1;
        cluster.assign("k00", 0);
        let others = async {
            let is_new = |&node: &usize| cluster.value_at(node, "k00").unwrap() == "new";
            cluster.wait_until("a key is written", |_| holders.iter().all(is_new)).await;
            if proposer_dies {
                cluster.crash(cluster.version_at(holders[0], "k00").unwrap().node().as_usize());
            }
            let call = |command| cluster.call(origin, command);
            tokio::join!(call("GET k00"), call("SET k01 later"), call("SET k99 later GET"))
        };
        let (large, others) = tokio::join!(keys.write(origin), others);
        assert_eq!(others, ["new", "+OK", "new"].map(ClientReply::value).into(), "{nodes} nodes, {proposer_dies}");
        assert!(matches!(&large, ClientReply::Value(Some(read)) if !read.contains("new")), "{large:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_written_all_the_time_does_not_keep_it_from_ending() {
    let keys = Keys::new(Setup::new(3, (3, 2, 2)), "k", 20).await;
    let writes = async {
        loop {
            keys.cluster.set(2, "k19", "plain").await;
        }
    };
    tokio::select! {
        large = keys.write(1) => assert!(matches!(large, ClientReply::Value(_)), "{large:?}"),
        () = writes => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_comes_back_meanwhile_gets_its_writes() {
    let keys = Keys::new(Setup::new(3, (3, 2, 2)).without_anti_entropy(), "k", 200).await;
    let cluster = &keys.cluster;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    tokio::join!(keys.write(0), async {
        cluster.sleep_ms(20).await;
        cluster.network.heal_all();
    });
    cluster.sleep_ms(1000).await;
    assert!(keys.names.iter().all(|name| cluster.value_at(2, name).unwrap() == "new"));
}

#[tokio::test(start_paused = true)]
async fn replicas_that_have_dropped_the_first_parts_do_not_count() {
    let keys = Keys::new(Setup::new(3, (3, 2, 2)), "k", 7).await;
    let cluster = &keys.cluster;
    keys.write_until(async {
        cluster.sleep_ms(18).await;
        for node in [1, 2] {
            cluster.node(node).replica().store.large_intents().drop_incomplete(|_, _, _| true);
        }
        cluster.wait_until("a key is written", |_| cluster.value_at(2, "k00").unwrap() == "new").await;
    })
    .await;
    cluster.crash(0);
    assert_eq!(keys.common_value().await, ClientReply::value("new"));
}

/// Some messages of the second part are held up, while another node proposes an update of one of its keys.
#[tokio::test(start_paused = true)]
async fn no_update_takes_a_key_between_its_promise_and_its_intent() {
    for seed in 0..6 {
        let keys = Keys::new(Setup::new(3, (3, 2, 2)).seed(seed), "k", 7).await;
        let cluster = &keys.cluster;
        let other = async {
            cluster.sleep_ms(8).await;
            let reorder_delay_max = Duration::from_millis(150);
            cluster.network.set_faults(FaultRates { reorder: 0.6, reorder_delay_max, ..FaultRates::default() });
            cluster.sleep_ms(5).await;
            cluster.network.set_faults(FaultRates::default());
            cluster.network.set_delay(index(2), index(0), Duration::from_millis(20));
            cluster.sleep_ms(5).await;
            cluster.assign("k01", 2);
            cluster.call(2, "SET k01 later GET").await
        };
        let read: [_; 2] = tokio::join!(keys.write(0), other).into();
        let serial = [["old old old old old old old", "new"], ["old later old old old old old", "old"]];
        assert!(serial.map(|order| order.map(ClientReply::value)).contains(&read), "seed {seed}: {read:?}");
    }
}

/// Only node 2 has the writes of a small transaction of `a` and `b`, and is away while the others settle it with a large one.
#[tokio::test(start_paused = true)]
async fn a_small_transaction_that_is_settled_with_a_large_one_stays_whole() {
    let cluster = Setup { part_keys: &[2], ..Setup::new(3, (3, 2, 2)) }.start().await;
    let draw = || {
        let process = cluster.node(2);
        let replica = process.replica();
        Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation())
    };
    let (ballot, accounts) = (draw(), [b"a".as_slice(), b"b"]);
    let send = |to, request| cluster.deliver(2, to, PeerRequest::Transaction(request));
    for node in [1, 2] {
        send(node, TransactionRequest::Begin { ballot, settles: false, keys: accounts.into() });
        for key in accounts {
            let prepare =
                UpdateRequest::Prepare { key, ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None };
            cluster.deliver(2, node, PeerRequest::Update(prepare));
        }
    }
    let write = |(key, value)| TransactionWrite {
        record: Record::new(key, Some(Payload::string(value)), None),
        base: Version::default(),
    };
    send(
        2,
        TransactionRequest::Accept {
            ballot,
            writes: [(accounts[0], b"-5".as_slice()), (accounts[1], b"5")].map(write).into(),
            entry: &[],
        },
    );
    let record = Database::INTERNAL.qualify(b"large:1");
    send(
        0,
        TransactionRequest::Part {
            ballot: draw(),
            settles: false,
            before: 0,
            total: 3,
            keys: vec![&record, b"a", b"c"],
        },
    );
    cluster.isolate(2);

    let is_decided = |node| cluster.node(node).replica().store.undecided_transactions().is_empty();
    cluster.wait_until("both are settled", |_| is_decided(0) && is_decided(1)).await;
    assert_eq!(cluster.call(0, "INCRBY a 0").await, ClientReply::value(":0"));
    cluster.network.heal_all();
    cluster.isolate(1);
    cluster.wait_until("it has settled its own intent", |_| is_decided(2)).await;
    assert_eq!(cluster.call(0, &total_of("a b")).await, ClientReply::value(":0"));
}

/// One of these short cuts hits the result. Waiting for that would take four timeouts and the time limit of a script.
#[tokio::test(start_paused = true)]
async fn a_large_transaction_whose_result_is_lost_is_decided_soon() {
    for cut_at_ms in (10..130).step_by(10) {
        let keys = Keys::new(Setup::new(3, (3, 2, 2)), "k", 4).await;
        let cluster = &keys.cluster;
        let began_ms = cluster.elapsed_ms();
        let (reply, ()) = tokio::join!(keys.write(2), async {
            cluster.sleep_ms(cut_at_ms).await;
            cluster.network.cut_one_way(index(0), index(2));
            cluster.sleep_ms(11).await;
            cluster.network.heal_all();
        });
        assert_eq!(reply, ClientReply::value("old old old old"), "{cut_at_ms}");
        assert!(cluster.elapsed_ms() - began_ms < 4 * cluster.config.request_timeout_ms, "{cut_at_ms}");
    }
}
