//! The rules of one node's part, and of the merge. `tests/nodes/transfer/` has whole clusters.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Hlc, Version};
use ringkv_store::{Position, RecordMeta};
use tokio::time::timeout;

use super::member::LEASE;
use super::merge::Merged;
use super::messages::{Answer, Listing, Request, Step};
use crate::testing::{NOW, TestBench};

const PAUSE: Step = Step::Pause(Duration::from_millis(150));

fn version(time: u64) -> Version {
    Version::of_writer(Hlc(time), 0)
}

fn serve(bench: &TestBench, step: Step) -> Answer {
    bench.server.captures.serve(&bench.server.replica, &bench.server.pause, &Request { id: version(1), epoch: 0, step })
}

async fn pass_time(bench: &TestBench, time: Duration) {
    timeout(time, bench.server.captures.expire(&bench.server.replica)).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_waits_for_operations_and_for_intents() {
    let bench = TestBench::single_node();
    let replica = &bench.server.replica;
    let permit = replica.topology.try_permit();
    assert_eq!(serve(&bench, PAUSE), Answer::NotYet);
    assert!(replica.topology.try_permit().is_none());
    drop(permit);
    assert_eq!(serve(&bench, PAUSE), Answer::Done);
    replica.store.begin_transaction(version(2), [Bytes::from("k")].into_iter(), false, NOW);
    assert_eq!(serve(&bench, Step::Mark), Answer::NotYet);
    replica.store.resolve_transaction(version(2), false);
    assert_eq!(serve(&bench, Step::Mark), Answer::Done);
    assert_eq!(serve(&bench, Step::Resume(Vec::new())), Answer::Done);
    assert!(replica.topology.try_permit().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_write_of_a_node_that_has_not_paused_fails_the_attempt() {
    for (paused, expected) in [(0, Answer::Done), (1, Answer::Busy)] {
        let mut bench = TestBench::single_node();
        serve(&bench, PAUSE);
        serve(&bench, Step::Mark);
        bench.ask("SET k v");
        assert_eq!(serve(&bench, Step::Resume(vec![NodeNumber(paused)])), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_by_itself_and_clients_are_served_before_the_next() {
    let bench = TestBench::single_node();
    serve(&bench, PAUSE);
    pass_time(&bench, Duration::from_millis(155)).await;
    for step in [Step::Check, PAUSE, Step::Resume(Vec::new())] {
        assert_eq!(serve(&bench, step), Answer::Busy);
        assert!(bench.server.replica.topology.try_permit().is_some());
    }
    pass_time(&bench, Duration::from_millis(600)).await;
    assert_eq!(serve(&bench, PAUSE), Answer::Done);
}

#[tokio::test(start_paused = true)]
async fn a_batch_of_changes_can_be_asked_for_again_until_the_lease_ends() {
    let mut bench = TestBench::single_node();
    let Answer::Changes(start) = serve(&bench, Step::Follow) else { panic!("no capture") };
    bench.ask("SET k v");
    for is_last in [true, false] {
        let Answer::Changes(batch) = serve(&bench, Step::Changes(start.number)) else { panic!("no batch") };
        assert_eq!((batch.keys, batch.is_last), (vec!["k".into()], is_last));
        pass_time(&bench, LEASE * 2 / 3).await;
    }
    pass_time(&bench, LEASE / 2).await;
    assert_eq!(serve(&bench, Step::Changes(start.number)), Answer::Lost);
}

#[tokio::test]
async fn a_large_collection_counts_only_as_far_as_the_store_no_longer_shares_it() {
    let mut bench = TestBench::single_node();
    let kept_bytes = |bench: &TestBench| bench.server.replica.store.observers().set_capture_room(usize::MAX);
    for _ in 0..1000 {
        bench.ask(&format!("RPUSH list {}", "v".repeat(1000)));
    }
    assert_eq!(serve(&bench, Step::Mark), Answer::Done);
    for (change, expected) in
        [("LPOP list", 1000..100_000), ("LTRIM list 0 499", 450_000..700_000), ("DEL list", 1_000_000..1_400_000)]
    {
        bench.ask(change);
        assert!(expected.contains(&kept_bytes(&bench)), "{change}: {}", kept_bytes(&bench));
    }
}

#[test]
fn the_newest_record_counts_and_is_stable_on_a_write_quorum() {
    let bench = TestBench::three_nodes();
    // What each node shows: the time of a value, that of a tombstone below 0, or 0 for no record. A flush has the time 2.
    for (shown, holder, is_stable) in [
        (&[5_i64, 5, 4][..], Some(0), true),
        (&[4, 5, 4], Some(1), false),
        (&[0, 5], Some(1), false),
        (&[4, -5], None, false),
        (&[4, -5, 0], None, true),
        (&[1, 0], None, true),
        (&[0, 0], None, true),
    ] {
        let mut merged = Merged::new(&bench.server.replica.topology);
        for (&time, node) in shown.iter().zip(0..) {
            let record = RecordMeta {
                key: "k".into(),
                version: version(time.unsigned_abs()),
                is_gone: time < 0,
                value_bytes: 1,
            };
            let records = if time == 0 { Vec::new() } else { vec![record] };
            merged.add(NodeNumber(node), Listing { markers: version(2).into(), end: Position::END, records });
        }
        let located = merged.locate(&"k".into());
        assert_eq!((located.newest.map(|(node, _)| node.0), located.is_stable), (holder, is_stable), "{shown:?}");
    }
}
