//! Short requests that add much stop at the limit, however many of them are computed before the first is stored.

use tokio::task::JoinSet;

use crate::support::cluster::TestCluster;
use crate::{ALLOWANCE, MARGIN, ask, figure, key_count, set_key_limit, start};

const LIMIT: usize = 12 << 20;
/// The size of the large sources. From a megabyte on, a copy shares the value and is not sent to the replicas.
const VALUE_BYTES: usize = 1_100_000;
/// The size of the source that is too small for a reservation of working memory.
const SMALL_VALUE_BYTES: usize = 15_000;
/// What the requests of one trial would add without a limit.
const TRIAL_BYTES: usize = 4 * LIMIT;
const CLIENTS: usize = 15;

/// How the repetitions of a command are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    Pipeline,
    /// A pipeline with a transaction for each.
    Transactions,
    /// A pipeline with a script for each.
    Scripts,
    /// Pipelines of several clients, at all nodes.
    Clients,
}

impl Form {
    const ALL: [Self; 4] = [Self::Pipeline, Self::Transactions, Self::Scripts, Self::Clients];

    /// What each client sends.
    fn pipelines(self, commands: &[String]) -> Vec<Vec<String>> {
        let transaction = |command: &String| ["MULTI", command, "EXEC"].map(String::from);
        let script = |command| format!("EVAL return(redis.call(unpack(ARGV))) 1 {{k}} {command}");
        match self {
            Self::Pipeline => vec![commands.to_vec()],
            Self::Transactions => vec![commands.iter().flat_map(transaction).collect()],
            Self::Scripts => vec![commands.iter().map(script).collect()],
            Self::Clients => commands.chunks(commands.len().div_ceil(CLIENTS)).map(Vec::from).collect(),
        }
    }
}

/// The command that makes the key `{k}source` of 110 elements, each of which `element` makes from its number and a long text.
fn collection(command: &str, element: impl Fn(usize, String) -> String) -> String {
    let elements: Vec<_> =
        (0..VALUE_BYTES / 10_000).map(|number| element(number, format!("{number:0>10000}"))).collect();
    format!("{command} {}", elements.join(" "))
}

/// Repeats a command that adds so many `bytes` to its key `NEW`, and checks that the nodes fill up to their limit and no further.
async fn fill_by(cluster: &TestCluster, command: &str, bytes: usize, form: Form) {
    let keys: Vec<_> = (0..TRIAL_BYTES / bytes).map(|number| format!("{{k}}{number}")).collect();
    let commands: Vec<_> = keys.iter().map(|key| command.replace("NEW", key)).collect();
    let mut clients = JoinSet::new();
    for (pipeline, node) in form.pipelines(&commands).into_iter().zip(cluster.indices().cycle()) {
        let mut client = cluster.connect(node);
        clients.spawn(async move { client.pipeline(&pipeline).await });
    }
    let trial = format!("{command}, {form:?}, {} nodes", cluster.indices().len());
    for reply in clients.join_all().await.into_iter().flatten() {
        let reply = reply.unwrap();
        assert!(!reply.starts_with('-') || reply.contains("OOM") || reply.contains("EXECABORT"), "{trial}: {reply}");
    }
    cluster.sleep_ms(300).await;
    // A script or a transaction that has begun may take half of the allowance, and so may the results that cross between nodes.
    let excess_max = if form == Form::Pipeline { VALUE_BYTES } else { ALLOWANCE / 2 };
    let used = figure(cluster, "used_memory_dataset").await;
    assert!((LIMIT - VALUE_BYTES..LIMIT + excess_max + VALUE_BYTES).contains(&used), "{trial}: {used}");
    for keys in keys.chunks(200) {
        assert!(ask(cluster, &format!("DEL {}", keys.join(" "))).await.starts_with(':'), "{trial}");
    }
    cluster.sleep_ms(600).await;
}

#[tokio::test(start_paused = true)]
async fn copies_stop_at_the_limit_in_every_form() {
    for nodes in [1, 3, 5] {
        let (_alone, cluster) = start(nodes, 1).await;
        set_key_limit(&cluster, LIMIT);
        ask(&cluster, &collection("RPUSH {k}source", |_, text| text)).await;
        ask(&cluster, &format!("SET {{k}}small {}", "v".repeat(SMALL_VALUE_BYTES))).await;
        for form in Form::ALL {
            fill_by(&cluster, "COPY {k}source NEW", VALUE_BYTES, form).await;
            fill_by(&cluster, "COPY {k}small NEW", SMALL_VALUE_BYTES, form).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn copies_stop_as_soon_as_another_replica_is_full() {
    let (_alone, cluster) = start(3, 2).await;
    cluster.node(1).local().memory.set_limit(LIMIT as u64);
    ask(&cluster, &collection("RPUSH {k}source", |_, text| text)).await;
    // No time passes, so no node asks another one whether it is full.
    for number in 0..2 * TRIAL_BYTES / VALUE_BYTES {
        ask(&cluster, &format!("COPY {{k}}source {{k}}{number}")).await;
    }
    let used = cluster.node(1).replica().store.used_bytes();
    assert!((LIMIT..LIMIT + MARGIN).contains(&used), "{used}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_room_again_reports_no_overflow() {
    let (_alone, cluster) = start(3, 2).await;
    ask(&cluster, &format!("SETRANGE large {} v", 2 * LIMIT)).await;
    // The trials meet the questions of the peers at different times.
    for _ in 0..10 {
        cluster.node(1).local().memory.set_limit(LIMIT as u64);
        for _ in 0..2 {
            assert!(cluster.node(1).local().refuses_writes());
            cluster.sleep_ms(1).await;
        }
        assert!(cluster.node(0).local().refuses_writes());
        set_key_limit(&cluster, usize::MAX / 4);
        cluster.wait_until("the room is known", |cluster| !cluster.node(0).local().refuses_writes()).await;
        for _ in 0..33 {
            cluster.sleep_ms(10).await;
            assert!(!cluster.node(0).local().refuses_writes());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn results_of_every_type_stop_at_the_limit() {
    let numbered = |number, text| format!("{number} {text}");
    for nodes in [1, 3] {
        let (_alone, cluster) = start(nodes, 1).await;
        set_key_limit(&cluster, LIMIT);
        let sources: [(String, &[&str]); 6] = [
            (format!("SETRANGE {{k}}source {VALUE_BYTES} v"), &["BITOP NOT NEW {k}source", "SETRANGE NEW 1100000 v"]),
            (collection("SADD {k}source", |_, text| text), &["SUNIONSTORE NEW {k}source"]),
            (collection("ZADD {k}source", numbered), &["ZRANGESTORE NEW {k}source 0 -1"]),
            (collection("RPUSH {k}source", |_, text| text), &["SORT {k}source BY nosort STORE NEW"]),
            (collection("HSET {k}source", numbered), &[]),
            (collection("XADD {k}source *", numbered), &[]),
        ];
        for (source, commands) in sources {
            cluster.call_all(0, &["DEL {k}source", &source]).await;
            for command in ["COPY {k}source NEW"].iter().chain(commands) {
                fill_by(&cluster, command, VALUE_BYTES, Form::Clients).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cache_makes_all_copies_and_evicts_as_it_goes() {
    let (_alone, cluster) = start(3, 1).await;
    ask(&cluster, "CONFIG SET maxmemory-policy volatile-ttl").await;
    set_key_limit(&cluster, LIMIT);
    ask(&cluster, &collection("RPUSH {k}source", |_, text| text)).await;
    ask(&cluster, "EXPIRE {k}source 99999").await;
    let script = "EVAL redis.call('COPY',KEYS[1],KEYS[2])return(redis.call('EXPIRE',KEYS[2],999)) 2 {k}source";
    let copies: Vec<_> = (0..TRIAL_BYTES / VALUE_BYTES).map(|number| format!("{script} {{k}}{number}")).collect();
    let mut client = cluster.connect(0);
    client.send(&copies);
    for _ in &copies {
        assert_eq!(client.reply().await.unwrap(), ":1");
        let used = figure(&cluster, "used_memory_dataset").await;
        assert!(used < LIMIT + ALLOWANCE / 2 + VALUE_BYTES, "{used}");
    }
}

#[tokio::test(start_paused = true)]
async fn copies_that_share_their_memory_count_toward_the_limit_of_the_machine() {
    const MACHINE_BYTES: usize = 64 << 20;
    const RESIDENT_BYTES: usize = 22 << 20;
    for nodes in [1, 3] {
        let (_alone, cluster) = start(nodes, 1).await;
        set_key_limit(&cluster, 0);
        ask(&cluster, &collection("RPUSH {k}source", |_, text| text)).await;
        let follow_machines = async {
            loop {
                let follow = |node| cluster.node(node).local().memory.follow_machine(MACHINE_BYTES, RESIDENT_BYTES);
                cluster.indices().for_each(follow);
                cluster.sleep_ms(100).await;
            }
        };
        let copy = async {
            for (form, node) in Form::ALL.into_iter().zip(cluster.indices().cycle()) {
                let copies: Vec<_> = (0..20).map(|number| format!("COPY {{k}}source {{k}}{form:?}{number}")).collect();
                cluster.connect(node).pipeline(&form.pipelines(&copies).concat()).await;
                cluster.sleep_ms(300).await;
            }
        };
        tokio::select! {
            biased;
            () = follow_machines => {}
            () = copy => {}
        }
        let used = key_count(&cluster).await * VALUE_BYTES;
        assert!((MACHINE_BYTES / 3..MACHINE_BYTES - RESIDENT_BYTES).contains(&used), "{nodes} nodes: {used}");
    }
}
