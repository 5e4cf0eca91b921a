//! What a script asks of the node that runs it, and of other nodes: INFO, PUBSUB, COMMAND and the like.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use ringkv_base::activity::ScriptRun;
use ringkv_base::codec::Protocol;
use ringkv_base::database::Database;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::pubsub::Message;
use ringkv_base::util::phases::{self, Phase};
use ringkv_base::util::script_digest::ScriptDigest;
use ringkv_base::util::task::block_on;
use ringkv_base::value::Kind;
use ringkv_cluster::coordinator::{CalledLibrary, RunScope, ScriptCall, ScriptCode};
use ringkv_cluster::handler::Interruption;
use tokio::time::timeout;

use crate::admin::acl::Permissions;
use crate::catalog::spec::{CommandId, CommandSpec, Flags};
use crate::errors::CommandError;
use crate::request::work::Work;
use crate::services::blocking::yielding::write_yield;
use crate::services::scripting::functions::{FUNCTION_NOT_FOUND, FoundFunction, Libraries, RunningCall};
use crate::services::scripting::subscribers::RemoteReceivers;

use super::TransactionContext;

/// An argument may ask for the description of a command, which takes as long as so many elements of a collection.
const ELEMENTS_PER_ARGUMENT: usize = 20;

/// What a command about the node needs to know of the script that calls it.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) database: Database,
    pub(crate) protocol: Protocol,
    /// What its user may do; `None` if that is everything.
    pub(crate) limits: Option<&'a Permissions>,
}

/// Serves a script's commands about the node itself, such as INFO.
pub(crate) trait NodeCommands: Send + Sync {
    /// The rules for hash tags that are in force.
    fn hash_tags(&self) -> &HashTags;

    /// The reply to the command with these words.
    fn serve<'a>(&'a self, words: &'a [&'a [u8]], caller: Caller<'a>) -> Serving<'a>;

    /// The node's libraries of functions.
    fn libraries(&self) -> &Libraries;

    /// Learns from the other nodes which changes of the libraries this one has missed.
    fn catch_up_on_libraries(&self) -> Pin<Box<dyn Future<Output = ()> + '_>>;

    /// How many subscribers of other nodes would get a message.
    fn remote_receivers(&self, message: Message<'_>) -> RemoteReceivers;

    /// The keys with blocked clients whom a command with these arguments could overtake.
    fn keys_at_risk(&self, spec: &'static CommandSpec, args: &[&[u8]]) -> BTreeSet<Bytes>;

    /// Has the other nodes report their subscribers.
    fn follow_subscribers(&self) -> Pin<Box<dyn Future<Output = ()> + '_>>;
}

/// A reply that is being made.
pub(crate) type Serving<'a> = Pin<Box<dyn Future<Output = Vec<u8>> + 'a>>;

/// Whether [`TransactionContext::ask_node`] serves this command. None of them changes anything that another run of the
/// script would find different.
pub(crate) fn is_about_node(spec: &CommandSpec) -> bool {
    use CommandId as Id;
    let is_cluster_query = matches!(
        spec.id,
        Id::ClusterCountKeysInSlot
            | Id::ClusterGetKeysInSlot
            | Id::ClusterInfo
            | Id::ClusterKeySlot
            | Id::ClusterLinks
            | Id::ClusterMyId
            | Id::ClusterMyShardId
            | Id::ClusterNodes
            | Id::ClusterReplicas
            | Id::ClusterShards
            | Id::ClusterSlots
    );
    is_cluster_query
        || matches!(
            spec.id,
            Id::Info | Id::MemoryStats | Id::LastSave | Id::ReadOnly | Id::ReadWrite | Id::Wait | Id::WaitAof
        )
        || matches!(spec.name.split('|').next(), Some("command" | "pubsub" | "slowlog"))
        || spec.short_name() == "help"
}

impl<'a> TransactionContext<'a> {
    /// Carries out a command that [`is_about_node`]. Without an error or an interruption, the reply is appended.
    pub(crate) fn ask_node(
        &mut self,
        (spec, args): (&CommandSpec, &[&[u8]]),
        caller: Caller<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let node = self.node().ok_or(CommandError::NotInUpdate(spec.name))?;
        let Some(scope) = self.scope_without_locks() else { return Ok(()) };
        if !self.may_do(Work::Elements(args.len() * ELEMENTS_PER_ARGUMENT)) {
            return Ok(());
        }
        let serve = || node.serve(args, caller);
        let asks_others = spec.flags.contains(Flags::PUBSUB) && !scope.replica.topology.is_single_node();
        let at_once = (!asks_others).then(|| serve().as_mut().poll(&mut Context::from_waker(Waker::noop())));
        let reply = match at_once {
            Some(Poll::Ready(reply)) => Some(reply),
            Some(Poll::Pending) | None => self.wait_for(serve),
        };
        out.extend(reply.unwrap_or_default());
        Ok(())
    }

    /// The function `name`. If this node lacks the version of the `library` that the client's node has, it catches up first,
    /// which may stop the run.
    pub(crate) fn find_function(
        &mut self,
        name: &[u8],
        library: &CalledLibrary,
    ) -> Result<FoundFunction, CommandError> {
        if let CalledLibrary::Carried(encoded) = library {
            return FoundFunction::in_encoded_library(name, encoded).ok_or(CommandError::text(FUNCTION_NOT_FOUND));
        }
        let node = self.node().ok_or(CommandError::NotInUpdate("fcall"))?;
        let is_behind =
            || matches!(library, CalledLibrary::Named(name, version) if !node.libraries().has(name, *version));
        if is_behind() && (self.wait_for(|| node.catch_up_on_libraries()).is_none() || is_behind()) {
            return Err(CommandError::text("TRYAGAIN the function's library has not reached the node of its keys yet"));
        }
        node.libraries().find(name).ok_or(CommandError::text(FUNCTION_NOT_FOUND))
    }

    /// How many subscribers of other nodes would get a message. To ask for their numbers may stop the run. A node that does
    /// not tell counts as one subscriber, since a script may take 0 for proof that nobody listens.
    pub(super) fn remote_receivers(&mut self, message: Message<'_>) -> usize {
        let Some(node) = self.node() else { return 0 };
        let mut receivers = node.remote_receivers(message);
        if receivers.unknown_nodes > 0 && !std::mem::replace(&mut self.has_asked_for_subscribers, true) {
            self.wait_for(|| node.follow_subscribers());
            receivers = node.remote_receivers(message);
        }
        receivers.known + receivers.unknown_nodes
    }

    /// The node that runs the update, unless that is stopping.
    pub(crate) fn node(&self) -> Option<Arc<dyn NodeCommands>> {
        self.node.and_then(Weak::upgrade)
    }

    /// Notes that a script has used these keys ahead of their blocked clients. Those that had no value before the
    /// update had nothing for them. A stream keeps what its readers get, so only a command that `writes` matters there.
    pub(crate) fn note_overtaken(&mut self, keys: BTreeSet<Bytes>, writes: bool) {
        for key in keys {
            let Some(position) = self.keys.position_of(&key) else { continue };
            let copy = &self.keys[position];
            if copy.version_before(self.now).is_some() && (writes || copy.kind(self.now) != Some(Kind::Stream)) {
                self.overtaken.insert(key);
            }
        }
    }

    /// Replaces the reply that begins at `reply_at` if a complete run has overtaken blocked clients. The run is then
    /// dropped in place of being [finished](Self::finish).
    #[inline]
    pub(crate) fn yield_if_overtaking(&self, out: &mut Vec<u8>, reply_at: usize) -> bool {
        let yields = !self.overtaken.is_empty() && !self.is_stopped();
        if yields {
            out.truncate(reply_at);
            write_yield(&self.overtaken, out);
        }
        yields
    }

    /// Notes that a watched key has changed.
    pub(crate) fn note_conflict(&self, key: &[u8]) {
        if let Some(scope) = self.scope {
            scope.replica.activity.note_conflict(std::iter::once(key));
        }
    }

    /// Shows a slow run of a script or a function in the node's activity, until the result is dropped.
    pub(crate) fn note_slow_run(&self, call: &ScriptCall) -> Option<ScriptRun<'a>> {
        let activity = &self.scope.filter(|scope| scope.may_block)?.replica.activity;
        Some(match &call.code {
            ScriptCode::Function { name, .. } => activity.begin_script(name),
            ScriptCode::Text(text) => {
                activity.begin_script(call.digest.unwrap_or_else(|| ScriptDigest::of(text)).to_string().as_bytes())
            }
        })
    }

    /// Shows a slow call of a function in FUNCTION STATS, until the result is dropped.
    pub(crate) fn note_running(&self, call: &ScriptCall) -> Option<Arc<RunningCall>> {
        let ScriptCode::Function { name, .. } = &call.code else { return None };
        let node = self.node.filter(|_| self.may_block())?.upgrade()?;
        Some(node.libraries().running.begin(name, call))
    }

    /// The scope, for a command that uses the whole store. `None`: the run is stopped, to be repeated without locks
    /// and after the changes of its group.
    pub(super) fn scope_without_locks(&mut self) -> Option<RunScope<'a>> {
        if self.scope?.locks.is_some() || self.follows_changes() {
            self.interruption = Some(Interruption::NeedsStore);
            return None;
        }
        self.scope
    }

    /// Whether earlier updates of its group or round have made changes that the store does not show yet.
    pub(super) fn follows_changes(&self) -> bool {
        self.scope.is_some_and(|scope| scope.follows_changes)
    }

    /// Blocks the thread until other nodes have answered. `None`: the run is stopped, because it has no time for that.
    pub(super) fn wait_for<F: Future>(&mut self, begin: impl FnOnce() -> F) -> Option<F::Output> {
        let time_left = self.time_left();
        phases::spent(Phase::Work);
        let result = if self.may_block() { block_on(timeout(time_left, begin())).ok() } else { None };
        if result.is_none() {
            self.time_out();
        }
        result
    }
}
