//! Serves the commands of a tracking client: notes the keys that they read, and has it told of their changes with their replies.
//!
//! A tracking client is a subscriber, perhaps without subscriptions, so its commands take the dispatcher's restricted
//! path and those of others cost nothing more.

use bytes::Bytes;
use ringkv_base::database::name_of;
use ringkv_base::pubsub::{Accesses, Tracking};
use ringkv_base::ring::Slot;
use ringkv_base::version::Version;
use smallvec::SmallVec;

use crate::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::catalog::table;
use crate::request::batch::RequestBatch;
use crate::request::context::{Context, Flow};
use crate::server::Server;
use crate::services::blocking::try_in_batch;
use crate::services::pubsub::output::write_messages;
use crate::services::transaction::is_in_update;

use super::registry::Client;
use super::tracking_options::{TrackingMode, TrackingOptions};

/// The keys that a request names, those of the queued commands for EXEC. The keys of a script count as read and written.
#[derive(Default)]
struct NamedKeys {
    read: SmallVec<[Bytes; 2]>,
    written: SmallVec<[Bytes; 2]>,
    has_script: bool,
}

impl NamedKeys {
    fn of(context: &Context<'_>, spec: &CommandSpec) -> Self {
        let mut keys = Self::default();
        match &context.state.transaction {
            Some(transaction) if spec.id == CommandId::Exec => transaction.commands().for_each(|args| keys.add(&args)),
            // To list all keys of a long command in each of its batches would take quadratic time.
            None if context.resume_at == 0 => keys.add(&context.request.args().collect::<SmallVec<[&[u8]; 8]>>()),
            _ => {}
        }
        keys
    }

    fn add(&mut self, args: &[&[u8]]) {
        let Ok(spec) = table::resolve(args.iter().copied()) else { return };
        self.has_script |= spec.flags.contains(Flags::COUNTED_KEYS);
        for (keys, flag) in [(&mut self.read, Flags::READONLY), (&mut self.written, Flags::WRITE)] {
            if spec.flags.contains(flag) || spec.flags.contains(Flags::COUNTED_KEYS) {
                keys.extend(spec.keys_with_access(args).map(|(position, _)| Bytes::copy_from_slice(args[position])));
            }
        }
    }
}

/// Has a command served by `serve`, and keeps the table of tracked keys in step.
pub(crate) fn serve(
    context: &mut Context<'_>,
    spec: &CommandSpec,
    serve: impl FnOnce(&mut Context<'_>) -> Flow,
) -> Flow {
    let Some(&mut TrackingOptions { mode, no_loop, has_exception, .. }) = context.state.tracking() else {
        return serve(context);
    };
    let Context { server, client, resume_at, .. } = *context;
    let (tracking, mut keys) = (&server.replica.store.observers().tracking, NamedKeys::of(context, spec));
    let tracks_reads = mode != TrackingMode::Broadcast && has_exception == (mode == TrackingMode::OptIn);
    if !tracks_reads {
        keys.read.clear();
    }
    // The window of EXEC covers the commands that it serves on their own.
    let may_write = (spec.flags.contains(Flags::WRITE) || keys.has_script || !keys.written.is_empty())
        && !context.batch.conditions.is_within_exec;
    let is_concerned = || {
        no_loop
            || keys.has_script
            || resume_at > 0
            || !keys.read.is_empty()
            || keys.written.iter().any(|key| tracking.is_tracked(client.id, key))
    };
    // A write that is applied later would end the tracking of a key that is read now. So such a read is reported, too.
    let follows_write = !may_write && reads_own_write(context.batch, &keys.read);
    let has_report = may_write && is_concerned() || follows_write;
    let read = if has_report { &[] } else { &keys.read[..] };
    if context.batch.own_writes.is_some() && needs_closed_window(spec) {
        return Flow::Barrier;
    }
    for key in read {
        tracking.add_reader(client.id, key);
        // The read may go past this copy, which then does not change again.
        if context.batch.conditions.reads_strictly
            && server.replica.store.has_intents()
            && let Err(withheld) = server.replica.store.read_decided(Slot::of_key(key), key, true, context.now, |_| ())
        {
            tracking.invalidate_when_readable(client.id, key, withheld);
        }
    }
    let flow = if may_write || follows_write {
        let wanted = has_report.then_some(if tracks_reads { Accesses::all() } else { Accesses::CHANGED });
        serve_write(context, keys, wanted, serve)
    } else {
        if let Some(own_writes) = &mut context.batch.own_writes {
            own_writes.wanted = None;
        }
        serve(context)
    };
    let keeps_exception =
        flow == Flow::Barrier || context.state.transaction.is_some() || spec.name.starts_with("client|");
    if let Some(options) = context.state.tracking() {
        options.has_exception &= keeps_exception;
    }
    flow
}

/// Whether an earlier command of the batch may change one of the keys that are `read`.
fn reads_own_write(batch: &RequestBatch, read: &[Bytes]) -> bool {
    batch.own_writes.as_ref().is_some_and(|own| read.iter().any(|key| own.is_open || own.names.contains(name_of(key))))
}

/// Whether a command ends the tracking itself, or would keep the window of its batch open for long.
fn needs_closed_window(spec: &CommandSpec) -> bool {
    use CommandId as Id;
    matches!(spec.id, Id::ClientTracking | Id::Reset | Id::Wait | Id::WaitAof | Id::Sync)
}

/// Whether the command only reads, and has to report that.
#[inline]
pub(crate) fn is_reported_read(context: &Context<'_>, spec: &CommandSpec) -> bool {
    context.batch.own_writes.as_ref().is_some_and(|own| own.wanted.is_some())
        && spec.flags.contains(Flags::READONLY)
        && !spec.flags.contains(Flags::COUNTED_KEYS)
}

/// Serves such a command as an update, or in the next batch.
#[cold]
pub(crate) fn read_with_report(context: &mut Context<'_>, spec: &'static CommandSpec) -> Flow {
    if let Some(command) = spec.blocking.and_then(|blocking| context.command_with_own_way(spec, blocking)) {
        return try_in_batch(context, &command).unwrap_or(Flow::Barrier);
    }
    let args: SmallVec<[&[u8]; 8]> = context.request.args().collect();
    match &spec.key_positions(&args)[..] {
        positions @ &[first, ..] if is_in_update(spec) && !spec.uses_unnamed_keys => {
            context.follow_with(Slot::of_key(args[first]), positions)
        }
        _ => Flow::Barrier,
    }
}

/// Serves a write, a script or a read that follows these within the client's window. Its updates report what is `wanted`.
fn serve_write(
    context: &mut Context<'_>,
    keys: NamedKeys,
    wanted: Option<Accesses>,
    serve: impl FnOnce(&mut Context<'_>) -> Flow,
) -> Flow {
    let Context { server, client, now, resume_at, .. } = *context;
    let (tracking, first) = (&server.replica.store.observers().tracking, context.batch.work.operations.len());
    tracking.open_window(client.id);
    context.batch.own_writes.get_or_insert_default().wanted = wanted;
    // Without a report it is unknown whether a key was read after it was written, so the client has to be told.
    let is_known = wanted.is_some() || keys.read.is_empty();
    let flow = if is_known { Tracking::as_writer(client.id, || serve(context)) } else { serve(context) };

    let batch = &mut *context.batch;
    let own = batch.own_writes.get_or_insert_default();
    own.add_operations(&batch.work.operations[first..], || Version::of_writer(server.replica.clock.tick(now), 0));
    own.uses.drain(..).for_each(|used| tracking.apply(client.id, &used));
    own.is_open |= keys.has_script || resume_at > 0;
    own.names.extend(keys.written.iter().map(|key| name_of(key).to_vec()));
    if matches!(flow, Flow::Defer(_) | Flow::Block(_)) || wanted.is_none() && flow != Flow::Barrier {
        own.unreported.extend(keys.written);
    }
    match flow {
        Flow::Block(_) => tracking.close_window(client.id),
        Flow::Next if !batch.has_pending() => {
            settle_own_writes(server, client, batch);
            write_messages(client, context.state, batch);
        }
        _ => {}
    }
    flow
}

/// Closes the window of a batch whose commands have ended. The client's invalidations are in its feed afterwards.
pub fn settle_own_writes(server: &Server, client: &Client, batch: &mut RequestBatch) {
    let Some(own) = batch.own_writes.take() else { return };
    let tracking = &server.replica.store.observers().tracking;
    for used in &own.uses {
        tracking.apply(client.id, used);
    }
    // This node's store has reported its changes by now, but other nodes may not have.
    for key in own.unreported.iter().filter(|key| !server.coordinator.is_replica(Slot::of_key(key))) {
        tracking.invalidate_own(client.id, key);
    }
    tracking.close_window(client.id);
    let changed = own.uses.iter().filter(|used| used.accesses.contains(Accesses::CHANGED));
    tracking.invalidate_delayed(client.id, changed.map(|used| &used.key).chain(&own.unreported));
}
