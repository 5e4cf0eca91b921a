//! Reads keys through a capture: all nodes list their versions, and one that has the newest sends the value.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkv_base::ring::NodeNumber;
use ringkv_base::util::sort;
use ringkv_store::Position;
use tokio::time::{Instant, sleep};

use super::cluster::{CaptureError, Cluster, POLL_INTERVAL, nodes_with};
use super::follow::Cursor;
use super::member::LEASE;
use super::merge::{Located, Merged};
use super::messages::{Answer, Dumped, Step};

/// A key for the client.
pub(super) struct Entry {
    pub(super) key: Bytes,
    pub(super) dumped: Dumped,
    /// If not, a client that follows the cluster has to read the key again.
    pub(super) is_stable: bool,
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
    let without_value =
        |located: &Located| Entry { key: located.key.clone(), dumped: Dumped::default(), is_stable: located.is_stable };
    let mut entries: Vec<_> = located.iter().map(without_value).collect();
    let holder = |index: usize| located[index].newest.map(|(node, _)| node);
    let holders: BTreeSet<_> = (0..located.len()).filter_map(holder).collect();
    for node in holders {
        let indices: Vec<_> = (0..located.len()).filter(|&index| holder(index) == Some(node)).collect();
        let keys = indices.iter().map(|&index| located[index].key.clone()).collect();
        let values = dump(cluster, node, keys).await.filter(|values| values.len() == indices.len());
        let values = values.ok_or_else(|| cluster.obstacle(node, "has not sent its values"))?;
        for (index, dumped) in indices.into_iter().zip(values) {
            entries[index].is_stable &= located[index].newest == Some((node, dumped.version));
            entries[index].dumped = dumped;
        }
    }
    Ok(entries)
}

/// Fetches values from one node, chunk by chunk, so that other messages pass between them.
async fn dump(cluster: Cluster<'_>, node: NodeNumber, keys: Vec<Bytes>) -> Option<Vec<Dumped>> {
    let name = cluster.server.replica.next_id();
    let deadline = Instant::now() + LEASE;
    let mut step = Step::Dump(name, keys);
    let mut received = Vec::new();
    while Instant::now() < deadline {
        let (_, answer) = cluster.ask_each(vec![(node, step)]).await.pop()?;
        if answer == Answer::NotYet {
            sleep(POLL_INTERVAL).await;
        } else {
            let Answer::Chunk { is_last, bytes } = answer else { return None };
            received.extend_from_slice(&bytes);
            if is_last {
                return Dumped::decode_all(&received.into());
            }
        }
        step = Step::Chunk(name, received.len());
    }
    None
}
