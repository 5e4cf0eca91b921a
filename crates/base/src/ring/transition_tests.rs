//! Rings of nodes that come and go: how much moves, how equal the shares stay, and where the zones are.

use std::collections::BTreeSet;

use super::*;
use crate::ring::{RingNode, SLOT_COUNT};

struct Cluster {
    layout: Layout,
    ring: HashRing,
    next_number: u16,
    /// The most that a change has moved, relative to the least possible.
    most_moved: f64,
    /// The largest share after any change, relative to the mean.
    largest_share: f64,
}

fn node(number: u16, zone: Option<usize>) -> RingNode {
    RingNode {
        number: NodeNumber(number),
        label: format!("node-{}", number + 1),
        zone: zone.map(|zone| zone.to_string()),
    }
}

impl Cluster {
    fn new(zones: &[Option<usize>], replication_factor: u16) -> Self {
        let nodes = (0..).zip(zones).map(|(number, &zone)| node(number, zone)).collect();
        let layout = Layout { nodes, virtual_nodes: 256, replication_factor, overrides: Overrides::default() };
        let next_number = zones.len().try_into().unwrap();
        Self { ring: HashRing::of(&layout), layout, next_number, most_moved: 0.0, largest_share: 0.0 }
    }

    fn loads(&self) -> Vec<f64> {
        let shares = self.ring.shares();
        let shares = self.layout.numbers().map(|node| shares[node.as_usize()]);
        shares.map(|share| f64::from(share.primary_slots + share.replica_slots)).collect()
    }

    fn mean(&self) -> f64 {
        f64::from(SLOT_COUNT) * f64::from(self.layout.replication_factor) / f64::from(self.ring.node_count())
    }

    /// Returns how many copies move.
    fn change(&mut self, change: impl FnOnce(&mut Vec<RingNode>, u16)) -> f64 {
        let before = self.layout.clone();
        change(&mut self.layout.nodes, self.next_number);
        self.next_number += 1;
        self.layout.overrides = self.layout.overrides_after(&before, &[]);
        assert!(self.layout.overrides.0.len() <= OVERRIDES_MAX);
        let before = std::mem::replace(&mut self.ring, HashRing::of(&self.layout));
        self.largest_share = self.loads().iter().map(|load| load / self.mean()).fold(self.largest_share, f64::max);
        let new = |slot| missing(self.ring.preference_list(slot).as_slice(), before.preference_list(slot).as_slice());
        Slot::all().flat_map(new).map(|_| 1.0).sum()
    }

    fn join(&mut self, zone: Option<usize>) {
        let moved = self.change(|nodes, number| nodes.push(node(number, zone)));
        self.most_moved = self.most_moved.max(moved / self.mean());
    }

    fn leave(&mut self, place: usize) {
        let kept = self.loads()[place];
        self.most_moved = self.most_moved.max(self.change(|nodes, _| drop(nodes.remove(place))) / kept);
    }

    fn replace(&mut self, place: usize) {
        let kept = self.loads()[place];
        let moved = self.change(|nodes, number| {
            let old = nodes.remove(place);
            nodes.push(RingNode { number: NodeNumber(number), ..old });
        });
        assert_eq!([moved, self.loads().pop().unwrap()].map(f64::to_bits), [kept.to_bits(); 2]);
    }

    fn assert_spread(&self) {
        let zone = |number: &NodeNumber| &self.layout.nodes.iter().find(|node| node.number == *number).unwrap().zone;
        let count = |nodes: &[NodeNumber]| nodes.iter().map(zone).collect::<BTreeSet<_>>().len();
        let expected = count(&self.layout.numbers().collect::<Vec<_>>()).min(self.ring.replicas());
        for (_, _, list) in self.ring.ranges() {
            assert_eq!((count(&list), list.iter().collect::<BTreeSet<_>>().len()), (expected, list.len()));
        }
    }
}

/// Goes from the first of `sizes` through the others, with some steps in the other direction.
fn come_and_go(seed: u64, sizes: &[usize]) {
    for (replicas, share_max) in [(3, 1.06), (1, 1.11)] {
        let (mut cluster, mut rng) = (Cluster::new(&vec![None; sizes[0]], replicas), fastrand::Rng::with_seed(seed));
        for &size in sizes {
            while cluster.layout.nodes.len() != size {
                let nodes = cluster.layout.nodes.len();
                match nodes == 3 || nodes < 100 && (nodes < size) == (rng.u8(..5) > 0) {
                    true => cluster.join(None),
                    false => cluster.leave(rng.usize(..nodes)),
                }
            }
            cluster.replace(rng.usize(..size));
        }
        let Cluster { most_moved, largest_share, .. } = cluster;
        let figures = format!("seed {seed}, N = {replicas}: moved {most_moved:.3}, largest share {largest_share:.3}");
        assert!(most_moved <= 1.055 && largest_share <= share_max, "{figures}");
        std::io::Write::write_all(&mut std::io::stdout(), format!("{figures}\n").as_bytes()).unwrap();
    }
}

#[test]
fn little_moves_and_shares_stay_equal() {
    come_and_go(0, &[3, 8, 3]);
    come_and_go(0, &[96, 100, 97]);
}

#[test]
#[ignore = "takes a minute: scripts/life.sh --simulated"]
fn little_moves_and_shares_stay_equal_from_three_to_a_hundred_nodes() {
    (0..3).for_each(|seed| come_and_go(seed, &[3, 100, 3]));
}

#[test]
fn replicas_lie_in_all_zones_and_the_nodes_of_a_zone_share_equally() {
    for (sizes, replicas) in [
        (&[2, 2, 2][..], 3),
        (&[5, 1], 3),
        (&[3, 3], 3),
        (&[4, 1, 1, 1], 3),
        (&[4; 5], 3),
        (&[3, 2, 1], 5),
        (&[2, 1, 1], 2),
    ] {
        let zones: Vec<_> = sizes.iter().enumerate().flat_map(|(zone, &size)| vec![Some(zone); size]).collect();
        let cluster = Cluster::new(&zones, replicas);
        cluster.assert_spread();
        let means = Zones::new(&cluster.layout).mean_shares(replicas.into());
        for (load, zone) in cluster.loads().into_iter().zip(zones) {
            let ratio = load / f64::from(u16::try_from(means[zone.unwrap()]).unwrap());
            assert!(ratio <= 1.06, "{sizes:?}: {ratio}");
        }
    }
}

#[test]
fn replicas_stay_in_all_zones_while_nodes_and_zones_come_and_go() {
    let (mut cluster, mut rng) = (Cluster::new(&[None; 4], 3), fastrand::Rng::with_seed(1));
    cluster.change(|nodes, _| nodes.iter_mut().for_each(|node| node.zone = Some((node.number.0 % 2).to_string())));
    for _ in 0..20 {
        cluster.assert_spread();
        match (cluster.layout.nodes.len(), rng.u8(..5)) {
            (nodes, 0) => cluster.replace(rng.usize(..nodes)),
            (nodes @ 4.., 1 | 2) => cluster.leave(rng.usize(..nodes)),
            _ => cluster.join(Some(rng.usize(..4))),
        }
    }
}

#[test]
fn invalid_overrides_have_no_effect() {
    let Cluster { mut layout, ring, .. } = Cluster::new(&[None; 4], 3);
    let twice = ring.preference_list(Slot::FIRST)[1];
    layout.overrides = Overrides(vec![(0, twice), (0, NodeNumber(9)), (usize::MAX, twice), (usize::MAX, twice)]);
    assert!(HashRing::of(&layout).ranges().eq(ring.ranges()));
}
