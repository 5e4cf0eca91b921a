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

use super::Target;
use crate::coordinator::Deadline;
use crate::coordinator::update::recovery::forward_until_done;
use crate::coordinator::update::request::Query;
use crate::coordinator::update::request::result::failed;
use crate::coordinator::update::{Action, Executor, Update, UpdateEngine};
use crate::coordinator::{Outcome, QuorumError};
use crate::handler::{CurrentValue, UpdateContext};
use crate::node::Unloaded;

/// A shorter value is fetched sooner than its replica reads the other keys of a query, which takes a round.
const STAYING_BYTES_MIN: usize = 64 << 10;

/// What a query has computed: its reply, unless it needs these further keys.
type Evaluation = (Bytes, Vec<Bytes>);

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
    pub async fn answer_queries(&self, quorum: Quorum, queries: Vec<(Update, &[Outcome])>) -> Vec<UpdateResult> {
        let (mut results, mut left) = (Vec::with_capacity(queries.len()), Vec::new());
        let result_of = |answer: Result<Option<Bytes>, QuorumError>| match answer {
            Ok(reply) => UpdateResult::unchanged(reply.unwrap_or_default()),
            Err(error) => failed(&error, Reason::Unavailable),
        };
        for (mut query, outcomes) in queries {
            let answer = self.answer_here(quorum, &mut query, outcomes, true).await;
            if answer == Ok(None) {
                left.push((results.len(), query, outcomes));
            }
            results.push(result_of(answer));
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
        for (place, mut query, outcomes) in left.into_iter().filter(|_| quorum.read == 1) {
            query.keys.truncate(outcomes.len());
            results[place] = result_of(self.answer_here(quorum, &mut query, outcomes, false).await);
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
    ) -> Result<Option<Bytes>, QuorumError> {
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
            let (out, more_keys) =
                match evaluate(&*self.executor, &self.replica.working_memory, query, &current, now, true) {
                    Some(result) => result,
                    None => self.evaluate_slowly(query.clone(), records.clone(), current_value, now).await,
                };
            if more_keys.is_empty() {
                return Ok(Some(out));
            } else if !Unloaded::fit(&self.coordinator.node.memory, &more_keys, now) {
                return Ok(Some(encoded_error(&NO_ROOM)));
            }
            records.extend(self.coordinator.read_all(quorum, &more_keys).await?);
            query.keys.extend(more_keys);
        }
    }

    /// Evaluates a query on a thread that serves no clients, for the values of these records.
    ///
    /// # Panics
    /// If the evaluation is interrupted, which would be a bug: only postponed runs are.
    pub fn evaluate_slowly<R: Send + 'static>(
        &self,
        query: Update,
        records: Vec<Option<R>>,
        value_of: fn(&R) -> Option<CurrentValue<'_>>,
        now: UnixMs,
    ) -> impl Future<Output = Evaluation> + use<R> {
        let executor = Arc::clone(&self.executor);
        let memory = self.replica.working_memory.clone();
        async move {
            let job = Job::new(&memory, Lane::Reads, Owner::current());
            let evaluation = job.complete(move || {
                let current: Vec<_> = records.iter().map(|record| value_of(record.as_ref()?)).collect();
                evaluate(&*executor, &memory, &query, &current, now, false)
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
        let current = [Some(CurrentValue { value: value.as_ref(), expires_at: None, version: query.version })];
        let (reply, more_keys) =
            evaluate(&*self.executor, &self.replica.working_memory, update, &current, self.replica.wall.now(), true)?;
        more_keys.is_empty().then_some(reply)
    }
}

/// Runs a query on these values. `None` if it `must_be_quick` and is not.
fn evaluate(
    executor: &dyn Executor,
    memory: &WorkingMemory,
    query: &Update,
    current: &[Option<CurrentValue<'_>>],
    now: UnixMs,
    must_be_quick: bool,
) -> Option<Evaluation> {
    let mut out = Vec::new();
    let more_keys = query.with_ref(|query| {
        let mut context = UpdateContext::new(query.args, query.keys, current, now, query.protocol, &mut out);
        context.is_interruptible = must_be_quick;
        context.memory = Some(memory);
        executor.run(None, &mut context, None);
        context.interruption.is_none().then_some(context.more_keys)
    })?;
    Some((memory.hold(out), more_keys))
}

fn current_value(record: &ReadRecord) -> Option<CurrentValue<'_>> {
    let value = record.value.as_ref()?.whole()?.as_ref();
    Some(CurrentValue { value, expires_at: record.expires_at, version: record.version })
}
