//! A SET in doubt is written again unless a reply relies on it.

use super::steps::{drop_entries, majorities, mute, reply, resume, send, start};
use crate::support::cluster::client::Client;
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};

/// Sends a SET of `open` that two replicas store. The ack of the second is lost, and the third gets the write late.
async fn open_write(cluster: &TestCluster, [second, third, origin]: [usize; 3]) -> Client {
    mute(cluster, second, &[origin]);
    cluster.delay(origin, &[third], 100);
    let client = send(cluster, origin, "SET k open").await;
    cluster.delay(origin, &[third], 0);
    client
}

/// A command returns an open write, which is then overwritten and must not return. The result is the reply to that write.
async fn seen_and_overwritten(setup: Setup, command: &str, before_decision: fn(&TestCluster, &[usize])) -> ClientReply {
    let (cluster, [first, second, third, origin]) = start(setup).await;
    let client = open_write(&cluster, [second, third, origin]).await;
    cluster.delay(third, &[first], 50);
    assert_eq!(cluster.call(first, command).await, ClientReply::value("open"));
    assert!(cluster.set(first, "k", "newer").await.is_done());
    before_decision(&cluster, &[first, third]);
    cluster.crash(second);
    let written = reply(client).await;
    assert_eq!(cluster.get(first, "k").await, ClientReply::value("newer"));
    written
}

#[tokio::test(start_paused = true)]
pub(super) async fn a_write_that_was_read_is_not_repeated() {
    assert_eq!(seen_and_overwritten(majorities(4, 3), "GET k", |_, _| {}).await, ClientReply::value("+OK"));
}

#[tokio::test(start_paused = true)]
pub(super) async fn a_write_that_an_update_has_only_seen_is_not_repeated() {
    for setup in [majorities(4, 3), majorities(4, 3).with_two_rounds()] {
        assert_eq!(seen_and_overwritten(setup, "SET k unused NX GET", |_, _| {}).await, ClientReply::value("+OK"));
    }
}

#[tokio::test(start_paused = true)]
pub(super) async fn a_write_that_a_transaction_has_only_read_is_not_repeated() {
    const SCRIPT: &str = r#"EVAL "redis.call('INCR', KEYS[1]) return redis.call('GET', KEYS[2])" 2 {k}a k"#;
    assert_eq!(seen_and_overwritten(majorities(4, 3), SCRIPT, |_, _| {}).await, ClientReply::value("+OK"));
}

/// The third replica never gets the write, and the second dies. So only the proposer of the transaction can keep it.
#[tokio::test(start_paused = true)]
pub(super) async fn a_write_that_a_transaction_has_only_read_is_not_reverted() {
    const SCRIPT: &str = r#"EVAL "redis.call('INCR', KEYS[1]) return redis.call('GET', KEYS[2])" 2 {k}a k"#;
    let (cluster, [first, second, third, origin]) = start(majorities(4, 3)).await;
    cluster.network.block_link(index(origin), index(third));
    cluster.wait_until("the link is down", |_| !cluster.is_linked(origin, third)).await;
    cluster.network.heal_all();
    mute(&cluster, second, &[origin]);
    let client = send(&cluster, origin, "SET k open").await;
    assert_eq!(cluster.call(first, SCRIPT).await, ClientReply::value("open"));
    cluster.dial_all();
    cluster.until_linked().await;
    cluster.crash(second);
    assert_eq!(reply(client).await, ClientReply::value("+OK"));
    assert_eq!(cluster.get(first, "k").await, ClientReply::value("open"));
}

#[tokio::test(start_paused = true)]
pub(super) async fn a_write_that_a_large_transaction_has_replaced_is_not_repeated() {
    const SCRIPT: &str = r#"EVAL "return redis.call('GETSET', KEYS[2], 'replaced')" 2 {k}a k"#;
    let setup = Setup { part_keys: &[1], ..majorities(4, 3) };
    assert_eq!(seen_and_overwritten(setup, SCRIPT, |_, _| {}).await, ClientReply::value("+OK"));
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_mark_was_dropped_is_not_repeated() {
    let written = seen_and_overwritten(majorities(4, 3), "GET k", drop_entries).await;
    assert!(matches!(written, ClientReply::Indeterminate(_)), "{written:?}");
}

/// A read finds an open write on two replicas, whose replies are slow. The write is overwritten, and decided as having had no effect.
/// Returns the clients of the write and of the read, when the repetition is about to be sent.
async fn decide_during_a_read(
    cluster: &TestCluster,
    [first, second, third, origin, reader]: [usize; 5],
) -> [Client; 2] {
    let set = open_write(cluster, [second, third, origin]).await;
    cluster.delay(first, &[reader], 600);
    cluster.delay(third, &[reader], 700);
    let get = send(cluster, reader, "GET k").await;
    cluster.delay(first, &[reader], 0);
    assert!(cluster.set(first, "k", "newer").await.is_done());
    let newer = cluster.version_at(first, "k");
    cluster.delay(origin, &[first], 10);
    cluster.crash(second);
    cluster.wait_until("it is decided", |_| cluster.version_at(first, "k") > newer).await;
    cluster.delay(third, &[reader], 0);
    [set, get]
}

/// The fence also holds when the ledgers have forgotten the time of the write.
#[tokio::test(start_paused = true)]
pub(super) async fn a_slow_read_does_not_return_a_write_that_is_being_repeated() {
    for forgets in [false, true] {
        let (cluster, nodes @ [first, _, third, origin, _]) = start(majorities(5, 3)).await;
        let [set, get] = decide_during_a_read(&cluster, nodes).await;
        cluster.network.freeze(index(origin));
        if forgets {
            drop_entries(&cluster, &[first, third]);
        }
        let reads = [reply(get).await, cluster.get(first, "k").await];
        assert_eq!(resume(&cluster, origin, set).await, ClientReply::value("+OK"));
        assert_eq!(cluster.get(first, "k").await, ClientReply::value("open"));
        assert_eq!(reads, ["newer", "newer"].map(ClientReply::value));
    }
}

/// The origin restarts while the repetition is under way, so its watermark passes the write before the read goes on.
#[tokio::test(start_paused = true)]
async fn a_write_whose_origin_restarts_during_the_repetition_does_not_take_effect_twice() {
    let (cluster, nodes @ [first, _, third, origin, reader]) = start(majorities(5, 3)).await;
    let [_set, get] = decide_during_a_read(&cluster, nodes).await;
    cluster.delay(first, &[third], 900);
    cluster.sleep_ms(30).await;
    cluster.start(origin);
    let slow = reply(get).await;
    let next = cluster.get(reader, "k").await;
    cluster.sleep_ms(2_000).await;
    let reads = [slow, next, cluster.get(reader, "k").await];
    assert_ne!(reads, ["open", "newer", "open"].map(ClientReply::value));
}

/// The earlier write has the newer stamp. One replica stores the later one, one calls it stale, and one dies.
#[tokio::test(start_paused = true)]
pub(super) async fn a_write_below_one_that_had_ended_is_repeated() {
    let (cluster, [first, _, ahead, origin]) = start(majorities(4, 3)).await;
    mute(&cluster, ahead, &[first, origin]);
    cluster.set_skew_ms(ahead, 1_000);
    assert!(cluster.set(ahead, "k", "earlier").await.is_done());
    let client = send(&cluster, origin, "SET k later").await;
    cluster.crash(ahead);
    assert_eq!(reply(client).await, ClientReply::value("+OK"));
    assert_eq!(cluster.get(first, "k").await, ClientReply::value("later"));
}

/// The proposer has promised, and a SET above its ballot ends. Only then a slow clock stamps one below it, which the prepare finds.
#[tokio::test(start_paused = true)]
pub(super) async fn an_update_does_not_put_a_write_before_one_that_had_ended() {
    let setup = majorities(4, 3).with_two_rounds().with(|config| config.read_quorum = Some(1));
    let (cluster, [proposer, second, behind, ahead]) = start(setup).await;
    cluster.set_skew_ms(proposer, 1_000);
    cluster.set_skew_ms(ahead, 2_000);
    cluster.delay(proposer, &[behind], 20);
    cluster.delay(second, &[proposer, behind], 200);
    cluster.delay(ahead, &[behind], 200);
    let append = send(&cluster, proposer, "APPEND k +").await;
    assert!(cluster.set(ahead, "k", "earlier").await.is_done());
    let set = send(&cluster, behind, "SET k later").await;
    assert_eq!(cluster.get(behind, "k").await, ClientReply::value("later"));
    assert_eq!(reply(set).await, ClientReply::value("+OK"));
    let length = reply(append).await;
    cluster.sleep_ms(1_000).await;
    let outcome = [length, cluster.get(proposer, "k").await];
    let allowed = [[":1", "later"], [":8", "later"], [":6", "later+"]];
    assert!(allowed.iter().any(|texts| texts.map(ClientReply::value) == outcome), "{outcome:?}");
}
