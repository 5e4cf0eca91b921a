//! Tells whether the cluster has evicted keys during an import. Only the node that evicts a key counts it, so all are asked.

use std::time::Duration;

use super::client::Target;
use super::failure;
use super::progress::Warnings;
use super::summary::keys;
use crate::cli::Failure;
use crate::cli::connection::{Request, send_request};
use crate::cli::status::survey;
use crate::util::vec_map::VecMap;

/// How long a node may take to reply.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How many keys each node has evicted, by its address. `None` for a node that does not tell.
pub(super) struct EvictionCounts(VecMap<String, Option<u64>>);

impl EvictionCounts {
    pub(super) fn of(target: &Target) -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failure)?;
        Ok(runtime.block_on(async {
            let survey = survey(&target.addresses, &target.access, TIMEOUT).await;
            let mut counts: VecMap<_, _> = survey.errors.into_keys().map(|address| (address, None)).collect();
            for address in survey.reports.into_keys() {
                counts.insert(address.clone(), evicted_keys(&address, target).await);
            }
            Self(counts)
        }))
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
    fn since(self, before: &Self) -> (u64, Vec<String>) {
        let (mut evicted, mut unknown) = (0_u64, Vec::new());
        for (address, count) in self.0 {
            match (count, before.0.get(&address).copied().flatten()) {
                // A restart begins at 0 again.
                (Some(now), Some(before)) => evicted = evicted.saturating_add(now.checked_sub(before).unwrap_or(now)),
                (Some(0), None) => {}
                (_, _) => unknown.push(address),
            }
        }
        (evicted, unknown)
    }
}

async fn evicted_keys(address: &str, target: &Target) -> Option<u64> {
    let request = Request::new(&[b"INFO", b"stats"]);
    let reply = tokio::time::timeout(TIMEOUT, send_request(address, &target.access, request)).await.ok()?.ok()?;
    reply.info_field("evicted_keys")?.parse().ok()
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
