//! The messages of a pipeline share their round trips, and still keep their order and follow their writes.

use std::time::Duration;

use ringkv::ring::Slot;
use tokio::time::{sleep, timeout};

use super::distant_cluster;

/// Each writes the key `$` and publishes `#`. The reply to its last command ends with the number of subscribers.
const WAYS: [&[&str]; 5] = [
    &["SET $ 1", "PUBLISH news #"],
    &["RPUSH $ a", "PUBLISH news #"],
    &["MULTI", "INCR $", "PUBLISH news #", "EXEC"],
    &["EVAL redis.call('SET',KEYS[1],1)return(redis.call('PUBLISH','news',#)) 1 $"],
    &["SET $ 1", "EVAL return(redis.call('PUBLISH','news',#)) 0"],
];

#[tokio::test(start_paused = true)]
async fn messages_of_all_kinds_keep_the_order_of_their_pipeline() {
    for (seed, (nodes, read_quorum)) in (0..24).zip([(3, 1), (3, 2), (5, 1), (5, 2)].into_iter().cycle()) {
        let mut random = fastrand::Rng::with_seed(seed);
        let cluster = distant_cluster(nodes, read_quorum).await;
        let mut subscribers = [cluster.connect(1), cluster.connect(2)];
        for subscriber in &mut subscribers {
            subscriber.call("SUBSCRIBE news").await;
        }
        // Messages from the client's node are later than those of any other proposer.
        cluster.delay(0, &[2], 45);
        let (mut commands, mut last_commands, mut keys) = (Vec::new(), Vec::new(), Vec::new());
        let ways = &WAYS[..random.usize(2..=WAYS.len())];
        for item in 0..30 {
            let way = random.usize(..ways.len());
            let key = format!("key:{seed}:{item}");
            commands.extend(ways[way].iter().map(|command| command.replace('$', &key).replace('#', &item.to_string())));
            last_commands.push(commands.len() - 1);
            keys.push((way == 0).then_some(key));
        }
        let mut client = cluster.connect(0);
        let listen = async {
            for (item, key) in keys.iter().enumerate() {
                let message = subscribers[1].reply().await.unwrap();
                assert!(message.ends_with(&format!("\n{item}")), "seed {seed}, item {item}: {message:?}");
                if let Some(key) = key.as_ref().filter(|key| cluster.replicas_of(key).contains(&2)) {
                    let node = cluster.node(2);
                    let replica = node.replica();
                    let record = replica.store.peek(Slot::of_key(key.as_bytes()), key.as_bytes(), replica.wall.now());
                    assert!(record.is_some(), "seed {seed}: the message has overtaken the write of {key}");
                }
            }
        };
        let (replies, ()) = tokio::join!(client.pipeline(&commands), listen);
        assert!(
            last_commands.iter().all(|&at| replies[at].as_ref().unwrap().ends_with(":2")),
            "seed {seed}: {replies:?}"
        );
    }
}

/// The client's node keeps no copy, and dies at the moment at which the last write is on a quorum.
#[tokio::test(start_paused = true)]
pub(super) async fn a_message_of_a_strict_connection_takes_effect_with_the_later_writes_of_its_pipeline() {
    for write in ["SET $ 1", "INCR $"] {
        let cluster = distant_cluster(5, 2).await;
        let mut subscriber = cluster.connect(1);
        subscriber.call("SUBSCRIBE news").await;
        let tag = (0..100).map(|number| format!("{{{number}}}")).find(|tag| !cluster.replicas_of(tag).contains(&0));
        let [first, last] = ["first", "last"].map(|name| format!("{}{name}", tag.as_ref().unwrap()));
        let client = cluster.connect(0);
        client.send(&[
            &format!("INCR {first}"),
            "PUBLISH news before",
            &write.replace('$', &last),
            "PUBLISH news after",
        ]);
        let has_last = |&node: &usize| {
            let (node, key) = (cluster.node(node), last.as_bytes());
            node.replica().store.peek(Slot::of_key(key), key, node.replica().wall.now()).is_some()
        };
        while cluster.indices().filter(has_last).count() < 2 {
            sleep(Duration::from_millis(1)).await;
        }
        cluster.crash(0);
        let message = timeout(Duration::from_secs(10), subscriber.reply()).await;
        assert!(message.is_ok_and(|message| message.unwrap().ends_with("before")), "{write}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_does_not_get_the_message_that_it_has_published_before_it_subscribes() {
    let cluster = distant_cluster(3, 1).await;
    let mut client = cluster.connect(0);
    let replies = client.pipeline(&["INCR key", "PUBLISH news early", "SUBSCRIBE news"]).await;
    assert_eq!(replies[1].as_deref(), Some(":0"));
    cluster.call(1, "PUBLISH news late").await;
    assert!(client.reply().await.unwrap().ends_with("late"));
}
