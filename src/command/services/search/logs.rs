//! This node as a source: it keeps a log of changed keys for the followers of each set of prefixes, and answers their questions.
//!
//! A question has all that the answer needs, so a source need not know the index. A log ends when nobody asks for it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::messages::{Answer, Cursor, Question};
use crate::mutation::{Mutation, is_on};
use crate::replica::Replica;
use crate::ring::{NodeNumber, Slot};
use crate::store::{Capture, CaptureReader, Position, Prefixes};
use crate::util::vec_map::VecMap;
use crate::version::{Incarnation, Version};

/// A follower that has not asked for so long loses its place. One that is idle asks every second.
pub(super) const LEASE: Duration = Duration::from_secs(30);

/// The logs of this node.
#[derive(Default)]
pub(super) struct Logs(Mutex<Vec<Log>>);

struct Log {
    id: Version,
    prefixes: Prefixes,
    capture: Arc<Capture>,
    /// A node discards records only under another placement or as another incarnation, so either ends the log.
    began_in: (u64, Incarnation),
    /// The position of each follower, and when it has asked last.
    readers: VecMap<Version, (u64, Instant)>,
}

impl Logs {
    /// Answers a follower at the node `from`, or says why this node is no source at present.
    pub(super) fn answer(
        &self,
        replica: &Replica,
        from: NodeNumber,
        question: &Question,
        definitions: u64,
    ) -> Result<Answer, String> {
        let began_in = check(replica, question.epoch)?;
        let (capture, mut cursor, end) =
            self.find_place(replica, question).ok_or("has no memory for the changed keys")?;
        let is_new = question.cursor != Some(cursor);
        let (store, shards) = (CaptureReader(&replica.store), replica.topology.shards());
        let is_shared =
            |slot| [from, replica.number].iter().all(|node| shards.replicas(shards.of_slot(slot)).contains(node));
        let (mut shown, mut changed) = (Vec::new(), Vec::new());
        if is_on(Mutation::NewSourceListsNothing) {
            cursor.listed = Position::END;
        }
        if cursor.listed < Position::END {
            (shown, cursor.listed) = store.versions(&capture, cursor.listed, is_shared);
        } else if cursor.position < end {
            let batch = capture.with_log(|log| log.read(cursor.position)).flatten();
            (changed, cursor.position) = batch.ok_or("has lost the changed keys")?;
        }
        // A change is logged under the lock of its slot, so these versions are at least those of the logged changes.
        let with_version = |key: Bytes| {
            let slot = Slot::of_key(&key);
            is_shared(slot).then(|| (store.version_of(slot, &key), key)).map(|(version, key)| (key, version))
        };
        shown.extend(question.keys.iter().cloned().chain(changed).filter_map(with_version));
        match check(replica, question.epoch)? == began_in && !capture.is_lost() {
            true => Ok(Answer { is_new, cursor, end, shown, definitions }),
            false => Err("has lost the changed keys".to_owned()),
        }
    }

    /// Whether the log of this cursor may have keys behind it.
    pub(super) fn has_changes(&self, cursor: Cursor) -> bool {
        let logs = self.0.lock();
        let end = logs.iter().find(|log| log.id == cursor.log).and_then(|log| log.capture.with_log(|log| log.end()));
        end != Some(cursor.position)
    }

    /// Forgets the followers that have gone, and ends the logs that have none.
    pub(super) fn expire(&self, replica: &Replica) {
        let now = Instant::now();
        close(&mut self.0.lock(), replica, |log| {
            log.readers.retain(|_, (_, asked_at)| now < *asked_at + LEASE);
            log.readers.is_empty()
        });
    }

    /// The capture for a question, the place of its follower there, and the end of its log. What no follower needs any more is dropped.
    fn find_place(&self, replica: &Replica, question: &Question) -> Option<(Arc<Capture>, Cursor, u64)> {
        let logs = &mut *self.0.lock();
        let began_in = (replica.topology.epoch, replica.incarnation());
        let is_for_question = |log: &Log| log.prefixes == question.prefixes;
        let is_outdated = |log: &Log| log.began_in != began_in && !is_on(Mutation::IndexIgnoresSwitch);
        close(logs, replica, |log| is_for_question(log) && (is_outdated(log) || log.capture.is_lost()));
        let position = logs.iter().position(is_for_question).unwrap_or_else(|| {
            let (id, prefixes) =
                (replica.next_id(), Prefixes(question.prefixes.0.iter().map(|it| it.to_vec().into()).collect()));
            let capture = CaptureReader(&replica.store).open_log(prefixes.clone());
            logs.push(Log { id, prefixes, capture, began_in, readers: VecMap::new() });
            logs.len() - 1
        });
        let Log { id, capture, readers, .. } = &mut logs[position];
        capture.with_log(|log| {
            // A listing is finished even if the log has moved on meanwhile. Otherwise quick writers could keep it from ever ending.
            let is_usable =
                |cursor: &Cursor| cursor.log == *id && (cursor.listed < Position::END || log.has(cursor.position));
            let begun = Cursor { log: *id, listed: Position::default(), position: log.end() };
            let cursor = question.cursor.filter(is_usable).unwrap_or(begun);
            readers.insert(question.reader, (cursor.position, Instant::now()));
            log.trim(readers.values().map(|&(position, _)| position).min().unwrap_or_default());
            (Arc::clone(capture), cursor, log.end())
        })
    }
}

/// The epoch and the incarnation of this node, if it is a source for a follower of `epoch`.
fn check(replica: &Replica, epoch: u64) -> Result<(u64, Incarnation), &'static str> {
    // While this node is paused, others may have switched, and may write without it.
    if (replica.topology.is_paused() || epoch != replica.topology.epoch) && !is_on(Mutation::IndexIgnoresSwitch) {
        return Err("is changing its members or quorums");
    } else if replica.syncing.count() > 0 && !is_on(Mutation::SyncingSourceCounts) {
        return Err("has not caught up");
    }
    Ok((epoch, replica.incarnation()))
}

fn close(logs: &mut Vec<Log>, replica: &Replica, ends: impl FnMut(&mut Log) -> bool) {
    for log in logs.extract_if(.., ends) {
        CaptureReader(&replica.store).close(&log.capture);
    }
}
