//! This node as a searcher: it waits for a refresh of its index, and then carries out an order on some of its shards.
//!
//! Work begins on the thread that serves clients. If it turns out to be long, it begins again on another thread.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::memory::job::{self, Job};
use ringkv_base::memory::working::Need;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::util::lanes::{Lane, Owner};
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::util::task::block_on;
use ringkv_search::{Definition, Listed, Plan, Reduced, Rows, SearchError, Selection, Shard, Statistics, Work};
use tokio::time::timeout;

use super::followed::{Followed, Refreshed};
use super::indexes::Indexes;
use super::messages::{Description, Failure, Order, Part, Search, Task};

/// How long a search may compute at each of its steps, unless it names a time of its own.
const COMPUTING_TIME_MAX: Duration = Duration::from_mins(1);
/// So long a search that waits for a thread keeps the index of its refresh. After that it would hold up the follower.
const QUEUED_HOLD_MAX: Duration = Duration::from_millis(10);
/// A longer request is parsed on another thread.
const QUICK_REQUEST_BYTES_MAX: usize = 32 << 10;

/// The most memory that a quick search takes.
const QUICK_NEED: Need = Need { bytes: 1 << 20, growth: 0 };

/// Carries out an order that is not about a cursor. `plan` is that of its search, if the caller has parsed it.
pub(super) async fn serve(
    indexes: &Indexes,
    order: Order,
    plan: Option<Arc<Plan>>,
    owner: Owner,
) -> Result<Part, Failure> {
    if !has_definition(indexes, &order) {
        indexes.catch_up().await;
    }
    let followed =
        indexes.followed(&order.index.0).filter(|_| has_definition(indexes, &order)).ok_or(Failure::Outdated)?;
    followed.note_use();
    let is_declined = |followed: &Followed| !order.waits && followed.percent().is_some();
    let Some(search) = order.task.search() else {
        if is_declined(&followed) {
            return Err(Failure::Building);
        }
        return describe(indexes, &followed, &order).await.map(Part::Description);
    };
    let plan = if let Some(plan) = plan { plan } else { parse(indexes, &followed.definition, search).await? };
    let former = followed.former.lock().clone();
    let former = former.filter(|former| former.percent().is_none() && plan.keeps_to(former.definition.fields.len()));
    let followed = former.unwrap_or(followed);
    if is_declined(&followed) {
        return Err(Failure::Building);
    }
    let refreshed = refreshed(indexes, &followed, &order).await?;
    let Order { mut shards, task, .. } = order;
    if is_on(Mutation::ShardsAreNotFiltered) {
        shards = indexes.coordinator.replica.topology.shards().iter().map(|(shard, _)| shard).collect();
    }
    if indexes.coordinator.replica.working_memory.admit_quick_work(QUICK_NEED) {
        match carry_out(&task, &plan, (refreshed.clone(), &shards), &mut Work::new(&|| false)) {
            Err(SearchError::Interrupted) => {}
            outcome => return Ok(outcome?),
        }
    }
    let limit = plan.options.timeout;
    let search = move |refreshed, work: &mut Work<'_>| carry_out(&task, &plan, (refreshed, &shards), work);
    search_at_length(indexes, (followed, refreshed), owner, limit, search).await
}

/// Runs `search` on another thread. A run that has waited long for its turn or for memory takes a refresh of its own,
/// since between two refreshes the index may have a part of a transaction.
async fn search_at_length(
    indexes: &Indexes,
    (followed, refreshed): (Arc<Followed>, Refreshed),
    owner: Owner,
    limit: Option<Duration>,
    search: impl Fn(Refreshed, &mut Work<'_>) -> Result<Part, SearchError> + Send + 'static,
) -> Result<Part, Failure> {
    let epoch = refreshed.epoch;
    let held = Arc::new(Mutex::new(Some(refreshed)));
    let held_for_job = Arc::clone(&held);
    let mut job = pin!(at_length(indexes, owner, limit, move |work| {
        let held = held_for_job.lock().take();
        match held.map_or_else(|| block_on(followed.refresh()), Ok) {
            Ok(refreshed) if refreshed.epoch == epoch => search(refreshed, work).map(Ok),
            Ok(_) => Ok(Err(Failure::Outdated)),
            Err(failure) => Ok(Err(failure)),
        }
    }));
    if let Ok(outcome) = timeout(QUEUED_HOLD_MAX, &mut job).await {
        return outcome?;
    }
    *held.lock() = None;
    job.await?
}

/// Searches some shards of an index, which stays locked no longer than that is needed.
fn carry_out(
    task: &Task,
    plan: &Plan,
    (refreshed, shards): (Refreshed, &[Shard]),
    work: &mut Work<'_>,
) -> Result<Part, SearchError> {
    let index = &**refreshed.index;
    match task {
        Task::Rows(_, page, statistics) => {
            if let Some(tags) = Rows::of_tags((index, shards), plan, work)? {
                return Ok(Part::Rows(tags));
            }
            let selection = Selection::new((index, shards), (plan, page), statistics.as_ref(), work)?;
            drop(refreshed);
            selection.load(plan, work).map(Part::Rows)
        }
        Task::Reduce(_, statistics) => Reduced::of((index, shards), plan, statistics.as_ref(), work).map(Part::Reduced),
        Task::ReduceOrList(_, bytes_max) => match Listed::all_if_large((index, shards), plan, *bytes_max, work)? {
            Some(documents) => Ok(Part::Listed(documents)),
            None => Reduced::of((index, shards), plan, None, work).map(Part::Reduced),
        },
        Task::Load(_, keys) => Reduced::of_keys((index, shards), plan, keys, work).map(Part::Reduced),
        Task::Statistics(_) => Statistics::collect(index, plan, shards, work).map(Part::Statistics),
        Task::BestScore(_, statistics) => statistics.with_best_score(index, plan, shards, work).map(Part::Statistics),
        Task::Describe | Task::Cursor(..) => unreachable!("it has no plan"),
    }
}

fn has_definition(indexes: &Indexes, Order { index: (name, version), .. }: &Order) -> bool {
    indexes.definitions.read().get(name).is_some_and(|(known, _)| known == *version)
}

/// The index, after a refresh that begins now.
async fn refreshed(indexes: &Indexes, followed: &Followed, order: &Order) -> Result<Refreshed, Failure> {
    let is_indexing = followed.percent().is_some() || indexes.coordinator.replica.topology.is_unreplicated();
    let refreshed = followed.refresh().await;
    phases::spent(if is_indexing { Phase::Queue } else { Phase::Peer });
    let refreshed = refreshed?;
    if refreshed.has_other_definitions {
        indexes.catch_up().await;
    }
    let is_current = refreshed.epoch == order.epoch && has_definition(indexes, order);
    if is_current { Ok(refreshed) } else { Err(Failure::Outdated) }
}

/// An index that is being built is waited for only briefly. Then it is described as far as it has come.
async fn describe(indexes: &Indexes, followed: &Followed, order: &Order) -> Result<Description, Failure> {
    let mut refresh = pin!(refreshed(indexes, followed, order));
    let patience = indexes.coordinator.replica.config.request_timeout() / 2;
    let (index, percent) = match timeout(patience, &mut refresh).await {
        Ok(Err(_)) if followed.state.lock().is_out_of_memory => (Arc::new(followed.read().await), Some(0)),
        Ok(refreshed) => (refreshed?.index, None),
        Err(_) if let Some(percent) = followed.percent() => (Arc::new(followed.read().await), Some(percent)),
        Err(_) => (refresh.await?.index, None),
    };
    Ok(Description { summary: index.summary(&order.shards), percent })
}

/// Parses the words of a search.
pub(super) async fn parse(
    indexes: &Indexes,
    definition: &Arc<Definition>,
    (verb, words): &Search,
) -> Result<Arc<Plan>, SearchError> {
    if words.iter().map(Bytes::len).sum::<usize>() <= QUICK_REQUEST_BYTES_MAX {
        return Plan::parse(definition, *verb, words).map(Arc::new);
    }
    let (definition, verb, words) = (Arc::clone(definition), *verb, words.clone());
    at_length(indexes, Owner::current(), None, move |_| Plan::parse(&definition, verb, &words).map(Arc::new)).await
}

/// Does `work` as a job. It ends when its time is over, or the future is dropped.
pub(super) async fn at_length<T: Send + 'static>(
    indexes: &Indexes,
    owner: Owner,
    limit: Option<Duration>,
    mut work: impl FnMut(&mut Work<'_>) -> Result<T, SearchError> + Send + 'static,
) -> Result<T, SearchError> {
    struct EndsWork(Arc<AtomicBool>);
    impl Drop for EndsWork {
        fn drop(&mut self) {
            self.0.store(false, Ordering::Relaxed);
        }
    }
    let may_go_on = Arc::new(AtomicBool::new(true));
    let _ends_work = EndsWork(Arc::clone(&may_go_on));
    let job = Job::new(&indexes.coordinator.replica.working_memory, Lane::Reads, owner);
    let done =
        job.complete(move || work(&mut Work::new(&|| may_go_on.load(Ordering::Relaxed) && job::check_turn().is_ok())));
    let outcome = timeout(limit.unwrap_or(COMPUTING_TIME_MAX), done).await.unwrap_or(Err(SearchError::Interrupted));
    job.halt().map_or(outcome, |halt| Err(halt.into()))
}
