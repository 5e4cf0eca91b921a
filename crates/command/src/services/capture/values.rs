//! Reads keys through a capture: all nodes list their versions, and one that has the newest sends the value.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::util::sort;
use ringkv_base::version::Version;
use ringkv_store::Position;
use tokio::time::{Instant, sleep};

use super::cluster::{CaptureError, Cluster, POLL_INTERVAL, nodes_with};
use super::follow::Cursor;
use super::member::LEASE;
use super::merge::{Located, Merged};
use super::messages::{Answer, DumpHeader, Step};
use crate::server::Server;

/// A key for the client.
pub(super) struct Entry {
    pub(super) key: Bytes,
    pub(super) expires_at: Option<UnixMs>,
    pub(super) payload: Payload,
    /// If not, a client that follows the cluster has to read the key again.
    pub(super) is_stable: bool,
}

/// The payload of DUMP for a key.
pub(super) enum Payload {
    /// It is empty if the key has no value.
    Whole(Bytes),
    Relayed(RelayedValue),
}

impl Payload {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Whole(bytes) => bytes.len(),
            Self::Relayed(value) => value.len,
        }
    }
}

/// Some keys from a position on, and the position of the next ones.
pub(super) async fn page(
    cluster: Cluster<'_>,
    from: Position,
    chain: Option<&mut Cursor>,
) -> Result<(Vec<Entry>, Position), CaptureError> {
    let (merged, mut end) = list(cluster, &Step::List(from), chain).await?;
    let mut keys: Vec<_> = merged.keys().map(|key| (Position::of_key(key), key)).collect();
    sort::by_key(&mut keys, |(position, _)| *position);
    let mut located: Vec<_> = keys.iter().map(|(_, key)| merged.locate(key)).collect();
    if let Some(last) = last_of_reply(cluster, &located) {
        end = end.min(Position(keys[last].0.0 + 1));
    }
    located.truncate(keys.partition_point(|(position, _)| *position < end));
    located.retain(|located| located.newest.is_some() || !located.is_stable);
    Ok((fetch(cluster, &located).await?, end))
}

/// As many of these keys as fit into a reply, from the first on.
pub(super) async fn read(
    cluster: Cluster<'_>,
    keys: &[Bytes],
    chain: Option<&mut Cursor>,
) -> Result<Vec<Entry>, CaptureError> {
    let (merged, _) = list(cluster, &Step::Find(keys.to_vec()), chain).await?;
    let mut located: Vec<_> = keys.iter().map(|key| merged.locate(key)).collect();
    if let Some(last) = last_of_reply(cluster, &located) {
        located.truncate(last + 1);
    }
    fetch(cluster, &located).await
}

/// The listings of all nodes, and the position up to which each is complete.
async fn list<'a>(
    cluster: Cluster<'a>,
    step: &Step,
    chain: Option<&mut Cursor>,
) -> Result<(Merged<'a>, Position), CaptureError> {
    let answers = cluster.ask_all(&cluster.nodes(), step).await;
    let is_listing = |_, answer: &Answer| matches!(answer, Answer::Listing(_));
    cluster.require(&answers, is_listing)?;
    if let Some(cursor) = chain {
        cursor.restrict_to(&nodes_with(&answers, is_listing));
    }
    let mut merged = Merged::new(cluster.topology);
    let mut end = Position::END;
    for (node, answer) in answers {
        if let Answer::Listing(listing) = answer {
            end = end.min(listing.end);
            merged.add(node, listing);
        }
    }
    Ok((merged, end))
}

/// The index of the key that fills a reply, if any does.
fn last_of_reply(cluster: Cluster<'_>, located: &[Located]) -> Option<usize> {
    let page_bytes = cluster.server.node.memory.capture_page_bytes();
    let mut bytes = 0_usize;
    located.iter().position(|located| {
        bytes = bytes.saturating_add(located.value_bytes);
        bytes >= page_bytes
    })
}

async fn fetch(cluster: Cluster<'_>, located: &[Located]) -> Result<Vec<Entry>, CaptureError> {
    let without_value = |located: &Located| Entry {
        key: located.key.clone(),
        expires_at: None,
        payload: Payload::Whole(Bytes::new()),
        is_stable: located.is_stable,
    };
    let mut entries: Vec<_> = located.iter().map(without_value).collect();
    let mut fill = |index: usize, node: NodeNumber, header: DumpHeader, payload: Payload| {
        let entry = &mut entries[index];
        entry.is_stable &= located[index].newest == Some((node, header.version));
        entry.expires_at = header.expires_at;
        entry.payload = payload;
    };
    let unsent = |node| cluster.obstacle(node, "has not sent its values");
    let holder = |index: usize| located[index].newest.map(|(node, _)| node);
    // A value that fills a reply by itself ends that reply, so there is hardly ever a second one.
    let page_bytes = cluster.server.node.memory.capture_page_bytes();
    let largest = (0..located.len()).max_by_key(|&index| located[index].value_bytes);
    let relayed = largest.filter(|&index| located[index].value_bytes >= page_bytes);
    let gathered = || (0..located.len()).filter(|&index| Some(index) != relayed);
    let holders: BTreeSet<_> = gathered().filter_map(holder).collect();
    for node in holders {
        let indices: Vec<_> = gathered().filter(|&index| holder(index) == Some(node)).collect();
        let keys = indices.iter().map(|&index| located[index].key.clone()).collect();
        let mut bytes = Download::new(cluster, node, keys).whole(cluster).await.ok_or_else(|| unsent(node))?;
        for index in indices {
            let header = DumpHeader::take(&mut bytes).filter(|header| header.payload_len <= bytes.len());
            let header = header.ok_or_else(|| unsent(node))?;
            fill(index, node, header, Payload::Whole(bytes.split_to(header.payload_len)));
        }
    }
    // A node has one dump for each capture, so this one begins last.
    if let Some((index, node)) = relayed.and_then(|index| Some((index, holder(index)?))) {
        let mut download = Download::new(cluster, node, vec![located[index].key.clone()]);
        let mut first = download.next(cluster).await.ok_or_else(|| unsent(node))?;
        let header = DumpHeader::take(&mut first).ok_or_else(|| unsent(node))?;
        let value = RelayedValue { id: cluster.id, download, first: Some(first), len: header.payload_len, sent: 0 };
        fill(index, node, header, Payload::Relayed(value));
    }
    Ok(entries)
}

/// Fetches values from one node, chunk by chunk, so that other messages pass between them.
#[derive(Debug)]
struct Download {
    node: NodeNumber,
    name: Version,
    /// The keys, until they are asked for.
    keys: Option<Vec<Bytes>>,
    received: usize,
    is_complete: bool,
}

impl Download {
    fn new(cluster: Cluster<'_>, node: NodeNumber, keys: Vec<Bytes>) -> Self {
        Self { node, name: cluster.server.replica.next_id(), keys: Some(keys), received: 0, is_complete: false }
    }

    /// The next chunk; `None` if the node does not send it.
    async fn next(&mut self, cluster: Cluster<'_>) -> Option<Bytes> {
        let deadline = Instant::now() + LEASE;
        while Instant::now() < deadline {
            let step =
                self.keys.take().map_or(Step::Chunk(self.name, self.received), |keys| Step::Dump(self.name, keys));
            match cluster.ask_each(vec![(self.node, step)]).await.pop()? {
                (_, Answer::NotYet) => sleep(POLL_INTERVAL).await,
                (_, Answer::Chunk { is_last, bytes }) => {
                    self.received += bytes.len();
                    self.is_complete = is_last;
                    return Some(bytes);
                }
                _ => return None,
            }
        }
        None
    }

    async fn whole(mut self, cluster: Cluster<'_>) -> Option<Bytes> {
        let mut bytes = Vec::new();
        while !self.is_complete {
            bytes.extend_from_slice(&self.next(cluster).await?);
        }
        Some(bytes.into())
    }
}

/// A large payload that is passed on to the client chunk by chunk, no faster than that reads.
#[derive(Debug)]
pub(crate) struct RelayedValue {
    /// That of the capture.
    id: Version,
    download: Download,
    /// What the first chunk has of it, until that is passed on.
    first: Option<Bytes>,
    pub(super) len: usize,
    sent: usize,
}

impl RelayedValue {
    /// Appends the next chunk, and returns whether that was the last. After an error the client repeats its request.
    pub(crate) async fn append(&mut self, server: &Server, out: &mut Vec<u8>) -> io::Result<bool> {
        let cluster = Cluster::new(server, self.id);
        let chunk = match self.first.take() {
            Some(first) => Some(first),
            None => self.download.next(cluster).await,
        };
        self.sent += chunk.as_ref().map_or(0, Bytes::len);
        let has_stated_len = if self.download.is_complete { self.sent == self.len } else { self.sent < self.len };
        let Some(chunk) = chunk.filter(|_| has_stated_len) else {
            return Err(io::Error::other(cluster.obstacle(self.download.node, "has not sent all of a large value")));
        };
        out.extend_from_slice(&chunk);
        Ok(self.download.is_complete)
    }
}
