//! Fixed scenarios for the rules by which a cluster behaves as one Redis (docs/internals/strict.md).

use std::sync::Arc;

use ringkv::mutation::Mutation;
use tokio::task::JoinSet;

use crate::ledger_scenarios::steps::{majorities, reply, send, start, unlink};
use crate::support::cluster::{ClientReply, Setup, TestCluster};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    Some(match mutation {
        Mutation::WriteGoesKeyByKey | Mutation::DistributedWriteIsRead => a_write_of_several_keys_is_one_step,
        Mutation::LongWriteIsDivided => a_write_of_too_many_keys_is_refused_without_an_effect,
        Mutation::RenameGoesInSteps => a_renamed_value_never_has_two_names,
        Mutation::OperationsGoSideBySide | Mutation::UpdatesGoSideBySide => a_pipeline_takes_effect_in_its_order,
        Mutation::UnconfirmedReplicaIsRead => a_node_without_a_copy_shows_what_it_has_acknowledged,
        Mutation::VersionIsNotChecked => a_replica_reads_a_write_that_it_has_missed,
        Mutation::ProposerVouchesForAnyWrite => a_plain_write_at_a_proposer_is_not_read_before_it_has_a_quorum,
        Mutation::ProposerIsReadAlone => a_proposer_that_lacks_its_acks_is_not_read,
        Mutation::KeysAreReadOnce | Mutation::YoungKeysCount => keys_with_different_replicas_are_read_at_one_moment,
        Mutation::ResolvedKeysAreOld => a_transaction_that_ends_during_a_read_is_seen_whole,
        Mutation::OwnCopiesAreReadOnce => keys_with_the_same_replicas_are_read_at_one_moment,
        Mutation::InvalidationOvertakesWrite => the_write_of_an_invalidation_is_found_at_any_node,
        _ => return None,
    })
}

/// A cluster with two keys: one at node 0 and the nodes near it, and one at nodes 3 to 5, which it reaches slowly.
async fn near_and_far() -> (Arc<TestCluster>, [String; 2]) {
    let cluster = majorities(6, 3).with(|config| config.virtual_nodes = 64).start().await;
    let keys = [[0, 1, 2], [3, 4, 5]].map(|nodes| cluster.key_kept_by(&nodes));
    cluster.delay(0, &[3, 4, 5], 50);
    (cluster, keys)
}

/// Sends commands that change both keys. Whoever has seen the change of the near one has to find that of the far one.
async fn assert_far_key_is_not_later(pipeline: &str, read_quorum: u16) {
    let (cluster, [near, far]) = near_and_far().await;
    assert_eq!(cluster.call(1, &format!("MSET {near} 0 {far} 0")).await, ClientReply::value("+OK"));
    cluster.sleep_ms(500).await;
    let commands = pipeline.replace("$near", &near).replace("$far", &far);
    let mut client = cluster.connect(0);
    client.call(&format!("QUORUM READ {read_quorum}")).await;
    client.send(&commands.split(", ").collect::<Vec<_>>());
    while cluster.get(1, &near).await == ClientReply::value("0") {
        assert!(cluster.elapsed_ms() < 10_000, "{pipeline} has no effect");
        cluster.sleep_ms(5).await;
    }
    let found = cluster.get(3, &far).await;
    assert!([ClientReply::nil(), ClientReply::value("1")].contains(&found), "{pipeline}: {found:?}");
}

#[tokio::test(start_paused = true)]
async fn a_write_of_several_keys_is_one_step() {
    for command in ["MSET $near 1 $far 1", "DEL $near $far", "UNLINK $far $near"] {
        assert_far_key_is_not_later(command, 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_of_too_many_keys_is_refused_without_an_effect() {
    const KEYS_MAX: usize = 2000;
    let cluster = majorities(3, 3).with(|config| config.request_timeout_ms = 1000).start().await;
    let names = |prefix: &str| (0..=KEYS_MAX).map(|number| format!("{{t}}{prefix}{number}")).collect::<Vec<_>>();
    let old = names("old");
    let new = names("new");
    assert_eq!(cluster.call(0, &format!("MSET {} 0", old.join(" 0 "))).await, ClientReply::value("+OK"));
    cluster.call(0, &format!("CLUSTER SET transaction_keys_max {KEYS_MAX}")).await;
    cluster.until_stable().await;
    for command in [
        format!("MSET {} 1", new.join(" 1 ")),
        format!("MSETNX {} 1", new.join(" 1 ")),
        format!("BITOP OR {{t}}new {}", old.join(" ")),
        format!("DEL {}", old.join(" ")),
        format!("UNLINK {}", old.join(" ")),
    ] {
        let reply = cluster.connect(0).last_reply(&[&command]).await;
        assert!(reply.starts_with("-ERR not done: more than 2000 keys"), "{command:.10}: {reply}");
        assert_eq!(cluster.call(1, "DBSIZE").await, ClientReply::value(&format!(":{}", old.len())), "{command:.10}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_renamed_value_never_has_two_names() {
    for command in ["RENAME", "RENAMENX"] {
        let (cluster, [near, far]) = near_and_far().await;
        assert!(cluster.set(3, &far, "value").await.is_done());
        let client = cluster.connect(0);
        client.send(&[format!("{command} {far} {near}")]);
        while cluster.get(1, &near).await == ClientReply::nil() {
            assert!(cluster.elapsed_ms() < 10_000, "{command} has no effect");
            cluster.sleep_ms(5).await;
        }
        assert_eq!(cluster.get(3, &far).await, ClientReply::nil(), "{command}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_takes_effect_in_its_order() {
    for pipeline in [
        "SET $far 1, SET $near 1",
        "SET $far 1, DEL $near",
        "SET $far 1, INCR $near",
        "INCR $far, SET $near 1",
        "INCR $far, DECR $near",
    ] {
        for read_quorum in [1, 2] {
            assert_far_key_is_not_later(pipeline, read_quorum).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn repeats_of_one_command_keep_their_order() {
    for command in ["SET $ 1", "INCR $", "DEL $", "EVAL return(redis.call('INCR',KEYS[1])) 1 $"] {
        for keys in [&["$far", "$near"][..], &["a", "b", "$far", "$near", "c"]] {
            let commands: Vec<_> = keys.iter().map(|key| command.replace('$', key)).collect();
            assert_far_key_is_not_later(&commands.join(", "), 2).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_without_a_quorum_fails_no_other_command_of_its_pipeline() {
    let (cluster, [near, far]) = near_and_far().await;
    for node in [3, 4] {
        cluster.crash(node);
        cluster.until_unlinked(node).await;
    }
    let commands = [&near, &near, &far, &near, &near].map(|key| format!("INCR {key}"));
    let mut replies = cluster.call_all(0, &commands).await;
    assert!(matches!(replies.remove(2), ClientReply::NotWritten(_)));
    assert_eq!(replies, [":1", ":2", ":3", ":4"].map(ClientReply::value));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_copy_shows_what_it_has_acknowledged() {
    for behind in 0..3 {
        let (cluster, nodes @ [.., origin]) = start::<4>(Setup::new(4, (3, 2, 1)).without_anti_entropy()).await;
        assert!(cluster.set(origin, "k", "1").await.is_done());
        cluster.assign("k", nodes[(behind + 1) % 3]);
        cluster.sleep_ms(100).await;
        cluster.delay(nodes[(behind + 1) % 3], &[nodes[behind]], 100);
        cluster.delay(origin, &[nodes[(behind + 1) % 3], nodes[(behind + 2) % 3]], 2);
        assert_eq!(cluster.call(origin, "INCR k").await, ClientReply::value(":2"));
        assert_eq!(cluster.get(origin, "k").await, ClientReply::value("2"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_reads_a_write_that_it_has_missed() {
    let (cluster, [writer, _, reader]) = start(majorities(3, 3)).await;
    unlink(&cluster, writer, reader).await;
    assert!(cluster.set(writer, "k", "1").await.is_done());
    assert_eq!(cluster.get(reader, "k").await, ClientReply::value("1"));
}

/// A transaction of `k` and another key, whose writes the replicas withhold until the proposer has resolved it.
const COUNT_BOTH: &str = "EVAL redis.call('INCR',KEYS[2])return(redis.call('INCR',KEYS[1])) 2 k {k}b";

/// The other replicas have the transaction, and learn late of its end and of the SET behind it.
#[tokio::test(start_paused = true)]
async fn a_plain_write_at_a_proposer_is_not_read_before_it_has_a_quorum() {
    let (cluster, [proposer, second, third, outsider]) = start(majorities(4, 3)).await;
    cluster.assign("k", proposer);
    cluster.delay(proposer, &[second, third], 200);
    assert_eq!(cluster.call(proposer, COUNT_BOTH).await, ClientReply::value(":1"));
    let _set = send(&cluster, proposer, "SET k 5").await;
    // The outsider hears first of the transaction, and so asks its proposer.
    cluster.delay(proposer, &[outsider], 5);
    assert_eq!(cluster.get(outsider, "k").await, ClientReply::value("5"));
    assert!([second, third].iter().any(|&node| cluster.value_at(node, "k").as_deref() == Some("5")));
}

#[tokio::test(start_paused = true)]
async fn a_proposer_that_lacks_its_acks_is_not_read() {
    let (cluster, [proposer, second, third, outsider]) = start(majorities(4, 3)).await;
    cluster.assign("k", proposer);
    assert_eq!(cluster.call(proposer, COUNT_BOTH).await, ClientReply::value(":1"));
    cluster.sleep_ms(5).await;
    cluster.delay(second, &[proposer], 200);
    cluster.delay(third, &[proposer], 200);
    let _second_round = send(&cluster, proposer, COUNT_BOTH).await;
    // One of the two has its copy checked by the other, and not by the proposer.
    let at_second = send(&cluster, second, "GET k").await;
    let at_third = send(&cluster, third, "GET k").await;
    let first_reply = tokio::select! {
        biased;
        found = reply(at_second) => found,
        found = reply(at_third) => found,
    };
    assert_eq!(first_reply, ClientReply::value("2"));
    assert_eq!(cluster.get(outsider, "k").await, ClientReply::value("2"));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_scripts_keep_busy_is_read_in_two_round_trips_at_any_node() {
    const DELAY_MS: u64 = 20;
    let (cluster, nodes @ [proposer, ..]) = start::<5>(majorities(5, 3).with_overlap()).await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), DELAY_MS));
    let mut writers = JoinSet::new();
    for _ in 0..6 {
        let mut writer = cluster.connect(proposer);
        writers.spawn(async move {
            loop {
                assert!(writer.last_reply(&[COUNT_BOTH]).await.starts_with(':'));
            }
        });
        cluster.sleep_ms(7).await;
    }
    cluster.sleep_ms(20 * DELAY_MS).await;
    for node in nodes {
        for command in ["GET k", "WATCH k"].repeat(10) {
            let began = cluster.elapsed_ms();
            assert!(!cluster.connect(node).last_reply(&[command]).await.starts_with('-'));
            let waited = cluster.elapsed_ms() - began;
            assert!(waited < 5 * DELAY_MS, "{command} at node {node} has taken {waited} ms");
            cluster.sleep_ms(3).await;
        }
    }
    assert!(writers.try_join_next().is_none(), "a writer has failed");
}

fn values(reply: Option<String>) -> Vec<String> {
    reply.unwrap().lines().filter(|line| !line.starts_with(['*', '$'])).map(str::to_owned).collect()
}

#[tokio::test(start_paused = true)]
async fn keys_with_different_replicas_are_read_at_one_moment() {
    let (cluster, [near, far]) = near_and_far().await;
    let mget = format!("MGET {near} {far}");
    // The first read brings the counts of the peers.
    cluster.call(0, &mget).await;
    let mut reader = send(&cluster, 0, &mget).await;
    assert!(cluster.set(1, &near, "first").await.is_done());
    assert!(cluster.set(3, &far, "second").await.is_done());
    assert_eq!(values(reader.reply().await), ["first", "second"]);
}

#[tokio::test(start_paused = true)]
async fn keys_with_different_replicas_take_a_second_round_trip_only_while_one_is_young() {
    const DELAY_MS: u64 = 10;
    let cluster = majorities(5, 3).with(|config| config.request_timeout_ms = 1000).start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), DELAY_MS));
    let keys: Vec<_> = (0..10).map(|number| format!("k{number}")).collect();
    let mget = format!("MGET missing {}", keys.join(" "));
    for value in ["old", "new"] {
        cluster.call_all(1, &keys.iter().map(|key| format!("SET {key} {value}")).collect::<Vec<_>>()).await;
        cluster.sleep_ms(500).await;
        for round_trips in [2, 1, 1] {
            let began = cluster.elapsed_ms();
            let reply = cluster.connect(0).last_reply(&[&mget]).await;
            assert_eq!(reply.matches(value).count(), keys.len(), "{reply}");
            assert_eq!((cluster.elapsed_ms() - began) / (2 * DELAY_MS), round_trips, "{value}");
        }
    }
}

/// The far replicas have had their write since before their counts, and the near ones get theirs only after they have
/// looked.
#[tokio::test(start_paused = true)]
async fn a_transaction_that_ends_during_a_read_is_seen_whole() {
    let setup = majorities(6, 3).with(|config| (config.virtual_nodes, config.request_timeout_ms) = (64, 8000));
    let cluster = setup.start().await;
    let [near, far] = [[0, 1, 2], [3, 4, 5]].map(|nodes| cluster.key_kept_by(&nodes));
    assert_eq!(cluster.call(3, &format!("MSET {far} old {near} old")).await, ClientReply::value("+OK"));
    cluster.sleep_ms(500).await;
    cluster.delay(3, &[1, 2], 100);
    let _writer = send(&cluster, 3, &format!("MSET {far} new {near} new")).await;
    cluster.delay(3, &[0], 100);
    while [3, 4, 5].iter().any(|&node| cluster.value_at(node, &far).as_deref() != Some("new")) {
        assert!(cluster.elapsed_ms() < 60_000, "the transaction writes nothing");
        cluster.sleep_ms(1).await;
    }
    cluster.delay(3, &[0], 0);
    cluster.call(0, &format!("MGET {{{near}}}other {{{far}}}other")).await;
    cluster.delay(0, &[3, 4, 5], 500);
    let found = values(send(&cluster, 0, &format!("MGET {near} {far}")).await.reply().await);
    assert_eq!(found[0], found[1]);
}

/// The node and its peer each have `k` without `{k}b`, though a reader has seen them take effect in the other order.
#[tokio::test(start_paused = true)]
async fn keys_with_the_same_replicas_are_read_at_one_moment() {
    let (cluster, [node, peer, third, slow, quick, reader]) = start(majorities(6, 3)).await;
    unlink(&cluster, node, reader).await;
    unlink(&cluster, node, third).await;
    cluster.delay(slow, &[peer, third], 50);
    cluster.delay(node, &[peer], 100);
    cluster.delay(quick, &[peer], 300);
    let _set = send(&cluster, slow, "SET k 1").await;
    let count = send(&cluster, node, "EXISTS k {k}b").await;
    assert!(cluster.set(quick, "{k}b", "1").await.is_done());
    assert_eq!(cluster.get(reader, "k").await, ClientReply::nil());
    assert_eq!(reply(count).await, ClientReply::value(":2"));
}

#[tokio::test(start_paused = true)]
async fn the_write_of_an_invalidation_is_found_at_any_node() {
    let (cluster, [first, second, third, writer]) = start(majorities(4, 3)).await;
    unlink(&cluster, first, second).await;
    let mut tracker = cluster.connect(first);
    tracker.pipeline(&["HELLO 3", "CLIENT TRACKING ON", "GET k"]).await;
    cluster.delay(writer, &[second, third], 100);
    let _set = send(&cluster, writer, "SET k 1").await;
    assert!(tracker.push().await.unwrap().contains("invalidate"));
    assert_eq!(cluster.get(second, "k").await, ClientReply::value("1"));
}

#[tokio::test(start_paused = true)]
async fn a_message_does_not_overtake_a_delayed_invalidation() {
    let (cluster, [node, second, third]) = start(majorities(3, 3)).await;
    let mut tracker = cluster.connect(node);
    tracker.pipeline(&["HELLO 3", "CLIENT TRACKING ON", "GET k"]).await;
    tracker.send(&["SUBSCRIBE news"]);
    assert!(tracker.push().await.unwrap().contains("subscribe"));
    cluster.delay(node, &[second, third], 20);
    cluster.call_all(second, &["MULTI", "SET k 1", "PUBLISH news changed", "EXEC"]).await;
    for kind in ["invalidate", "message"] {
        assert!(tracker.push().await.unwrap().contains(kind), "{kind}");
    }
}
