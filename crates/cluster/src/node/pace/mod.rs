//! Finds the nodes that answer, but often late, so that the others can stop waiting for them.
//!
//! If each node judged its peers, they would differ in every doubtful case, and a key would have two proposers. A peer could
//! not tell the cause either. So each node judges only itself, and the others take over what it says. A node that cannot
//! even say that is suspect or down (`peer/transport/health.rs`).
//!
//! `probe` measures the delays and exchanges the reports, `detector` decides, and the result is in
//! [`Replica::slow_nodes`].

mod detector;
pub mod probe;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::vec_map::VecMap;
use ringkv_peer::{PaceReport, PeerReply, SlowCause};
use tokio::time::Instant;

use crate::replica::Replica;

pub use detector::Slowness;
use detector::{Baseline, Detector, FREQUENT_SAMPLES, Sample};

/// A report holds for so much longer than `request_timeout`. Its sender may have left.
const REPORT_VALIDITY: Duration = Duration::from_secs(10);
/// A delay of this fraction of `request_timeout` is *severe*: clients are better off at another node.
const SEVERE_DIVISOR: u32 = 2;

/// The delays of this node, and the reports of its peers.
pub struct Pace {
    replica: Arc<Replica>,
    detector: Mutex<Detector>,
    /// The latest report of each peer, and when it came.
    reports: Mutex<VecMap<NodeNumber, (PaceReport, Instant)>>,
    /// The latest round trips to each peer that answers, the newest first.
    round_trips: Mutex<VecMap<NodeNumber, VecDeque<Duration>>>,
    /// The processor time that the serving threads have used. It stays zero in a simulation.
    cpu_time: Mutex<Duration>,
}

impl Pace {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self {
            replica,
            detector: Mutex::default(),
            reports: Mutex::default(),
            round_trips: Mutex::default(),
            cpu_time: Mutex::default(),
        }
    }

    /// RPACE.
    pub fn serve(&self, from: NodeNumber, report: PaceReport) -> PeerReply {
        self.reports.lock().insert(from, (report, Instant::now()));
        self.set_cause(from, report.cause);
        let peak_millis = self.detector.lock().peak_delay().and_then(|delay| delay.as_millis().try_into().ok());
        peak_millis.map_or(PeerReply::Missing, PeerReply::Integer)
    }

    /// Records the processor time that the serving threads have used since they started.
    pub fn set_cpu_time(&self, total: Duration) {
        *self.cpu_time.lock() = total;
    }

    /// The delay that this node often has by one cause, whether it is slow or not.
    pub fn frequent_delay_by(&self, cause: SlowCause) -> Duration {
        self.detector.lock().frequent_delay_by(cause)
    }

    /// No shorter delay is a trouble.
    pub fn delay_limit_min(&self) -> Duration {
        detector::limit_min(self.replica.config.request_timeout())
    }

    /// The shortest round trip to each peer during the last few seconds. Load hardly changes it.
    pub fn shortest_round_trips(&self) -> Vec<(NodeNumber, Duration)> {
        let round_trips = self.round_trips.lock();
        let known = round_trips.iter().filter(|(_, samples)| samples.len() == FREQUENT_SAMPLES);
        known.filter_map(|(&peer, samples)| Some((peer, *samples.iter().min()?))).collect()
    }

    /// Adds a round trip for each peer that has answered, and forgets the others.
    fn add_round_trips(&self, answered: impl Iterator<Item = (NodeNumber, Duration)>) {
        let mut round_trips = self.round_trips.lock();
        let mut earlier = std::mem::take(&mut *round_trips);
        for (peer, round_trip) in answered {
            let mut samples = earlier.remove(&peer).unwrap_or_default();
            samples.push_front(round_trip);
            samples.truncate(FREQUENT_SAMPLES);
            round_trips.insert(peer, samples);
        }
    }

    /// How slow this node is, if it is, and if it reaches a node that would serve its clients better.
    pub fn avoidable_slowness(&self) -> Option<Slowness> {
        let replica = &self.replica;
        let slowness = self.detector.lock().slowness()?;
        let is_better =
            |node| replica.is_linked(node) && !replica.is_peer_syncing(node) && !replica.slow_nodes.contains(node);
        replica.topology.numbers().any(is_better).then_some(slowness)
    }

    /// The same, if its delay is severe.
    pub fn severe_slowness(&self) -> Option<Slowness> {
        self.avoidable_slowness().filter(|slowness| slowness.delay >= self.severe_delay())
    }

    fn severe_delay(&self) -> Duration {
        self.replica.config.request_timeout() / SEVERE_DIVISOR
    }

    fn add_sample(&self, sample: Sample, baseline: Baseline) {
        let mut detector = self.detector.lock();
        detector.add(sample, baseline, Instant::now());
        let cause = detector.slowness().map(|slowness| slowness.cause);
        drop(detector);
        self.set_cause(self.replica.number, cause);
    }

    /// The round trip on the link that `peer` has made to this node; zero if it is unknown.
    fn round_trip_from(&self, peer: NodeNumber) -> Duration {
        self.reports.lock().get(&peer).map_or(Duration::ZERO, |(report, _)| report.round_trip)
    }

    fn forget_old_reports(&self) {
        let validity = self.replica.config.request_timeout() + REPORT_VALIDITY;
        self.reports.lock().retain(|&peer, (_, came_at)| {
            let is_valid = came_at.elapsed() < validity;
            if !is_valid {
                self.set_cause(peer, None);
            }
            is_valid
        });
    }

    fn set_cause(&self, node: NodeNumber, cause: Option<SlowCause>) {
        if !self.replica.slow_nodes.set(node, cause) {
            return;
        }
        self.replica.cluster_changed.notify_waiters();
        let node = self.replica.topology.name(node);
        if let Some(cause) = cause {
            tracing::warn!(node, cause = cause.word(), "a node is slow; the others avoid waiting for it");
        } else {
            tracing::info!(node, "a node no longer counts as slow");
        }
    }
}
