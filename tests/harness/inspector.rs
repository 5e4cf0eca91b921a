//! What each node holds itself, read as another node would.

use ringkv_base::config::ClusterConfig;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Hello, SyncState};

use super::{Cluster, RawClient, Reply, command, hello_of};

/// How many requests are sent at once.
const BATCH_REQUESTS: usize = 512;

/// A connection to node `index` with a handshake in the name of another node of the cluster, which must be in sync.
fn connect_as_peer(cluster: &Cluster, index: usize) -> RawClient {
    let posed = (index + 1) % cluster.ports.len();
    let config = ClusterConfig::load(&cluster.config).expect("the nodes took it").cluster;
    let node = NodeNumber(u16::try_from(posed).expect("a small cluster"));
    let start = cluster.node(posed).info("start_number").expect("it answers").parse().expect("a number");
    let hello =
        Hello { incarnation: Incarnation::new(start), sync_state: SyncState::InSync, ..hello_of(&config, node) };
    let mut client = cluster.node(index).client();
    let mut bytes = Vec::new();
    hello.encode(&mut bytes);
    client.send(bytes);
    assert!(matches!(client.reply(), Reply::Array(_)), "the hello is accepted");
    client
}

/// The live record of each key as version, expiry and value. A tombstone counts as no record.
fn live_records(client: &mut RawClient, keys: &[&str]) -> Vec<Option<String>> {
    let mut records = Vec::with_capacity(keys.len());
    for part in keys.chunks(BATCH_REQUESTS) {
        client.send(part.iter().flat_map(|key| command(&["RGET", key])).collect::<Vec<u8>>());
        records.extend(part.iter().map(|_| live_record(&client.reply())));
    }
    records
}

fn live_record(answer: &Reply) -> Option<String> {
    match answer {
        Reply::Array(parts) if parts.len() > 1 => Some(parts.iter().map(Reply::text).collect::<Vec<_>>().join(" ")),
        Reply::Array(_) | Reply::Null => None,
        other => panic!("no record: {other:?}"),
    }
}

/// A key of which not every node holds the same live record.
#[derive(Debug)]
pub(crate) struct UnequalKey {
    pub(crate) key: String,
    /// What each node holds.
    #[allow(dead_code, reason = "a failing test shows it")]
    records: Vec<Option<String>>,
}

/// Those of `keys` that differ between the nodes. Each node must be a replica of every key, and in sync.
pub(crate) fn unequal_keys(cluster: &Cluster, keys: &[&str]) -> Vec<UnequalKey> {
    let held: Vec<_> =
        (0..cluster.ports.len()).map(|index| live_records(&mut connect_as_peer(cluster, index), keys)).collect();
    let differs = |at: &usize| held.iter().any(|records| records[*at] != held[0][*at]);
    let difference = |at: usize| UnequalKey {
        key: keys[at].to_owned(),
        records: held.iter().map(|records| records[at].clone()).collect(),
    };
    (0..keys.len()).filter(differs).map(difference).collect()
}
