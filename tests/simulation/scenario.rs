//! The random scenario of a seed: a theme, and one choice of everything that the theme allows.

use ringkv::config::ClusterConfig;

use crate::fault_injector::FaultAction;
use crate::support::rng::SeededRng;
use crate::theme::{QuorumSizes, SKEW_MS_MAX, SpecialNode, Theme, themes};

/// Just enough for two clocks that are off by the maximum in opposite directions.
const DRIFT_MS_MAX: u64 = 2 * SKEW_MS_MAX + 1_000;

pub(crate) struct Scenario {
    pub(crate) theme: &'static Theme,
    pub(crate) nodes: u16,
    pub(crate) quorum: QuorumSizes,
    pub(crate) skew_ms_max: u64,
    pub(crate) skews_ms: Vec<i64>,
    pub(crate) keys: u64,
    pub(crate) clients: u64,
    pub(crate) requests: u64,
    pub(crate) fault_interval_ms: u64,
    /// Each is equally likely.
    pub(crate) faults: Vec<FaultAction>,
    /// The node that differs, if there is one.
    pub(crate) special_node: Option<usize>,
    /// How many percent of the requests go to it in any case.
    pub(crate) special_node_percent: u64,
}

impl Scenario {
    pub(crate) fn draw(rng: &mut SeededRng) -> Self {
        let shares = || themes().flat_map(|theme| std::iter::repeat_n(theme, theme.weight));
        let theme = shares().nth(rng.index(shares().count())).expect("an index below the count");
        let (nodes, quorum) = rng.pick(theme.clusters);
        let skew_ms_max = rng.pick(theme.skews_ms);
        let mut skews_ms: Vec<i64> = (0..nodes).map(|_| skew_ms(rng, skew_ms_max)).collect();
        let drawn = rng.index(skews_ms.len());
        let (has_special_node, far) = (theme.special_node != SpecialNode::None, signed(skew_ms_max - 1));
        match theme.special_node {
            SpecialNode::None | SpecialNode::Busy | SpecialNode::Refusing => {}
            SpecialNode::ClockBehind => skews_ms[drawn] = -far,
            SpecialNode::ClockAhead => skews_ms[drawn] = far,
        }
        let mut events = Vec::new();
        for (percent, kind) in theme.fault_groups {
            if rng.happens(*percent) {
                events.extend_from_slice(kind);
            }
        }
        Self {
            theme,
            nodes,
            quorum,
            skew_ms_max,
            skews_ms,
            keys: rng.within(theme.keys.clone()),
            clients: rng.within(theme.clients.clone()),
            requests: rng.within(theme.requests.clone()),
            fault_interval_ms: rng.pick(theme.fault_intervals_ms),
            faults: events,
            special_node: has_special_node.then_some(drawn),
            special_node_percent: match theme.special_node {
                SpecialNode::None | SpecialNode::Refusing => 0,
                SpecialNode::Busy | SpecialNode::ClockAhead => 40,
                SpecialNode::ClockBehind => 65,
            },
        }
    }

    /// Adapts the configuration to the theme.
    pub(crate) fn configure(&self, config: &mut ClusterConfig) {
        config.max_clock_drift_ms = DRIFT_MS_MAX;
        if self.theme.is_healthy() || self.theme.has_single_failures() || self.theme.has_faulty_links() {
            config.request_timeout_ms = ClusterConfig::single_node().request_timeout_ms;
        }
        if self.theme.collects_tombstones {
            config.max_clock_drift_ms = 400;
            config.hint_ttl_ms = 300;
            config.request_timeout_ms = 100;
        }
    }

    /// The node that refuses the plain writes of the others, if there is one. It does not restart.
    pub(crate) fn refusing(&self) -> Option<usize> {
        self.special_node.filter(|_| self.theme.special_node == SpecialNode::Refusing)
    }

    pub(crate) fn describe(&self) -> String {
        let Self { theme, nodes, quorum, skews_ms, .. } = self;
        format!("{}: {nodes} nodes, N/W/R {quorum:?}, clocks off by {skews_ms:?} ms", theme.name)
    }
}

/// A random skew below `max`, in either direction.
pub(crate) fn skew_ms(rng: &mut SeededRng, max: u64) -> i64 {
    let off = signed(rng.within(0..max));
    if rng.happens(50) { off } else { -off }
}

fn signed(millis: u64) -> i64 {
    i64::try_from(millis).expect("minutes")
}
