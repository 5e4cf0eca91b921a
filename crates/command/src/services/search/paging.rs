//! Cursors over more rows than a node can keep. Such a cursor keeps the keys of the documents, and loads each page when it is read.
//!
//! That is possible if each row depends only on its own document. A page shows its documents as they are when it is read, and leaves
//! out those that no longer match.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::Protocol;
use ringkv_base::database::Database;
use ringkv_base::hash_tags::Tagging;
use ringkv_base::util::lanes::Owner;
use ringkv_base::util::sort;
use ringkv_base::util::task::BoxedFuture;
use ringkv_cluster::coordinator::Deadline;
use ringkv_search::{CursorOptions, Listed, Outcome, Plan, Verb, Work};

use super::cursors::{self, Documents, Left, OpenCursor, PAGE_BYTES, Served};
use super::gathering::{Gathering, Unserved};
use super::indexes::Indexes;
use super::messages::{Failure, Order, Part, Search, Task};
use super::searching::with_parts;
use super::{replies, searcher};

/// Rows of more bytes are not loaded at once, even where there is room for them.
const KEPT_ROWS_BYTES_MAX: usize = 64 << 20;

/// What the searchers have found for an aggregation with a cursor.
enum Found {
    /// All rows were small enough, and this is the first reply.
    Reply(Bytes),
    /// The documents, the last one first.
    Listed(Vec<Listed>),
}

/// The first reply to an aggregation with a cursor and independent rows. If all rows can be kept, `write` makes it of them.
/// `None` if the node can keep no further cursor.
pub(super) async fn first_reply(
    gathering: &mut Gathering<'_>,
    (search, plan): (&Search, &Arc<Plan>),
    options: CursorOptions,
    protocol: Protocol,
    write: impl Fn(&Plan, Outcome) -> Bytes + Send + 'static,
) -> Result<Option<Bytes>, Unserved> {
    let indexes = gathering.indexes;
    let replica = &indexes.coordinator.replica;
    // Each searcher decides by itself, and together they may have a quarter of what all cursors may take.
    let searchers = gathering.topology.members().len().min(gathering.topology.shards().iter().len());
    let bytes_max = KEPT_ROWS_BYTES_MAX.min(cursors::bytes_max(replica) / 4) / searchers;
    let merge = move |plan: &Plan, parts: Vec<Part>, work: &mut Work<'_>| {
        if parts.iter().any(|part| matches!(part, Part::Listed(_))) {
            return Ok(Found::Listed(merge_listings(parts)));
        }
        let reduced = parts.into_iter().filter_map(Part::into_reduced).collect();
        Ok(Found::Reply(write(plan, plan.finish_reduced(reduced, work)?)))
    };
    let task = Task::ReduceOrList(search.clone(), bytes_max);
    let if_expected = |part| matches!(part, Part::Listed(_) | Part::Reduced(_)).then_some(part);
    let listed = match with_parts(gathering, (&task, if_expected), plan, merge).await? {
        Found::Reply(reply) => return Ok(Some(reply)),
        Found::Listed(listed) => listed,
    };
    let bytes = listed.iter().map(Listed::byte_len).sum::<usize>() + search.1.iter().map(Bytes::len).sum::<usize>();
    let Some((id, cursor)) = indexes.cursors.open(replica, gathering.index.version, options, bytes) else {
        return Ok(None);
    };
    // The cursor is kept for long, and the buffer of the request is not.
    let words = search.1.iter().map(|word| Bytes::copy_from_slice(word)).collect();
    let search = (search.0, words);
    let plan = searcher::parse(indexes, &gathering.index.definition, &search).await?;
    let mut cursor = cursor.with(Documents { search, plan, total: listed.len() as u64, listed });
    let reply = load_page(gathering, id, &mut cursor, protocol).await?;
    keep(indexes, id, cursor);
    Ok(Some(reply))
}

/// The documents of all parts, the last one first.
fn merge_listings(parts: Vec<Part>) -> Vec<Listed> {
    let mut all = Vec::new();
    for part in parts {
        if let Part::Listed(documents) = part {
            all.extend(documents);
            continue;
        }
        for row in part.into_reduced().into_iter().flat_map(|reduced| reduced.rows.rows) {
            // The key of a row may be a slice of a long message.
            let key = Bytes::copy_from_slice(&row.rank.key);
            all.push(Listed { written_at: row.rank.written_at, key, row_bytes: row.byte_len() });
        }
    }
    sort::by(&mut all, |one, other| (other.written_at, &other.key).cmp(&(one.written_at, &one.key)));
    all
}

/// Carries out any order at this node.
pub(super) fn serve(indexes: &Indexes, order: Order, owner: Owner) -> BoxedFuture<'_, Result<Part, Failure>> {
    Box::pin(async move {
        let Task::Cursor(id, count, is_resp3) = order.task else {
            return searcher::serve(indexes, order, None, owner).await;
        };
        let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        let (name, version) = &order.index;
        let mut cursor = match indexes.cursors.serve(*version, id, count, protocol)? {
            Served::Reply(reply) => return Ok(Part::Reply(reply.into())),
            Served::Load(cursor) => *cursor,
        };
        let mut deadline = Deadline::default();
        let reply = loop {
            let index = indexes.definitions.read().resolve(name.as_bytes()).filter(|index| index.version == *version);
            let index = index.ok_or_else(|| Failure::Refused(cursors::not_found(id)))?;
            match load_page(&mut Gathering::new(indexes, index, &mut deadline), id, &mut cursor, protocol).await {
                Ok(reply) => break reply,
                Err(Unserved::Error(error)) => break error.bytes,
                Err(Unserved::Outdated) => {}
            }
        };
        keep(indexes, id, cursor);
        Ok(Part::Reply(reply))
    })
}

/// The reply with the next page, which has a row unless it is the last. After an error the cursor has all rows that it had before.
async fn load_page(
    gathering: &mut Gathering<'_>,
    id: u64,
    cursor: &mut OpenCursor<Documents>,
    protocol: Protocol,
) -> Result<Bytes, Unserved> {
    let Documents { search, plan, total, listed } = &mut cursor.left;
    loop {
        let rest = listed.len() - page_len(listed, cursor.count);
        let keys = keys_of(&listed[rest..], &gathering.topology.tagging);
        let memory = gathering.indexes.coordinator.replica.working_memory.clone();
        let total = *total;
        let write = move |plan: &Plan, parts, work: &mut Work<'_>| {
            let page = Outcome { total, ..plan.finish_reduced(parts, work)? };
            let is_last = rest == 0;
            let reply =
                || replies::write(Verb::Aggregate, &plan.options, &page, if is_last { 0 } else { id }, protocol);
            Ok((is_last || !page.rows.is_empty()).then(|| memory.hold(reply())))
        };
        let reply = with_parts(gathering, (&Task::Load(search.clone(), keys), Part::into_reduced), plan, write).await?;
        listed.truncate(rest);
        if let Some(reply) = reply {
            return Ok(reply);
        }
    }
}

/// How many of the last documents the next page has.
fn page_len(listed: &[Listed], count: usize) -> usize {
    let mut bytes = 0;
    let is_on_page = |document: &&Listed| {
        let has_room = bytes < PAGE_BYTES;
        bytes += document.row_bytes;
        has_room
    };
    listed.iter().rev().take(count).take_while(is_on_page).count()
}

/// The keys under which these documents may be stored. While the rules for hash tags change, there are two.
fn keys_of(documents: &[Listed], tagging: &Tagging) -> Vec<Bytes> {
    let mut keys = Vec::with_capacity(documents.len());
    for document in documents {
        let key = tagging.rules.key_of(Database::DEFAULT, &document.key);
        keys.extend(tagging.former_key(&key));
        keys.push(key);
    }
    keys
}

fn keep(indexes: &Indexes, id: u64, cursor: OpenCursor<Documents>) {
    let (documents, cursor) = cursor.split();
    indexes.cursors.put(id, cursor.with(Left::Documents(documents)));
}
