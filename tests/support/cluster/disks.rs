//! The simulated disks of a test cluster, and the tasks that stand for their threads.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkv::config::{AppendFsync, DiskConfig, SaveRules};
use ringkv::disk::{SimulatedDirectory, Writer};
use ringkv::server::NodeDirectory;
use ringkv::topology::{ClusterState, TopologyFile};
use tokio::time::Instant;

use super::{ClusterNode, Setup, TestCluster};

/// How long a step of a disk takes: so long that power cuts often meet unsynced writes and unfinished snapshots.
const STEP: Duration = Duration::from_millis(25);
/// How often the log's own thread appends meanwhile.
const WRITES_PER_STEP: u32 = 5;
/// Parts of snapshots have a few keys.
pub(super) const PART_BYTES: u64 = 100;

/// The disk of one machine.
#[derive(Default)]
pub(super) struct TestDisk {
    /// `None` if the node runs without one from its next start on.
    directory: Mutex<Option<SimulatedDirectory>>,
    writer: Mutex<Option<Writer>>,
    /// Whether no system call returns.
    hangs: AtomicBool,
    /// Whether no sync returns, while the log's own thread still appends.
    sync_hangs: AtomicBool,
}

impl TestDisk {
    pub(super) fn new(has_directory: bool) -> Arc<Self> {
        Arc::new(Self { directory: Mutex::new(has_directory.then(SimulatedDirectory::default)), ..Self::default() })
    }

    /// The directory for a process that starts.
    pub(super) fn open(&self, config: &DiskConfig) -> Option<NodeDirectory> {
        let directory = self.directory.lock().unwrap().clone()?;
        let config = config.clone();
        Some(NodeDirectory { data: Box::new(directory.clone()), small_files: Arc::new(directory), config })
    }

    /// Drives the writer of a process, if it has one.
    pub(super) fn start(self: &Arc<Self>, node: &ClusterNode, mut writer: Option<Writer>, part_bytes: u64) {
        if let Some(writer) = &mut writer {
            writer.set_part_bytes(part_bytes);
            tokio::spawn(Arc::clone(self).run(node.clone()));
        }
        *self.writer.lock().unwrap() = writer;
    }

    async fn run(self: Arc<Self>, node: ClusterNode) {
        while !node.died.is_cancelled() {
            if !self.hangs.load(Ordering::Relaxed) && !self.sync_hangs.load(Ordering::Relaxed) {
                node.local().write_to_disk(self.writer.lock().unwrap().as_mut().unwrap());
            }
            for _ in 0..WRITES_PER_STEP {
                tokio::time::sleep(STEP / WRITES_PER_STEP).await;
                if !self.hangs.load(Ordering::Relaxed) && !node.died.is_cancelled() {
                    node.local().persistence.disk().unwrap().write_log();
                }
            }
        }
    }
}

/// The settings of a node with a log.
pub(crate) fn disk_config(appendfsync: AppendFsync) -> DiskConfig {
    DiskConfig { dir: PathBuf::new(), appendonly: true, appendfsync, save: Some(SaveRules(Vec::new())) }
}

/// Copies of the disks of all machines at one moment.
pub(crate) struct DiskImages {
    directories: Vec<SimulatedDirectory>,
    elapsed_ms: u64,
    /// A disk that has stored all that was written, synced or not.
    pub(crate) complete_disk: Option<usize>,
}

impl DiskImages {
    pub(crate) fn has_same_files(&self, other: &Self) -> bool {
        let changes = SimulatedDirectory::changes;
        self.directories.iter().map(changes).eq(other.directories.iter().map(changes))
    }

    /// The moment, and the epoch on each disk.
    pub(crate) fn describe(&self) -> String {
        let used = self.directories.iter().filter(|directory| directory.changes() > 0);
        let epochs: Vec<_> = used.map(|directory| saved_state(directory).map_or(0, |state| state.epoch)).collect();
        format!("after {} ms, in the epochs {epochs:?}", self.elapsed_ms)
    }

    /// A cluster with no node started, whose machines have lost their power with these disks.
    pub(crate) fn after_power_cut(self, mut setup: Setup, seed: u64) -> Arc<TestCluster> {
        setup.seed = seed;
        let cluster = setup.build();
        for (node, directory) in self.directories.into_iter().enumerate() {
            if self.complete_disk != Some(node) {
                directory.cut_power(seed.wrapping_add(node as u64));
            }
            directory.fail_after(None);
            cluster.saved_states.lock().unwrap().extend(saved_state(&directory).map(|state| (node, state)));
            cluster.set_directory(node, Some(directory));
            cluster.set_skew_ms(node, i64::try_from(self.elapsed_ms).unwrap() + 1);
        }
        cluster
    }
}

fn saved_state(directory: &SimulatedDirectory) -> Option<Arc<ClusterState>> {
    if is_of_former_member(directory) {
        return None;
    }
    Some(Arc::new(TopologyFile::load(directory).unwrap()?.state))
}

/// No node starts with such a directory.
fn is_of_former_member(directory: &SimulatedDirectory) -> bool {
    TopologyFile::load(directory).is_err_and(|error| error.contains("has left its cluster"))
}

impl ClusterNode {
    /// Does `work` of the coordinator, and waits for the disk. `None` if the process or its disk fails first.
    pub(super) async fn serve<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let began = Instant::now();
        let served = async {
            let reply = work.await;
            match self.local().persistence.hold_replies(began) {
                Some(hold) => hold.await.then_some(reply),
                None => Some(reply),
            }
        };
        tokio::select! {
            biased;
            () = self.died.cancelled() => None,
            reply = served => reply,
        }
    }
}

impl TestCluster {
    pub(crate) fn directory(&self, node: usize) -> SimulatedDirectory {
        self.disks[node].directory.lock().unwrap().clone().expect("the node has a disk")
    }

    /// Starts all members from their disks.
    pub(crate) fn start_all(&self) {
        self.indices().filter(|&node| !is_of_former_member(&self.directory(node))).for_each(|node| self.start(node));
    }

    pub(crate) fn disk_images(&self) -> DiskImages {
        let directories = (0..self.disks.len()).map(|node| self.directory(node).copy()).collect();
        DiskImages { directories, elapsed_ms: self.elapsed_ms(), complete_disk: None }
    }

    /// Gives `node` another directory, or none, from its next start on.
    pub(crate) fn set_directory(&self, node: usize, directory: Option<SimulatedDirectory>) {
        *self.disks[node].directory.lock().unwrap() = directory;
    }

    /// Ends the process of `node`, and gives it another directory, or none. The epoch that it had saved is gone, too.
    pub(crate) fn replace_directory(&self, node: usize, directory: Option<SimulatedDirectory>) {
        self.crash(node);
        self.set_directory(node, directory);
        self.saved_states.lock().unwrap().remove(&node);
    }

    pub(crate) fn set_disk_hangs(&self, node: usize, hangs: bool) {
        self.disks[node].hangs.store(hangs, Ordering::Relaxed);
    }

    pub(crate) fn set_sync_hangs(&self, node: usize, hangs: bool) {
        self.disks[node].sync_hangs.store(hangs, Ordering::Relaxed);
    }

    /// Ends the process of `node`, and loses some of what it has not synced.
    pub(crate) fn cut_power(&self, node: usize, seed: u64) {
        self.crash(node);
        self.directory(node).cut_power(seed);
    }

    /// Ends the process of `node`, if it runs, with all its data on disk.
    pub(crate) fn stop(&self, node: usize) {
        let Some(stopped) = self.find(node) else { return };
        self.crash(node);
        if let Some(writer) = self.disks[node].writer.lock().unwrap().take() {
            stopped.local().close_disk(writer).unwrap();
        }
    }

    /// Ends all faults of disks, and waits until the running nodes count for writes, and know that of each other.
    pub(crate) async fn repair_disks(&self) {
        for node in self.indices() {
            self.set_disk_hangs(node, false);
            self.directory(node).fail_after(None);
        }
        let is_well = |node| !self.node(node).local().persistence.is_any_disk_unwell();
        self.wait_until("all disks are well", |cluster| cluster.running().into_iter().all(is_well)).await;
    }
}
