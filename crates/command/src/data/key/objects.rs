//! OBJECT and MEMORY: how a value is stored.
//!
//! A value is stored as plain bytes, so OBJECT ENCODING replies with the encoding that Redis would choose for these
//! bytes after a SET. Each replica knows only its own reads, so OBJECT FREQ and IDLETIME ask them all.

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_cluster::coordinator::QuorumError;
use ringkv_cluster::replica::FanOut;
use ringkv_peer::{PeerReply, ServerRequest};
use ringkv_store::combined_frequency;

use super::read_query::ReadQuery;
use crate::admin::client::state::SessionState;
use crate::catalog::spec::CommandSpec;
use crate::errors::CommandError;
use crate::request::batch::joined::JoinedCommand;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::request::context::{Context, Flow};
use crate::request::deferred::DeferredContext;
use crate::server::Server;

/// OBJECT FREQ key: its use at all replicas together, so that `redis-cli --hotkeys` covers the cluster. It leaves the counters as they are.
#[inline(never)]
pub(crate) fn frequency(context: &mut Context<'_>, spec: &CommandSpec) -> Result<Flow, CommandError> {
    let Server { replica, coordinator, node, .. } = context.server;
    if !node.memory.policy().is_lfu() {
        return context.read_one(spec, |_, _| Ok(ReadQuery::Frequency));
    }
    let key = context.request.bytes(2);
    let slot = Slot::of_key(&key);
    if context.batch.read_has_to_wait(slot) {
        return Ok(Flow::Barrier);
    }
    let own = replica.store.frequency(slot, &key, context.now);
    let replicas = replica.topology.replicas(slot);
    let peers = coordinator.linked_nodes().filter(|&peer| replicas.contains(peer));
    let asked = FanOut::to_all(&*coordinator.peers, peers, &ServerRequest::Frequency(&key).into());
    if let Some(counter) = own
        && asked.is_empty()
    {
        return Ok(context.integer(counter.into()));
    }
    Ok(Flow::defer(move |DeferredContext { server, state, quorum, batch, .. }| {
        Box::pin(async move {
            let counters = counters(server, own, asked).await;
            // The replicas that have not told may have the key.
            match !counters.is_empty() || exists(server, quorum, key).await? {
                true => reply::integer(&mut batch.out, combined_frequency(&counters).into()),
                false => reply::null(&mut batch.out, state.protocol),
            }
            Ok(())
        })
    }))
}

/// OBJECT IDLETIME key. Those of a pipeline share their round trip.
#[inline(never)]
pub(crate) fn idle_time(context: &mut Context<'_>, spec: &CommandSpec) -> Result<Flow, CommandError> {
    // EXEC serves it alone, and carries out no read for it.
    if !context.server.settings.track_idle_time && !context.batch.conditions.is_within_exec {
        return context.read_one(spec, |_, _| Ok(ReadQuery::IdleTime));
    }
    context.batch.join(context.request, JoinedCommand::IdleTime(context.request.bytes(2)), context.state.protocol);
    Ok(Flow::Next)
}

/// TOUCH: has the keys count as used, since the lookups of EXISTS leave them idle.
pub(crate) fn touch(context: &mut Context<'_>) -> Flow {
    if context.server.settings.track_idle_time && context.resume_at == 0 {
        for key in context.request.args().skip(1) {
            context.server.replica.store.read(Slot::of_key(key), key, context.now, |_| ());
        }
    }
    context.count_existing()
}

/// The replies to OBJECT IDLETIME for these keys. Asking is no use of a key.
pub(crate) async fn idle_times(server: &Server, state: &SessionState, keys: &[Bytes]) -> Vec<EncodedReply> {
    let Server { replica, coordinator, .. } = server;
    let ask = |key: &Bytes| {
        let replicas = replica.topology.replicas(Slot::of_key(key));
        let peers =
            coordinator.linked_nodes().filter(|&peer| replicas.contains(peer) && server.settings.track_idle_time);
        FanOut::to_all(&*coordinator.peers, peers, &ServerRequest::IdleTime(key).into())
    };
    let asked: Vec<_> = keys.iter().map(ask).collect();
    let mut replies = Vec::with_capacity(keys.len());
    for (key, asked) in keys.iter().zip(asked) {
        let mut out = Vec::new();
        let written = shortest_idle_time(server, key, asked).await.map(|seconds| match seconds {
            Some(seconds) => reply::integer(&mut out, seconds.try_into().unwrap_or(i64::MAX)),
            None => reply::null(&mut out, state.protocol),
        });
        replies.push(written.map_or_else(|error| error, |()| Bytes::from(out).into()));
    }
    replies
}

/// The shortest time of a key's replicas, or `None` if it is missing. A replica that does not tell may have served a read just now.
async fn shortest_idle_time(server: &Server, key: &Bytes, asked: FanOut) -> Result<Option<u64>, EncodedReply> {
    let (replica, coordinator, slot) = (&server.replica, &server.coordinator, Slot::of_key(key));
    let mut times = Vec::new();
    if coordinator.is_replica(slot) && !replica.syncing.contains(slot) && server.settings.track_idle_time {
        times.push(own_idle_time(server, key));
    }
    let mut is_tracked = server.settings.track_idle_time;
    for (peer, reply) in asked.replies(coordinator.until_suspect()).await {
        match reply.filter(|_| !replica.is_peer_syncing(peer)) {
            Some(PeerReply::Integer(seconds)) => times.push(Some(seconds)),
            Some(PeerReply::Refused(_)) => is_tracked = false,
            Some(_) => times.push(None),
            None => {}
        }
    }
    if times.len() == usize::from(coordinator.quorum().replicas) {
        return Ok(times.into_iter().flatten().min());
    }
    match exists(server, coordinator.quorum(), key.clone()).await? {
        true if !is_tracked => Err(CommandError::IdleTimeNotTracked.into()),
        exists => Ok(exists.then_some(0)),
    }
}

/// The idle time of this node's copy. Before a change of the topology, another node may have served the reads.
fn own_idle_time(server: &Server, key: &[u8]) -> Option<u64> {
    let replica = &server.replica;
    let seconds = replica.store.idle_seconds(Slot::of_key(key), key, replica.wall.now())?;
    Some(replica.topology.time_since_change().map_or(seconds, |time| seconds.min(time.as_secs())))
}

/// RIDLETIME key.
pub(crate) fn serve_idle_time(context: &mut Context<'_>, key: &[u8]) -> Result<Flow, CommandError> {
    if !context.server.settings.track_idle_time {
        return Err(CommandError::IdleTimeNotTracked);
    }
    match own_idle_time(context.server, key) {
        Some(seconds) => reply::integer(&mut context.batch.out, seconds.try_into().unwrap_or(i64::MAX)),
        None => reply::null(&mut context.batch.out, Protocol::Resp2),
    }
    Ok(Flow::Next)
}

async fn counters(server: &Server, own: Option<u8>, asked: FanOut) -> Vec<u8> {
    let mut counters = Vec::from_iter(own);
    for (_, reply) in asked.replies(server.coordinator.until_suspect()).await {
        if let Some(PeerReply::Integer(counter)) = reply {
            counters.push(counter.try_into().unwrap_or(u8::MAX));
        }
    }
    counters
}

async fn exists(server: &Server, quorum: Quorum, key: Bytes) -> Result<bool, QuorumError> {
    let record = server.coordinator.read_all(quorum, &[key]).await?.pop().flatten();
    Ok(record.is_some_and(|record| record.value.is_some()))
}

/// RFREQ key.
pub(crate) fn serve_peer(context: &mut Context<'_>, key: &[u8]) -> Flow {
    match context.server.replica.store.frequency(Slot::of_key(key), key, context.now) {
        Some(counter) => reply::integer(&mut context.batch.out, counter.into()),
        None => reply::null(&mut context.batch.out, Protocol::Resp2),
    }
    Flow::Next
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBench;

    // The replies were recorded from redis-server 7.0.15, except those that the test's name calls our own.

    #[test]
    fn an_encoding_is_what_redis_would_choose_for_the_bytes() {
        let mut bench = TestBench::single_node();
        for (value, encoding) in [
            ("9223372036854775807", "int"),
            ("-9223372036854775808", "int"),
            ("9223372036854775808", "embstr"),
            ("-0", "embstr"),
            ("01", "embstr"),
            ("''", "embstr"),
            ("12345678901234567890123456789012345678901234", "embstr"),
            ("123456789012345678901234567890123456789012345", "raw"),
        ] {
            bench.ask(&format!("SET k {value}"));
            let expected = format!("${}\r\n{encoding}\r\n", encoding.len());
            assert_eq!(bench.ask("OBJECT ENCODING k"), expected, "{value}");
        }
    }

    #[test]
    fn every_command_replies_nil_for_a_missing_key() {
        let mut bench = TestBench::single_node();
        for question in ["OBJECT ENCODING", "object freq", "OBJECT IdleTime", "OBJECT REFCOUNT", "MEMORY USAGE"] {
            assert_eq!(bench.ask(&format!("{question} k")), "$-1\r\n", "{question}");
        }
    }

    #[test]
    fn what_is_not_tracked_is_refused_and_a_value_has_one_owner() {
        let mut bench = TestBench::single_node();
        bench.ask("SET k v");
        assert_eq!(
            bench.ask("OBJECT FREQ k"),
            "-ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust.\r\n"
        );
        assert!(
            bench
                .ask("OBJECT IDLETIME k")
                .starts_with("-ERR Idle time not tracked: start all nodes with the setting track_idle_time")
        );
        assert_eq!(bench.ask("OBJECT REFCOUNT k"), ":1\r\n");
    }

    #[test]
    fn with_lfu_reads_are_counted_across_writes_and_asking_is_not() {
        let mut bench = TestBench::single_node();
        assert_eq!(bench.ask("CONFIG SET maxmemory-policy volatile-lfu"), "+OK\r\n");
        for (request, expected) in [("SET k v", 5), ("OBJECT FREQ k", 5), ("GET k", 6), ("SET k longer", 6)] {
            bench.ask(request);
            assert_eq!(bench.ask("OBJECT FREQ k"), format!(":{expected}\r\n"), "{request}");
        }
    }

    #[test]
    fn usage_grows_with_key_and_value_by_our_own_figures() {
        let mut bench = TestBench::single_node();
        bench.ask("MSET k v key a-longer-value");
        assert_eq!(bench.ask("MEMORY USAGE k"), ":64\r\n");
        assert_eq!(bench.ask("memory usage key samples 0 SAMPLES 9"), ":80\r\n");
        bench.ask("SET timed value EX 100");
        assert_eq!(bench.ask("MEMORY USAGE timed"), ":80\r\n", "the time takes eight bytes");
        for (options, error) in [
            ("SAMPLES", "syntax error"),
            ("SAMPLES -5", "syntax error"),
            ("SAMPLES x", "value is not an integer or out of range"),
            ("FOO 1", "syntax error"),
        ] {
            assert_eq!(bench.ask(&format!("MEMORY USAGE nope {options}")), format!("-ERR {error}\r\n"), "{options}");
        }
    }

    /// The first three take 343, 1,584 and 156 bytes in Valkey 9, and the stream takes 4,455.
    #[test]
    fn usage_is_what_small_collections_allocate() {
        let integers: Vec<String> = (0..20).map(|number| (100_000 + 1000 * number).to_string()).collect();
        for (requests, expected) in [
            ("HSET k name ann mail ann@example.com age 30 city rome token 0123456789|HEXPIRE k 99 FIELDS 1 token", 208),
            (&format!("HSET k name send data {} opts none timestamp 1700000000000", "d".repeat(1200)), 1552),
            (&format!("SADD k {}", integers.join(" ")), 96),
            ("XADD k * a b", 2592),
        ] {
            let mut bench = TestBench::single_node();
            bench.ask("CONFIG SET maxmemory 1gb");
            for request in requests.split('|') {
                bench.ask(request);
            }
            assert_eq!(bench.ask("MEMORY USAGE k"), format!(":{expected}\r\n"), "{requests}");
            assert_eq!(bench.server.replica.store.used_bytes(), expected);
        }
    }

    #[test]
    fn both_containers_have_their_help() {
        let mut bench = TestBench::single_node();
        assert!(bench.ask("OBJECT HELP").contains("+ENCODING <key>\r\n"));
        assert!(bench.ask("MEMORY HELP").contains("+USAGE <key> [SAMPLES <count>]\r\n"));
        assert_eq!(bench.ask("OBJECT FOO x"), "-ERR unknown subcommand 'FOO'. Try OBJECT HELP.\r\n");
        assert_eq!(bench.ask("MEMORY"), "-ERR wrong number of arguments for 'memory' command\r\n");
        assert_eq!(bench.ask("OBJECT ENCODING"), "-ERR wrong number of arguments for 'object|encoding' command\r\n");
    }

    #[test]
    fn touch_counts_every_mention_of_a_key_that_exists() {
        let mut bench = TestBench::single_node();
        bench.ask("SET k v");
        assert_eq!(bench.ask("TOUCH k k x"), ":2\r\n");
    }
}
