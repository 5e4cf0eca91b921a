//! Compares all replicas.

use std::time::Duration;

use ringkv::ring::Slot;
use ringkv::store::Lookup;
use ringkv::value::StringRef;
use ringkv::value::Value;
use ringkv::version::Version;
use tokio::time::Instant;

use super::cluster::TestCluster;

/// How long after the last fault replicas may differ.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(1);
/// How often they are compared.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until every replica of every key holds the same live record, or none. `Err` says where they still differ.
pub(crate) async fn until_equal(cluster: &TestCluster, keys: &[String]) -> Result<(), String> {
    let began = Instant::now();
    while let Some(difference) = difference(cluster, keys) {
        if began.elapsed() > CONVERGENCE_TIMEOUT {
            return Err(format!("replicas still differ {CONVERGENCE_TIMEOUT:?} after the last fault:\n{difference}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Describes the first key of which two replicas hold different live records. A tombstone counts as no record.
pub(crate) fn difference(cluster: &TestCluster, keys: &[String]) -> Option<String> {
    keys.iter().find_map(|key| {
        let shown: Vec<_> =
            cluster.replicas_of(key).into_iter().map(|node| (node, live_record(cluster, node, key))).collect();
        let is_equal = shown.iter().all(|(_, record)| *record == shown[0].1);
        (!is_equal).then(|| {
            let line = |(node, record): &(usize, Option<(Version, Value)>)| match record {
                Some((version, value)) => {
                    let shown = value
                        .as_ref()
                        .as_string()
                        .and_then(StringRef::as_block)
                        .map_or(value.as_ref().kind().name().into(), String::from_utf8_lossy);
                    format!("node {node} shows {shown} of {version} for {key}")
                }
                None => format!("node {node} shows nothing for {key}"),
            };
            shown.iter().map(line).collect::<Vec<_>>().join("\n")
        })
    })
}

/// The live record that `node` holds of a key. Counts as a read there, but a cold value does not stay loaded.
fn live_record(cluster: &TestCluster, node: usize, key: &str) -> Option<(Version, Value)> {
    let node = cluster.node(node);
    let replica = node.replica();
    let key = cluster.key_of(key);
    replica.store.read(Slot::of_key(&key), &key, replica.wall.now(), |lookup| match lookup {
        Lookup::Live(record) => record.to_value_once().map(|value| (record.version(), value)),
        Lookup::Missing | Lookup::Tombstone { .. } => None,
    })
}
