//! Reads of whole records, for commands that compute their replies from several keys or from large values.

use bytes::Bytes;
use ringkv_base::ring::Slot;
use ringkv_base::topology::Quorum;
use ringkv_base::util::lanes::Owner;
use ringkv_base::value::Kind;
use ringkv_base::version::Version;
use ringkv_peer::{PeerMessage, PeerReply, PeerRequest, ReadRecord, ReadValue, Summary};

use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, QuorumError};
use crate::node::{Loaded, Unloaded};

impl ConsistentHashingKvStore {
    /// Reads the newest records of these keys.
    ///
    /// # Errors
    /// Too few replicas of one of them have replied.
    pub async fn read_all(&self, quorum: Quorum, keys: &[Bytes]) -> Result<Vec<Option<ReadRecord>>, QuorumError> {
        self.read_each(quorum, keys, false).await
    }

    async fn read_each(
        &self,
        quorum: Quorum,
        keys: &[Bytes],
        is_brief: bool,
    ) -> Result<Vec<Option<ReadRecord>>, QuorumError> {
        const KEYS_PER_BATCH: usize = 256;
        let kind = || if is_brief { OperationKind::ReadBrief } else { OperationKind::Read };
        let read = |key: &Bytes| Operation { slot: Slot::of_key(key), key: key.clone(), kind: kind() };
        let mut records = Vec::with_capacity(keys.len());
        for keys in keys.chunks(KEYS_PER_BATCH) {
            let has_reads = self.replica.store.cold().has_any() && !(is_brief && quorum.read == 1);
            let _loaded = if has_reads { Box::pin(self.load_own_copies(keys, is_brief)).await } else { None };
            for outcome in
                self.start_with(quorum, keys.iter().map(read).collect(), self.replica.wall.now()).wait().await
            {
                records.push(outcome.into_read()?);
            }
        }
        Ok(records)
    }

    /// Loads the cold values that such reads take from this node. Without room for all at once, each is read in place.
    async fn load_own_copies(&self, keys: &[Bytes], is_brief: bool) -> Option<Loaded> {
        let (mut values, now) = (Unloaded::default(), self.replica.wall.now());
        for record in keys.iter().filter_map(|key| self.replica.store.peek_unloaded(Slot::of_key(key), key, now)) {
            if !is_brief || record.info().and_then(|info| Summary::of_unloaded(info, true)).is_none() {
                values.push(record);
            }
        }
        if values.try_load(&self.node.memory) { None } else { values.load(&self.node.memory, Owner::current()).await }
    }

    /// The kinds of the values of these keys; `None` for one that does not exist.
    ///
    /// # Errors
    /// The first that a read has met.
    pub async fn read_kinds(&self, quorum: Quorum, keys: &[Bytes]) -> Result<Vec<Option<Kind>>, QuorumError> {
        /// The values of so many keys are in memory at a time.
        const KEYS_AT_ONCE: usize = 32;
        let mut kinds = Vec::with_capacity(keys.len());
        for keys in keys.chunks(KEYS_AT_ONCE) {
            kinds.extend(
                self.read_each(quorum, keys, true).await?.into_iter().map(|record| Some(record?.value?.kind())),
            );
        }
        Ok(kinds)
    }

    /// As [`Self::read_all`], with large collections in place of their summaries.
    ///
    /// # Errors
    /// A read has no quorum, or no replica sends a large collection.
    pub async fn read_whole(&self, quorum: Quorum, keys: &[Bytes]) -> Result<Vec<Option<ReadRecord>>, QuorumError> {
        let mut records = self.read_all(quorum, keys).await?;
        for (key, record) in keys.iter().zip(&mut records) {
            if let Some(ReadRecord { version, value: Some(value @ ReadValue::Summary(_)), .. }) = record {
                match self.replica.store.value_at(Slot::of_key(key), key, *version) {
                    Some(own) => *value = ReadValue::Whole(own),
                    None => *record = Some(self.fetch_whole(key, *version).await?),
                }
            }
        }
        Ok(records)
    }

    /// Fetches a large collection in this version or a newer one, for a query that no other node can answer.
    pub(in crate::coordinator) async fn fetch_whole(
        &self,
        key: &[u8],
        version: Version,
    ) -> Result<ReadRecord, QuorumError> {
        for node in self.reading_order(Slot::of_key(key)).into_iter().filter(|&node| node != self.replica.number) {
            let message = PeerMessage::from(PeerRequest::ReadWhole { key });
            // A node that catches up is also sent what depends on an undecided transaction.
            let may_be_newer = self.replica.syncing.count() == 0;
            if let Some(PeerReply::Record(record)) = self.peers.exchange(node, message.repeatable()).await.replies.pop()
                && (record.version == version || record.version > version && may_be_newer)
                && !matches!(record.value, Some(ReadValue::Summary(_)))
            {
                return Ok(record);
            }
        }
        Err(QuorumError::TooFewForRead { answers: 0, needed: 1, reason: Some("none has sent the value".to_owned()) })
    }
}
