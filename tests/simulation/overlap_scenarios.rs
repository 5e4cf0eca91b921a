//! Fixed scenarios for the rules by which the rounds of a key overlap (docs/internals/overlap.md).

use std::sync::Arc;
use std::time::Duration;

use ringkv::mutation::Mutation;
use ringkv::peer::PeerRequest;
use ringkv::record::Record;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::ledger_scenarios::steps::{crash, majorities, mute, reply, send, start, unlink};
use crate::support::cluster::transfers::{TRANSFER, total_of, update_of};
use crate::support::cluster::{ClientReply, Setup, TestCluster};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    Some(match mutation {
        Mutation::ChildIgnoresNewerWrite => a_child_does_not_overwrite_a_write_above_its_parent,
        Mutation::ChildOmitsReceipts => a_parent_is_not_repeated_if_only_its_child_was_copied,
        Mutation::ChildLeavesNoMinBallot => no_write_is_accepted_below_a_child_of_unknown_outcome,
        Mutation::AbandonedIntentAdmitsChildren => a_transaction_in_doubt_is_settled_before_the_next_update,
        _ => return None,
    })
}

async fn link(cluster: &TestCluster, one: usize, other: usize) {
    cluster.network.heal_all();
    cluster.wait_until("the link is up", |_| cluster.is_linked(one, other) && cluster.is_linked(other, one)).await;
}

#[tokio::test(start_paused = true)]
async fn a_child_does_not_overwrite_a_write_above_its_parent() {
    let (cluster, [proposer, holder, writer]) = start(majorities(3, 3).with_overlap()).await;
    cluster.delay(holder, &[proposer], 100);
    cluster.delay(proposer, &[writer], 100);
    cluster.delay(writer, &[holder], 50);
    let parent = send(&cluster, proposer, "INCR k").await;
    let set = send(&cluster, writer, "SET k 10").await;
    let child = send(&cluster, proposer, "INCR k").await;
    assert_eq!(reply(set).await, ClientReply::value("+OK"));
    assert_eq!(reply(parent).await, ClientReply::value(":1"));
    assert_eq!(reply(child).await, ClientReply::value(":11"));
}

/// The only replica that has got both groups dies after another update has built on the child. Until then the parent's request
/// is not polled, and so not decided.
#[tokio::test(start_paused = true)]
async fn a_parent_is_not_repeated_if_only_its_child_was_copied() {
    let (cluster, [proposer, holder, third]) = start(majorities(3, 3).with_overlap()).await;
    unlink(&cluster, proposer, third).await;
    mute(&cluster, holder, &[proposer]);
    cluster.assign("k", proposer);
    let increment = || Box::pin(cluster.update_at_once(proposer, vec![update_of(&["INCR", "k"])]));
    let mut requests = [increment(), increment()];
    for request in &mut requests {
        timeout(Duration::from_millis(5), request).await.unwrap_err();
    }
    assert_eq!(cluster.value_at(holder, "k").as_deref(), Some("2"));
    unlink(&cluster, proposer, holder).await;
    assert_eq!(cluster.call(third, "INCR k").await, ClientReply::value(":3"));
    crash(&cluster, holder).await;
    link(&cluster, proposer, third).await;
    let [parent, _child] = requests;
    assert_eq!(parent.await, [":1"]);
}

/// Only the holder has both groups. If they took effect later, they would overwrite the write without having seen it.
#[tokio::test(start_paused = true)]
async fn no_write_is_accepted_below_a_child_of_unknown_outcome() {
    let (cluster, [proposer, holder, third]) = start(majorities(3, 3).with_overlap()).await;
    unlink(&cluster, proposer, third).await;
    mute(&cluster, holder, &[proposer]);
    let _parent = send(&cluster, proposer, "INCR k").await;
    let between = cluster.next_version(third);
    cluster.sleep_ms(5).await;
    let _child = send(&cluster, proposer, "INCR k").await;
    assert_eq!(cluster.value_at(holder, "k").as_deref(), Some("2"));
    unlink(&cluster, proposer, holder).await;
    cluster.sleep_ms(100).await;
    let write = PeerRequest::Write { record: Record::new(b"k", Some(b"10"), None), version: between };
    assert!(cluster.ask(third, proposer, write).starts_with(b"-PROMISED"));
}

/// Only the holder has the transfer, and an increment waits behind it. The proposer dies as soon as it has answered that.
#[tokio::test(start_paused = true)]
async fn a_transaction_in_doubt_is_settled_before_the_next_update() {
    // Without hints, the replica that refuses the transfer would ask for a repair, which settles it.
    let (cluster, [proposer, holder, third]) = start(majorities(3, 3).hint_bytes_max(1 << 20)).await;
    unlink(&cluster, holder, third).await;
    let write =
        PeerRequest::Write { record: Record::new(b"k", Some(b"0"), None), version: cluster.next_version(third) };
    cluster.deliver(proposer, third, write);
    mute(&cluster, holder, &[proposer]);
    cluster.delay(proposer, &[third], 20);
    cluster.assign("k", proposer);
    let _transfer = send(&cluster, proposer, &format!("{TRANSFER} k {{k}}to 5")).await;
    assert_eq!(cluster.call(proposer, "INCR {k}to").await, ClientReply::value(":1"));
    crash(&cluster, proposer).await;
    link(&cluster, holder, third).await;
    assert_eq!(cluster.call(third, &total_of("k {k}to")).await, ClientReply::value(":1"));
}

/// How long these clients wait for a reply on average, in round trips. Each repeats its commands at a node, with short pauses.
async fn mean_waits(cluster: &Arc<TestCluster>, clients: &[(usize, &'static [&'static str])]) -> Vec<f64> {
    const DELAY_MS: u64 = 20;
    const REQUESTS: u32 = 40;
    const WARM_UP: u32 = 10;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), DELAY_MS));
    let mut tasks = JoinSet::new();
    for (number, &(node, commands)) in (0..).zip(clients) {
        let mut client = cluster.connect(node);
        let mut rng = fastrand::Rng::with_seed(number);
        tasks.spawn(async move {
            let mut waited = Duration::ZERO;
            for request in 0..WARM_UP + REQUESTS {
                tokio::time::sleep(Duration::from_millis(rng.u64(..2 * DELAY_MS))).await;
                let began = Instant::now();
                let last = client.last_reply(commands).await;
                assert!(!last.starts_with('-'), "{last}");
                waited += began.elapsed() * u32::from(request >= WARM_UP);
            }
            (number, waited.div_duration_f64(Duration::from_millis(2 * DELAY_MS) * REQUESTS))
        });
    }
    let mut waits = tasks.join_all().await;
    waits.sort_by_key(|(number, _)| *number);
    waits.into_iter().map(|(_, wait)| wait).collect()
}

const INCREMENT: &[&str] = &["INCR k"];
const TRANSACTION: &[&str] = &["MULTI", "INCR k", "LPUSH queue job", "EXEC"];

#[tokio::test(start_paused = true)]
async fn a_busy_key_waits_for_about_one_round_trip() {
    for commands in [INCREMENT, TRANSACTION] {
        let waits = mean_waits(&majorities(3, 3).start().await, &[(0, commands); 12]).await;
        let mean = waits.iter().sum::<f64>() / 12.0;
        assert!((1.0..1.25).contains(&mean), "{commands:?}: {mean}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_strict_read_of_a_key_whose_rounds_overlap_mostly_takes_one_round_trip() {
    for commands in [INCREMENT, TRANSACTION] {
        let mut clients = vec![(0, &["GET k"][..]), (1, &["GET k"]), (2, &["GET k"])];
        clients.extend([(0, commands); 12]);
        let waits = mean_waits(&majorities(3, 3).start().await, &clients).await;
        assert!(waits.iter().all(|&wait| wait < 1.5), "{commands:?}: {waits:?}");
    }
}

/// The reader's node has written the slot, so it needs two replies. Only the proposer shows a record, and the others are ahead of it.
#[tokio::test(start_paused = true)]
async fn a_node_without_a_copy_reads_a_key_whose_transactions_overlap_in_two_round_trips() {
    const WRITE: &[&str] = &["MULTI", "INCR k", "LPUSH {k}queue job", "EXEC"];
    let (cluster, [proposer, .., origin]) = start::<5>(Setup::new(5, (3, 2, 1))).await;
    let mut clients = vec![(origin, &["GET k"][..]), (origin, WRITE)];
    clients.extend([(proposer, WRITE); 12]);
    let waits = mean_waits(&cluster, &clients).await;
    assert!(waits[0] < 2.2 && waits[2..].iter().all(|&wait| wait < 1.4), "{waits:?}");
}
