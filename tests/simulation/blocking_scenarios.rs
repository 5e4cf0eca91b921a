//! Fixed scenarios in which clients of all nodes are blocked on one key. The nodes are far apart, so that round trips can be counted.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkv::mutation::Mutation;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::round_trips::{ROUND_TRIP, distant_cluster};
use crate::support::cluster::client::Client;
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};

/// The numbers of nodes, and R.
const SHAPES: [(u16, u16); 4] = [(3, 1), (3, 2), (5, 1), (5, 2)];

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::WaveIsUnordered => Some(one_push_serves_all_idle_workers_in_their_order_within_a_few_round_trips),
        Mutation::NewcomerOvertakesWaiters => Some(clients_that_pass_a_token_take_turns),
        Mutation::CommandOvertakesWaiters => Some(a_blocked_client_is_served_before_a_command_that_follows_the_push),
        Mutation::PipelineOvertakesWaiters => Some(a_blocked_client_is_served_before_the_rest_of_the_pipeline),
        Mutation::ScriptOvertakesWaiters => Some(a_blocked_client_is_served_before_a_script_that_takes_its_element),
        Mutation::RemovalOvertakesReaders => Some(the_readers_of_a_stream_get_an_entry_before_it_is_removed),
        _ => None,
    }
}

/// Blocks clients at these nodes, one after the other.
async fn block(cluster: &TestCluster, nodes: impl Iterator<Item = usize>, command: &str) -> Vec<Client> {
    let mut clients = Vec::new();
    for node in nodes {
        let client = cluster.connect(node);
        client.send(&[command]);
        clients.push(client);
        sleep(ROUND_TRIP / 4).await;
    }
    sleep(8 * ROUND_TRIP).await;
    clients
}

#[tokio::test(start_paused = true)]
async fn one_push_serves_all_idle_workers_in_their_order_within_a_few_round_trips() {
    const WORKERS: usize = 60;
    for (nodes, read_quorum) in SHAPES {
        let cluster = distant_cluster(nodes, read_quorum).await;
        cluster.call(0, "XGROUP CREATE stream group 0 MKSTREAM").await;
        for (pop, push) in [
            ("BLPOP list 0", "RPUSH list job-#-"),
            ("BLMOVE {m}list {m}active LEFT RIGHT 0", "RPUSH {m}list job-#-"),
            ("BLPOP {p}high {p}low 0", "RPUSH {p}low job-#-"),
            ("BZPOPMIN set 0", "ZADD set # job-#-"),
            ("XREADGROUP GROUP group me COUNT 1 BLOCK 0 STREAMS stream >", "XADD stream * job job-#-"),
        ] {
            let workers = block(&cluster, cluster.indices().cycle().take(WORKERS), pop).await;
            let began = Instant::now();
            cluster.connect(1).transaction((0..WORKERS).map(|job| push.replace('#', &job.to_string()))).await;
            for (job, mut worker) in workers.into_iter().enumerate() {
                let reply = worker.reply().await.unwrap();
                assert!(reply.contains(&format!("job-{job}-")), "{nodes} nodes, {pop}, worker {job}: {reply:?}");
            }
            assert!(began.elapsed() <= 8 * ROUND_TRIP, "{nodes} nodes, {pop}: {:?}", began.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_reaches_an_idle_worker_at_another_node_in_two_and_a_half_round_trips() {
    let cluster = distant_cluster(3, 1).await;
    for (producer, worker) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)] {
        let mut worker = block(&cluster, [worker].into_iter(), "BLPOP jobs 0").await.remove(0);
        let (producer, began) = (cluster.connect(producer), Instant::now());
        producer.send(&["RPUSH jobs a"]);
        assert!(worker.reply().await.unwrap().ends_with('a'));
        assert!(began.elapsed() <= ROUND_TRIP * 5 / 2, "{:?}", began.elapsed());
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_left_or_is_served_elsewhere_does_not_hold_up_its_wave() {
    let cluster = distant_cluster(3, 1).await;
    let mut workers = block(&cluster, cluster.indices().cycle().take(9), "BLPOP one two 0").await;
    let (producer, began) = (cluster.connect(0), Instant::now());
    producer.send(&["MULTI", "RPUSH one a a a a", "RPUSH two b b b b", "EXEC"]);
    workers.remove(1).leave().await;
    for mut worker in workers {
        assert!(worker.reply().await.unwrap().starts_with("*2"));
    }
    assert!(began.elapsed() < 11 * ROUND_TRIP, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_workers_of_a_node_that_dies_or_hangs_are_passed_over_together() {
    for (hangs, limit_ms) in [(false, 200), (true, 600)] {
        let cluster = distant_cluster(3, 1).await;
        let mut keys = (0..100).map(|number| format!("jobs{number}"));
        let key = keys.find(|key| cluster.replicas_of(key)[0] == 0).unwrap();
        let pop = format!("BRPOP {key} 0");
        let _lost = block(&cluster, std::iter::repeat_n(2, 30), &pop).await;
        let mut living = block(&cluster, [1].into_iter(), &pop).await.remove(0);
        if hangs {
            cluster.network.freeze(index(2));
        } else {
            cluster.crash(2);
        }
        let producer = cluster.connect(0);
        producer.send(&[format!("LPUSH {key} job")]);
        let reply = timeout(Duration::from_millis(limit_ms), living.reply()).await;
        assert!(reply.is_ok_and(|reply| reply.unwrap().ends_with("job")), "hangs: {hangs}");
    }
}

#[tokio::test(start_paused = true)]
async fn clients_that_pass_a_token_take_turns() {
    const CLIENTS: usize = 6;
    for (nodes, read_quorum) in SHAPES {
        let cluster = distant_cluster(nodes, read_quorum).await;
        let waiting = block(&cluster, cluster.indices().cycle().take(CLIENTS), "BLPOP token 0").await;
        let (turns, mut clients) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
        for (number, mut client) in waiting.into_iter().enumerate() {
            let turns = Arc::clone(&turns);
            clients.spawn(async move {
                loop {
                    client.reply().await;
                    turns.lock().unwrap().push(number);
                    client.call("LPUSH token 1").await;
                    client.send(&["BLPOP token 0"]);
                }
            });
        }
        cluster.call(0, "LPUSH token 1").await;
        cluster.wait_until("each has had five turns", |_| turns.lock().unwrap().len() >= 5 * CLIENTS).await;
        let turns = turns.lock().unwrap();
        assert!(turns.iter().enumerate().all(|(turn, &client)| client == turn % CLIENTS), "{nodes} nodes: {turns:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_client_is_served_before_a_command_that_follows_the_push() {
    for (nodes, read_quorum) in SHAPES {
        let cluster = distant_cluster(nodes, read_quorum).await;
        for number in 0..30 {
            let [waiter, producer, other] = [number, number / 3, number / 9].map(|node| node % usize::from(nodes));
            let key = format!("signal{number}");
            let mut waiter = block(&cluster, [waiter].into_iter(), &format!("BLPOP {key} 1")).await.remove(0);
            cluster.call(producer, &format!("LPUSH {key} a")).await;
            let (command, nothing) = match number % 4 {
                0 | 1 => (format!("DEL {key}"), ClientReply::value(":0")),
                2 => (format!("LPOP {key}"), ClientReply::nil()),
                _ => (format!("RPOPLPUSH {key} other"), ClientReply::nil()),
            };
            assert_eq!(cluster.call(other, &command).await, nothing, "{nodes} nodes, {command}");
            assert!(waiter.reply().await.unwrap().ends_with('a'));
        }
    }
}

/// Blocks a client by `wait`, sends each of `pipelines` after the replies to the one before, and returns the last reply.
/// The client has to get the job. `$k` stands for a key that is new each time.
async fn assert_waiter_is_served(cluster: &TestCluster, wait: &str, pipelines: &[&[&str]], last_reply: &str) {
    let nodes = cluster.indices().count();
    for number in 0..nodes * nodes {
        let with_key = |command: &str| command.replace("$k", &format!("k{}", cluster.elapsed_ms()));
        let wait = with_key(wait);
        let pipelines: Vec<Vec<String>> =
            pipelines.iter().map(|commands| commands.iter().copied().map(with_key).collect()).collect();
        let mut producer = cluster.connect(number / nodes);
        if wait.starts_with("XREADGROUP") {
            producer.call(&with_key("XGROUP CREATE $k group 0 MKSTREAM")).await;
        }
        let mut waiter = block(cluster, [number % nodes].into_iter(), &wait).await.remove(0);
        let mut replies = Vec::new();
        for commands in &pipelines {
            replies = producer.pipeline(commands).await;
        }
        assert_eq!(replies.pop().flatten().unwrap(), last_reply, "{nodes} nodes, {pipelines:?}");
        let reply = timeout(Duration::from_secs(1), waiter.reply()).await;
        assert!(reply.is_ok_and(|reply| reply.unwrap().ends_with("job")), "{nodes} nodes, {pipelines:?}");
    }
}

/// A single node, and strict clusters of three and of five.
async fn strict_clusters() -> [Arc<TestCluster>; 3] {
    let single = Setup::new(1, (1, 1, 1)).start().await;
    [single, distant_cluster(3, 2).await, distant_cluster(5, 2).await]
}

#[tokio::test(start_paused = true)]
async fn a_blocked_client_is_served_before_the_rest_of_the_pipeline() {
    for cluster in strict_clusters().await {
        for (rest, last_reply) in [
            (&["DEL $k"][..], ":0"),
            (&["LPOP $k"], "$-1"),
            (&["LLEN $k"], ":0"),
            (&["SET $k text"], "+OK"),
            (&["PEXPIRE $k 0"], ":0"),
            (&["FLUSHALL"], "+OK"),
            (&["MULTI", "RPUSH $k other", "LPOP $k", "EXEC"], "*2\r\n:1\r\n$5\r\nother"),
        ] {
            let pipeline = [&["RPUSH $k job"], rest].concat();
            assert_waiter_is_served(&cluster, "BLPOP $k 0", &[&pipeline], last_reply).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_client_is_served_before_a_script_that_takes_its_element() {
    const PUSH: &str = "RPUSH $k job";
    const POP: &str = "EVAL return(redis.call('LPOP',KEYS[1])) 1 $k";
    const UNDECLARED_POP: &str = "EVAL return(redis.call('LPOP',ARGV[1])) 0 $k";
    const COUNTING_POP: &str = "EVAL redis.call('INCR',KEYS[2])return(redis.call('LPOP',KEYS[1])) 2 $k {$k}count";
    for cluster in strict_clusters().await {
        for (pipelines, last_reply) in [
            (&[&[PUSH][..], &[POP]][..], "$-1"),
            (&[&[PUSH], &[UNDECLARED_POP]], "$-1"),
            (&[&[PUSH, POP]], "$-1"),
            (&[&[PUSH], &["MULTI", "INCR {$k}count", POP, "EXEC"]], "*2\r\n:1\r\n$-1"),
            (&[&[PUSH, "INCR {$k}count", COUNTING_POP, "INCR {$k}count"]], ":3"),
        ] {
            assert_waiter_is_served(&cluster, "BLPOP $k 0", pipelines, last_reply).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_script_that_only_pushes_does_not_wait_for_blocked_clients() {
    const PUSH: &str = "EVAL return(redis.call('RPUSH',KEYS[1],'job')) 1 jobs";
    let cluster = distant_cluster(3, 2).await;
    let time_of_pushes = async || {
        let began = Instant::now();
        for _ in 0..5 {
            cluster.call(0, PUSH).await;
        }
        began.elapsed()
    };
    let alone = time_of_pushes().await;
    cluster.call(0, "DEL jobs").await;
    let _workers = block(&cluster, std::iter::repeat_n(0, 5), "BLPOP jobs 0").await;
    let beside_workers = time_of_pushes().await;
    // Each push may queue behind the pop of the job before it.
    assert!(beside_workers <= alone + 5 * ROUND_TRIP, "{beside_workers:?}, and {alone:?} alone");
}

/// A job queue trims its stream of events with each job, while a listener waits for that stream.
#[tokio::test(start_paused = true)]
async fn a_script_that_trims_nothing_does_not_wait_for_the_readers_of_a_stream() {
    const TRIM: &str = "EVAL redis.call('EXISTS',KEYS[1])return(redis.call('XTRIM',KEYS[1],'MAXLEN',9)) 1 events";
    let cluster = distant_cluster(3, 2).await;
    cluster.call(0, "XADD events * name added").await;
    let time_of_trim = async || {
        sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        assert_eq!(cluster.call(0, TRIM).await, ClientReply::value(":0"));
        began.elapsed()
    };
    let alone = time_of_trim().await;
    let _listener = block(&cluster, [1].into_iter(), "XREAD BLOCK 0 STREAMS events $").await;
    assert!(time_of_trim().await <= alone);
}

#[tokio::test(start_paused = true)]
async fn the_readers_of_a_stream_get_an_entry_before_it_is_removed() {
    const ADD: &str = "XADD $k 1-1 name job";
    for cluster in strict_clusters().await {
        for wait in ["XREAD BLOCK 0 STREAMS $k 0", "XREADGROUP GROUP group me BLOCK 0 STREAMS $k >"] {
            for removal in
                ["XDEL $k 1-1", "XTRIM $k MAXLEN 0", "DEL $k", "EVAL return(redis.call('XDEL',KEYS[1],'1-1')) 1 $k"]
            {
                assert_waiter_is_served(&cluster, wait, &[&[ADD], &[removal]], ":1").await;
                assert_waiter_is_served(&cluster, wait, &[&[ADD, removal]], ":1").await;
            }
        }
    }
}

/// Such a pop is not tried at first, but has to get the same reply as if it were.
#[tokio::test(start_paused = true)]
async fn a_pop_from_a_key_with_blocked_clients_gets_its_errors_and_its_element() {
    let cluster = distant_cluster(3, 1).await;
    let _waiter = block(&cluster, [0].into_iter(), "BLPOP key 0").await;
    let mut client = cluster.connect(1);
    let mut reply = async |command| client.pipeline(&[command]).await.remove(0).unwrap();
    assert_eq!(reply("BLMOVE key other UP DOWN 0").await, "-ERR syntax error");
    assert_eq!(reply("BLPOP key 0.001").await, "*-1");
    reply("SET key text").await;
    assert!(reply("BLPOP key 0").await.starts_with("-WRONGTYPE"));
    reply("DEL key").await;
    reply("RPUSH key a a").await;
    assert!(reply("BLPOP key 0.001").await.ends_with('a'));
}

#[tokio::test(start_paused = true)]
async fn a_strict_client_that_is_woken_passes_over_no_key_without_a_quorum() {
    for (read_quorum, expected) in [(1, "job"), (2, "-NOQUORUM")] {
        let cluster = distant_cluster(5, read_quorum).await;
        let key_with = |dead: usize| {
            let dead_replicas = |key: &String| cluster.replicas_of(key).iter().filter(|&&node| node >= 3).count();
            (0..1000).map(|number| format!("k{number}")).find(|key| dead_replicas(key) == dead).unwrap()
        };
        let (high, low) = (key_with(2), key_with(0));
        let mut workers = block(&cluster, [0].into_iter(), &format!("BLPOP {high} {low} 0")).await;
        cluster.crash(3);
        cluster.crash(4);
        assert_eq!(cluster.call(1, &format!("RPUSH {low} job")).await, ClientReply::value(":1"));
        let reply = workers[0].reply().await.unwrap();
        assert!(reply.contains(expected), "R = {read_quorum}: {reply}");
    }
}

/// The last key has no quorum, so the pop cannot take all keys in one update.
#[tokio::test(start_paused = true)]
async fn a_strict_pop_keeps_its_priorities_while_a_later_key_has_no_quorum() {
    let cluster = distant_cluster(5, 2).await;
    let names = || (0..2000).map(|number| format!("k{number}"));
    let dead_replicas = |key: &String| cluster.replicas_of(key).iter().filter(|&&node| node >= 3).count();
    let lost = names().find(|key| dead_replicas(key) == 2).unwrap();
    let mut kept = names().filter(|key| dead_replicas(key) == 0);
    cluster.crash(3);
    cluster.crash(4);
    cluster.until_in_sync().await;
    let mut outcomes = Vec::new();
    for quarters in 0..40 {
        let (high, low) = (kept.next().unwrap(), kept.next().unwrap());
        let pop = async {
            sleep(2 * ROUND_TRIP).await;
            cluster.connect(0).pipeline(&[format!("BLPOP {high} {low} {lost} 0")]).await.remove(0).unwrap()
        };
        let push = async {
            sleep(ROUND_TRIP * quarters / 4).await;
            cluster.connect(1).transaction([format!("RPUSH {high} high"), format!("RPUSH {low} low")]).await
        };
        let reply = tokio::join!(pop, push).0;
        outcomes.extend(["high", "low", "NOQUORUM"].into_iter().find(|outcome| reply.contains(outcome)));
    }
    outcomes.sort_unstable();
    outcomes.dedup();
    assert_eq!(outcomes, ["NOQUORUM", "high"]);
    let (high, low) = (kept.next().unwrap(), kept.next().unwrap());
    cluster.call(1, &format!("RPUSH {low} job")).await;
    let reply = cluster.connect(0).pipeline(&[format!("BLPOP {high} {low} {lost} 0")]).await.remove(0).unwrap();
    assert!(reply.ends_with("job"), "{reply}");
}

/// Each takes a job from a backlog, reads it, and finishes it by a transaction that publishes to nobody. Both updates take one round,
/// and a round trip to the proposer from another node.
#[tokio::test(start_paused = true)]
async fn a_job_takes_each_of_three_consumers_about_four_round_trips() {
    const JOBS: u32 = 40;
    const ROUND_TRIP: Duration = Duration::from_millis(2);
    let cluster = distant_cluster(3, 1).await;
    cluster.indices().for_each(|node| cluster.delay(node, &[0, 1, 2], 1));
    cluster.call(0, "HSET job data a").await;
    cluster.call(0, &format!("LPUSH waiting{}", " job".repeat(1000))).await;
    let mut consumers = JoinSet::new();
    for node in cluster.indices() {
        let mut client = cluster.connect(node);
        consumers.spawn(async move {
            let mut times = [Duration::ZERO; 3];
            for job in 0..JOBS {
                let add = format!("ZADD completed {job} {node}-{job}");
                let finish = ["MULTI", "LREM active 1 job", &add, "PUBLISH completed job", "EXEC"];
                for (time, step) in
                    times.iter_mut().zip([&["BRPOPLPUSH waiting active 0"][..], &["HGET job data"], &finish])
                {
                    let began = Instant::now();
                    client.pipeline(step).await;
                    *time += began.elapsed();
                }
            }
            times.map(|time| time.div_duration_f64(ROUND_TRIP * JOBS))
        });
    }
    let round_trips = consumers.join_all().await;
    assert!(round_trips.iter().all(|steps| steps.iter().sum::<f64>() < 4.5), "{round_trips:?}");
}
