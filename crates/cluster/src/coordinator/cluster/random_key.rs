//! RANDOMKEY: a key of the whole cluster, each about as likely as any other.
//!
//! With a random position among all keys, those behind a wide gap would be likelier; and with hash tags, some slots
//! have a million keys and others one. So each node counts the keys of those slots that it counts for DBSIZE. A node is
//! drawn by these counts, and draws a slot in the same way, and one of its keys. A node that keeps all keys asks no
//! other one for that. The key is then read as GET reads it.
//! If it is gone time and again, because there is hardly anything but tombstones, the keys are scanned from some
//! position on.

use bytes::Bytes;
use ringkv_base::database::Database;
use ringkv_base::ring::{NodeNumber, ScanPosition, Slot};
use ringkv_peer::{PeerReply, PeerRequest, PeerScanReply, ReadRecord};

use super::listing_attempts::ListingAttempts;
use super::scan_pages::ScanRange;
use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, Outcome, QuorumError};

/// How often a random key is tried before the keys are scanned.
const ATTEMPTS_MAX: usize = 8;

impl ConsistentHashingKvStore {
    /// A key of a database, chosen by random numbers from `draw`; `None` if there is none.
    ///
    /// # Errors
    /// [`QuorumError::TooFewForRead`] if too few replicas can be reached.
    pub async fn random_key(
        &self,
        database: Database,
        mut draw: impl FnMut() -> u64 + Send,
    ) -> Result<Option<Bytes>, QuorumError> {
        let mut attempts = ListingAttempts::new(self);
        for _ in 0..ATTEMPTS_MAX {
            let mut nodes = attempts.nodes();
            if self.replica.keeps_all_slots() && nodes.contains(&self.replica.number) {
                nodes = vec![self.replica.number];
            }
            if let Some(reason) = self.uncovered_reason(&nodes) {
                return Err(QuorumError::TooFewForRead { answers: 0, needed: 1, reason: Some(reason) });
            }
            let counts = self.counts_by_node(&nodes).await;
            for (node, _) in counts.iter().filter(|(_, count)| count.is_none()) {
                attempts.note_failure(*node);
            }
            let counts: Vec<_> = counts.into_iter().filter_map(|(node, count)| Some((node, count?))).collect();
            let Some(node) = weighted(&counts, draw()) else { break };
            if let Some(key) = self.pick_at(node, [draw(), draw()], nodes).await
                && Database::of(&key) == database
                && self.exists(&key).await?
            {
                return Ok(Some(key));
            }
        }
        let start = ScanPosition::from_cursor(draw() >> 1).unwrap_or(ScanPosition::FIRST);
        match self.first_key(database, ScanRange::ALL.from(start)).await? {
            Some(key) => Ok(Some(key)),
            None => self.first_key(database, ScanRange::ALL).await,
        }
    }

    /// How many keys each of `nodes` counts; `None` if it does not reply.
    async fn counts_by_node(&self, nodes: &[NodeNumber]) -> Vec<(NodeNumber, Option<u64>)> {
        let replies =
            self.ask_others(&PeerRequest::Count { alive: nodes.to_vec() }, nodes).replies(self.until_suspect()).await;
        let own = (self.replica.number, Some(self.replica.count_keys(nodes)));
        let own = nodes.contains(&self.replica.number).then_some(own);
        let theirs = replies.into_iter().map(|(node, reply)| match reply {
            Some(PeerReply::Integer(count)) => (node, Some(count)),
            _ => (node, None),
        });
        own.into_iter().chain(theirs).collect()
    }

    /// A random key among those that `node` counts.
    async fn pick_at(&self, node: NodeNumber, draws: [u64; 2], nodes: Vec<NodeNumber>) -> Option<Bytes> {
        if node == self.replica.number {
            return self.replica.random_key(draws, &nodes, self.replica.wall.now());
        }
        let asked = self.ask_others(&PeerRequest::RandomKey { random: draws, nodes }, &[node]);
        match asked.replies(self.until_suspect()).await.remove(&node)? {
            Some(PeerReply::Scan(PeerScanReply { keys, .. })) => keys.into_iter().next().map(|found| found.key),
            _ => None,
        }
    }

    /// Whether the key exists, by a read as GET does it.
    async fn exists(&self, key: &Bytes) -> Result<bool, QuorumError> {
        let (slot, now) = (Slot::of_key(key), self.replica.wall.now());
        if let Some(is_live) = self.read_local(slot, key, now, |lookup| lookup.live().is_some()) {
            return Ok(is_live);
        }
        let read = Operation { slot, key: key.clone(), kind: OperationKind::ReadBrief };
        match self.start(vec![read], now).wait().await.pop() {
            Some(Outcome::Read(Some(ReadRecord { value: Some(_), expires_at, .. }))) => {
                Ok(expires_at.is_none_or(|at| at > self.replica.wall.now()))
            }
            Some(Outcome::Failed(error)) => Err(error),
            Some(Outcome::Read(_) | Outcome::Written(_)) | None => Ok(false),
        }
    }

    async fn first_key(&self, database: Database, range: ScanRange) -> Result<Option<Bytes>, QuorumError> {
        let mut first = None;
        let take = |key: &[u8]| {
            first = Some(Bytes::copy_from_slice(key));
            false
        };
        self.walk(range.in_database(database), take).await?;
        Ok(first)
    }
}

/// The node that a random number selects, weighted by the counts; `None` if nothing is counted.
fn weighted(counts: &[(NodeNumber, u64)], draw: u64) -> Option<NodeNumber> {
    let mut remaining = draw.checked_rem(counts.iter().map(|(_, count)| count).sum())?;
    let hit = |&&(_, count): &&(NodeNumber, u64)| {
        let is_hit = remaining < count;
        remaining = remaining.saturating_sub(count);
        is_hit
    };
    counts.iter().find(hit).map(|(node, _)| *node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_chosen_in_proportion_to_their_keys() {
        let counts = [(NodeNumber(0), 2), (NodeNumber(1), 0), (NodeNumber(2), 3)];
        let hits: Vec<_> = (0..6).map(|draw| weighted(&counts, draw).unwrap().0).collect();
        assert_eq!(hits, [0, 0, 2, 2, 2, 0]);
        assert_eq!(weighted(&[(NodeNumber(0), 0)], 7), None);
        assert_eq!(weighted(&[], 7), None);
    }
}
