//! Writes the keys of a capture into an RDB file, for SYNC. This node then does what the client of CAPTURE does.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::rdb::{PayloadCopy, Writer};
use ringkv_base::value::pieces::PIECE_BYTES;
use ringkv_base::version::Version;
use ringkv_store::Position;
use tokio::time::Instant;

use super::cluster::{CaptureError, Cluster};
use super::messages::Step;
use super::values::{self, Entry, Payload};
use super::{follow, moment};
use crate::server::Server;

/// How often the lease is renewed while the client reads. Nearly all of it is then left for the next piece.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// A capture, and what is left to write of its keys. Dropping it closes the capture at all nodes.
pub(crate) struct CapturedKeys {
    server: Arc<Server>,
    id: Version,
    /// The texts of the function libraries at the moment of a snapshot; `None` for a live capture.
    libraries: Option<Vec<Bytes>>,
    /// Where the next page begins.
    next_page: Position,
    /// The keys of the latest page that are not begun.
    page: std::vec::IntoIter<Entry>,
    /// The key that is begun, and what is left of its payload.
    unfinished: Option<(PayloadCopy, Payload)>,
    /// When the lease was last renewed at all nodes.
    renewed_at: Instant,
}

impl CapturedKeys {
    /// Makes one attempt to begin a snapshot, for which the nodes pause so long at most.
    pub(crate) async fn snapshot(server: &Arc<Server>, pause_max: Duration) -> Result<Self, CaptureError> {
        let mut keys = Self::new(server);
        let moment = moment::begin(keys.cluster(), pause_max).await?;
        tracing::info!(pause = ?moment.pause, nodes = moment.nodes, "began a snapshot of the cluster");
        keys.libraries = Some(moment.libraries);
        Ok(keys)
    }

    /// Begins a live capture, which needs no pause, and shows each key as it is when its page is read.
    pub(crate) async fn live(server: &Arc<Server>) -> Result<Self, CaptureError> {
        let keys = Self::new(server);
        follow::begin(keys.cluster(), false).await?;
        Ok(keys)
    }

    fn new(server: &Arc<Server>) -> Self {
        Self {
            server: Arc::clone(server),
            id: server.replica.next_id(),
            libraries: None,
            next_page: Position::default(),
            page: Vec::new().into_iter(),
            unfinished: None,
            renewed_at: Instant::now(),
        }
    }

    /// The texts of the function libraries, if this is a snapshot.
    pub(crate) fn libraries_of_moment(&self) -> Option<&[Bytes]> {
        self.libraries.as_deref()
    }

    /// Writes one piece of a key, or reads the next page. Returns false if no key is left.
    pub(crate) async fn write_next(&mut self, writer: &mut Writer<Vec<u8>>) -> io::Result<bool> {
        self.renew_lease().await;
        if self.unfinished.is_none()
            && let Some(Entry { key, expires_at, payload, .. }) = self.page.next()
        {
            self.unfinished = Some((PayloadCopy::new(&key, expires_at, payload.len()), payload));
        }
        let Some((copy, payload)) = &mut self.unfinished else {
            return self.read_page().await.map_err(io::Error::other);
        };
        let is_complete = match payload {
            Payload::Whole(bytes) => {
                writer.copy_piece(copy, &bytes.split_to(bytes.len().min(PIECE_BYTES)))?;
                bytes.is_empty()
            }
            Payload::Relayed(value) => {
                let mut chunk = Vec::new();
                let is_last = value.append(&self.server, &mut chunk).await?;
                writer.copy_piece(copy, &chunk)?;
                is_last
            }
        };
        if is_complete {
            self.unfinished = None;
        }
        Ok(true)
    }

    /// Keeps the capture open while a slow client reads one page, during which the nodes get no other request.
    async fn renew_lease(&mut self) {
        if self.renewed_at.elapsed() >= RENEWAL_INTERVAL {
            let cluster = self.cluster();
            // The next page shows whether enough nodes have kept the capture.
            cluster.ask_all(&cluster.nodes(), &Step::Find(Vec::new())).await;
            self.renewed_at = Instant::now();
        }
    }

    /// Returns false if the last page has been read. If a node fails to send its values, other replicas are asked.
    async fn read_page(&mut self) -> Result<bool, CaptureError> {
        let began = Instant::now();
        while self.next_page < Position::END {
            match values::page(self.cluster(), self.next_page, None).await {
                Ok((entries, next_page)) => {
                    self.page = entries.into_iter();
                    self.next_page = next_page;
                    return Ok(true);
                }
                Err(error) => error.wait_for_retry(began).await?,
            }
        }
        Ok(false)
    }

    fn cluster(&self) -> Cluster<'_> {
        Cluster::new(&self.server, self.id)
    }
}

impl Drop for CapturedKeys {
    fn drop(&mut self) {
        let cluster = self.cluster();
        // The requests leave at once, and nothing depends on their answers.
        drop(cluster.ask_all(&cluster.nodes(), &Step::Close));
    }
}
