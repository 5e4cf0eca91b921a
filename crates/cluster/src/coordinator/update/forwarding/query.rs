//! Queries: commands that only read, such as HGET, on keys that this node cannot read alone.
//!
//! The keys are read like those of a GET, with the client's quorum. Small values come with the replies, and the command
//! is answered here. Of a large value only a summary comes, and then the command travels to the value:
//! it is forwarded like an update, with the version. The proposer answers from its own copy if that has the version
//! that was read; otherwise the key is being updated, and the command shares the next round. If that fails with R = 1,
//! the value travels after all. A query of keys with different replicas travels only to a value that is larger than all its others.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::reply::encoded_error;
use ringkv_base::memory::job::Job;
use ringkv_base::memory::job::NO_ROOM;
use ringkv_base::memory::working::WorkingMemory;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::time::UnixMs;
use ringkv_base::topology::Quorum;
use ringkv_base::util::lanes::{Lane, Owner};
use ringkv_peer::{ReadRecord, ReadValue, Reason, UpdateResult};
use ringkv_store::StoredRecord;

use super::Target;
use crate::coordinator::Deadline;
use crate::coordinator::update::recovery::forward_until_done;
use crate::coordinator::update::request::Query;
use crate::coordinator::update::request::result::failed;
use crate::coordinator::update::{Action, Executor, Update, UpdateEngine};
use crate::coordinator::{Outcome, QuorumError};
use crate::handler::{CurrentValue, StreamedReply, UpdateContext};
use crate::node::Unloaded;

/// A shorter value is fetched sooner than its replica reads the other keys of a query, which takes a round.
const STAYING_BYTES_MIN: usize = 64 << 10;

/// What a query has computed.
pub struct Evaluation {
    /// Its reply, or the beginning of that.
    pub reply: Bytes,
    /// The end of a large reply.
    pub streamed: Option<StreamedReply>,
    /// The further keys that it needs. If there are any, it has no reply yet.
    more_keys: Vec<Bytes>,
}

/// How a query is evaluated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effort {
    /// On a thread that serves clients, so it may be interrupted.
    Quick,
    /// As a job, which builds the whole reply.
    Whole,
    /// As a job, which may leave the end of the reply to be streamed.
    Streamed,
}

/// A query as it is forwarded: with the version that was read, if it has one key.
fn with_version(query: &Update, outcomes: &[Outcome]) -> Update {
    let mut forwarded = query.clone();
    if let [Outcome::Read(Some(found))] = outcomes {
        forwarded.action = Action::Query(Arc::new(Query { version: found.version, words: query.words().to_vec() }));
    }
    forwarded
}

impl UpdateEngine {
    /// The results of queries, each of which comes with the outcomes of reading its keys.
    pub async fn answer_queries(&self, quorum: Quorum, mut queries: Vec<(Update, &[Outcome])>) -> Vec<UpdateResult> {
        self.answer_streaming(quorum, &mut queries, None).await
    }

    /// As [`Self::answer_queries`]. With `streamed`, that gets the ends of large replies, each with the position of its query.
    /// The queries are left with the further keys that they have found.
    pub async fn answer_streaming(
        &self,
        quorum: Quorum,
        queries: &mut [(Update, &[Outcome])],
        mut streamed: Option<&mut Vec<(usize, StreamedReply)>>,
    ) -> Vec<UpdateResult> {
        let (mut results, mut left) = (Vec::with_capacity(queries.len()), Vec::new());
        let effort = if streamed.is_some() { Effort::Streamed } else { Effort::Whole };
        let mut result_of = |place: usize, answer: Result<Option<Evaluation>, QuorumError>| match answer {
            Ok(Some(Evaluation { reply, streamed: end, .. })) => {
                if let Some((all, end)) = streamed.as_mut().zip(end) {
                    all.push((place, end));
                }
                UpdateResult::unchanged(reply)
            }
            Ok(None) => UpdateResult::unchanged(Bytes::new()),
            Err(error) => failed(&error, Reason::Unavailable),
        };
        for &mut (ref mut query, outcomes) in queries {
            let answer = self.answer_here(quorum, query, outcomes, true, effort).await;
            if matches!(answer, Ok(None)) {
                left.push((results.len(), query, outcomes));
            }
            results.push(result_of(results.len(), answer));
        }
        if !left.is_empty() {
            let forwarded: Vec<_> = left.iter().map(|(_, query, outcomes)| with_version(query, outcomes)).collect();
            let holders =
                left.iter().map(|(_, query, outcomes)| self.holder_of_most(query, outcomes).map(Target::Proposer));
            let answers = forward_until_done(self, &forwarded, holders.collect(), &mut Deadline::default()).await;
            for ((place, ..), result) in left.iter().zip(answers) {
                results[*place] = result;
            }
            left.retain(|(place, ..)| !results[*place].is_done());
        }
        // There is no quorum for a round. Only a read of one replica may go on without: it could fetch a newer value than
        // a quorum has shown.
        for (place, query, outcomes) in left.into_iter().filter(|_| quorum.read == 1) {
            query.keys.truncate(outcomes.len());
            results[place] = result_of(place, self.answer_here(quorum, query, outcomes, false, effort).await);
        }
        results
    }

    /// If the keys of a query have different replicas: the node with a value that this one lacks, and that is most of their bytes.
    fn holder_of_most(&self, query: &Update, outcomes: &[Outcome]) -> Option<NodeNumber> {
        let found = query.keys.iter().zip(outcomes).filter_map(|(key, outcome)| {
            let Outcome::Read(Some(ReadRecord { version, value: Some(value), .. })) = outcome else { return None };
            Some((value.summary().map_or_else(|| value.byte_len(), |summary| summary.bytes), value, key, *version))
        });
        let all: usize = found.clone().map(|(bytes, ..)| bytes).sum();
        let (bytes, value, key, version) = found.max_by_key(|(bytes, ..)| *bytes)?;
        let stays = value.summary().is_some()
            && bytes >= STAYING_BYTES_MIN.max(all - bytes)
            && self.replica.known_value(Slot::of_key(key), key, version).is_none()
            && !self.coordinator.have_same_replicas(query.slots())
            && self.coordinator.check_transaction(&query.slots()).is_ok();
        stays.then(|| self.best_replica(Slot::of_key(key)))?
    }

    /// The reply to a query; `None` if it is to be forwarded to its values, provided that it `may_forward`.
    async fn answer_here(
        &self,
        quorum: Quorum,
        query: &mut Update,
        outcomes: &[Outcome],
        may_forward: bool,
        effort: Effort,
    ) -> Result<Option<Evaluation>, QuorumError> {
        let mut records = outcomes.iter().cloned().map(Outcome::into_read).collect::<Result<Vec<_>, _>>()?;
        loop {
            for (key, record) in query.keys.iter().zip(&mut records) {
                let Some(ReadRecord { version, value: Some(value @ ReadValue::Summary(_)), .. }) = record else {
                    continue;
                };
                match self.replica.known_value(Slot::of_key(key), key, *version) {
                    Some(own) => *value = ReadValue::Whole(own),
                    None if may_forward
                        && (self.coordinator.have_same_replicas(query.slots())
                            || self.holder_of_most(query, outcomes).is_some()) =>
                    {
                        return Ok(None);
                    }
                    None => {
                        let fetched = self.coordinator.fetch_whole(key, *version).await?;
                        // No quorum has shown a newer value.
                        if fetched.version != *version && quorum.is_strict(self.coordinator.quorum()) {
                            return Ok(None);
                        }
                        *record = Some(fetched);
                    }
                }
            }
            let now = self.replica.wall.now();
            let current: Vec<_> = records.iter().map(|record| current_value(record.as_ref()?)).collect();
            let mut evaluation =
                match evaluate(&*self.executor, &self.replica.working_memory, query, &current, now, Effort::Quick) {
                    Some(evaluation) => evaluation,
                    None => self.evaluate_in_job(query.clone(), records.clone(), current_value, now, effort).await,
                };
            let more_keys = std::mem::take(&mut evaluation.more_keys);
            if more_keys.is_empty() {
                return Ok(Some(evaluation));
            } else if !Unloaded::fit(&self.coordinator.node.memory, &more_keys, now) {
                return Ok(Some(Evaluation { reply: encoded_error(&NO_ROOM), ..evaluation }));
            }
            records.extend(self.coordinator.read_all(quorum, &more_keys).await?);
            query.keys.extend(more_keys);
        }
    }

    /// Evaluates a query on a thread that serves no clients, for the values of these records.
    pub fn evaluate_slowly(
        &self,
        query: Update,
        records: Vec<Option<StoredRecord>>,
        now: UnixMs,
    ) -> impl Future<Output = Evaluation> + use<> {
        self.evaluate_in_job(query, records, |record| CurrentValue::of(record), now, Effort::Streamed)
    }

    fn evaluate_in_job<R: Send + 'static>(
        &self,
        query: Update,
        records: Vec<Option<R>>,
        value_of: fn(&R) -> Option<CurrentValue<'_>>,
        now: UnixMs,
        effort: Effort,
    ) -> impl Future<Output = Evaluation> + use<R> {
        let executor = Arc::clone(&self.executor);
        let memory = self.replica.working_memory.clone();
        async move {
            let job = Job::new(&memory, Lane::Reads, Owner::current());
            let evaluation = job.complete(move || {
                let current: Vec<_> = records.iter().map(|record| value_of(record.as_ref()?)).collect();
                evaluate(&*executor, &memory, &query, &current, now, effort)
            });
            evaluation.await.expect("only a run that is postponed is interrupted")
        }
    }

    /// The reply to a query that was forwarded, if this node's own copy has its version and it is quick.
    pub(in crate::coordinator::update) fn answer_from_own_copy(&self, update: &Update) -> Option<Bytes> {
        let (Action::Query(query), [key]) = (&update.action, &update.keys[..]) else { return None };
        if self.replica.store.is_unloaded(key, self.replica.wall.now()) {
            return None;
        }
        let value = self.replica.known_value(update.slot, key, query.version)?;
        // No query of a value's content depends on its expiry.
        let current = [Some(CurrentValue::new(&value, None, query.version))];
        let now = self.replica.wall.now();
        let evaluation = evaluate(&*self.executor, &self.replica.working_memory, update, &current, now, Effort::Quick)?;
        evaluation.more_keys.is_empty().then_some(evaluation.reply)
    }
}

/// Runs a query on these values. `None` if it has to be quick and is not.
fn evaluate(
    executor: &dyn Executor,
    memory: &WorkingMemory,
    query: &Update,
    current: &[Option<CurrentValue<'_>>],
    now: UnixMs,
    effort: Effort,
) -> Option<Evaluation> {
    let mut out = Vec::new();
    let mut streamed = None;
    let more_keys = query.with_ref(|query| {
        let mut context = UpdateContext::new(query.args, query.keys, current, now, query.protocol, &mut out);
        context.is_interruptible = effort == Effort::Quick;
        context.streamed = (effort == Effort::Streamed).then_some(&mut streamed);
        context.memory = Some(memory);
        executor.run(None, &mut context, None);
        context.interruption.is_none().then_some(context.more_keys)
    })?;
    Some(Evaluation { reply: memory.hold(out), streamed, more_keys })
}

fn current_value(record: &ReadRecord) -> Option<CurrentValue<'_>> {
    Some(CurrentValue::new(record.value.as_ref()?.whole()?, record.expires_at, record.version))
}
