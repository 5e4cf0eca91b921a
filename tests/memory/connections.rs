//! What connections leave behind counts, and has a limit: subscriptions, the texts of scripts and tracked keys.

use crate::allocator::measure;
use crate::support::cluster::TestCluster;
use crate::{ask, figure, set_key_limit, start};

const LIMIT: usize = 30 << 20;
/// What each of these tables may take as working memory under that limit.
const TABLE_BYTES: usize = 8 << 20;

fn names(command: &str, batch: usize) -> String {
    (0..1000).fold(command.to_owned(), |words, number| format!("{words} name:{batch}:{number}"))
}

async fn working_bytes(cluster: &TestCluster) -> usize {
    figure(cluster, "used_memory_working").await
}

#[tokio::test(start_paused = true)]
async fn subscriptions_are_refused_when_they_have_half_of_the_limit() {
    let (_alone, cluster) = start(1, 1).await;
    set_key_limit(&cluster, LIMIT);
    let used_before = figure(&cluster, "used_memory").await;
    let mut greedy = cluster.connect(0);
    let (refusal, cost) = measure(async {
        for batch in 0..1000 {
            greedy.send(&[names("SUBSCRIBE", batch)]);
            for _ in 0..1000 {
                let reply = greedy.reply().await.unwrap();
                if reply.starts_with('-') {
                    return reply;
                }
            }
        }
        panic!("a million subscriptions were accepted")
    })
    .await;
    assert!(refusal.starts_with("-OOM") && refusal.contains("subscriptions"), "{refusal}");
    let counted = figure(&cluster, "used_memory").await - used_before;
    assert!(counted.abs_diff(TABLE_BYTES + LIMIT / 2) < 1 << 20, "{counted}");
    assert!(cost.peak < counted, "they take {}, and count as {counted}", cost.peak);

    assert!(ask(&cluster, "SUBSCRIBE news").await.ends_with(":1"));
    assert_eq!(ask(&cluster, "SET key value").await, "+OK");
    assert_eq!(ask(&cluster, "PUBLISH name:0:0 message").await, ":1");
    drop(greedy);
    cluster.sleep_ms(1000).await;
    assert!(figure(&cluster, "used_memory").await < used_before + (1 << 20));
}

#[tokio::test(start_paused = true)]
async fn the_oldest_texts_of_scripts_make_room() {
    let (_alone, cluster) = start(1, 1).await;
    set_key_limit(&cluster, LIMIT);
    let comment = "x".repeat(100_000);
    for number in 0..200 {
        assert!(ask(&cluster, &format!("SCRIPT LOAD return(0)--{number}{comment}")).await.starts_with('$'));
        assert_eq!(ask(&cluster, &format!("EVAL return(1)--{number}{comment} 0")).await, ":1");
    }
    let counted = working_bytes(&cluster).await;
    assert!(counted.abs_diff(2 * TABLE_BYTES) < 1 << 20, "{counted}");
    assert!(figure(&cluster, "used_memory_scripts").await <= 2 * TABLE_BYTES);
    ask(&cluster, "SCRIPT FLUSH").await;
    assert!(working_bytes(&cluster).await < 1 << 20);
}

#[tokio::test(start_paused = true)]
async fn tracked_keys_are_invalidated_to_make_room() {
    let (_alone, cluster) = start(1, 1).await;
    set_key_limit(&cluster, LIMIT);
    let mut client = cluster.connect(0);
    client.pipeline(&["HELLO 3", "CLIENT TRACKING ON"]).await;
    let ((), cost) = measure(async {
        for batch in 0..150 {
            client.forget_pushes();
            client.pipeline(&[names("MGET", batch)]).await;
        }
    })
    .await;
    assert!(client.push().await.unwrap().contains("invalidate"));
    let counted = working_bytes(&cluster).await;
    assert!(counted.abs_diff(TABLE_BYTES) < 1 << 20, "{counted}");
    assert!(cost.peak < TABLE_BYTES + (2 << 20), "{}", cost.peak);
    drop(client);
    cluster.sleep_ms(1000).await;
    assert!(working_bytes(&cluster).await < 1 << 20);
}
