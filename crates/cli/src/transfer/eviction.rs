//! Tells whether the cluster has evicted keys during an import. Only the node that evicts a key counts it, so all are asked.

use ringkv_base::util::vec_map::VecMap;

use super::client::Target;
use super::failure;
use super::nodes::NodeInfo;
use super::progress::Warnings;
use super::summary::keys;
use crate::Failure;

/// How many keys each node has evicted, by its name. `None` for a node that does not tell.
pub(super) struct EvictionCounts(VecMap<String, Option<u64>>);

impl EvictionCounts {
    pub(super) fn of(target: &Target) -> Result<Self, Failure> {
        let target = target.with_members()?;
        let nodes = NodeInfo::of_all(&target)?;
        Ok(if nodes.is_empty() {
            Self(target.addresses.into_iter().map(|it| (it, None)).collect())
        } else {
            Self::at(&nodes)
        })
    }

    /// Those of these nodes and of their peers.
    pub(super) fn at(nodes: &[NodeInfo]) -> Self {
        let names = nodes.iter().flat_map(|node| node.report.names());
        let mut counts: VecMap<_, _> = names.map(|name| (name.to_owned(), None)).collect();
        for node in nodes {
            counts.insert(node.report.id.clone(), node.field("evicted_keys"));
        }
        Self(counts)
    }

    /// Fails if a node has evicted keys since these counts were taken, and warns of nodes that do not tell.
    pub(super) fn check(&self, target: &Target) -> Result<(), Failure> {
        let (evicted, unknown) = Self::of(target)?.since(self);
        if evicted > 0 {
            return Err(failure(format!(
                "the cluster has reached its maxmemory, and has evicted {} meanwhile. To have all, raise maxmemory and import again.",
                keys(evicted)
            )));
        }
        if !unknown.is_empty() {
            Warnings::last(format!(
                "it is unknown whether keys were evicted meanwhile, since INFO was not answered by {}",
                unknown.join(", ")
            ));
        }
        Ok(())
    }

    /// The number of keys that were evicted after `before`, and the nodes of which that is unknown.
    pub(super) fn since(&self, before: &Self) -> (u64, Vec<String>) {
        let (mut evicted, mut unknown) = (0_u64, Vec::new());
        for (name, &count) in &self.0 {
            match (count, before.0.get(name).copied().flatten()) {
                // A restart begins at 0 again.
                (Some(now), Some(before)) => evicted = evicted.saturating_add(now.checked_sub(before).unwrap_or(now)),
                (Some(0), None) => {}
                (_, _) => unknown.push(name.clone()),
            }
        }
        (evicted, unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictions_of_all_nodes_count_and_silent_nodes_are_named() {
        let counts = |counts: [Option<u64>; 4]| {
            EvictionCounts(["a", "b", "c", "d"].map(str::to_owned).into_iter().zip(counts).collect())
        };
        let before = counts([Some(5), Some(9), Some(0), None]);
        assert_eq!(counts([Some(7), Some(1), None, Some(0)]).since(&before), (3, vec!["c".to_owned()]));
        assert_eq!(counts([Some(5), Some(9), Some(0), Some(4)]).since(&before), (0, vec!["d".to_owned()]));
    }
}
