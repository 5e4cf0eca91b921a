//! The plain rules for which peers may exchange data with this node, once tombstones are dropped without some of them.
//!
//! `node/repair/exclusion/mod.rs` explains the terms.

use std::time::Duration;

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Hlc;
use ringkv_peer::Horizons;
use tokio::time::Instant;

/// The horizons that a node knows, and the peers that it refuses.
#[derive(Debug, Default)]
pub(in crate::node) struct Exclusions {
    /// The horizons that this node has acted on.
    applied: Horizons,
    /// The highest ones that peers have told.
    told: Horizons,
    /// The peers that are refused until a handshake shows the same horizons.
    barred: VecMap<NodeNumber, Option<Absence>>,
    /// When each peer last took part in a handshake.
    met_at: VecMap<NodeNumber, Instant>,
}

/// A time without any contact to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) struct Absence {
    /// This node's clock at its beginning, which is above all horizons of that time.
    pub(in crate::node) since: Hlc,
    pub(in crate::node) stage: AbsenceStage,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::node) enum AbsenceStage {
    /// This node may lack writes that the peer has acknowledged.
    Begun,
    /// It has fetched them from the other replicas.
    Covered,
    /// The peer's horizon has risen.
    Excluded,
}

impl Exclusions {
    pub(in crate::node) fn applied(&self) -> &Horizons {
        &self.applied
    }

    /// The horizons that this node has been told and has yet to act on.
    pub(in crate::node) fn due(&self) -> Horizons {
        self.told.above(&self.applied)
    }

    pub(in crate::node) fn note_applied(&mut self, horizons: &Horizons) {
        self.applied.merge(horizons);
    }

    /// Notes a handshake, and returns whether data may pass.
    pub(in crate::node) fn meet(&mut self, peer: NodeNumber, theirs: &Horizons, now: Instant) -> bool {
        self.told.merge(theirs);
        self.met_at.insert(peer, now);
        let agrees = self.due().is_empty() && *theirs == self.applied;
        if agrees {
            self.barred.remove(&peer);
        } else {
            self.barred.insert(peer, None);
        }
        agrees
    }

    /// Refuses `peer` until its next handshake.
    pub(in crate::node) fn bar(&mut self, peer: NodeNumber) {
        self.barred.get_or_insert_default(peer);
    }

    pub(super) fn is_barred(&self, peer: NodeNumber) -> bool {
        self.barred.contains_key(&peer)
    }

    pub(super) fn bars_any(&self) -> bool {
        !self.barred.is_empty()
    }

    /// Begins the absence of a peer whose link is down, unless it has one. There is none within `patience` of a
    /// handshake: the link may be about to come up.
    pub(in crate::node) fn begin_absence(&mut self, peer: NodeNumber, since: Hlc, patience: Duration, now: Instant) {
        if self.met_at.get(&peer).is_none_or(|&met_at| now >= met_at + patience) {
            self.barred.get_or_insert_default(peer).get_or_insert(Absence { since, stage: AbsenceStage::Begun });
        }
    }

    pub(in crate::node) fn absence(&self, peer: NodeNumber) -> Option<Absence> {
        *self.barred.get(&peer)?
    }

    pub(in crate::node) fn is_excluded(&self, peer: NodeNumber) -> bool {
        self.absence(peer).is_some_and(|absence| absence.stage == AbsenceStage::Excluded)
    }

    /// Moves the absence of `peer` on to `stage`, if it had begun by `time`.
    pub(in crate::node) fn advance(&mut self, peer: NodeNumber, time: Hlc, stage: AbsenceStage) {
        if let Some(Some(absence)) = self.barred.get_mut(&peer)
            && absence.since <= time
        {
            absence.stage = stage.max(absence.stage);
        }
    }

    /// When the last absence of `peers` began; `None` unless all of them are covered.
    pub(in crate::node) fn covered_since(&self, peers: &[NodeNumber]) -> Option<Hlc> {
        peers.iter().try_fold(Hlc::default(), |latest, &peer| {
            let absence = self.absence(peer)?;
            (absence.stage >= AbsenceStage::Covered).then_some(latest.max(absence.since))
        })
    }

    /// Raises the horizons of `peers`, if they have been absent since then or longer. Returns whether it has.
    pub(in crate::node) fn exclude(&mut self, peers: &[NodeNumber], horizon: Hlc) -> bool {
        if self.covered_since(peers).is_none_or(|since| since > horizon) {
            return false;
        }
        for &peer in peers {
            self.advance(peer, horizon, AbsenceStage::Excluded);
        }
        self.applied.merge(&peers.iter().map(|&peer| (peer, horizon)).collect());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeNumber = NodeNumber(2);
    const PATIENCE: Duration = Duration::from_secs(1);

    fn cover(exclusions: &mut Exclusions, since: u64, now: Instant) {
        exclusions.begin_absence(PEER, Hlc(since), PATIENCE, now);
        exclusions.advance(PEER, Hlc(since), AbsenceStage::Covered);
    }

    #[test]
    fn an_excluded_peer_is_refused_until_it_has_acted_on_its_horizon() {
        let now = Instant::now();
        let [mut present, mut absent] = [(); 2].map(|()| Exclusions::default());
        cover(&mut present, 5, now);
        assert!(present.exclude(&[PEER], Hlc(9)));
        assert!(!present.meet(PEER, absent.applied(), now) && present.is_barred(PEER));
        assert!(!absent.meet(NodeNumber(0), present.applied(), now));
        assert!(!absent.meet(NodeNumber(1), &Horizons::default(), now), "it knows better by now");
        absent.note_applied(&absent.due());
        assert!(present.meet(PEER, absent.applied(), now) && !present.bars_any());
    }

    #[test]
    fn a_handshake_ends_an_absence_and_a_later_absence_does_not_count_for_it() {
        let now = Instant::now();
        let mut exclusions = Exclusions::default();
        cover(&mut exclusions, 5, now);
        assert!(exclusions.meet(PEER, &Horizons::default(), now));
        cover(&mut exclusions, 6, now);
        assert!(!exclusions.exclude(&[PEER], Hlc(9)));
        cover(&mut exclusions, 10, now + PATIENCE);
        assert!(!exclusions.exclude(&[PEER], Hlc(9)));
        assert!(exclusions.exclude(&[PEER], Hlc(10)));
    }
}
