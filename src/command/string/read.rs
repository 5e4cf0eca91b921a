//! Reads whole strings for commands that need them at the client's node.

use bytes::Bytes;

use crate::coordinator::{ConsistentHashingKvStore, QuorumError};
use crate::topology::Quorum;

/// Reads the strings of these keys: an empty one for a missing key, `None` for a collection.
pub(crate) async fn read_strings<const KEYS: usize>(
    coordinator: &ConsistentHashingKvStore,
    quorum: Quorum,
    keys: [Bytes; KEYS],
) -> Result<[Option<Bytes>; KEYS], QuorumError> {
    let records = coordinator.read_all(quorum, &keys).await?;
    Ok(std::array::from_fn(|position| match records[position].as_ref().and_then(|record| record.value.as_ref()) {
        Some(value) => value.string().cloned(),
        None => Some(Bytes::new()),
    }))
}
