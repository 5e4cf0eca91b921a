//! Queries: commands that only read, such as HGET, on keys that this node cannot read alone.
//!
//! The keys are read like those of a GET, with the client's quorum. Small values come with the replies, and the command
//! is answered here. Of a large value only a summary comes, and then the command travels to the value:
//! `RREAD version word ...` is forwarded like an update. The proposer answers from its own copy if that has the version
//! that was read; otherwise the key is being updated, and the command shares the next round. If that fails with R = 1,
//! the value travels after all.

use bytes::Bytes;
use smallvec::SmallVec;

use super::UpdateCommand;
use super::forward::error_reply;
use crate::coordinator::{ConsistentHashingKvStore, Operation, OperationKind, Outcome, QuorumError};
use crate::handler::{CurrentValue, UpdateContext};
use crate::peer::{PeerMessage, PeerReply, PeerRequest, ReadRecord, ReadValue};
use crate::ring::Slot;
use crate::time::UnixMs;
use crate::topology::Quorum;
use crate::value::Kind;
use crate::version::Version;

const NAME: &[u8] = b"RREAD";
/// How often a query is forwarded. A proposer that has not replied is known to be down by the second time.
const FORWARDS_MAX: usize = 2;

/// A query as it is forwarded: with the version that was read, if it has one key.
fn with_version(query: &UpdateCommand, outcomes: &[Outcome]) -> UpdateCommand {
    let mut query = query.clone();
    if let [Outcome::Read(Some(found))] = outcomes {
        query.args.splice(..0, [Bytes::from_static(NAME), Bytes::copy_from_slice(&found.version.to_text())]);
    }
    query
}

/// Whether a reply tells of the nodes and not of the value.
fn has_failed(reply: &[u8]) -> bool {
    reply.starts_with(b"-INDETERMINATE ") || reply.starts_with(b"-NOQUORUM ")
}

/// Removes `RREAD version` from the beginning of a command, and returns the version.
pub(super) fn take_version(args: &mut Vec<Bytes>) -> Option<Version> {
    let version = match &args[..] {
        [name, version, _, ..] if name == NAME => Version::parse(version)?,
        _ => return None,
    };
    args.drain(..2);
    Some(version)
}

impl UpdateCommand {
    /// Calls the function on these values, and drops its changes. Returns the further keys that it needs; then it has
    /// appended no reply.
    pub(crate) fn evaluate(&self, current: &[Option<CurrentValue<'_>>], now: UnixMs, out: &mut Vec<u8>) -> Vec<Bytes> {
        let args: SmallVec<[&[u8]; 8]> = self.args.iter().map(|word| &**word).collect();
        let keys: SmallVec<[&[u8]; 4]> = self.keys.iter().map(|key| &**key).collect();
        let reply_at = out.len();
        let mut context = UpdateContext::new(&args, &keys, current, now, self.protocol, out);
        (self.update_fn)(&mut context, None);
        if !context.more_keys.is_empty() {
            context.out.truncate(reply_at);
        }
        context.more_keys
    }
}

impl ConsistentHashingKvStore {
    /// The replies to queries, each of which comes with the outcomes of reading its keys.
    pub async fn answer_queries(&self, quorum: Quorum, queries: Vec<(UpdateCommand, &[Outcome])>) -> Vec<Bytes> {
        let (mut replies, mut left) = (Vec::with_capacity(queries.len()), Vec::new());
        for (mut query, outcomes) in queries {
            let reply = self.answer_here(quorum, &mut query, outcomes, true).await;
            let reply = reply.unwrap_or_else(|error| Some(error_reply(&error)));
            if reply.is_none() {
                left.push((replies.len(), query, outcomes));
            }
            replies.push(reply.unwrap_or_default());
        }
        for _ in 0..FORWARDS_MAX {
            if left.is_empty() {
                break;
            }
            let forwarded: Vec<_> = left.iter().map(|(_, query, outcomes)| with_version(query, outcomes)).collect();
            for ((place, ..), reply) in left.iter().zip(self.forward_updates(&forwarded).await) {
                replies[*place] = reply;
            }
            left.retain(|(place, ..)| has_failed(&replies[*place]));
        }
        // There is no quorum for a round. Only a read of one replica may go on without: it could fetch a newer value than
        // a quorum has shown.
        for (place, mut query, outcomes) in left.into_iter().filter(|_| quorum.read == 1) {
            query.keys.truncate(outcomes.len());
            let reply = self.answer_here(quorum, &mut query, outcomes, false).await;
            replies[place] = reply.map_or_else(|error| error_reply(&error), Option::unwrap_or_default);
        }
        replies
    }

    /// The reply to a query; `None` if it is to be forwarded to its values, provided that it `may_forward`.
    async fn answer_here(
        &self,
        quorum: Quorum,
        query: &mut UpdateCommand,
        outcomes: &[Outcome],
        may_forward: bool,
    ) -> Result<Option<Bytes>, QuorumError> {
        let mut records = outcomes.iter().cloned().map(Outcome::into_read).collect::<Result<Vec<_>, _>>()?;
        loop {
            for (key, record) in query.keys.iter().zip(&mut records) {
                let Some(ReadRecord { version, value: Some(value @ ReadValue::Summary(_)), .. }) = record else {
                    continue;
                };
                match self.replica.store.value_at(Slot::of_key(key), key, *version) {
                    Some(own) => *value = ReadValue::Whole(own),
                    None if may_forward && self.supports_transaction(&query.slots()) => return Ok(None),
                    None => *record = Some(self.fetch_whole(key, *version).await?),
                }
            }
            let now = self.replica.wall.now();
            let current: Vec<_> = records.iter().map(|record| current_value(record.as_ref()?)).collect();
            let (out, more_keys) = match query.evaluate_quickly(&current, now) {
                Some(result) => result,
                None => query.clone().evaluate_slowly(records.clone(), current_value, now).await,
            };
            if more_keys.is_empty() {
                return Ok(Some(out.into()));
            }
            records.extend(self.read_all(quorum, &more_keys).await?);
            query.keys.extend(more_keys);
        }
    }

    /// Reads the newest records of these keys.
    ///
    /// # Errors
    /// Too few replicas of one of them have replied.
    pub async fn read_all(&self, quorum: Quorum, keys: &[Bytes]) -> Result<Vec<Option<ReadRecord>>, QuorumError> {
        const KEYS_PER_BATCH: usize = 256;
        let read = |key: &Bytes| Operation { slot: Slot::of_key(key), key: key.clone(), kind: OperationKind::Read };
        let mut records = Vec::with_capacity(keys.len());
        for keys in keys.chunks(KEYS_PER_BATCH) {
            for outcome in
                self.start_with(quorum, keys.iter().map(read).collect(), self.replica.wall.now()).wait().await
            {
                records.push(outcome.into_read()?);
            }
        }
        Ok(records)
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
            kinds.extend(self.read_all(quorum, keys).await?.into_iter().map(|record| Some(record?.value?.kind())));
        }
        Ok(kinds)
    }

    /// As [`Self::read_all`], with large collections in place of their summaries.
    pub(crate) async fn read_whole(
        &self,
        quorum: Quorum,
        keys: &[Bytes],
    ) -> Result<Vec<Option<ReadRecord>>, QuorumError> {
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
    async fn fetch_whole(&self, key: &[u8], version: Version) -> Result<ReadRecord, QuorumError> {
        for node in self.reading_order(Slot::of_key(key)).into_iter().filter(|&node| node != self.replica.number) {
            let mut message = PeerMessage::new();
            message.push(&PeerRequest::ReadWhole { key });
            if let Some(PeerReply::Record(record)) = self.peers.exchange(node, message).await.replies.pop()
                && record.version >= version
                && !matches!(record.value, Some(ReadValue::Summary(_)))
            {
                return Ok(record);
            }
        }
        Err(QuorumError::TooFewForRead { answers: 0, needed: 1, reason: Some("none has sent the value".to_owned()) })
    }

    /// Answers a query of one key from this node's own copy, if that has `version` and the query is quick.
    pub(super) fn answer_at(&self, query: &UpdateCommand, version: Version, out: &mut Vec<u8>) -> bool {
        let [key] = &query.keys[..] else { return false };
        self.replica.store.value_at(query.slot, key, version).is_some_and(|value| {
            // No query of a value's content depends on its expiry.
            let current = CurrentValue { value: value.as_ref(), expires_at: None, version };
            let result = query.evaluate_quickly(&[Some(current)], self.replica.wall.now());
            result.filter(|(_, more_keys)| more_keys.is_empty()).map(|(reply, _)| *out = reply).is_some()
        })
    }
}

fn current_value(record: &ReadRecord) -> Option<CurrentValue<'_>> {
    let value = record.value.as_ref()?.whole()?.as_ref();
    Some(CurrentValue { value, expires_at: record.expires_at, version: record.version })
}
