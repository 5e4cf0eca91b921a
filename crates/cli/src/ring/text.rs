//! The text of `ringkv ring`.

use ringkv_base::config::ClusterConfig;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::ring::{HashRing, NodeNumber, SLOT_COUNT, Share};
use ringkv_base::util::vec_map::VecMap;

/// A ring, and the names of the members.
pub(super) struct NamedRing {
    pub(super) ring: HashRing,
    pub(super) virtual_nodes: u32,
    pub(super) hash_tags: HashTags,
    pub(super) names: VecMap<NodeNumber, String>,
}

impl NamedRing {
    /// The ring with which `cluster` begins.
    pub(super) fn of_config(cluster: &ClusterConfig) -> Self {
        let names = cluster.node_numbers().zip(&cluster.nodes).map(|(number, node)| (number, node.id.to_string()));
        Self {
            ring: cluster.ring(),
            virtual_nodes: cluster.virtual_nodes,
            names: names.collect(),
            hash_tags: cluster.hash_tags.clone(),
        }
    }
}

/// Each node's share of the slots, then the nodes of each of `keys`, in the order of its preference list.
pub(super) fn ring(named: &NamedRing, keys: &[String]) -> String {
    let NamedRing { ring, virtual_nodes, names, .. } = named;
    // A member that joins has no share yet.
    let all_shares = ring.shares();
    let shares: Vec<Share> =
        names.keys().map(|node| all_shares.get(node.as_usize()).copied().unwrap_or_default()).collect();
    let width = names.values().map(|name| name.chars().count()).fold("node".len(), usize::max);
    let mut lines = vec![
        format!(
            "nodes: {}, virtual nodes of each: {}, replicas of each slot: {}, slot ranges: {}, fingerprint: {}",
            ring.node_count(),
            virtual_nodes,
            ring.replicas(),
            ring.ranges().count(),
            ring.fingerprint()
        ),
        format!("{:width$}  {:>19}  {:>19}", "node", "slots as primary", "as replica"),
    ];
    lines.extend(names.values().zip(&shares).map(|(name, share)| {
        let Share { primary_slots, replica_slots } = *share;
        format!("{name:width$}  {}  {}", slots(primary_slots), slots(replica_slots))
    }));
    lines.push(format!("largest share as primary: {:.2} times the mean", largest_to_mean(&shares)));
    lines.extend(keys.iter().map(|key| key_replicas(named, key)));
    lines.join("\n") + "\n"
}

fn slots(count: u16) -> String {
    format!("{count:>10} {:>7.2}%", 100.0 * f64::from(count) / f64::from(SLOT_COUNT))
}

/// The largest number of slots as primary, divided by the mean. Each slot has one primary.
fn largest_to_mean(shares: &[Share]) -> f64 {
    let largest = shares.iter().map(|share| share.primary_slots).max().unwrap_or_default();
    let nodes = shares.iter().filter(|&&share| share.primary_slots + share.replica_slots > 0).map(|_| 1.0).sum::<f64>();
    f64::from(largest) * nodes / f64::from(SLOT_COUNT)
}

fn key_replicas(NamedRing { ring, names, hash_tags, .. }: &NamedRing, key: &str) -> String {
    let slot = hash_tags.slot_of(key.as_bytes());
    let name = |node: &NodeNumber| names.get(node).map_or("?", String::as_str);
    let names: Vec<&str> = ring.preference_list(slot).iter().map(name).collect();
    format!("key {key:?}: slot {} on {}", slot.number(), names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ring_shows_a_line_for_each_node_and_each_key() {
        let keys = ["foo".to_owned(), "{foo}.bar\n".to_owned()];
        let sample = ClusterConfig::parse(include_str!("../../../../cluster.toml"), "cluster.toml").unwrap();
        let shown = ring(&NamedRing::of_config(&sample.cluster), &keys);
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(lines.len(), 2 + 3 + 1 + 2, "{shown}");
        assert!(lines[2].starts_with("node-1 ") && lines[2].ends_with('%'), "{shown}");
        assert!(lines[6].starts_with("key \"foo\": slot 12182 on node-"), "{shown}");
        assert!(lines[7].starts_with("key \"{foo}.bar\\n\": slot 12182 on node-"), "{shown}");
        for id in ["node-1", "node-2", "node-3"] {
            assert!(lines[6].contains(id), "{shown}");
        }
    }

    #[test]
    fn largest_share_of_even_shares_is_the_mean() {
        let half = Share { primary_slots: SLOT_COUNT / 2, replica_slots: 0 };
        assert!((largest_to_mean(&[half, half]) - 1.0).abs() < 1e-9);
    }
}
