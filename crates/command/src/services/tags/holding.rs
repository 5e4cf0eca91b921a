//! Which requests wait while the rules for hash tags change.

use ringkv_base::database::name_of;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::timeouts::{DEADLINE_TIMEOUTS, EXTENDED_TIMEOUTS_MAX};
use ringkv_cluster::coordinator::QuorumError;
use ringkv_cluster::node::membership::Hold;
use tokio::time::timeout;

use crate::admin::client::progress::Progress;
use crate::catalog::spec::{CommandId, CommandSpec, Group};
use crate::catalog::table;
use crate::request::context::{Context, Flow, Obstacle};
use crate::server::Server;

/// Whether a command reads or writes any key.
#[must_use]
pub fn uses_keys(spec: &CommandSpec) -> bool {
    spec.keys.is_some_and(|keys| keys.are_keys())
        || spec.script_keys().is_some()
        || spec.id == CommandId::Exec
        || may_use_any_key(spec)
}

/// Scripts do not count, since they move the keys that they come to.
fn may_use_any_key(spec: &CommandSpec) -> bool {
    use CommandId as Id;
    matches!(
        spec.id,
        Id::Scan | Id::Keys | Id::DbSize | Id::RandomKey | Id::FlushAll | Id::FlushDb | Id::Sync | Id::Capture
    ) || spec.group == Group::Search
        || spec.uses_unnamed_keys
}

/// Whether a command has to wait. Its words may have names or keys.
fn is_held(server: &Server, hold: Hold, spec: &CommandSpec, words: &[impl AsRef<[u8]>]) -> bool {
    let tagging = &server.replica.topology.tagging;
    let is_moving = |(position, _): (usize, _)| tagging.is_moving(name_of(words[position].as_ref()));
    uses_keys(spec)
        && match hold {
            Hold::AllKeys => true,
            Hold::MovingKeys if is_on(Mutation::MovingKeysAreServed) => false,
            Hold::MovingKeys => may_use_any_key(spec) || spec.keys_with_access(words).any(is_moving),
        }
}

/// Ends the batch before a request that has to wait, or refuses one that would wait in vain. `None` if it is to be served.
#[cold]
pub(crate) fn hold_back(context: &mut Context<'_>, spec: &CommandSpec) -> Option<Flow> {
    let Context { server, request, resume_at, .. } = *context;
    // A connection may have become that of a peer within this batch.
    let has_keys = resume_at > 0 || context.batch.unfinished.is_qualified || context.state.peer.is_some();
    let hold = context.batch.conditions.change_of_rules.filter(|_| !has_keys)?;
    let is_queued_held =
        |words: Vec<&[u8]>| table::resolve(words.iter().copied()).is_ok_and(|spec| is_held(server, hold, spec, &words));
    let has_to_wait = match &context.state.transaction {
        Some(transaction) => {
            spec.id == CommandId::Exec && (hold == Hold::AllKeys || transaction.commands().any(is_queued_held))
        }
        None => is_held(server, hold, spec, &request.args().collect::<Vec<_>>()),
    };
    if !has_to_wait {
        return None;
    }
    let Some(error) = refusal(server) else { return Some(Flow::Hold(Obstacle::ChangeOfRules)) };
    if context.state.transaction.take().is_some() {
        context.state.unwatch();
    }
    server.metrics.add_rejection(Some(spec.id), error.to_string().as_bytes());
    context.batch.push_encoded(&error.into());
    Some(Flow::Next)
}

/// The error for held requests, once the hold has outlasted their deadline.
pub(crate) fn refusal(server: &Server) -> Option<QuorumError> {
    let (hold, since) = server.node.membership.tags.hold_since()?;
    let (topology, nodes) = (&*server.replica.topology, server.coordinator.in_sync_nodes(&[]));
    let may_go_on =
        hold == Hold::MovingKeys && topology.every_slot_keeps(topology.quorum.write, &|node| !nodes.contains(&node));
    let limit =
        server.replica.config.request_timeout() * if may_go_on { EXTENDED_TIMEOUTS_MAX } else { DEADLINE_TIMEOUTS };
    let reason = "the rules for hash tags are changing; CLUSTER PROGRESS says what that waits for";
    (since.elapsed() > limit).then(|| QuorumError::Reverted {
        acks: 0,
        needed: topology.quorum.write,
        reason: Some(reason.to_owned()),
    })
}

/// Waits until this hold has ended, or a `refusal` may be due.
pub async fn wait(server: &Server, hold: Option<Hold>) {
    _ = timeout(server.replica.config.request_timeout(), server.node.membership.tags.until_other_than(hold)).await;
}

/// Notes that a command which has waited outside of a batch uses its keys again.
///
/// # Errors
/// The hold for which it has to wait instead.
pub(crate) fn resume(
    server: &Server,
    progress: &Progress,
    spec: &CommandSpec,
    words: &[impl AsRef<[u8]>],
) -> Result<(), Hold> {
    progress.begin_using_keys(server.replica.wall.now());
    let Some(hold) = server.node.membership.tags.hold().filter(|&hold| is_held(server, hold, spec, words)) else {
        return Ok(());
    };
    progress.end_using_keys();
    Err(hold)
}
