//! The configuration of a test cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkv::command::Commands;
use ringkv::config::{AppendFsync, ClusterConfig, DiskConfig, SaveRules, ServerConfig};
use ringkv::coordinator::Executor;
use ringkv::peer::InMemoryNetwork;
use ringkv::replica::FastPaths;
use ringkv::task::run_threads_in_lockstep;
use ringkv::time::SimulatedClock;
use tokio::time::Instant;

use super::disks::{PART_BYTES, TestDisk, disk_config};
use super::members::{SPARE_MACHINES, config_of};
use super::{TestCluster, epoch};

#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) config: ClusterConfig,
    pub(crate) seed: u64,
    /// Bytes of hints that each node keeps for each peer.
    pub(crate) hint_bytes_max: usize,
    pub(crate) tombstone_bytes_max: usize,
    pub(crate) maxmemory: u64,
    pub(crate) cold_bytes_max: u64,
    /// The settings of a node that have no field here.
    pub(crate) other_settings: ServerConfig,
    /// The least allowance of working memory, unless it is that of a real node.
    pub(crate) allowance_bytes_min: Option<usize>,
    /// From which size on a part of a snapshot ends.
    pub(crate) snapshot_part_bytes: u64,
    /// How far each node's clock is off, in milliseconds.
    pub(crate) skews_ms: Vec<i64>,
    /// Whether nodes keep a clock that is off by less than `max_clock_drift_ms`. Real nodes correct it, which would hide
    /// a write whose order depends on the clocks.
    pub(crate) keeps_skews: bool,
    /// Nodes that act as the release before this one.
    pub(crate) old_release: BTreeSet<usize>,
    pub(crate) fast_paths: FastPaths,
    pub(crate) executor: fn(Commands) -> Arc<dyn Executor>,
    /// How often replicas are compared, if at all.
    pub(crate) anti_entropy: Option<Duration>,
    /// A node that refuses the plain writes of its peers.
    pub(crate) refusing: Option<usize>,
    /// When the nodes sync their logs; `None` if they have no disks.
    pub(crate) disks: Option<AppendFsync>,
    /// If the nodes with disks have no logs: when they write snapshots.
    pub(crate) without_log: Option<SaveRules>,
    /// Above how many keys the transactions of each node are large; the list is repeated. 0 is as in a real cluster.
    pub(crate) part_keys: &'static [usize],
    /// From which size on a replica that is behind fetches a value by itself.
    pub(crate) large_value_bytes: usize,
}

impl Setup {
    /// `nodes` nodes with N, W and R, clocks that agree, and a request timeout of 200 ms.
    pub(crate) fn new(nodes: u16, (n, w, r): (u16, u16, u16)) -> Self {
        let config = ClusterConfig {
            replication_factor: n,
            write_quorum: w,
            read_quorum: Some(r),
            virtual_nodes: 16,
            request_timeout_ms: 200,
            read_repair_chance: 0.0,
            nodes: (0..nodes.into()).map(config_of).collect(),
            ..ClusterConfig::single_node()
        };
        let anti_entropy = Some(Duration::from_secs(1));
        let skews_ms = vec![0; usize::from(nodes)];
        Self {
            config,
            seed: 1,
            hint_bytes_max: 1 << 20,
            tombstone_bytes_max: ServerConfig::default().tombstone_bytes_max,
            maxmemory: 0,
            cold_bytes_max: 0,
            other_settings: ServerConfig::default(),
            allowance_bytes_min: None,
            snapshot_part_bytes: PART_BYTES,
            skews_ms,
            keeps_skews: true,
            old_release: BTreeSet::new(),
            fast_paths: FastPaths::ALL,
            executor: |commands| Arc::new(commands),
            anti_entropy,
            refusing: None,
            disks: None,
            without_log: None,
            part_keys: &[0],
            large_value_bytes: ringkv::codec::LARGE_BULK_BYTES,
        }
    }

    pub(crate) fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    pub(crate) fn hint_bytes_max(mut self, bytes: usize) -> Self {
        self.hint_bytes_max = bytes;
        self
    }

    /// Switches anti-entropy off, which would repair what a test is about.
    pub(crate) fn without_anti_entropy(mut self) -> Self {
        self.anti_entropy = None;
        self
    }

    /// All updates take two rounds at their preferred proposers, as those do that fall back.
    pub(crate) fn with_two_rounds(mut self) -> Self {
        self.fast_paths.one_round_updates = false;
        self
    }

    /// The rounds of a key overlap however quickly the acks come.
    pub(crate) fn with_overlap(mut self) -> Self {
        self.fast_paths.overlap_after = Duration::ZERO;
        self
    }

    /// Tombstones go only by digests.
    pub(crate) fn without_early_drop(mut self) -> Self {
        self.fast_paths.early_tombstone_drop = false;
        self
    }

    pub(crate) fn skews_ms(mut self, skews_ms: &[i64]) -> Self {
        self.skews_ms = skews_ms.to_vec();
        self
    }

    /// The nodes at a broken link go on proposing, as they do until that is noticed, or if no replica is linked better.
    pub(crate) fn ignoring_broken_links(mut self) -> Self {
        self.fast_paths.avoids_broken_links = false;
        self
    }

    /// These nodes act as the release before this one.
    pub(crate) fn old_release(mut self, nodes: &[usize]) -> Self {
        self.old_release = nodes.iter().copied().collect();
        self
    }

    pub(crate) fn with(mut self, change: impl FnOnce(&mut ClusterConfig)) -> Self {
        change(&mut self.config);
        self
    }

    /// The cluster with no node started.
    pub(crate) fn build(mut self) -> Arc<TestCluster> {
        run_threads_in_lockstep();
        fastrand::seed(self.seed);
        // Refused writes are to end as reverted, and not to be finished as updates.
        self.fast_paths.ledger_decisions &= self.refusing.is_none();
        self.skews_ms.extend([0; SPARE_MACHINES]);
        let nodes = self.skews_ms.iter().map(|_| None).collect();
        let origin = Instant::now();
        Arc::new(TestCluster {
            network: InMemoryNetwork::new(self.seed),
            saved_states: Mutex::default(),
            stopping: Mutex::default(),
            quorum_errors: Arc::default(),
            disks: self.skews_ms.iter().map(|_| TestDisk::new(self.disks.is_some())).collect(),
            disk_config: DiskConfig {
                appendonly: self.without_log.is_none(),
                save: Some(self.without_log.unwrap_or_default()),
                ..disk_config(self.disks.unwrap_or_default())
            },
            config: self.config,
            settings: ServerConfig {
                hint_bytes_max: self.hint_bytes_max,
                tombstone_bytes_max: self.tombstone_bytes_max,
                maxmemory: self.maxmemory,
                cold_bytes_max: self.cold_bytes_max,
                anti_entropy_interval_ms: self.anti_entropy.unwrap_or_default().as_millis().try_into().unwrap(),
                ..self.other_settings
            },
            origin,
            clocks: self.skews_ms.iter().map(|&skew_ms| SimulatedClock::new(epoch(skew_ms), origin)).collect(),
            old_release: Mutex::new(self.old_release),
            fast_paths: self.fast_paths,
            executor: self.executor,
            refusing: Mutex::new(self.refusing),
            part_keys: self.part_keys,
            allowance_bytes_min: self.allowance_bytes_min,
            keeps_skews: self.keeps_skews,
            snapshot_part_bytes: self.snapshot_part_bytes,
            large_value_bytes: self.large_value_bytes,
            nodes: Mutex::new(nodes),
        })
    }

    /// The cluster with all nodes linked and in sync.
    pub(crate) async fn start(self) -> Arc<TestCluster> {
        let cluster = self.build();
        cluster.indices().for_each(|node| cluster.start(node));
        cluster.until_in_sync().await;
        cluster
    }
}
