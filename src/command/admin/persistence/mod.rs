//! Commands about the disk. Each is about the node that gets it, except WAITAOF and SYNC.

pub(crate) mod limits;
pub(crate) mod sync;

use std::sync::Arc;

use crate::codec::reply;
use crate::command::catalog::spec::{
    Argument, ArgumentKind, Categories, CommandId, CommandSpec, Flags, Group, KeySpec,
};
use crate::command::context::{Context, Flow};
use crate::command::errors::CommandError;
use crate::disk::Disk;

pub(crate) use limits::check_write;

const ADMIN: Flags = Flags::ADMIN.union(Flags::NOSCRIPT);
const INTERNAL: Flags = Flags::INTERNAL.union(Flags::NOSCRIPT).union(Flags::LOADING).union(Flags::STALE);
const IN_PROGRESS: &str = "ERR Background save already in progress";

pub(in crate::command) const COMMANDS: &[CommandSpec] = &[
    CommandSpec::new(CommandId::Save, "save", 1, "Writes a snapshot of this node and waits for it.")
        .documented(Group::Server, "1.0.0", "O(N), N being the number of keys")
        .flags(ADMIN.union(Flags::NO_MULTI)),
    CommandSpec::new(CommandId::BgSave, "bgsave", -1, "Begins a snapshot of this node.")
        .documented(Group::Server, "1.0.0", "O(1)")
        .flags(ADMIN)
        .arguments(&[Argument::word("schedule", "SCHEDULE").optional()]),
    CommandSpec::new(CommandId::BgRewriteAof, "bgrewriteaof", 1, "Begins a snapshot, which replaces this node's log.")
        .documented(Group::Server, "1.0.0", "O(1)")
        .flags(ADMIN),
    CommandSpec::new(
        CommandId::LastSave,
        "lastsave",
        1,
        "Returns when this node last finished a snapshot, or started.",
    )
    .documented(Group::Server, "1.0.0", "O(1)")
    .flags(Flags::LOADING.union(Flags::STALE).union(Flags::FAST))
    .also_in(Categories::ADMIN.union(Categories::DANGEROUS))
    .tips(&["nondeterministic_output"]),
    CommandSpec::new(CommandId::WaitAof, "waitaof", 4, "Waits until disks hold what this connection has written.")
        .documented(Group::Generic, "7.2.0", "O(N), N being the number of slots written to")
        .flags(Flags::NOSCRIPT)
        .also_in(Categories::CONNECTION)
        .arguments(&[
            Argument::new("numlocal", ArgumentKind::Integer),
            Argument::new("numreplicas", ArgumentKind::Integer),
            Argument::new("timeout", ArgumentKind::Integer),
        ]),
    CommandSpec::new(CommandId::ReplConf, "replconf", -1, "Prepares the connection for SYNC.")
        .documented(Group::Server, "3.0.0", "O(1)")
        .flags(ADMIN.union(Flags::LOADING).union(Flags::STALE).union(Flags::ALLOW_BUSY)),
    CommandSpec::new(
        CommandId::Sync,
        "sync",
        1,
        "Sends all keys of the cluster as an RDB file, for `redis-cli --rdb`.",
    )
    .documented(Group::Server, "1.0.0", "O(N), N being the number of keys")
    .flags(ADMIN.union(Flags::NO_MULTI)),
    CommandSpec::new(CommandId::RDisk, "rdisk", -2, "Reports on this node's log, or lists what it holds of a slot.")
        .documented(Group::Internal, "0.2.0", "O(1)")
        .flags(INTERNAL.union(Flags::READONLY))
        .arguments(&[Argument::new("request", ArgumentKind::String).multiple()]),
    CommandSpec::new(CommandId::REvict, "revict", 4, "Deletes a key or writes it again, if it still has a version.")
        .documented(Group::Internal, "0.2.0", "O(1)")
        .flags(INTERNAL.union(Flags::WRITE))
        .keys(KeySpec::first(&["RW", "update"]))
        .arguments(&[
            Argument::key(),
            Argument::new("version", ArgumentKind::String),
            Argument::new("action", ArgumentKind::String),
        ])
        .handler(limits::evict),
];

fn disk<'a>(context: &Context<'a>) -> Result<&'a Arc<Disk>, CommandError> {
    let disk = context.server.store.replica.disk.as_ref();
    disk.ok_or_else(|| CommandError::text("ERR this node keeps its data in memory only; start it with --dir"))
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
