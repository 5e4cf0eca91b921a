//! Commands about the disk. Each is about the node that gets it, except WAITAOF and SYNC.

mod evict;
pub(crate) mod limits;
mod own_copy;
pub(crate) mod specs;
pub(crate) mod sync;

use std::sync::Arc;

use ringkv_base::codec::reply;
use ringkv_cluster::disk::Disk;

use crate::errors::CommandError;
use crate::request::context::{Context, Flow};

pub(crate) use limits::check_write;

const IN_PROGRESS: &str = "ERR Background save already in progress";
/// A nightly job sends BGSAVE and then copies this file, which would have the data of the day of the move for ever.
const FILE_OF_REDIS: &str = "dump.rdb";
const NOT_WRITTEN: &str = "ERR the dump.rdb in this node's directory is of Redis, and would not be written; \
                           remove it, and use `ringkv backup` or `redis-cli --rdb` for copies";

fn disk<'a>(context: &Context<'a>) -> Result<&'a Arc<Disk>, CommandError> {
    let disk = context.server.node.persistence.disk();
    disk.ok_or_else(|| {
        CommandError::text("ERR this node keeps its data in memory only; start it without --in-memory or save \"\"")
    })
}

/// SAVE. Unlike in Redis, other clients are served meanwhile.
pub(crate) fn save(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let disk = Arc::clone(disk(context)?);
    Ok(Flow::task(async move {
        let mut out = Vec::new();
        match disk.until_saved(disk.request_snapshot()).await {
            Ok(()) => reply::ok(&mut out),
            Err(error) => reply::error(&mut out, &format!("ERR cannot write a snapshot: {error}")),
        }
        out
    }))
}

/// BGSAVE, with or without SCHEDULE.
pub(crate) fn background_save(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    let may_schedule = match context.request.len() {
        1 => false,
        2 if context.request.arg(1).eq_ignore_ascii_case(b"schedule") => true,
        _ => return Err(CommandError::Syntax),
    };
    if context.server.settings.dir.as_ref().is_some_and(|dir| dir.join(FILE_OF_REDIS).exists()) {
        return Err(CommandError::text(NOT_WRITTEN));
    }
    if !may_schedule && disk(context)?.status().is_saving() {
        return Err(CommandError::text(IN_PROGRESS));
    }
    request_snapshot(context, "Background saving")
}

/// BGREWRITEAOF.
pub(crate) fn rewrite_log(context: &mut Context<'_>) -> Result<Flow, CommandError> {
    request_snapshot(context, "Background append only file rewriting")
}

fn request_snapshot(context: &mut Context<'_>, what: &str) -> Result<Flow, CommandError> {
    let disk = disk(context)?;
    // The writes before it in the pipeline belong into the snapshot.
    if context.batch.has_pending() {
        return Ok(Flow::Barrier);
    }
    let state = if disk.status().is_saving() { "scheduled" } else { "started" };
    disk.request_snapshot();
    reply::simple(&mut context.batch.out, &format!("{what} {state}"));
    Ok(Flow::Next)
}

/// LASTSAVE.
pub(crate) fn last_save(context: &mut Context<'_>) -> Flow {
    let saved_at = disk(context).map_or(context.server.started_at, |disk| disk.status().saved_at);
    context.integer((saved_at.0 / 1000).cast_signed())
}
