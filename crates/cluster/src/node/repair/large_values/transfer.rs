//! One transfer of a large value: the deltas that this node lacks, or else a snapshot and then the deltas since.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::task;
use ringkv_base::version::Version;
use ringkv_peer::{BacklogRequest, NodeCommunicator, RecordAccess, ValueChanges};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::download::{Download, TransferError, receive, send};
use crate::replica::{Derivation, LargeRecord, Replica};

/// How often in each `request_timeout` the other nodes are told that this one is behind.
const ANNOUNCEMENTS_PER_TIMEOUT: u32 = 4;
/// How many pages of deltas a transfer takes from one replica. The next transfer goes on from there.
const PAGES_MAX: usize = 1024;

/// The transfer of one key to this node.
pub(super) struct Transfer<'a> {
    pub(super) replica: &'a Arc<Replica>,
    pub(super) peers: &'a dyn NodeCommunicator,
    pub(super) key: &'a Bytes,
    /// Limits the snapshots that arrive at a time.
    pub(super) downloads: &'a Semaphore,
}

/// How far the deltas of a replica have brought this node.
enum Progress {
    /// It needs nothing more of that replica, whose newest record has this version.
    Reached(Version),
    /// There are further deltas.
    More,
    /// They do not reach back to any value that this node has.
    Gap,
}

impl Transfer<'_> {
    /// Stages the newest value of `source`, unless that is small or outdated, and returns its version. `download` is what an
    /// earlier transfer has left.
    pub(super) async fn run(
        &self,
        source: NodeNumber,
        download: &mut Option<Download>,
    ) -> Result<Version, TransferError> {
        if let Progress::Reached(version) = self.fetch_page(source).await? {
            return Ok(version);
        }
        let _withdrawal = self.replica.backlog.withdraw_from(self.key);
        tokio::select! {
            biased;
            never = self.announce() => match never {},
            result = self.catch_up(source, download) => result,
        }
    }

    async fn catch_up(&self, source: NodeNumber, download: &mut Option<Download>) -> Result<Version, TransferError> {
        // The replica from which this node has an earlier copy has kept the deltas for it.
        let replicas = self.replica.topology.replicas(Slot::of_key(self.key)).as_slice().to_vec();
        for other in self.peers.linked(replicas.into_iter(), self.replica.number).filter(|&node| node != source) {
            if let Err(error) = self.fetch_deltas(other).await {
                tracing::debug!(%error, "a further replica has shown no deltas");
            }
        }
        if let Some(version) = self.fetch_deltas(source).await? {
            return Ok(version);
        }
        let copied_from = self.copy(source, download).await?;
        self.fetch_deltas(copied_from).await?.ok_or(TransferError::Overtaken)
    }

    /// Stages a snapshot, and returns the replica that it is from.
    async fn copy(&self, source: NodeNumber, download: &mut Option<Download>) -> Result<NodeNumber, TransferError> {
        let _permit = self.downloads.acquire().await;
        let running = match download {
            Some(running) => running,
            None => download.insert(Download::begin(self.peers, source, self.key).await?),
        };
        let _charge = self.replica.working_memory.charge(running.value_bytes());
        let result = running.complete(self.peers, self.key, self.replica.config.request_timeout()).await;
        let ended = download.take().expect("it was running");
        result?;
        let copied_from = ended.source;
        self.replica.backlog.stage(self.key, ended.finish()?, None);
        self.replica.convergence.large_values_copied.fetch_add(1, Ordering::Relaxed);
        Ok(copied_from)
    }

    /// Applies all deltas of `source`, and returns the version of its newest record; `None` if they leave a gap.
    async fn fetch_deltas(&self, source: NodeNumber) -> Result<Option<Version>, TransferError> {
        for _ in 0..PAGES_MAX {
            match self.fetch_page(source).await? {
                Progress::Reached(version) => return Ok(Some(version)),
                Progress::More => {}
                Progress::Gap => return Ok(None),
            }
        }
        Err(TransferError::Overtaken)
    }

    async fn fetch_page(&self, source: NodeNumber) -> Result<Progress, TransferError> {
        let query = DeltaQuery::new(self.replica, self.key);
        let reply = receive(send(self.peers, source, query.request(RecordAccess::Peek))).await?;
        let changes = ValueChanges::decode(&reply).ok_or(TransferError::MalformedReply)?;
        let newest = changes.newest;
        if !changes.is_large || self.replica.store.version_of(Slot::of_key(self.key), self.key) > Some(newest) {
            return Ok(Progress::Reached(newest));
        }
        if changes.deltas.is_none() {
            let is_ahead = query.held.iter().any(|record| record.version > newest);
            return Ok(if is_ahead { Progress::Reached(newest) } else { Progress::Gap });
        }
        let reached = query.apply(changes).await.ok_or(TransferError::MalformedReply)?;
        Ok(if reached.version == newest { Progress::Reached(newest) } else { Progress::More })
    }

    /// Has all nodes prefer other replicas of the key.
    async fn announce(&self) -> Infallible {
        let replica = self.replica;
        let slot = Slot::of_key(self.key);
        loop {
            let request_timeout = replica.config.request_timeout();
            replica.behind.note(slot, replica.number, Instant::now() + request_timeout);
            let linked = self.peers.linked(replica.topology.numbers(), replica.number);
            // A node that misses one gets the next.
            let _exchanges: Vec<_> = linked.map(|node| send(self.peers, node, BacklogRequest::Behind(slot))).collect();
            sleep(request_timeout / ANNOUNCEMENTS_PER_TIMEOUT).await;
        }
    }
}

/// A question for the deltas of a key. It keeps the values that they may be applied to.
pub(in crate::node) struct DeltaQuery {
    replica: Arc<Replica>,
    key: Bytes,
    held: Vec<LargeRecord>,
}

impl DeltaQuery {
    pub(super) fn new(replica: &Arc<Replica>, key: &Bytes) -> Self {
        let held = replica.backlog.held(&replica.store, key, replica.wall.now());
        Self { replica: Arc::clone(replica), key: key.clone(), held }
    }

    pub(in crate::node) fn request(&self, access: RecordAccess) -> BacklogRequest<'_> {
        BacklogRequest::Changes {
            key: &self.key,
            known: self.held.iter().map(|record| record.version).collect(),
            access,
        }
    }

    /// Stages and returns the record to which the deltas of the reply lead, if it has any that fit.
    pub(in crate::node) async fn apply(self, changes: ValueChanges) -> Option<LargeRecord> {
        let Self { replica, key, held } = self;
        let deltas = changes.deltas?;
        replica.convergence.deltas_fetched.fetch_add(deltas.len() as u64, Ordering::Relaxed);
        let derivation = Derivation::new(held, deltas, changes.newest)?;
        if derivation.is_quick() {
            return replica.backlog.apply(&key, derivation);
        }
        // Not one of the threads for slow updates, for which a record that was read could wait too long.
        let applied = task::spawn_blocking(move || replica.backlog.apply(&key, derivation)).await;
        applied.inspect_err(|error| tracing::warn!(%error, "deltas were not applied")).ok()?
    }
}
