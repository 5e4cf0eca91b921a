//! The entries of the commands of Search, and of the requests of peers.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::{Protocol, reply};
use ringkv_base::database::Database;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::util::lanes::Owner;
use ringkv_base::util::task::BoxedFuture;
use ringkv_cluster::coordinator::{Traits, Update};
use ringkv_peer::{PeerReply, Release, TurnRequest, TurnStep, UpdateResult};
use ringkv_search::{Definition, DocumentFilter, Verb};

use super::definitions::{Defined, UNKNOWN_INDEX, UNKNOWN_INDEX_TO_DROP, valid_name};
use super::gathering::{Gathering, Unserved};
use super::messages::{Failure, FormerTurnStep, Order, Part, Request, Task};
use super::searcher::parse;
use super::searching::{Attempts, Caller, SEARCHES, find, wrong_part};
use super::wire::Wire;
use super::{cursor_ids, cursors, follower, info, paging, remote, temporary};
use crate::admin::acl;
use crate::catalog::spec::{Access, CommandId};
use crate::errors::CommandError;
use crate::request::batch::conditions::PipelineOrder;
use crate::request::batch::joined::{JoinedCommand, SearchRequest};
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::request::updates;
use crate::server::Server;
use crate::services::named_table::{self, TableFileError, sharing};

/// A search counts as so many arguments of its batch at least. So up to 64 of a pipeline run at a time.
const SEARCH_ARGUMENTS: usize = 16;
/// FT.DROPINDEX DD deletes so many keys at a time.
const DELETED_AT_ONCE: usize = 1024;

/// Serves a command of Search.
pub(crate) fn dispatch(context: &mut Context<'_>, id: CommandId) -> Result<Flow, CommandError> {
    let request = context.request;
    if let Some(&(_, verb)) = SEARCHES.iter().find(|(search, _)| *search == id) {
        let words = (1..request.len()).map(|position| request.bytes(position)).collect();
        context.batch.join(
            request,
            JoinedCommand::Search(SearchRequest { verb, words }.into()),
            context.state.protocol,
        );
        if let Some(joined) = &mut context.batch.joined {
            joined.arguments += SEARCH_ARGUMENTS.saturating_sub(request.len());
        }
        let ends_batch = context.server.node.memory.limit() > 0
            && context.batch.room.expected_searches.get_or_insert_default().add(0);
        return Ok(if ends_batch { Flow::EndBatch } else { Flow::Next });
    } else if id == CommandId::FtCreate && context.state.database != Database::DEFAULT {
        return Err(CommandError::text("Cannot create index on db != 0"));
    }
    // A definition is kept for long, and the buffer of the request is not.
    let mut words: Vec<Bytes> = request.args().skip(1).map(Bytes::copy_from_slice).collect();
    // redis-py 4.6 to 5.3 sends an empty word in place of DD.
    if id == CommandId::FtDropIndex && matches!(&words[..], [_, option] if option.is_empty()) {
        words.pop();
    }
    Ok(Flow::defer(move |DeferredContext { server, client, state, batch, .. }| {
        infallible(async move {
            let caller = (server, &**client, &*state);
            let mut attempts = Attempts::new(caller, (id, Access::READ), index_in(id, &words));
            loop {
                match serve(caller, id, &words, &mut attempts).await {
                    Ok(reply) => return batch.out.extend(reply),
                    Err(Unserved::Error(error)) => return batch.push_encoded(&error),
                    Err(Unserved::Outdated) => {}
                }
            }
        })
    }))
}

/// The word that names the index of a command.
fn index_in(id: CommandId, words: &[Bytes]) -> &[u8] {
    words
        .get(usize::from(matches!(id, CommandId::FtCursor | CommandId::FtAliasAdd | CommandId::FtAliasUpdate)))
        .map_or(&[], |word| word)
}

/// One attempt of a command that is no search.
async fn serve(
    caller: Caller<'_>,
    id: CommandId,
    words: &[Bytes],
    attempts: &mut Attempts<'_>,
) -> Result<Vec<u8>, Unserved> {
    let (indexes, protocol) = (&caller.0.indexes, caller.2.protocol);
    if id == CommandId::FtInfo {
        return describe(attempts.next(|| UNKNOWN_INDEX).await?, protocol).await;
    } else if id == CommandId::FtCursor {
        return serve_cursor(attempts.next(|| UNKNOWN_INDEX).await?, words, protocol).await;
    }
    indexes.catch_up_with_quorum().await?;
    let changed = match (id, words) {
        (CommandId::FtList, []) => {
            let (names, mut out) = (indexes.definitions.read().indexes().collect::<Vec<_>>(), Vec::new());
            reply::set(&mut out, protocol, names.len());
            for index in names {
                reply::bulk(&mut out, index.name.as_bytes());
            }
            return Ok(out);
        }
        (CommandId::FtCreate, [name, words @ ..]) => {
            let (name, definition) = (valid_name(name)?, Definition::parse(words.to_vec())?);
            // A temporary index deletes its documents in the end.
            let access = if definition.idle_max.is_some() { Access::FULL } else { Access::READ };
            acl::check_index(caller, (id, access), name.as_bytes(), &definition.prefixes)?;
            // A FILTER that cannot be parsed is refused before any node stores the definition.
            DocumentFilter::of(&definition)?;
            let has_new_option = definition.idle_max.is_some() || !definition.inert_options.is_empty();
            if has_new_option && !caller.0.replica.all_have(Release::V0_7) {
                return Err(CommandError::NeedsUpgrade("an index with TEMPORARY, NOOFFSETS or the like").into());
            }
            indexes.change(|table| table.create(name, definition)).await
        }
        (CommandId::FtAlter, [_, schema, add, fields @ ..]) if is(schema, "SCHEMA") && is(add, "ADD") => {
            let name = attempts.next(|| UNKNOWN_INDEX).await?.index.name;
            indexes.change(|table| table.alter(&name, fields)).await
        }
        (CommandId::FtDropIndex, [_, option @ ..]) if option.len() <= 1 && option.iter().all(|word| is(word, "DD")) => {
            let mut gathering = attempts.next(|| UNKNOWN_INDEX_TO_DROP).await?;
            let Defined { name, definition, .. } = &gathering.index;
            if option.is_empty() && definition.idle_max.is_none() {
                indexes.change(|table| table.drop_index(name)).await
            } else {
                acl::check_index(caller, (id, Access::FULL), name.as_bytes(), &definition.prefixes)?;
                drop_with_documents(caller.0, &mut gathering).await?;
                Ok(())
            }
        }
        (CommandId::FtAliasAdd | CommandId::FtAliasUpdate, [alias, _]) => {
            let (alias, index) = (valid_name(alias)?, attempts.next(|| UNKNOWN_INDEX).await?.index.name);
            check_alias(caller, id, &alias)?;
            indexes.change(|table| table.set_alias(alias, &index, id == CommandId::FtAliasUpdate)).await
        }
        (CommandId::FtAliasDel, [alias]) => {
            check_alias(caller, id, &valid_name(alias)?)?;
            indexes.change(|table| table.delete_alias(alias)).await
        }
        _ => return Err(CommandError::Syntax.into()),
    };
    changed.map(|()| b"+OK\r\n".to_vec()).map_err(Unserved::Error)
}

fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// A user may take an alias only from an index that it may search.
fn check_alias(caller: Caller<'_>, id: CommandId, alias: &str) -> Result<(), CommandError> {
    let former = caller.0.indexes.definitions.read().resolve(alias.as_bytes());
    former.map_or(Ok(()), |index| {
        acl::check_index(caller, (id, Access::READ), alias.as_bytes(), &index.definition.prefixes)
    })
}

/// FT.INFO.
async fn describe(mut gathering: Gathering<'_>, protocol: Protocol) -> Result<Vec<u8>, Unserved> {
    let description_in =
        |part| if let Part::Description(description) = part { Ok(description) } else { Err(wrong_part()) };
    let parts: Vec<_> =
        gathering.gather(&Task::Describe, None).await?.into_iter().map(description_in).collect::<Result<_, _>>()?;
    let own = gathering.indexes.followed(&gathering.index.name).map(|own| *own.state.lock()).unwrap_or_default();
    Ok(info::write(&gathering.index, &parts, own, protocol))
}

/// FT.CURSOR. It is not repeated, since a page that was lost on its way would be missing unnoticed.
async fn serve_cursor(
    Gathering { indexes, index, topology, .. }: Gathering<'_>,
    words: &[Bytes],
    protocol: Protocol,
) -> Result<Vec<u8>, Unserved> {
    let number = |word: &Bytes| str::from_utf8(word).ok()?.parse::<usize>().ok();
    let count = match words {
        [verb, _, _] if is(verb, "DEL") => None,
        [verb, _, _] if is(verb, "READ") => Some(0),
        [verb, _, _, option, count] if is(verb, "READ") && is(option, "COUNT") => {
            Some(number(count).ok_or(CommandError::NotAnInteger)?)
        }
        _ => return Err(CommandError::Syntax.into()),
    };
    let id = number(&words[2]).ok_or(CommandError::text("Bad cursor ID"))? as u64;
    let task = Task::Cursor(id, count, protocol == Protocol::Resp3);
    let order =
        Order { epoch: topology.epoch, index: (index.name, index.version), shards: Vec::new(), waits: false, task };
    let is_peer = |&node: &_| node != indexes.coordinator.replica.number && topology.member(node).is_some();
    let part = match cursor_ids::node_of(id).filter(is_peer) {
        Some(node) => remote::ask(indexes, node, order).await,
        None => paging::serve(indexes, order, Owner::current()).await,
    };
    match part {
        Ok(Part::Reply(reply)) => Ok(reply.into()),
        Ok(_) => Err(wrong_part()),
        Err(Failure::Refused(error)) => Err(CommandError::text(error).into()),
        Err(_) => Err(CommandError::text(format!(
            "{}; its node does not answer, so repeat the aggregation",
            cursors::not_found(id)
        ))
        .into()),
    }
}

/// Deletes the documents that an index has now, as DEL does, and then the index. If the first fails, the index stays,
/// so the command can be repeated.
pub(super) async fn drop_with_documents(server: &Server, gathering: &mut Gathering<'_>) -> Result<(), Unserved> {
    // Even on a full node, their keys take only a small part of the working memory.
    let page = (server.replica.working_memory.room().capacity >> 13).clamp(1000, 100_000).to_string();
    let search = (Verb::Search, ["*", "NOCONTENT", "LIMIT", "0", &page].map(|word| word.to_owned().into()).to_vec());
    let plan = parse(gathering.indexes, &gathering.index.definition, &search).await?;
    let mut left = None;
    // The oldest come first, so writers that go on cannot keep this from ending.
    while left != Some(0) {
        let outcome = find(gathering, &search, &plan, |_, outcome| outcome).await?;
        let count = outcome.rows.len() as u64;
        left = Some(left.unwrap_or(outcome.total).min(outcome.total).saturating_sub(count));
        for rows in outcome.rows.chunks(DELETED_AT_ONCE) {
            let keys =
                rows.iter().map(|row| server.replica.topology.tagging.rules.key_of(Database::DEFAULT, &row.rank.key));
            let delete = |key: Bytes| Update {
                traits: Traits::empty(),
                ..updates::deletion(Slot::of_key(&key), key, Protocol::Resp2)
            };
            let results = updates::run_batch(server, keys.map(delete).collect(), PipelineOrder::ByKey).await;
            if let Some(failed) = results.into_iter().find(|result| !matches!(result, UpdateResult::Done { .. })) {
                return Err(Unserved::Error(failed.into()));
            }
            tokio::task::yield_now().await;
        }
    }
    gathering.indexes.change(|table| table.drop_index(&gathering.index.name)).await.map_err(Unserved::Error)
}

/// RINDEXES: merges the offer of a peer, and replies with this node's.
pub(crate) fn serve_definitions(server: &Server, offer: &[u8]) -> Result<Flow, CommandError> {
    named_table::serve_peer(&server.indexes.definitions, offer).map(Flow::task)
}

/// RSEARCH. No request waits, since that would hold up the link.
pub(crate) fn serve_peer(context: &mut Context<'_>, peer: NodeNumber, request: &[u8]) -> Result<Flow, CommandError> {
    let indexes = &context.server.indexes;
    let is_known = match Request::decode(Bytes::copy_from_slice(request)).ok_or(CommandError::Syntax)? {
        Request::Changes(question) => return Ok(context.bulk(indexes.answer(peer, &question).encode())),
        Request::News(epoch, places) => {
            return Ok(context.bulk(indexes.logs.with_news(&indexes.coordinator.replica, epoch, &places).encode()));
        }
        Request::Start(id, order) => {
            remote::start(indexes, peer, id, order);
            true
        }
        Request::Turn(id, step) => {
            let step = match step {
                FormerTurnStep::Ask => TurnStep::Ask,
                FormerTurnStep::Keep => TurnStep::Keep,
                FormerTurnStep::End => TurnStep::End,
            };
            indexes.coordinator.turns.serve(TurnRequest { id, step }, &context.server.replica) == PeerReply::Ok
        }
        Request::IsUnused(name) => temporary::is_unused_here(indexes, &name),
        Request::Poll(id) => indexes.results.note_poll(id),
        Request::Outcome(id, piece, is_last) => indexes.results.take_piece(id, &piece, is_last),
    };
    Ok(if is_known { context.ok() } else { context.bulk("") })
}

/// Adds the definitions that are kept in `directory`, where all changes are saved from now on.
///
/// # Errors
/// The file of the definitions cannot be read or is invalid.
pub fn load_indexes(server: &Server, directory: Arc<dyn SmallFiles>) -> Result<(), TableFileError> {
    server.indexes.definitions.load(directory)
}

/// Saves and passes on the definitions, and keeps the indexes up to date, until the future is dropped.
pub fn maintain_indexes(server: Arc<Server>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let indexes = &server.indexes;
        let share = async {
            // The users are loaded once the links have been tried.
            server.users().loaded().await;
            indexes.catch_up().await;
            sharing(&indexes.definitions, &server.coordinator).run().await;
        };
        tokio::join!(
            share,
            follower::run_all(indexes),
            indexes.idle.run(&indexes.coordinator, &indexes.logs),
            temporary::drop_unused(&server)
        );
    })
}
