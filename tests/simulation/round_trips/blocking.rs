//! The blocking commands of a pipeline share their round trips, and still hold up what follows them while they wait.

use ringkv::ring::Slot;
use ringkv::version::Version;
use tokio::time::{Instant, sleep, timeout};

use super::examples::{KINDS, examples};
use super::trial::Trials;
use super::{ROUND_TRIP, distant_cluster};
use crate::support::cluster::client::Client;
use crate::support::cluster::{ClientReply, TestCluster};

/// The version of each of these keys at each node.
fn versions(cluster: &TestCluster, keys: &[&String]) -> Vec<Option<Version>> {
    let at_node = |node| {
        let node = cluster.node(node);
        keys.iter().map(move |key| {
            let (replica, key) = (node.replica(), key.as_bytes());
            Some(replica.store.peek(Slot::of_key(key), key, replica.wall.now())?.version())
        })
    };
    cluster.indices().flat_map(at_node).collect()
}

async fn is_silent(client: &mut Client) -> bool {
    timeout(ROUND_TRIP, client.reply()).await.is_err()
}

#[tokio::test(start_paused = true)]
pub(super) async fn no_command_overtakes_a_blocking_one_that_has_to_wait() {
    for (nodes, read_quorum) in [(3, 1), (5, 2)] {
        let mut trials = Trials::start(nodes, read_quorum, None).await;
        while !is_silent(&mut trials.subscriber).await {}
        for example in examples().filter(|example| !example.contains('[')).chain(KINDS.iter().copied()) {
            let pipeline = format!("BLPOP $l9 0; BLPOP $empty 0; {example}; INCR $v9; INCR $v9");
            let commands = trials.prepare(&pipeline, 1).await;
            let keys: Vec<_> = commands[1..].iter().flatten().filter(|word| word.starts_with("key:")).collect();
            let before = versions(&trials.cluster, &keys);
            let mut client = trials.cluster.connect(0);
            client.send_bytes(&trials.encode(&commands));
            assert!(client.reply().await.unwrap().ends_with('1'), "{example}");
            sleep(8 * ROUND_TRIP).await;
            assert!(is_silent(&mut client).await && is_silent(&mut trials.subscriber).await, "{example}");
            assert_eq!(versions(&trials.cluster, &keys), before, "{example}");

            trials.cluster.call(1, &format!("RPUSH {} late", keys[0])).await;
            assert!(client.reply().await.unwrap().ends_with("late"), "{example}");
            let mut replies = Vec::new();
            for _ in 2..commands.len() {
                replies.push(client.reply().await.unwrap());
            }
            assert!(example.contains("SUBSCRIBE") || replies.ends_with(&[":8", ":9"].map(String::from)), "{replies:?}");
            if example.contains("PUBLISH") {
                assert!(!is_silent(&mut trials.subscriber).await, "{example}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_that_has_waited_takes_a_backlog_in_few_round_trips_and_counts_each_command_once() {
    for (nodes, read_quorum) in [(3, 1), (3, 2), (5, 1), (5, 2)] {
        let cluster = distant_cluster(nodes, read_quorum).await;
        let mut worker = cluster.connect(0);
        worker.send(&["BLPOP {q}jobs 0", "MULTI", "INCR {q}taken", "EXEC"].repeat(25));
        sleep(10 * ROUND_TRIP).await;
        let jobs: Vec<_> = (0..25).map(|job| job.to_string()).collect();
        cluster.call(1, &format!("RPUSH {{q}}jobs {}", jobs.join(" "))).await;
        let began = Instant::now();
        for job in 0..25 {
            assert!(worker.reply().await.unwrap().ends_with(&format!("\n{job}")));
            for expected in ["+OK", "+QUEUED", &format!("*1\r\n:{}", job + 1)] {
                assert_eq!(worker.reply().await.unwrap(), expected);
            }
        }
        assert!(began.elapsed() <= 14 * ROUND_TRIP, "{nodes} nodes, R = {read_quorum}: {:?}", began.elapsed());
        let ClientReply::Value(Some(info)) = worker.call("INFO commandstats").await else { panic!() };
        for command in ["blpop", "multi", "incr", "exec"] {
            assert!(info.contains(&format!("cmdstat_{command}:calls=25,")), "{info}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_pop_of_a_pipeline_has_its_own_timeout_and_a_protocol_error_comes_last() {
    let cluster = distant_cluster(3, 1).await;
    let mut client = cluster.connect(0);
    client.call("RPUSH jobs a").await;
    let began = Instant::now();
    client.send_bytes(format!("{}*x\r\n", "BLPOP jobs 1\r\n".repeat(6)).as_bytes());
    assert!(client.reply().await.unwrap().ends_with('a'));
    for waits in 1..6 {
        assert_eq!(client.reply().await.unwrap(), "*-1");
        assert_eq!(began.elapsed().as_secs(), waits);
    }
    assert!(client.reply().await.unwrap().starts_with("-ERR Protocol error"));
}
