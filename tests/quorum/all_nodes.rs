//! Commands that ask every node for its subscribers, scripts or keys leave out only the nodes that are down.

use super::*;

const SCRIPT: &str = "EVAL \"return 1\" 0";
const EXISTS: &str = "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
const LAST: usize = 2;

/// Commands, each with the end of its reply if the node [`LAST`] counts, and if it is down.
const QUESTIONS: [(&[&str], &str, &str); 13] = [
    (&["PUBSUB NUMSUB lock"], ":1", ":0"),
    (&["PUBSUB SHARDNUMSUB shard"], ":1", ":0"),
    (&["PUBSUB NUMPAT"], ":1", ":0"),
    (&["PUBSUB CHANNELS"], "lock", "*0"),
    (&["PUBSUB SHARDCHANNELS"], "shard", "*0"),
    (&["PUBLISH lock m"], ":1", ":0"),
    (&["SPUBLISH shard m"], ":1", ":0"),
    (&["MULTI", "SET key:0 v", "PUBLISH lock m", "EXEC"], ":1", ":0"),
    (&["EVAL \"return redis.call('PUBLISH', 'lock', 'm')\" 0"], ":1", ":0"),
    (&["EVAL \"return redis.call('PUBSUB', 'NUMSUB', 'lock')\" 0"], ":1", ":0"),
    (&[EXISTS], ":1", ":0"),
    (&["DBSIZE"], ":20", ":20"),
    (&["KEYS key:7"], "key:7", "key:7"),
];

/// Asks each question at node 0, each time after `fault`. Only the node [`LAST`] has subscribers and the script.
/// `check` gets the reply, the two that may be right, and the time that it took.
async fn ask_each(fault: impl AsyncFn(&Arc<TestCluster>), check: impl Fn(&str, [&str; 2], Duration) -> bool) {
    for nodes in [3, 5] {
        let cluster = Setup::new(nodes, (3, 2, 2)).without_anti_entropy().start().await;
        cluster.call_all(0, &(0..20).map(|key| format!("SET key:{key} v")).collect::<Vec<_>>()).await;
        let mut subscriber = cluster.connect(LAST);
        subscriber.pipeline(&[SCRIPT, "SUBSCRIBE lock", "SSUBSCRIBE shard", "PSUBSCRIBE other*"]).await;
        for (commands, complete, without) in QUESTIONS {
            fault(&cluster).await;
            let began = Instant::now();
            let reply = cluster.connect(0).last_reply(commands).await;
            let took = began.elapsed();
            assert!(check(&reply, [complete, without], took), "{commands:?} on {nodes} nodes: {reply} after {took:?}");
        }
    }
}

fn is_complete(reply: &str, [complete, _]: [&str; 2], _: Duration) -> bool {
    reply.ends_with(complete)
}

/// Stops the node [`LAST`] for most of the timeout.
fn pause(cluster: &Arc<TestCluster>) {
    cluster.network.freeze(index(LAST));
    let cluster = Arc::clone(cluster);
    tokio::spawn(async move {
        cluster.sleep_ms(140).await;
        cluster.network.thaw(index(LAST));
    });
}

#[tokio::test(start_paused = true)]
async fn a_node_that_pauses_is_waited_for_even_if_it_is_suspect() {
    for asked_after_ms in [0, 110] {
        let fault = async |cluster: &Arc<TestCluster>| {
            cluster.sleep_ms(300).await;
            cluster.until_linked().await;
            pause(cluster);
            cluster.sleep_ms(asked_after_ms).await;
        };
        ask_each(fault, is_complete).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_counts() {
    let fault = async |cluster: &Arc<TestCluster>| {
        cluster.delay(LAST, &cluster.running(), 70);
        let is_slow = |cluster: &TestCluster| cluster.node(0).replica().slow_nodes.cause(index(LAST)).is_some();
        cluster.wait_until("the node is slow", is_slow).await;
    };
    ask_each(fault, is_complete).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_behind_a_broken_link_is_asked_through_a_third_one() {
    let fault = async |cluster: &Arc<TestCluster>| {
        cluster.network.cut(index(0), index(LAST));
        cluster.sleep_ms(1_000).await;
    };
    ask_each(fault, is_complete).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_down_costs_no_time() {
    let faults: [fn(&TestCluster); 2] = [|cluster| cluster.crash(LAST), |cluster| cluster.network.freeze(index(LAST))];
    for stop in faults {
        let fault = async |cluster: &Arc<TestCluster>| {
            stop(cluster);
            cluster.until_unlinked(LAST).await;
        };
        ask_each(fault, |reply, [_, without], took| reply.ends_with(without) && took < Duration::from_millis(20)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_that_breaks_under_a_question_loses_no_subscriber_and_no_flush() {
    let cluster = three().start().await;
    let mut subscriber = cluster.connect(LAST);
    subscriber.pipeline(&[SCRIPT, "SUBSCRIBE lock"]).await;
    cluster.network.cut(index(0), index(LAST));
    assert!(cluster.connect(0).last_reply(&["PUBSUB NUMSUB lock"]).await.ends_with(":1"));
    assert_eq!(cluster.connect(0).last_reply(&["SCRIPT FLUSH"]).await, "+OK");
    assert!(cluster.connect(LAST).last_reply(&[EXISTS]).await.ends_with(":0"));
}

/// The only third node cannot pass questions on.
#[tokio::test(start_paused = true)]
async fn a_node_that_runs_and_cannot_be_asked_makes_the_command_fail() {
    let cluster = three().start().await;
    cluster.network.cut(index(0), index(LAST));
    cluster.network.block_link(index(1), index(0));
    cluster.sleep_ms(2_000).await;
    for command in ["PUBSUB NUMSUB lock", "PUBSUB CHANNELS", "SCRIPT KILL", "SCRIPT FLUSH", "FUNCTION STATS", EXISTS] {
        let reply = cluster.connect(0).last_reply(&[command]).await;
        assert!(reply.starts_with("-TRYAGAIN"), "{command}: {reply}");
    }
}
