//! Searches at the client's node.
//!
//! With one searcher a search is one order. With several, one more comes first if scores need the statistics of all shards, and one more
//! if the page lies far behind: that one brings only ranks, so that the rows before the page are not loaded.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::util::lanes::Owner;
use ringkv_base::util::task::{BoxedFuture, boxed, join_all};
use ringkv_cluster::coordinator::Deadline;
use ringkv_search::{Outcome, Page, Plan, Row, SearchError, Statistics, Verb, Work};
use tokio::time::{Instant, timeout};

use super::gathering::{Gathering, Unserved};
use super::indexes::Indexes;
use super::messages::{Part, Search, Task};
use super::searcher::{at_length, parse};
use super::{paging, replies};
use crate::admin::acl;
use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::catalog::spec::{Access, CommandId};
use crate::errors::{CommandError, sanitize};
use crate::request::batch::joined::SearchRequest;
use crate::request::batch::quorum_errors::EncodedReply;
use crate::server::Server;

/// The commands that are searches.
pub(super) const SEARCHES: &[(CommandId, Verb)] = &[
    (CommandId::FtSearch, Verb::Search),
    (CommandId::FtAggregate, Verb::Aggregate),
    (CommandId::FtTagVals, Verb::Tags),
    (CommandId::FtHybrid, Verb::HybridText),
];

/// From this offset on, the rows before a page are not loaded.
const FAR_OFFSET: usize = 256;
/// Rows of more bytes are put together on another thread.
const QUICK_BYTES_MAX: usize = 128 << 10;

/// The reply to a search that is ended because its client has closed its side or is killed, or the node stops.
const CONNECTION_ENDS: &str = "ERR the search was ended, because its connection is closing; connect again to repeat it";

/// The node, the client and the connection of a request.
pub(crate) type Caller<'a> = (&'a Server, &'a Client, &'a SessionState);

/// The replies to the searches of a pipeline. They run side by side, and so share their refreshes and their messages. They end when
/// the client has `left`.
pub(crate) async fn search_all(
    caller: Caller<'_>,
    requests: Vec<SearchRequest>,
    left: BoxedFuture<'_>,
) -> Vec<EncodedReply> {
    let serve = async |SearchRequest { verb, words }| {
        let id = SEARCHES.iter().find(|(_, known)| *known == verb).expect("a command has sent it").0;
        let (name, search) = (&words[0], (verb, words[1..].to_vec()));
        let missing = || CommandError::text(format!("{}: no such index", sanitize(name)));
        let mut attempts = Attempts::new(caller, (id, Access::READ), name);
        loop {
            match async { reply_to(attempts.next(missing).await?, &search, caller.2.protocol).await }.await {
                Ok(reply) => break reply.into(),
                Err(Unserved::Error(error)) => break error,
                Err(Unserved::Outdated) => {}
            }
        }
    };
    let count = requests.len();
    tokio::select! {
        biased;
        replies = join_all(requests.into_iter().map(|request| boxed(serve(request))).collect()) => replies,
        () = left => (0..count).map(|_| CommandError::text(CONNECTION_ENDS).into()).collect(),
    }
}

/// The attempts of a request on an index. A further one follows when the definition or the epoch has changed.
pub(super) struct Attempts<'a> {
    caller: Caller<'a>,
    /// The command, and what it does with the keys.
    permission: (CommandId, Access),
    name: &'a [u8],
    deadline: Deadline,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(caller: Caller<'a>, permission: (CommandId, Access), name: &'a [u8]) -> Self {
        Self { caller, permission, name, deadline: Deadline::default() }
    }

    /// Looks up the index, and checks that the user may use its keys.
    pub(super) async fn next(&mut self, missing: impl FnOnce() -> CommandError) -> Result<Gathering<'_>, Unserved> {
        let indexes = &*self.caller.0.indexes;
        let index = indexes.resolve(self.name).await?.ok_or_else(missing)?;
        acl::check_index(self.caller, self.permission, self.name, &index.definition.prefixes)?;
        Ok(Gathering::new(indexes, index, &mut self.deadline))
    }
}

async fn reply_to(mut gathering: Gathering<'_>, search: &Search, protocol: Protocol) -> Result<Bytes, Unserved> {
    let (plan, verb) = (parse(gathering.indexes, &gathering.index.definition, search).await?, search.0);
    let replica = Arc::clone(&gathering.indexes.coordinator.replica);
    let (cursors, index) = (Arc::clone(&gathering.indexes.cursors), gathering.index.version);
    let write = move |plan: &Plan, outcome| {
        replica.working_memory.hold(cursors.first_reply(&replica, index, (verb, &plan.options), outcome, protocol))
    };
    let found = async {
        if verb == Verb::HybridText {
            return Box::pin(reply_to_hybrid(&mut gathering, search, &plan, protocol)).await;
        }
        if let Some(options) = plan.options.cursor
            && plan.has_independent_rows()
        {
            let paging = paging::first_reply(&mut gathering, (search, &plan), options, protocol, write.clone());
            if let Some(reply) = Box::pin(paging).await? {
                return Ok(reply);
            }
        }
        find(&mut gathering, search, &plan, write).await
    };
    match plan.options.timeout {
        Some(limit) => timeout(limit, found).await.map_err(|_| SearchError::Interrupted)?,
        None => found.await,
    }
}

/// FT.HYBRID, given its search of texts.
async fn reply_to_hybrid(
    gathering: &mut Gathering<'_>,
    search: &Search,
    plan: &Arc<Plan>,
    protocol: Protocol,
) -> Result<Bytes, Unserved> {
    let (began_at, replica) = (Instant::now(), Arc::clone(&gathering.indexes.coordinator.replica));
    let size = |rows: &[Row]| rows.iter().map(Row::byte_len).sum::<usize>();
    // The rows of one search count while the other goes on.
    let keep = || {
        let memory = replica.working_memory.clone();
        move |_: &Plan, outcome: Outcome| (memory.charge_buffer(size(&outcome.rows)), outcome.rows)
    };
    let (vector_search, mut deadline) = ((Verb::HybridVector, search.1.clone()), *gathering.deadline);
    let vector_plan = parse(gathering.indexes, &gathering.index.definition, &vector_search).await?;
    let mut second = Gathering::new(gathering.indexes, gathering.index.clone(), &mut deadline);
    let (texts, vectors) =
        tokio::join!(find(gathering, search, plan, keep()), find(&mut second, &vector_search, &vector_plan, keep()));
    let (texts, vectors) = (texts?.1, vectors?.1);
    let (bytes, time) = (size(&texts) + size(&vectors), began_at.elapsed());
    compute(gathering.indexes, plan, ([texts, vectors], bytes), move |plan, [texts, vectors], work| {
        let outcome = plan.fuse([&texts, &vectors], work)?;
        Ok(replica.working_memory.hold(replies::write_hybrid(&plan.options, &outcome, time, protocol)))
    })
    .await
}

/// Carries out a search, and returns what `conclude` makes of its outcome.
pub(super) async fn find<T: Send + 'static>(
    gathering: &mut Gathering<'_>,
    search: &Search,
    plan: &Arc<Plan>,
    conclude: impl Fn(&Plan, Outcome) -> T + Send + 'static,
) -> Result<T, Unserved> {
    let has_one_searcher = gathering.topology.shards().iter().len() == 1;
    let statistics = match plan.needs_statistics() && !has_one_searcher || plan.needs_best_score() {
        true => Some(statistics_of(gathering, search, plan).await?),
        false => None,
    };
    if plan.is_reducible() {
        let finish =
            move |plan: &Plan, parts, work: &mut Work<'_>| Ok(conclude(plan, plan.finish_reduced(parts, work)?));
        return with_parts(gathering, (&Task::Reduce(search.clone(), statistics), Part::into_reduced), plan, finish)
            .await;
    }
    let rows_in: fn(_) -> _ = |part| if let Part::Rows(rows) = part { Some(rows) } else { None };
    let task = |page| Task::Rows(search.clone(), page, statistics.clone());
    let skipped = Some(plan.skippable_rows()).filter(|&rows| has_one_searcher || rows >= FAR_OFFSET).unwrap_or(0);
    let mut page = plan.page_after(skipped);
    if has_one_searcher {
        page.skip = skipped;
    } else if skipped > 0 {
        let ranks = Page { from: None, skip: 0, count: skipped + 1, is_loaded: false };
        page.from = with_parts(gathering, (&task(ranks), rows_in), plan, Plan::first_rank).await?;
        page.count = if page.from.is_some() { page.count } else { 0 };
    }
    with_parts(gathering, (&task(page), rows_in), plan, move |plan, parts, work| {
        Ok(conclude(plan, plan.finish(parts, skipped, work)?))
    })
    .await
}

/// What the scores of a search need to know of all shards.
async fn statistics_of(
    gathering: &mut Gathering<'_>,
    search: &Search,
    plan: &Arc<Plan>,
) -> Result<Statistics, Unserved> {
    let inside = |part| if let Part::Statistics(statistics) = part { Ok(statistics) } else { Err(wrong_part()) };
    let mut all = Statistics::default();
    for part in gathering.gather(&Task::Statistics(search.clone()), Some(plan)).await? {
        all.add(&inside(part)?);
    }
    if plan.needs_best_score() {
        for part in gathering.gather(&Task::BestScore(search.clone(), all.clone()), Some(plan)).await? {
            all.best = all.best.into_iter().chain(inside(part)?.best).reduce(f64::max);
        }
    }
    Ok(all)
}

/// Gathers the parts of all shards, and has `merge` put together what is `inside` them.
pub(super) async fn with_parts<P: Clone + Send + 'static, T: Send + 'static>(
    gathering: &mut Gathering<'_>,
    (task, inside): (&Task, fn(Part) -> Option<P>),
    plan: &Arc<Plan>,
    merge: impl Fn(&Plan, Vec<P>, &mut Work<'_>) -> Result<T, SearchError> + Send + 'static,
) -> Result<T, Unserved> {
    let parts = gathering.gather(task, Some(plan)).await?;
    let bytes: usize = parts.iter().map(Part::byte_len).sum();
    let parts: Vec<P> = parts.into_iter().map(inside).collect::<Option<_>>().ok_or_else(wrong_part)?;
    compute(gathering.indexes, plan, (parts, bytes), merge).await
}

/// Has `merge` put together parts of so many bytes, on another thread unless that is quick.
async fn compute<P: Clone + Send + 'static, T: Send + 'static>(
    indexes: &Indexes,
    plan: &Arc<Plan>,
    (parts, bytes): (P, usize),
    merge: impl Fn(&Plan, P, &mut Work<'_>) -> Result<T, SearchError> + Send + 'static,
) -> Result<T, Unserved> {
    if bytes.saturating_mul(plan.passes()) <= QUICK_BYTES_MAX {
        return Ok(merge(plan, parts, &mut Work::new(&|| true))?);
    }
    // The searchers have reserved room for the rows and their reply.
    let _charge = indexes.coordinator.replica.working_memory.charge_buffer(2 * bytes);
    let plan = Arc::clone(plan);
    Ok(at_length(indexes, Owner::current(), plan.options.timeout, move |work| merge(&plan, parts.clone(), work))
        .await?)
}

pub(super) fn wrong_part() -> Unserved {
    CommandError::text("ERR another node has answered a search with something else").into()
}
