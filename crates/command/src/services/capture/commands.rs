//! The arguments and replies of CAPTURE, and the entry for `RCAPTURE`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::rdb::IndexDefinition;
use ringkv_base::version::Version;
use ringkv_store::Position;

use super::cluster::{CaptureError, Cluster};
use super::follow::{self, Cursor};
use super::messages::Request;
use super::moment::{self, Moment};
use super::naming::Naming;
use super::values::{self, Entry, Payload};
use crate::admin::acl;
use crate::admin::{backup_state, standby};
use crate::catalog::table;
use crate::errors::CommandError;
use crate::integer::parse_i64;
use crate::request::batch::RequestBatch;
use crate::request::batch::large_values::PieceSource;
use crate::request::context::{Context, Flow};
use crate::request::deferred::{DeferredContext, infallible};
use crate::server::Server;

/// The most keys of one READ, and the most bytes of a READ with several keys.
const READ_KEYS_MAX: usize = 1024;
const READ_BYTES_MAX: usize = 4 << 20;

enum Action {
    Snapshot(Duration),
    Follow,
    /// As `Snapshot` and `Follow`, for a continuous backup.
    Moment(Duration),
    Chain,
    Page(Position),
    Changes(Cursor),
    Read(Vec<Bytes>),
    Close,
}

/// CAPTURE, whose forms are listed in `docs/internals/captures.md`.
pub(crate) fn capture(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    // It shows all keys, so a user who is kept from SYNC must not get it by a category.
    acl::check(context, table::resolve([&b"SYNC"[..]].into_iter())?)?;
    if context.request.arg(1).eq_ignore_ascii_case(b"REPORT") {
        return backup_state::report(context);
    }
    if context.request.arg(1).eq_ignore_ascii_case(b"RESTORE") {
        return standby::serve(context);
    }
    if context.request.len() == 2 && context.request.arg(1).eq_ignore_ascii_case(b"INDEXES") {
        let indexes = Arc::clone(&context.server.indexes);
        return Ok(Flow::task(async move {
            let (mut out, indexes) = (Vec::new(), indexes.export().await);
            write_strings(indexes.iter().map(IndexDefinition::encode), &mut out);
            out
        }));
    }
    let ((id, naming), action, chain) = parse(context).ok_or(CommandError::Syntax)?;
    context.client.update_info(|client_info| client_info.no_evict = true);
    Ok(Flow::defer(move |DeferredContext { server, batch, .. }| {
        infallible(async move {
            if let Err(error) = run(Cluster::new(server, id), naming, action, chain, batch).await {
                reply::error(&mut batch.out, &error.to_string());
            }
        })
    }))
}

fn parse(context: &Context<'_>) -> Option<((Version, Naming), Action, Option<Cursor>)> {
    let request = context.request;
    let words: Vec<&[u8]> = request.args().skip(1).collect();
    let (chain, words) = match &words[..] {
        [with, cursor, rest @ ..] if with.eq_ignore_ascii_case(b"WITH") => (Some(Cursor::parse(cursor)?), rest),
        all => (None, all),
    };
    let (verb, args) = words.split_first()?;
    let duration = |word| Some(Duration::from_millis(parse_i64(word)?.try_into().ok()?));
    let fits = |keys: usize| keys == 1 || (2..=READ_KEYS_MAX).contains(&keys) && request.frame_len() <= READ_BYTES_MAX;
    let action = match (verb.to_ascii_uppercase().as_slice(), args) {
        (b"SNAPSHOT", [pause]) => Action::Snapshot(duration(pause)?),
        (b"MOMENT", [pause]) => Action::Moment(duration(pause)?),
        (b"CHAIN", []) => Action::Chain,
        (b"FOLLOW", []) => Action::Follow,
        (b"PAGE", [_, position]) => Action::Page(Position(parse_i64(position)?.try_into().ok()?)),
        (b"CHANGES", [_, cursor]) => Action::Changes(Cursor::parse(cursor)?),
        (b"READ", [_, keys @ ..]) if fits(keys.len()) => {
            Action::Read(keys.iter().copied().map(Bytes::copy_from_slice).collect())
        }
        (b"CLOSE", [_]) => Action::Close,
        _ => return None,
    };
    let replica = &context.server.replica;
    let id = match action {
        Action::Snapshot(_) | Action::Follow | Action::Moment(_) | Action::Chain => {
            (replica.next_id(), Naming::AsStored)
        }
        Action::Page(_) | Action::Changes(_) | Action::Read(_) | Action::Close => Naming::parse_id(args.first()?)?,
    };
    (chain.is_none() || matches!(action, Action::Page(_) | Action::Read(_))).then_some((id, action, chain))
}

/// Appends the reply, or nothing if it fails.
async fn run(
    cluster: Cluster<'_>,
    naming: Naming,
    action: Action,
    mut chain: Option<Cursor>,
    batch: &mut RequestBatch,
) -> Result<(), CaptureError> {
    let out = &mut batch.out;
    let id = cluster.id.to_text();
    match action {
        Action::Snapshot(pause_max) => {
            let Moment { libraries, pause, nodes, .. } = moment::begin(cluster, pause_max).await?;
            tracing::info!(?pause, nodes, "began a snapshot of the cluster");
            reply::array(out, 2);
            reply::bulk(out, &id);
            write_strings(libraries.iter(), out);
        }
        Action::Moment(pause_max) => {
            require_whole(cluster).await?;
            let Moment { time, libraries, pause, nodes } = moment::begin(cluster, pause_max).await?;
            require_whole(cluster).await?;
            tracing::debug!(?pause, nodes, "began a snapshot of the cluster");
            reply::array(out, 3);
            reply::bulk(out, &id);
            reply::count(out, time.0);
            write_strings(libraries.iter(), out);
        }
        Action::Chain => {
            let cursor = follow::begin(cluster, true).await?;
            let source = backup_state::source_id(cluster.server).await;
            reply::array(out, 3);
            reply::bulk(out, &id);
            reply::bulk(out, cursor.to_string().as_bytes());
            reply::bulk(out, source.as_bytes());
        }
        Action::Follow => {
            let cursor = follow::begin(cluster, false).await?;
            reply::array(out, 2);
            reply::bulk(out, &id);
            reply::bulk(out, cursor.to_string().as_bytes());
        }
        Action::Page(from) => {
            let (entries, next) = values::page(cluster, from, chain.as_mut()).await?;
            begin_with_cursor(chain, out);
            reply::array(out, 2);
            reply::count(out, if next < Position::END { next.0 } else { 0 });
            write_entries(entries, naming, batch);
        }
        Action::Changes(cursor) => {
            let changes = follow::next(cluster, &cursor).await?;
            reply::array(out, 4);
            reply::bulk(out, changes.cursor.to_string().as_bytes());
            reply::integer(out, changes.is_last.into());
            reply::integer(out, changes.has_intents.into());
            write_strings(changes.keys.iter().map(|key| naming.show(key)), out);
        }
        Action::Read(mut keys) => {
            for key in &mut keys {
                naming.resolve(key, &cluster.topology.tagging.rules);
            }
            let entries = values::read(cluster, &keys, chain.as_mut()).await?;
            begin_with_cursor(chain, out);
            write_entries(entries, naming, batch);
        }
        Action::Close => {
            cluster.close().await;
            reply::ok(out);
        }
    }
    Ok(())
}

/// Fails while a restore writes, since the cluster then has a state that no client has seen.
async fn require_whole(cluster: Cluster<'_>) -> Result<(), CaptureError> {
    if backup_state::is_restoring(cluster.server) {
        cluster.close().await;
        return Err(CaptureError::Restoring);
    }
    Ok(())
}

/// After WITH, the reply is a pair of the cursor and the usual reply.
fn begin_with_cursor(chain: Option<Cursor>, out: &mut Vec<u8>) {
    if let Some(cursor) = chain {
        reply::array(out, 2);
        reply::bulk(out, cursor.to_string().as_bytes());
    }
}

fn write_strings(strings: impl ExactSizeIterator<Item = impl AsRef<[u8]>>, out: &mut Vec<u8>) {
    reply::array(out, strings.len());
    for string in strings {
        reply::bulk(out, string.as_ref());
    }
}

fn write_entries(entries: Vec<Entry>, naming: Naming, batch: &mut RequestBatch) {
    reply::array(&mut batch.out, entries.len());
    for Entry { key, expires_at, payload, is_stable } in entries {
        reply::array(&mut batch.out, 4);
        reply::bulk(&mut batch.out, &naming.show(&key));
        reply::count(&mut batch.out, expires_at.map_or(0, |at| at.0));
        match payload {
            Payload::Whole(bytes) => reply::bulk(&mut batch.out, &bytes),
            Payload::Relayed(value) => {
                reply::bulk_header(&mut batch.out, value.len);
                batch.push_pieces(PieceSource::Relayed(value));
                reply::line_end(&mut batch.out);
            }
        }
        reply::integer(&mut batch.out, is_stable.into());
    }
}

/// RCAPTURE.
pub(crate) fn serve_peer(context: &mut Context<'_>, request: &[u8]) -> Result<Flow, CommandError> {
    let Server { captures, replica, pause, .. } = context.server;
    let request = Request::decode(request).ok_or(CommandError::Syntax)?;
    Ok(context.bulk(captures.serve(replica, pause, &request).encode()))
}

/// Ends the pauses and captures whose readers have vanished, until it is dropped.
pub async fn expire_captures(server: Arc<Server>) {
    server.captures.expire(&server.replica).await;
}
