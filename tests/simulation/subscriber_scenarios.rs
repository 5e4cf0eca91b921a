//! A subscriber gets each message once and in order, or its connection is closed.

use std::sync::Arc;
use std::time::Duration;

use ringkv::config::AppendFsync;
use ringkv::mutation::Mutation;
use ringkv::peer::PeerRequest;
use ringkv::pubsub::{Lane, Message, MessageNumber};
use tokio::time::timeout;

use crate::support::cluster::client::Client;
use crate::support::cluster::{Setup, TestCluster, index};
use crate::support::rng::SeededRng;

/// After this time without a message, no further one is expected.
const PATIENCE: Duration = Duration::from_secs(5);
/// How many messages each publisher sends.
const MESSAGES: usize = 120;
/// The default, within which a broken link is noticed.
const REQUEST_TIMEOUT_MS: u64 = 1000;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::RepeatedMessageIsDelivered => Some(resets_lose_no_message_and_repeat_none),
        Mutation::GapIsPassedOver => Some(a_subscriber_is_closed_before_it_gets_a_message_behind_a_gap),
        Mutation::LastNumberIsNotSent => Some(a_subscriber_that_misses_the_last_message_is_closed),
        Mutation::ShortCutDropsMessages => Some(short_cuts_lose_no_message_and_repeat_none),
        Mutation::NumberIsNotDeposited => Some(a_subscriber_learns_of_a_message_that_has_died_with_its_sender),
        Mutation::EventsDieWithProposer => Some(the_event_of_a_single_command_outlives_its_proposer),
        Mutation::PublisherLeavesNoReceipt => Some(a_script_that_only_publishes_does_so_once),
        Mutation::CutOffNodeKeepsSubscribers => Some(a_node_that_is_cut_off_closes_subscribers_and_tracking_clients),
        _ => None,
    }
}

fn setup(nodes: u16) -> Setup {
    Setup::new(nodes, (3, 2, 2)).with(|config| config.request_timeout_ms = REQUEST_TIMEOUT_MS)
}

async fn subscribe(cluster: &TestCluster, node: usize) -> Client {
    let mut subscriber = cluster.connect(node);
    subscriber.last_reply(&["SUBSCRIBE news"]).await;
    subscriber
}

/// The payloads that a subscriber gets until it hears nothing more, and whether it is then closed.
async fn listen(mut subscriber: Client) -> (Vec<String>, bool) {
    let mut payloads = Vec::new();
    loop {
        match timeout(PATIENCE, subscriber.push()).await {
            Ok(Some(message)) => payloads.extend(message.lines().next_back().map(String::from)),
            Ok(None) => return (payloads, true),
            Err(_) => return (payloads, false),
        }
    }
}

/// The commands that publish `payload` in the way with this number: at once, behind a write, in a transaction with a
/// write, or in one without keys.
fn commands_to_publish(way: usize, key: &str, payload: &str) -> Vec<String> {
    let publish = format!("PUBLISH news {payload}");
    match way {
        0 => vec![publish],
        1 => vec![format!("SET {key} {payload}"), publish],
        2 => vec!["MULTI".to_owned(), format!("INCR {key}"), publish, "EXEC".to_owned()],
        _ => vec!["MULTI".to_owned(), publish, "EXEC".to_owned()],
    }
}

/// Publishes numbered messages at `node`. Returns the name with which each of them begins.
async fn publish(cluster: Arc<TestCluster>, node: usize, way: usize) -> String {
    let name = format!("{node}.{way}:");
    let mut publisher = cluster.connect(node);
    for number in 0..MESSAGES {
        let replies = publisher.pipeline(&commands_to_publish(way, &name, &format!("{name}{number}"))).await;
        assert!(replies.iter().flatten().all(|reply| !reply.starts_with('-')), "{replies:?}");
        cluster.sleep_ms(10).await;
    }
    name
}

/// Each node has a subscriber, and a publisher for each of so many `ways`, while `fault` strikes again and again.
/// Checks that no subscriber gets a message twice or behind a gap, and that one which stays has all. Returns how many
/// were closed.
async fn publish_amid(seed: u64, ways: usize, fault: impl AsyncFn(&TestCluster, &mut SeededRng)) -> usize {
    let mut rng = SeededRng::new(seed);
    let disks = rng.happens(50).then_some(AppendFsync::Always);
    let cluster = Setup { disks, ..setup(rng.pick(&[3, 5])).seed(seed) }.start().await;
    let mut subscribers = Vec::new();
    for node in cluster.indices() {
        cluster.delay(node, &cluster.running(), 3);
        subscribers.push(tokio::spawn(listen(subscribe(&cluster, node).await)));
    }
    let mut publishers = tokio::task::JoinSet::new();
    for node in cluster.indices() {
        for way in 0..ways {
            publishers.spawn(publish(Arc::clone(&cluster), node, way));
        }
    }
    for _ in 0..4 {
        cluster.sleep_ms(rng.within(20..150)).await;
        fault(&cluster, &mut rng).await;
    }
    let names = publishers.join_all().await;
    let mut closed = 0;
    for subscriber in subscribers {
        let (payloads, is_closed) = subscriber.await.unwrap();
        for name in &names {
            let got: Vec<usize> = payloads.iter().filter_map(|it| it.strip_prefix(name)?.parse().ok()).collect();
            let count = if is_closed { got.len() } else { MESSAGES };
            assert_eq!(got, (0..count).collect::<Vec<_>>(), "seed {seed}, publisher {name}");
        }
        closed += usize::from(is_closed);
    }
    closed
}

fn two_nodes(cluster: &TestCluster, rng: &mut SeededRng) -> [usize; 2] {
    let nodes = cluster.running();
    let one = rng.pick(&nodes);
    [one, rng.pick(&nodes.into_iter().filter(|&node| node != one).collect::<Vec<_>>())]
}

#[tokio::test(start_paused = true)]
async fn resets_lose_no_message_and_repeat_none() {
    for seed in 0..6 {
        let reset = async |cluster: &TestCluster, rng: &mut SeededRng| {
            let [from, to] = two_nodes(cluster, rng);
            cluster.network.reset_link(index(from), index(to));
            // A link goes down if it is reset again right after its redial.
            cluster.sleep_ms(60).await;
        };
        assert_eq!(publish_amid(seed, 3, reset).await, 0, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn short_cuts_lose_no_message_and_repeat_none() {
    for seed in 0..8 {
        let refuse = async |cluster: &TestCluster, rng: &mut SeededRng| {
            let [one, other] = two_nodes(cluster, rng);
            let is_isolated = rng.happens(50);
            for node in cluster.indices().filter(|&node| node == other || is_isolated && node != one) {
                cluster.network.refuse(index(one), index(node));
            }
            cluster.sleep_ms(rng.within(10..REQUEST_TIMEOUT_MS * 3 / 4)).await;
            cluster.network.heal_all();
            cluster.until_linked().await;
        };
        assert_eq!(publish_amid(seed, 1, refuse).await, 0, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_that_stays_refused_hands_its_messages_to_a_third_node() {
    let cluster = setup(3).start().await;
    let listener = tokio::spawn(listen(subscribe(&cluster, 2).await));
    cluster.assign("k", 0);
    cluster.network.refuse(index(0), index(2));
    let mut publisher = cluster.connect(0);
    let payloads: Vec<_> = (0..MESSAGES).map(|number| number.to_string()).collect();
    for (number, payload) in payloads.iter().enumerate() {
        publisher.pipeline(&commands_to_publish(number % 2, "k", payload)).await;
        cluster.sleep_ms(50).await;
    }
    assert_eq!(listener.await.unwrap(), (payloads, false));
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_learns_of_a_message_that_has_died_with_its_sender() {
    for way in 0..4 {
        for is_refused in [false, true] {
            let cluster = Setup::new(3, (3, 2, 2)).start().await;
            let missing = subscribe(&cluster, 2).await;
            let bystander = subscribe(&cluster, 1).await;
            cluster.assign("k", 0);
            match is_refused {
                true => cluster.network.refuse(index(0), index(2)),
                false => cluster.network.cut(index(0), index(2)),
            }
            cluster.connect(0).pipeline(&commands_to_publish(way, "k", "last")).await;
            cluster.crash(0);
            assert_eq!(listen(missing).await, (Vec::new(), true), "way {way}, refused: {is_refused}");
            assert_eq!(listen(bystander).await, (vec!["last".to_owned()], false), "way {way}, refused: {is_refused}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_gets_the_large_message_of_a_dying_proposer_or_is_closed() {
    const SCRIPT: &str =
        r#"EVAL "redis.call('PUBLISH', 'news', string.rep('x', 2000000)) return redis.call('INCR', KEYS[1])" 1 k"#;
    let mut closed = 0;
    for death_ms in (5..120).step_by(10) {
        let (payloads, is_closed) = kill_proposer(SCRIPT, "news", death_ms).await;
        assert!(is_closed || payloads.len() == 1, "death after {death_ms} ms");
        closed += usize::from(payloads.is_empty());
    }
    assert!(closed > 0, "no message has died");
}

/// Kills the proposer of `k` some time after another node has got a `command`, which has to reply 1.
/// Returns what a subscriber at the third node gets.
async fn kill_proposer(command: &str, channel: &str, death_ms: u64) -> (Vec<String>, bool) {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    cluster.call(0, "CONFIG SET notify-keyspace-events E$").await;
    let mut subscriber = cluster.connect(2);
    subscriber.last_reply(&[&format!("SUBSCRIBE {channel}")]).await;
    cluster.assign("k", 0);
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), 10));
    let crash = async {
        cluster.sleep_ms(death_ms).await;
        cluster.crash(0);
    };
    let count = async { cluster.connect(1).last_reply(&[command]).await };
    assert_eq!(tokio::join!(count, crash).0, ":1");
    listen(subscriber).await
}

#[tokio::test(start_paused = true)]
async fn the_event_of_a_single_command_outlives_its_proposer() {
    for death_ms in (5..80).step_by(10) {
        let heard = kill_proposer("INCR k", "__keyevent@0__:incrby", death_ms).await;
        assert_eq!(heard, (vec!["k".to_owned()], false), "death after {death_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_script_that_only_publishes_does_so_once() {
    const SCRIPT: &str = r#"EVAL "redis.call('PUBLISH', 'news', 'once') return 1 - redis.call('EXISTS', KEYS[1])" 1 k"#;
    for death_ms in (5..120).step_by(5) {
        let heard = kill_proposer(SCRIPT, "news", death_ms).await;
        assert_eq!(heard, (vec!["once".to_owned()], false), "death after {death_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_only_publishes_changes_no_key() {
    for nodes in [3, 5] {
        let cluster = setup(nodes).start().await;
        let listener = tokio::spawn(listen(subscribe(&cluster, 2).await));
        cluster.call(0, "SET k v").await;
        let mut watcher = cluster.connect(0);
        watcher.last_reply(&["WATCH k"]).await;
        for node in cluster.indices() {
            let reply = cluster.connect(node).last_reply(&["MULTI", "GET k", "PUBLISH news read", "EXEC"]).await;
            assert!(reply.starts_with("*2\r\n$1\r\nv"), "{reply}");
        }
        assert_eq!(watcher.last_reply(&["MULTI", "DEL k", "EXEC"]).await, "*1\r\n:1");
        assert_eq!(cluster.count(0).await, Ok(0));
        assert_eq!(listener.await.unwrap(), (vec!["read".to_owned(); nodes.into()], false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_is_closed_before_it_gets_a_message_behind_a_gap() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let listener = tokio::spawn(listen(subscribe(&cluster, 2).await));
    let incarnation = cluster.node(0).replica().incarnation();
    for (position, payload) in [(1, "first"), (3, "third")] {
        let message = Message { is_sharded: false, channel: b"news", payload: payload.as_bytes() };
        let number = MessageNumber { sender: index(0), incarnation, lane: Lane::AtOnce, position };
        cluster.deliver(0, 2, PeerRequest::Publish(message, Some(number)));
        cluster.sleep_ms(1).await;
    }
    assert_eq!(listener.await.unwrap(), (vec!["first".to_owned()], true));
}

#[tokio::test(start_paused = true)]
async fn cuts_leave_no_gap_at_a_subscriber_that_stays() {
    let mut closed = 0;
    for seed in 0..8 {
        let cut = async |cluster: &TestCluster, rng: &mut SeededRng| {
            let [one, other] = two_nodes(cluster, rng);
            cluster.network.cut(index(one), index(other));
            cluster.sleep_ms(rng.within(10..3 * REQUEST_TIMEOUT_MS)).await;
            cluster.network.heal_all();
        };
        closed += publish_amid(seed, 1, cut).await;
    }
    assert!(closed > 0, "no cut has lost a message");
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_misses_the_last_message_is_closed() {
    for way in 0..3 {
        // The link stays broken, or it returns.
        for is_healed in [false, true] {
            let cluster = Setup::new(3, (3, 2, 2)).start().await;
            let missing = subscribe(&cluster, 2).await;
            let bystander = subscribe(&cluster, 1).await;
            cluster.assign("k", 0);
            cluster.network.cut(index(0), index(2));
            cluster.connect(0).pipeline(&commands_to_publish(way, "k", "last")).await;
            cluster.wait_until("the link is down", |cluster| !cluster.is_linked(0, 2)).await;
            if is_healed {
                cluster.network.heal_all();
            }
            assert_eq!(listen(missing).await, (Vec::new(), true), "way {way}");
            assert_eq!(listen(bystander).await, (vec!["last".to_owned()], false), "way {way}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_closes_subscribers_and_tracking_clients() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let cut_off = subscribe(&cluster, 2).await;
    let bystander = subscribe(&cluster, 1).await;
    let mut cache = cluster.connect(2);
    cache.last_reply(&["HELLO 3", "CLIENT TRACKING ON", "GET k"]).await;
    cluster.sleep_ms(1000).await;
    cluster.isolate(2);
    assert_eq!(listen(cut_off).await, (Vec::new(), true));
    assert!(listen(cache).await.1);
    cluster.call(0, "PUBLISH news meanwhile").await;
    cluster.network.heal_all();
    assert_eq!(listen(bystander).await, (vec!["meanwhile".to_owned()], false));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_no_other_can_dial_closes_its_subscribers() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let subscriber = subscribe(&cluster, 2).await;
    for node in [0, 1] {
        cluster.network.block_link(index(node), index(2));
    }
    assert_eq!(listen(subscriber).await, (Vec::new(), true));
}

#[tokio::test(start_paused = true)]
async fn the_restart_of_another_node_closes_no_subscriber() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let staying = subscribe(&cluster, 1).await;
    cluster.call(2, "PUBLISH news before").await;
    cluster.crash(2);
    cluster.call(0, "PUBLISH news meanwhile").await;
    cluster.start(2);
    cluster.until_linked().await;
    cluster.until_in_sync().await;
    let late = subscribe(&cluster, 2).await;
    for node in [2, 0] {
        cluster.call(node, "PUBLISH news after").await;
    }
    assert_eq!(listen(staying).await, (["before", "meanwhile", "after", "after"].map(String::from).into(), false));
    assert_eq!(listen(late).await, (vec!["after".to_owned(); 2], false));
}
