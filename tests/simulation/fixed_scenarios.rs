//! Coincidences that random faults hardly ever produce. Each guards one rule, and fails under its mutation.

use std::sync::Arc;
use std::time::Duration;

use ringkv::config::MaxmemoryPolicy;
use ringkv::database::Database;
use ringkv::mutation::Mutation;
use ringkv::node::repair::anti_entropy;
use ringkv::peer::{
    ConditionalWrite, OmittedValues, Payload, PeerRequest, TransactionRequest, TransactionWrite, UpdateRequest,
};
use ringkv::record::Record;
use ringkv::ring::Slot;
use ringkv::store::NewValue;
use ringkv::version::{Base, Hlc, Version};

use crate::support::cluster::transfers::{TRANSFER, total_of};
use crate::support::cluster::{ClientReply, Setup, index, slot};
use crate::{
    disk_scenarios, exclusion_scenarios, intact_log_scenarios, large_transaction_scenarios, ledger_scenarios,
    member_scenarios, quorum_scenarios, recorded_delta_scenarios, reference_scenarios, round_scenarios,
    settling_scenarios, shared_key_scenarios, strict_scenarios, subscriber_scenarios, tombstone_scenarios,
    unsynced_transactions, update_scenarios, waits,
};

/// Runs the scenario for the rule of a mutation, if there is one.
pub(crate) fn run(rule: Mutation) -> Option<Result<(), String>> {
    let finders = [
        ledger_scenarios::scenario_of,
        round_scenarios::scenario_of,
        settling_scenarios::scenario_of,
        strict_scenarios::scenario_of,
        subscriber_scenarios::scenario_of,
        quorum_scenarios::scenario_of,
        update_scenarios::scenario_of,
        member_scenarios::scenario_of,
        disk_scenarios::scenario_of,
        intact_log_scenarios::scenario_of,
        unsynced_transactions::scenario_of,
        tombstone_scenarios::scenario_of,
        exclusion_scenarios::scenario_of,
        shared_key_scenarios::scenario_of,
        recorded_delta_scenarios::scenario_of,
        reference_scenarios::scenario_of,
        large_transaction_scenarios::scenario_of,
        waits::scenario_of,
        crate::chains::scenario_of,
        crate::overlap_scenarios::scenario_of,
        crate::cold_scenarios::scenario_of,
        crate::combinations::scenario_of,
        crate::blocking_scenarios::scenario_of,
        crate::starvation_scenarios::scenario_of,
        crate::round_trips::scenario_of,
        crate::search_scenarios::scenario_of,
        crate::watch_scenarios::scenario_of,
        crate::exec_scenarios::scenario_of,
        crate::rule_scenarios::scenario_of,
        crate::table_scenarios::scenario_of,
    ];
    if let Some(scenario) = finders.iter().find_map(|scenario_of| scenario_of(rule)) {
        return Some(std::panic::catch_unwind(scenario).map_err(|_| "an assertion of its scenario".to_owned()));
    }
    run_own(rule)
}

/// The same for the scenarios of this file. Those of the other files are tests by themselves.
fn run_own(rule: Mutation) -> Option<Result<(), String>> {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    match rule {
        Mutation::EarlierIncarnationIsHeard => Some(runtime().block_on(update_outlives_its_proposer())),
        Mutation::UndecidedIsCopied => Some(runtime().block_on(read_meets_an_undecided_transaction())),
        Mutation::PartOfTransactionIsAccepted => Some(runtime().block_on(replica_has_promised_one_key_of_two())),
        Mutation::DecisionIsNotWritten => Some(runtime().block_on(settling_ends_with_the_only_commit_record())),
        Mutation::ProofOfOneRound => Some(runtime().block_on(old_value_moves_between_two_comparisons())),
        Mutation::ExpiredBaseCounts => Some(runtime().block_on(delta_meets_an_expired_base())),
        Mutation::BacklogSkipsGap => Some(runtime().block_on(replica_misses_a_delta_of_a_large_value())),
        Mutation::EvictionAsTombstone => Some(runtime().block_on(replica_that_is_behind_evicts())),
        _ => None,
    }
}

/// Only the proposer has the writes of a transfer when one account is read there. Then it is cut off, and the others
/// settle the transfer. If the read had written its record back, they would have half of it.
async fn read_meets_an_undecided_transaction() -> Result<(), String> {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let (proposer, accounts) = (cluster.node(0), [(b"a".as_slice(), b"-5".as_slice()), (b"b", b"5")]);
    let (replica, keys) = (proposer.replica(), accounts.map(|(key, _)| key));
    let ballot = Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation());
    for node in cluster.indices() {
        cluster.deliver(
            0,
            node,
            PeerRequest::Transaction(TransactionRequest::Begin { ballot, settles: false, keys: keys.to_vec() }),
        );
        for key in keys {
            let prepare =
                UpdateRequest::Prepare { key, ballot, force: true, omitted: OmittedValues::Trees, oldest_id: None };
            cluster.deliver(0, node, PeerRequest::Update(prepare));
        }
    }
    let writes = accounts.map(|(key, value)| TransactionWrite {
        record: Record::new(key, Some(Payload::string(value)), None),
        base: Version::default(),
    });
    cluster.deliver(
        0,
        0,
        PeerRequest::Transaction(TransactionRequest::Accept { ballot, writes: writes.to_vec(), entry: &[] }),
    );
    tokio::join!(cluster.get(0, "a"), async {
        cluster.sleep_ms(10).await;
        cluster.isolate(0);
    });
    cluster.sleep_ms(2000).await;
    match cluster.call(1, &total_of("a b")).await {
        total if total == ClientReply::value(":0") => Ok(()),
        total => Err(format!("a transaction took effect in part: {total:?}")),
    }
}

/// The writes of a transfer reach only a replica that has promised one account and not the other. Then the proposer dies.
async fn replica_has_promised_one_key_of_two() -> Result<(), String> {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let (proposer, accounts) = (cluster.node(0), [(b"a".as_slice(), b"-5".as_slice()), (b"b", b"5")]);
    let (replica, keys) = (proposer.replica(), accounts.map(|(key, _)| key).to_vec());
    let ballot = Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation());
    let write = |(key, value)| TransactionWrite {
        record: Record::new(key, Some(Payload::string(value)), None),
        base: Version::default(),
    };
    for request in [
        PeerRequest::Transaction(TransactionRequest::Begin { ballot, settles: false, keys }),
        PeerRequest::Update(UpdateRequest::Prepare {
            key: b"a",
            ballot,
            force: true,
            omitted: OmittedValues::Trees,
            oldest_id: None,
        }),
        PeerRequest::Transaction(TransactionRequest::Accept {
            ballot,
            writes: accounts.map(write).to_vec(),
            entry: &[],
        }),
    ] {
        cluster.deliver(0, 1, request);
    }
    cluster.crash(0);
    cluster.sleep_ms(2000).await;
    match cluster.call(1, &total_of("a b")).await {
        total if total == ClientReply::value(":0") => Ok(()),
        total => Err(format!("a transaction took effect in part: {total:?}")),
    }
}

/// The proposer dies when only the next replica has its commit record. That one settles the transfer, and dies when it has written one
/// account. Unless it has written the commit record again before, nobody knows what the other account is to get.
async fn settling_ends_with_the_only_commit_record() -> Result<(), String> {
    const DELAY_MS: u64 = 5;
    let cluster = Setup::new(16, (5, 3, 3)).without_anti_entropy().start().await;
    let key_with = |prefix: &str, fits: &dyn Fn(&[usize]) -> bool| {
        (0..10_000).map(|number| format!("{prefix}{number}")).find(|key| fits(&cluster.replicas_of(key))).unwrap()
    };
    let from =
        key_with("a", &|replicas| replicas.contains(&0) && replicas.iter().filter(|&&node| node < 4).count() > 1);
    let mut near = cluster.replicas_of(&from);
    near.sort_unstable();
    let (proposer, next) = (near[0], near[1]);
    let to = key_with("b", &|replicas| replicas.iter().all(|node| *node > next && !near.contains(node)));
    for one in cluster.indices() {
        for other in cluster.indices().filter(|&other| other != one) {
            cluster.network.set_delay(index(one), index(other), Duration::from_millis(DELAY_MS));
        }
    }
    let has_commit_record = |node: usize| {
        let node = cluster.node(node);
        let (store, now) = (&node.replica().store, node.replica().wall.now());
        let mut keys = store.undecided_transactions().into_iter().flat_map(|(_, _, keys)| keys);
        keys.any(|key| Database::of(&key) == Database::INTERNAL && store.peek(Slot::of_key(&key), &key, now).is_some())
    };
    let until = async |is_true: &dyn Fn() -> bool| {
        while !is_true() {
            assert!(cluster.elapsed_ms() < 60_000, "the scenario has taken another course");
            cluster.sleep_ms(1).await;
        }
    };
    // A node has sent its requests for promises when it has its intent. These arrive, and its writes do not.
    let intents = |node: usize| cluster.node(node).replica().store.undecided_transactions().len();
    let mute = |from: usize, to: usize| cluster.network.set_delay(index(from), index(to), Duration::from_mins(10));
    let transfer = format!("{TRANSFER} {from} {to} 5");
    tokio::join!(cluster.call(proposer, &transfer), async {
        until(&|| intents(proposer) == 1).await;
        near[2..].iter().for_each(|&node| mute(proposer, node));
        until(&|| has_commit_record(next)).await;
        cluster.crash(proposer);
    });
    until(&|| cluster.version_at(next, &from).is_some()).await;
    cluster.replicas_of(&to).into_iter().for_each(|node| cluster.network.cut(index(next), index(node)));
    cluster.sleep_ms(DELAY_MS + 1).await;
    cluster.crash(next);
    cluster.sleep_ms(5_000).await;
    match cluster.call(cluster.running()[0], &total_of(&format!("{from} {to}"))).await {
        total if total == ClientReply::value(":0") => Ok(()),
        total => Err(format!("a transaction took effect in part: {total:?}")),
    }
}

/// The message of an update in one round lies in a buffer while its proposer restarts and forgets the reservation. Then a
/// SET with an older stamp is acknowledged, which the update has not seen and would hide.
async fn update_outlives_its_proposer() -> Result<(), String> {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let ballot = {
        let node = cluster.node(0);
        let (replica, mut ahead) = (node.replica(), node.replica().wall.now());
        ahead.0 += 10_000;
        Version::new(Hlc::first_of(ahead), replica.number, replica.incarnation())
    };
    cluster.start(0);
    cluster.until_in_sync().await;
    cluster.isolate(2);
    assert!(cluster.set(1, "k", "10").await.is_done());

    let value = Some(Payload::string(b"1"));
    let increment = ConditionalWrite {
        record: Record::new(b"k", value, None),
        base: Base::default(),
        ballot: Some(ballot),
        is_large: false,
        has_next: false,
        entry: &[],
    };
    cluster.deliver(0, 2, PeerRequest::Update(UpdateRequest::Conditional(vec![increment])));
    cluster.network.heal_all();
    cluster.until_linked().await;
    match cluster.get(2, "k").await {
        read if read == ClientReply::value("10") => Ok(()),
        read => Err(format!("an acknowledged write is lost: {read:?}")),
    }
}

/// Only node 0 compares replicas, and only it has a key's tombstone. Node 2 agrees, and then fetches the deleted value
/// from node 1, which agrees once it has fetched the tombstone. So both have agreed, and the value is still there.
async fn old_value_moves_between_two_comparisons() -> Result<(), String> {
    let setup = Setup::new(3, (3, 2, 2)).without_anti_entropy().without_early_drop();
    let cluster = setup.with(|config| (config.hint_ttl_ms, config.max_clock_drift_ms) = (300, 400)).start().await;
    let first = cluster.node(0);
    let replica = first.replica();
    let [old, deleted] =
        [(); 2].map(|()| Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation()));
    let fetch = |node, version| {
        let (node, value) = (cluster.node(node), (version == old).then_some(NewValue::Copied(b"old")));
        node.replica().store.copy_fetched(
            slot("k"),
            Record::new(b"k", value, None),
            version,
            node.replica().wall.now(),
        );
    };
    fetch(0, deleted);
    fetch(1, old);
    // The proof begins after the tombstone's grace period.
    cluster.sleep_ms(10_000).await;
    let interval = Some(Duration::from_secs(1));
    tokio::spawn(anti_entropy::run(
        Arc::clone(&first.coordinator.node),
        Arc::clone(&first.coordinator.peers),
        interval,
    ));
    cluster.sleep_ms(2_500).await;
    fetch(2, old);
    fetch(1, deleted);
    for _ in 0..100 {
        cluster.sleep_ms(100).await;
        if let Some(value) = cluster.value_at(0, "k") {
            return Err(format!("a deleted key is back: {value}"));
        }
    }
    Ok(())
}

/// A long value has expired at node 2 alone, whose clock is ahead. Then PERSIST comes as a delta of it.
async fn delta_meets_an_expired_base() -> Result<(), String> {
    let cluster = Setup::new(3, (3, 2, 2)).with_two_rounds().skews_ms(&[0, 0, 20_000]).start().await;
    let (key, value) = (cluster.key_on(&[0, 1, 2]), "v".repeat(100_000));
    cluster.call(0, &format!("SET {key} {value} NX EX 25")).await;
    cluster.sleep_ms(10_000).await;
    assert_eq!(cluster.call(0, &format!("PERSIST {key}")).await, ClientReply::value(":1"));
    cluster.sleep_ms(10_000).await;
    match cluster.value_at(2, &key) {
        Some(held) if held == value => Ok(()),
        held => Err(format!("a replica has a value that was never written: {:?} bytes", held.map(|held| held.len()))),
    }
}

/// Node 2 misses the first of three changes that leave all sizes as they are.
async fn replica_misses_a_delta_of_a_large_value() -> Result<(), String> {
    let setup = Setup::new(3, (3, 2, 1)).with_two_rounds().without_anti_entropy();
    let cluster = Setup { large_value_bytes: 1 << 10, ..setup }.start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    cluster.call(0, &format!("RPUSH {key}{}", " element".repeat(2000))).await;
    cluster.sleep_ms(100).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    for position in 0..3 {
        cluster.call(0, &format!("LSET {key} {position} changed")).await;
        cluster.network.heal_all();
        cluster.until_in_sync().await;
    }
    cluster.sleep_ms(1000).await;
    match cluster.call(2, &format!("LINDEX {key} 0")).await {
        read if read == ClientReply::value("changed") => Ok(()),
        read => Err(format!("a replica has a value that was never written: {read:?}")),
    }
}

/// Node 2 has missed that a key was written again without an expiry, and takes it for one that its policy may evict.
async fn replica_that_is_behind_evicts() -> Result<(), String> {
    let setup = Setup::new(3, (3, 2, 2)).without_anti_entropy().hint_bytes_max(0);
    let cluster = setup.with(|config| config.maxmemory_policy = MaxmemoryPolicy::VolatileRandom).start().await;
    cluster.call(0, "SET k volatile NX EX 1000").await;
    cluster.sleep_ms(100).await;
    cluster.isolate(2);
    cluster.until_unlinked(2).await;
    assert!(cluster.set(0, "k", "lasting").await.is_done());
    cluster.network.heal_all();
    cluster.until_in_sync().await;
    cluster.node(2).local().memory.set_limit(1);
    cluster.sleep_ms(1_000).await;
    match cluster.get(0, "k").await {
        read if read == ClientReply::value("lasting") => Ok(()),
        read => Err(format!("a key without an expiry was evicted: {read:?}")),
    }
}

#[test]
fn all_pass() {
    for &rule in Mutation::ALL {
        assert_eq!(run_own(rule).and_then(Result::err), None, "{rule:?}");
    }
}
