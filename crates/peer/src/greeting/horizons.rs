//! Up to which times tombstones were dropped without the nodes that were absent.

use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::Hlc;

use crate::messages::wire::parse_number;

/// For each node that was ever excluded, the time up to which it has to discard its records once. Horizons only rise. On
/// the wire they are `node:time[,node:time ..]`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Horizons(VecMap<NodeNumber, Hlc>);

impl Horizons {
    /// Whether no node was ever excluded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each node that was ever excluded, with its horizon.
    pub fn iter(&self) -> impl Iterator<Item = (NodeNumber, Hlc)> {
        self.0.iter().map(|(&node, &horizon)| (node, horizon))
    }

    /// The time up to which `node` has to discard its records; `None` if it was never excluded.
    #[must_use]
    pub fn of(&self, node: NodeNumber) -> Option<Hlc> {
        self.0.get(&node).copied()
    }

    /// The highest horizon, or 0.
    #[must_use]
    pub fn highest(&self) -> Hlc {
        self.0.values().copied().max().unwrap_or_default()
    }

    /// Those that are higher than in `other`.
    #[must_use]
    pub fn above(&self, other: &Self) -> Self {
        self.iter().filter(|&(node, horizon)| Some(horizon) > other.of(node)).collect()
    }

    /// Takes over the horizons of `other` that are new or higher.
    pub fn merge(&mut self, other: &Self) {
        self.0.extend(other.above(self).0);
    }

    pub(super) fn to_text(&self) -> String {
        self.iter().map(|(node, horizon)| format!("{}:{}", node.0, horizon.0)).collect::<Vec<_>>().join(",")
    }

    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let parse_one = |text: &str| {
            let (node, horizon) = text.split_once(':')?;
            let node = node.parse().ok().filter(|&number| number < NodeNumber::LIMIT)?;
            Some((NodeNumber(node), Hlc(parse_number(horizon.as_bytes())?)))
        };
        std::str::from_utf8(text).ok()?.split(',').map(parse_one).collect()
    }
}

impl FromIterator<(NodeNumber, Hlc)> for Horizons {
    fn from_iter<I: IntoIterator<Item = (NodeNumber, Hlc)>>(horizons: I) -> Self {
        Self(horizons.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_keeps_the_higher_horizon_of_each_node() {
        let mut horizons = Horizons::parse(b"0:5,2:7").unwrap();
        horizons.merge(&Horizons::parse(b"0:4,1:1,2:8").unwrap());
        assert_eq!(horizons.to_text(), "0:5,1:1,2:8");
    }

    #[test]
    fn malformed_horizons_are_refused() {
        for text in ["", "1", "1:", "1:2,", "x:2", "1:-2", "32768:1"] {
            assert_eq!(Horizons::parse(text.as_bytes()), None, "{text}");
        }
    }
}
