//! This node as a searcher: it waits for a refresh of its index, and then carries out an order on some of its shards.
//!
//! Work begins on the thread that serves clients. If it turns out to be long, it begins again on another thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::timeout;

use super::followed::{Content, Followed};
use super::indexes::Indexes;
use super::messages::{Description, Failure, Order, Part, Search, Task};
use crate::mutation::{Mutation, is_on};
use crate::search::{Definition, Index, Plan, SearchError, Selection, Statistics, Work};
use crate::util::phases::{self, Phase};
use crate::util::task::off_thread;

/// How long a search may compute at each of its steps, unless it names a time of its own.
const COMPUTING_TIME_MAX: Duration = Duration::from_mins(1);
/// A longer request is parsed on another thread.
const QUICK_REQUEST_BYTES_MAX: usize = 32 << 10;

/// Carries out an order. `plan` is that of its search, if the caller has parsed it.
pub(super) async fn serve(indexes: &Indexes, order: Order, plan: Option<Arc<Plan>>) -> Result<Part, Failure> {
    if !has_definition(indexes, &order) {
        indexes.catch_up().await;
    }
    let followed =
        indexes.followed(&order.index.0).filter(|_| has_definition(indexes, &order)).ok_or(Failure::Outdated)?;
    if !order.waits && followed.percent().is_some() {
        return Err(Failure::Building);
    }
    let (Task::Statistics(search) | Task::Rows(search, ..)) = &order.task else {
        return describe(indexes, &followed, &order).await.map(Part::Description);
    };
    let plan = if let Some(plan) = plan { plan } else { parse(&followed.definition, search).await? };
    let content = refreshed(indexes, &followed, &order).await?;
    let Order { mut shards, task, .. } = order;
    if is_on(Mutation::ShardsAreNotFiltered) {
        shards = indexes.coordinator.replica.topology.shards().iter().map(|(shard, _)| shard).collect();
    }
    let own_plan = Arc::clone(&plan);
    Ok(match task {
        Task::Rows(_, page, statistics) => {
            let select = move |index: &Index, work: &mut Work<'_>| {
                Selection::new((index, &shards), (&own_plan, &page), statistics.as_ref(), work)
            };
            Part::Rows(on_index(content, plan, select, Selection::load).await?)
        }
        _ => {
            let collect =
                move |index: &Index, work: &mut Work<'_>| Statistics::collect(index, &own_plan, &shards, work);
            Part::Statistics(on_index(content, plan, collect, |statistics, _, _| Ok(statistics)).await?)
        }
    })
}

fn has_definition(indexes: &Indexes, Order { index: (name, version), .. }: &Order) -> bool {
    indexes.definitions.read().get(name).is_some_and(|(known, _)| known == *version)
}

/// The index, after a refresh that begins now.
async fn refreshed(
    indexes: &Indexes,
    followed: &Followed,
    order: &Order,
) -> Result<OwnedRwLockReadGuard<Content>, Failure> {
    let is_indexing = followed.percent().is_some() || indexes.coordinator.replica.topology.is_unreplicated();
    let refreshed = followed.refresh().await;
    phases::spent(if is_indexing { Phase::Queue } else { Phase::Peer });
    let refreshed = refreshed?;
    if refreshed.has_other_definitions {
        indexes.catch_up().await;
    }
    let content = followed.read().await;
    let is_current = [refreshed.epoch, content.epoch] == [order.epoch; 2] && has_definition(indexes, order);
    if is_current { Ok(content) } else { Err(Failure::Outdated) }
}

/// An index that is being built is waited for only briefly. Then it is described as far as it has come.
async fn describe(indexes: &Indexes, followed: &Followed, order: &Order) -> Result<Description, Failure> {
    let mut refresh = std::pin::pin!(refreshed(indexes, followed, order));
    let patience = indexes.coordinator.replica.config.request_timeout() / 2;
    let (content, percent) = match timeout(patience, &mut refresh).await {
        Ok(content) => (content?, None),
        Err(_) if let Some(percent) = followed.percent() => (followed.read().await, Some(percent)),
        Err(_) => (refresh.await?, None),
    };
    Ok(Description { summary: content.index.summary(&order.shards), percent })
}

/// Parses the words of a search.
pub(super) async fn parse(definition: &Arc<Definition>, (verb, words): &Search) -> Result<Arc<Plan>, SearchError> {
    if words.iter().map(Bytes::len).sum::<usize>() <= QUICK_REQUEST_BYTES_MAX {
        return Plan::parse(definition, *verb, words).map(Arc::new);
    }
    let (definition, verb, words) = (Arc::clone(definition), *verb, words.clone());
    off_thread(move || Plan::parse(&definition, verb, &words).map(Arc::new)).await
}

/// Calls `find` while the index is locked, and then `finish` with what it has found.
async fn on_index<F: 'static, T: Send + 'static>(
    content: OwnedRwLockReadGuard<Content>,
    plan: Arc<Plan>,
    find: impl Fn(&Index, &mut Work<'_>) -> Result<F, SearchError> + Send + 'static,
    finish: fn(F, &Plan, &mut Work<'_>) -> Result<T, SearchError>,
) -> Result<T, SearchError> {
    let quickly = |work: &mut Work<'_>| finish(find(&content.index, work)?, &plan, work);
    let outcome = quickly(&mut Work::new(&|| false));
    if !matches!(outcome, Err(SearchError::Interrupted)) {
        return outcome;
    }
    at_length(plan.options.timeout, move |work| {
        let found = find(&content.index, work)?;
        drop(content);
        finish(found, &plan, work)
    })
    .await
}

/// Does `work` on a thread that serves no clients. It ends when its time is over, or the future is dropped.
pub(super) async fn at_length<T: Send + 'static>(
    limit: Option<Duration>,
    work: impl FnOnce(&mut Work<'_>) -> Result<T, SearchError> + Send + 'static,
) -> Result<T, SearchError> {
    struct EndsWork(Arc<AtomicBool>);
    impl Drop for EndsWork {
        fn drop(&mut self) {
            self.0.store(false, Ordering::Relaxed);
        }
    }
    let may_go_on = Arc::new(AtomicBool::new(true));
    let _ends_work = EndsWork(Arc::clone(&may_go_on));
    let done = off_thread(move || work(&mut Work::new(&|| may_go_on.load(Ordering::Relaxed))));
    timeout(limit.unwrap_or(COMPUTING_TIME_MAX), done).await.unwrap_or(Err(SearchError::Interrupted))
}
