//! Updates of several keys that are committed as a group: to its client, each is still atomic and alone.

use ringkv::coordinator::Update;

use super::probed_engine::{SCRIPT_RUNS, SLOW, probed};
use super::support::cluster::transfers::{script, update_of};
use super::*;

const DELAY_MS: u64 = 5;
/// Draws a number, and writes its argument to a key that is named after that.
const ADD_JOB: &str = "local id = redis.call('INCR', KEYS[1]) redis.call('SET', 'job:' .. id, ARGV[1]) return id";

async fn three_with_delays() -> Arc<TestCluster> {
    let cluster = probed(three()).start().await;
    for (from, to) in cluster.indices().flat_map(|from| cluster.indices().map(move |to| (from, to))) {
        cluster.network.set_delay(index(from), index(to), Duration::from_millis(DELAY_MS));
    }
    cluster
}

fn count_both(one: &str, other: &str) -> Update {
    update_of(&["REXEC", "0 2 2", "INCR", one, "INCR", other])
}

/// What `work` returns, and how many round trips it has taken.
async fn timed<T>(cluster: &TestCluster, work: impl Future<Output = T>) -> (T, u64) {
    let began = cluster.elapsed_ms();
    (work.await, (cluster.elapsed_ms() - began) / (2 * DELAY_MS))
}

#[tokio::test(start_paused = true)]
async fn transactions_of_the_same_keys_take_the_round_trips_of_one() {
    let cluster = three_with_delays().await;
    let (_, alone) = timed(&cluster, cluster.update_at_once(1, vec![count_both("a", "b")])).await;
    let (replies, together) = timed(&cluster, cluster.update_at_once(1, vec![count_both("a", "b"); 50])).await;
    assert_eq!(replies, (2..=51).map(|count| format!("*2 :{count} :{count}")).collect::<Vec<_>>());
    assert_eq!((alone, together), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn scripts_whose_keys_follow_from_earlier_members_run_once() {
    let cluster = three_with_delays().await;
    let jobs = || (0..20).map(|job| script(ADD_JOB, "{q}last", &job.to_string())).collect();
    cluster.update_at_once(0, jobs()).await;
    SCRIPT_RUNS.set(0);
    let (replies, round_trips) = timed(&cluster, cluster.update_at_once(0, jobs())).await;
    assert_eq!(replies, (21..=40).map(|id| format!(":{id}")).collect::<Vec<_>>());
    assert!(SCRIPT_RUNS.get() == 20 && round_trips == 1, "{} runs, {round_trips} round trips", SCRIPT_RUNS.get());
    assert_eq!(cluster.get(0, "job:40").await, ClientReply::value("19"));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_refused_leaves_nothing_and_takes_no_other_along() {
    let cluster = three().start().await;
    assert!(cluster.set(0, "watched", "v").await.is_done());
    let members = vec![
        count_both("a", "b"),
        update_of(&["REXEC", "1 2", "watched", "- 0000000000000009-0002-000000000007", "INCR", "a"]),
        update_of(&["LMOVE", "a", "b", "LEFT", "LEFT"]),
        script("return redis.call('NO')", "a", ""),
        count_both("a", "b"),
    ];
    let replies = cluster.update_at_once(1, members).await;
    let beginnings: Vec<&str> = replies.iter().map(|reply| &reply[..reply.len().min(8)]).collect();
    assert_eq!(beginnings, ["*2 :1 :1", "*-1", "-WRONGTY", "-ERR Unk", "*2 :2 :2"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_member_leaves_its_group_and_keeps_its_place() {
    let cluster = probed(three()).start().await;
    let append = |letter| update_of(&["REXEC", "0 3 3", "APPEND", "a", letter, "APPEND", "b", letter]);
    // It shows on which thread it has run.
    let last = update_of(&["ROPEN", "0", "REVAL", "RW", "0", "return redis.call('GET', KEYS[1])", "2 0", "a", "b"]);
    SCRIPT_RUNS.set(0);
    // It replies with the length of `a`.
    let slow = update_of(&["BITOP", "OR", "b", "a", SLOW]);
    let replies = cluster.update_at_once(0, vec![append("x"), slow, append("y"), last]).await;
    assert_eq!(replies, ["*2 :1 :1", ":1", "*2 :2 :2", "$2 xy"]);
    assert_eq!(SCRIPT_RUNS.get(), 1, "it was dragged to the slow thread");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lists_keys_sees_those_of_the_members_before_it() {
    let cluster = three().start().await;
    let list = script("return #redis.call('KEYS', 'job:*')", "last", "");
    let members = vec![script(ADD_JOB, "last", "a"), list.clone(), script(ADD_JOB, "last", "b"), list];
    assert_eq!(cluster.update_at_once(0, members).await, [":1", ":1", ":2", ":2"]);
}

#[tokio::test(start_paused = true)]
async fn the_time_rises_from_member_to_member() {
    let cluster = three().start().await;
    let time =
        script("local time = redis.call('TIME') redis.call('SET', 'other', 1) return time[1] * 1e6 + time[2]", "k", "");
    let replies = cluster.update_at_once(0, vec![time; 5]).await;
    let micros: Vec<u64> = replies.iter().map(|reply| reply[1..].parse().unwrap()).collect();
    assert!(micros.is_sorted_by(|one, next| one < next), "{micros:?}");
}

/// Together their values are beyond the limit of a transaction whose keys have different replicas.
#[tokio::test(start_paused = true)]
async fn a_group_meets_no_limit_that_none_of_its_members_would_meet() {
    let cluster = Setup::new(5, (3, 2, 1)).with(|config| config.virtual_nodes = 64).start().await;
    let [shared, one, other] = [[0, 1, 2], [0, 2, 3], [0, 3, 4]].map(|nodes| cluster.key_kept_by(&nodes));
    for key in [&one, &other] {
        assert!(cluster.set(0, key, &"v".repeat(5 << 20)).await.is_done());
    }
    let members = [&one, &other].map(|key| update_of(&["REXEC", "0 2 2", "INCR", &shared, "EXISTS", key]));
    // Each reply follows the trace that counts its read.
    let replies = cluster.update_at_once(0, members.into()).await;
    assert!(replies[0].ends_with(" *2 :1 :1") && replies[1].ends_with(" *2 :2 :1"), "{replies:?}");
}

#[tokio::test(start_paused = true)]
async fn a_key_without_a_quorum_fails_only_the_members_that_use_it() {
    let cluster = Setup::new(5, (3, 2, 1)).with(|config| config.virtual_nodes = 64).start().await;
    let [near, other, far] = [[0, 1, 2], [0, 1, 3], [0, 3, 4]].map(|nodes| cluster.key_kept_by(&nodes));
    for node in [3, 4] {
        cluster.crash(node);
        cluster.until_unlinked(node).await;
    }
    let members = || vec![count_both(&near, &other), count_both(&near, &far), count_both(&near, &other)];
    let group = cluster.update_at_once(0, members()).await;
    assert!(group[1].starts_with("-NOQUORUM") && group[2] == "*2 :2 :2", "{group:?}");
    let pipeline = cluster.node(0).update(members()).await;
    assert!(pipeline[1].starts_with(b"-NOQUORUM") && pipeline[2] == "*2\r\n:4\r\n:4\r\n", "{pipeline:?}");
}
