//! The claims that one node knows: a plain state machine.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{ClaimedKeys, KeyHash};
use tokio::time::Instant;

/// Each write looks at all claims, so further ones are ignored. They count from the first renewal that finds room.
const CLAIMS_MAX: usize = 1024;

/// A request that is repeated claims again with the same age, while other nodes may still remember the end of its last claim.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClaimId {
    pub(super) age: Version,
    pub(super) serial: u64,
}

/// The claims by their ids.
#[derive(Default)]
pub(super) struct ClaimTable(VecMap<ClaimId, Entry>);

struct Entry {
    /// `None` if the claim has ended.
    keys: Option<ClaimedKeys>,
    expires_at: Instant,
    /// This node's clock when the claim arrived.
    noted: Hlc,
}

impl ClaimTable {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes a part of a claim and renews that, unless it has ended. Returns what `clock` was when it first arrived.
    pub(super) fn note(&mut self, id: ClaimId, part: &[u8], expires_at: Instant, clock: Hlc) -> Hlc {
        if self.0.get(&id).is_none() && self.0.len() < CLAIMS_MAX {
            self.0.insert(id, Entry { keys: Some(ClaimedKeys::default()), expires_at, noted: clock });
        }
        let Some(known) = self.0.get_mut(&id) else { return clock };
        if let Some(keys) = &mut known.keys {
            keys.add(part);
            known.expires_at = expires_at;
        }
        known.noted
    }

    /// Ends a claim. If copies of it may still arrive on other links, they are ignored until `remembered_until`.
    pub(super) fn end(&mut self, id: ClaimId, remembered_until: Option<Instant>) {
        self.0.remove(&id);
        if let Some(expires_at) = remembered_until.filter(|_| self.0.len() < CLAIMS_MAX) {
            self.0.insert(id, Entry { keys: None, expires_at, noted: Hlc::default() });
        }
    }

    /// Ends all claims of a node. If it is alive, its renewals bring them back.
    pub(super) fn end_all_of(&mut self, node: NodeNumber) {
        self.0.retain(|id, _| id.age.node() != node);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, entry| now < entry.expires_at);
    }

    /// The claims that are older than a request of this `age`, or all for a new one, each with its expiry.
    pub(super) fn older_than(&self, age: Option<Version>) -> OlderClaims {
        let older = self.0.iter().filter(|(id, _)| age.is_none_or(|age| id.age < age));
        OlderClaims(older.filter_map(|(id, entry)| Some((entry.keys.clone()?, (id.age, entry.expires_at)))).collect())
    }
}

/// A copy of some claims, oldest first, so that many keys can be looked up without the lock of the table.
pub(super) struct OlderClaims(Vec<(ClaimedKeys, (Version, Instant))>);

impl OlderClaims {
    /// The age and the expiry of the oldest claim that has one of these keys.
    pub(super) fn find(&self, keys: &mut dyn Iterator<Item = &[u8]>) -> Option<(Version, Instant)> {
        let mut oldest = self.0.len();
        while oldest > 0
            && let Some(key) = keys.next().map(KeyHash::of)
        {
            let has_key = |keys: &ClaimedKeys| keys.contains(key) || is_on(Mutation::ClaimHasOtherKeys);
            oldest = self.0[..oldest].iter().position(|(keys, _)| has_key(keys)).unwrap_or(oldest);
        }
        Some(self.0.get(oldest)?.1)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringkv_base::version::Incarnation;

    use super::*;

    fn id(time: u64, node: u16) -> ClaimId {
        ClaimId { age: Version::new(Hlc(time), NodeNumber(node), Incarnation::FIRST), serial: 0 }
    }

    fn part(key: &str) -> &'static [u8] {
        let keys = ClaimedKeys::of(&mut [key.as_bytes()].into_iter());
        keys.parts()[0].to_vec().leak()
    }

    fn waits(table: &ClaimTable, key: &str, age: Option<Version>) -> bool {
        table.older_than(age).find(&mut [key.as_bytes()].into_iter()).is_some()
    }

    #[test]
    fn a_request_waits_only_for_older_claims_of_its_keys() {
        let mut table = ClaimTable::default();
        table.note(id(5, 1), part("a"), Instant::now(), Hlc(9));
        assert!(waits(&table, "a", None) && waits(&table, "a", Some(id(6, 0).age)));
        assert!(!waits(&table, "a", Some(id(5, 1).age)) && !waits(&table, "a", Some(id(4, 2).age)));
        assert!(!waits(&table, "b", None));
    }

    #[test]
    fn a_claim_lasts_while_it_is_renewed_and_its_node_is_there() {
        let (mut table, start) = (ClaimTable::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (node, key) in [(1, "a"), (2, "b"), (3, "c")] {
            table.note(id(5, node), part(key), at(1), Hlc(9));
        }
        assert_eq!(table.note(id(5, 1), part("a"), at(2), Hlc(20)), Hlc(9));
        table.note(id(5, 2), part("b"), at(2), Hlc(20));
        table.expire(at(1));
        table.end_all_of(NodeNumber(2));
        assert_eq!(["a", "b", "c"].map(|key| waits(&table, key, None)), [true, false, false]);
    }

    #[test]
    fn a_late_copy_does_not_bring_back_a_claim_that_has_ended() {
        let (mut table, later) = (ClaimTable::default(), Instant::now() + Duration::from_secs(1));
        table.end(id(5, 1), Some(later));
        table.note(id(5, 1), part("a"), later, Hlc(9));
        assert!(!waits(&table, "a", None));
        table.expire(later);
        assert!(table.is_empty());
    }

    #[test]
    fn the_next_claim_of_a_request_is_not_taken_for_a_late_copy() {
        let (mut table, later) = (ClaimTable::default(), Instant::now() + Duration::from_secs(1));
        table.end(id(5, 1), Some(later));
        table.note(ClaimId { serial: 1, ..id(5, 1) }, part("a"), later, Hlc(9));
        assert!(waits(&table, "a", None));
    }

    #[test]
    fn claims_beyond_the_limit_are_ignored() {
        let mut table = ClaimTable::default();
        for time in 0..CLAIMS_MAX as u64 {
            table.note(id(time, 1), part("a"), Instant::now(), Hlc(0));
        }
        table.note(id(0, 2), part("b"), Instant::now(), Hlc(0));
        assert!(!waits(&table, "b", None));
    }
}
