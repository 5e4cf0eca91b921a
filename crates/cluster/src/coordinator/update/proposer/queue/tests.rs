//! Tests of the queues of keys, and of the groups that they form.

use ringkv_base::codec::Protocol;
use ringkv_base::ring::NodeNumber;

use super::*;
use crate::coordinator::update::proposer::queued_update::ReplyTo;
use crate::coordinator::{Traits, Update};

const KEYS_MAX: usize = 4;

/// An update of these keys that does nothing.
pub(in crate::coordinator::update) fn command(keys: &'static str) -> Update {
    Update::new(
        Action::Command(Vec::new()),
        keys.split(' ').map(Bytes::from).collect(),
        Traits::empty(),
        Protocol::Resp2,
    )
}

/// An update of these keys, known by its number.
fn update(number: u64, keys: &'static str) -> QueuedUpdate {
    QueuedUpdate::new(command(keys), ReplyTo::Peer(NodeNumber(1), number))
}

/// The groups that can start after these updates have come, by the numbers of their updates.
fn next(queue: &KeyQueues, more: &[(u64, &'static str)]) -> Vec<Vec<u64>> {
    queue.submit(more.iter().map(|&(number, keys)| update(number, keys)).collect());
    let groups = queue.next(KEYS_MAX);
    let number = |update: &QueuedUpdate| if let ReplyTo::Peer(_, number) = update.reply_to { number } else { 0 };
    groups.iter().map(|group| group.updates.iter().map(number).collect()).collect()
}

fn release(queue: &KeyQueues, keys: &'static str) -> bool {
    queue.release(&keys.split(' ').map(Bytes::from).collect::<Vec<_>>())
}

const NONE: [[u64; 0]; 0] = [];

#[test]
fn updates_of_one_key_share_its_next_group_and_others_do_not_wait_for_it() {
    let queue = KeyQueues::default();
    assert_eq!(next(&queue, &[(1, "a"), (2, "b"), (3, "a")]), [vec![1, 3], vec![2]]);
    assert_eq!(next(&queue, &[(4, "a"), (5, "c"), (6, "a")]), [vec![5]]);
    assert!(!release(&queue, "b") && !release(&queue, "c"));
    assert_eq!(next(&queue, &[(7, "b")]), [vec![7]]);
    assert!(release(&queue, "a"));
    assert_eq!(next(&queue, &[]), [vec![4, 6]]);
}

#[test]
fn updates_that_would_wait_for_each_other_form_one_group() {
    let queue = KeyQueues::default();
    assert_eq!(next(&queue, &[(1, "a")]), [[1]]);
    assert_eq!(next(&queue, &[(2, "a b"), (3, "b"), (4, "d"), (5, "c b"), (6, "c c")]), [[4]]);
    assert!(release(&queue, "a"));
    assert_eq!(next(&queue, &[(7, "x"), (8, "y"), (9, "y x"), (10, "a d")]), [vec![2, 3, 5, 6], vec![7, 8, 9]]);
    assert!(release(&queue, "a b c x y"));
    assert_eq!(next(&queue, &[(11, "a")]), NONE, "none overtakes one that waits for another key");
    release(&queue, "d");
    assert_eq!(next(&queue, &[]), [[10, 11]]);
    release(&queue, "a d");
    let state = queue.0.lock();
    assert!(state.keys.is_empty() && state.waiting.is_empty(), "nothing is left behind");
}

#[test]
fn decisions_are_grouped_only_with_each_other() {
    let queue = KeyQueues::default();
    let doubt = ringkv_base::ledger::Doubt { id: ringkv_base::version::Version::default(), is_plain_write: false };
    let decision = |number| QueuedUpdate { command: Update::decision("a".into(), doubt), ..update(number, "a") };
    queue.submit(vec![update(1, "a"), decision(2), decision(3), update(4, "a")]);
    for group in [&[1][..], &[2, 3], &[4]] {
        assert_eq!(next(&queue, &[]), [group]);
        release(&queue, "a");
    }
}

#[test]
fn a_group_is_bounded_and_a_single_update_is_not() {
    let queue = KeyQueues::default();
    assert_eq!(next(&queue, &[(1, "a b c"), (2, "a d"), (3, "a e f g h"), (4, "a")]), [[1, 2]]);
    release(&queue, "a b c d");
    assert_eq!(next(&queue, &[]), [[3]]);
    release(&queue, "a e f g h");
    assert_eq!(next(&queue, &vec![(5, "a"); MEMBERS_MAX])[0].len(), MEMBERS_MAX);
}

/// Work that is quadratic in the keys would take ten billion lookups.
#[test]
fn updates_of_the_same_many_keys_follow_each_other() {
    let queue = KeyQueues::default();
    let large = Update { keys: (0..100_000).map(|number| format!("{number:06}").into()).collect(), ..command("a") };
    queue.submit((0..3).map(|_| QueuedUpdate::new(large.clone(), ReplyTo::Discard)).collect());
    for is_awaited in [true, true, false] {
        assert_eq!(queue.next(KEYS_MAX).len(), 1);
        assert_eq!(queue.release(&large.keys), is_awaited);
    }
}

#[test]
fn the_keys_of_a_large_group_get_queues_only_when_somebody_waits() {
    let queue = KeyQueues::default();
    let keys: Vec<Bytes> = (0..4000).map(|number| number.to_string().into()).collect();
    let (named, further) = keys.split_at(2000);
    queue.submit(vec![QueuedUpdate::new(Update { keys: named.into(), ..command("0") }, ReplyTo::Discard)]);
    let members = queue.next(KEYS_MAX).remove(0).updates;
    assert!(queue.try_acquire(further, Instant::now()));
    assert!(!queue.try_acquire(&named[..1], Instant::now()) && !queue.try_acquire(further, Instant::now()));
    assert_eq!(next(&queue, &[(1, "7"), (2, "3000 a")]), NONE);
    assert_eq!(queue.0.lock().keys.len(), 3);
    queue.put_back(members.into_iter());
    assert!(queue.release(&keys));
    assert_eq!(next(&queue, &[]), [[0], [2]]);
    assert!(queue.release(named));
    assert_eq!(next(&queue, &[]), [[1]]);
    release(&queue, "7 3000 a");
    let state = queue.0.lock();
    assert!(state.keys.is_empty() && state.unqueued.is_empty());
}

#[test]
fn members_that_are_put_back_keep_their_places_and_their_company() {
    let queue = KeyQueues::default();
    queue.submit([1, 2, 3, 4, 5].map(|number| update(number, "a")).into());
    let mut members = queue.next(1).remove(0).updates;
    assert_eq!(next(&queue, &[(6, "a")]), NONE);
    (members[1].company, members[3].company) = (Company::Slow, Company::NoneBefore);
    queue.put_back(members.into_iter());
    for group in [&[1][..], &[2], &[3], &[4, 5, 6]] {
        release(&queue, "a");
        assert_eq!(next(&queue, &[]), [group]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_takes_no_further_key_for_which_an_earlier_update_waits() {
    let (queue, before) = (KeyQueues::default(), Instant::now());
    assert_eq!(next(&queue, &[(1, "a")]), [[1]]);
    assert_eq!(next(&queue, &[(2, "a b")]), NONE);
    tokio::time::advance(std::time::Duration::from_millis(1)).await;
    assert!(!queue.try_acquire(&["a".into()], before) && !queue.try_acquire(&["b".into()], Instant::now()));
    assert!(queue.try_acquire(&["b".into(), "c".into()], before));
}
