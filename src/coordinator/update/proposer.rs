//! The proposer of updates: carries out what this node's sessions and its peers send it, one round at a time for each
//! key.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::forward::REPLY_TIMEOUTS;
use super::proposal::Proposal;
use super::queue::{QueuedUpdate, ReplyTo, UpdateGroup};
use super::replies::{PeerReplies, UpdateReply};
use super::result::UpdateResult;
use super::round::Retries;
use super::{ParseUpdate, UpdateCommand, query, repair, slow};
use crate::codec::{Protocol, reply};
use crate::coordinator::{ConsistentHashingKvStore, QuorumError, TransactionError, eviction};
use crate::handler::{Change, UpdateContext};
use crate::mutation::{Mutation, is_on};
use crate::peer::Retry;
use crate::replica::ForwardedUpdate;
use crate::ring::{NodeNumber, Slot};

/// Carries out the updates of which this node is the proposer, until the future is dropped.
pub async fn run(coordinator: Arc<ConsistentHashingKvStore>, parse: ParseUpdate) {
    let (mut tasks, retries) = (JoinSet::new(), Retries::default());
    tasks.spawn(resend_replies(Arc::clone(&coordinator)));
    tasks.spawn(eviction::run(Arc::clone(&coordinator), parse));
    loop {
        let (forwarded, to_refresh) =
            (coordinator.replica.forwarded.drain(), coordinator.replica.forwarded.drain_refreshes());
        coordinator.update_for_peers(
            forwarded.into_iter().filter_map(|call| coordinator.parse_forwarded(call, parse)).collect(),
        );
        let (single, several): (Vec<_>, Vec<_>) = to_refresh.into_iter().partition(|keys| keys.len() == 1);
        let groups = coordinator.updates.queues.next(single.into_iter().map(refresh));
        for keys in several {
            let (coordinator, retries) = (Arc::clone(&coordinator), retries.clone());
            // Keys that cannot be settled here must not join those that can, and keep them from it.
            if coordinator.keys_to_leave_out(&keys).is_none() {
                tasks.spawn(async move { _ = coordinator.hand_over_settling(&keys).await });
            } else if coordinator.updates.settling.begin(&keys) {
                tasks.spawn(async move { coordinator.settle(keys, &retries).await });
            }
        }
        let started = groups.into_iter().filter_map(|group| coordinator.start_proposal(group)).collect();
        let (at_once, later) = retries.take().into_iter().partition(|proposal| proposal.pause().is_zero());
        for proposals in [started, at_once, later] {
            let mut proposals: Vec<Proposal> = proposals;
            for proposal in proposals.extract_if(.., |proposal| proposal.is_slow) {
                tasks.spawn(slow::propose(Arc::clone(&coordinator), proposal, retries.clone()));
            }
            if !proposals.is_empty() {
                let (coordinator, retries) = (Arc::clone(&coordinator), retries.clone());
                tasks.spawn(async move { coordinator.run_round(proposals, &retries).await });
            }
        }
        for (key, proposer) in coordinator.replica.forwarded.begin_repairs() {
            tasks.spawn(repair::request(Arc::clone(&coordinator), key, proposer));
        }
        for (hold, to, replies) in std::mem::take(&mut *coordinator.updates.held.lock()) {
            let coordinator = Arc::clone(&coordinator);
            tasks.spawn(async move {
                if hold.await {
                    coordinator.updates.replies.send(&*coordinator.peers, to, replies);
                }
            });
        }
        tokio::select! {
            () = coordinator.replica.forwarded.arrived.notified() => {}
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// An update that writes keys again unchanged, and whose reply is not sent: under the new version, all replicas can
/// accept the records.
fn refresh(keys: Vec<Bytes>) -> QueuedUpdate {
    let update_fn = |context: &mut UpdateContext<'_>, _: Option<super::RunScope<'_>>| {
        if context.keys.len() > 1 && is_on(Mutation::SettlingOnlyReads) {
            return;
        }
        for (key, current) in context.current.iter().enumerate() {
            let change = current.map_or(Change::Delete, |current| Change::Expire(current.expires_at));
            context.changes.push((key, change));
        }
    };
    let slot = Slot::of_key(&keys[0]);
    let (keys, protocol) = (keys.into(), Protocol::Resp2);
    let command = UpdateCommand { slot, keys, args: Vec::new(), protocol, update_fn, propose_locally: false };
    QueuedUpdate::new(command, ReplyTo::Discard)
}

impl ConsistentHashingKvStore {
    /// The update that a peer has forwarded; `None` if it is answered at once, because it is none or only reads.
    fn parse_forwarded(
        &self,
        forwarded: ForwardedUpdate,
        parse: ParseUpdate,
    ) -> Option<(UpdateCommand, NodeNumber, u64)> {
        let ForwardedUpdate { from, id, protocol, command: mut args } = forwarded;
        if repair::is_repair(&args) {
            return Some((repair::command(args.swap_remove(1)), from, id));
        }
        let version = query::take_version(&mut args);
        let mut out = Vec::new();
        match parse(args, protocol) {
            Ok(command) if version.is_some_and(|version| self.answer_at(&command, version, &mut out)) => {}
            Ok(command) => return Some((command, from, id)),
            Err(error) => reply::error(&mut out, &error),
        }
        self.send_reply(ReplyTo::Peer(from, id), UpdateResult::reply(out.into()));
        None
    }

    /// What is to be proposed of a group. Updates that have waited so long that their clients were told INDETERMINATE
    /// are refused. If this node is the only replica, quick updates are carried out at once.
    fn start_proposal(&self, mut group: UpdateGroup) -> Option<Proposal> {
        let request_timeout = self.replica.config.request_timeout();
        let is_overdue = |update: &QueuedUpdate| update.arrived_at.elapsed() >= request_timeout * REPLY_TIMEOUTS;
        let is_alone = self.replica.topology.is_unreplicated();
        if group.updates.iter().any(is_overdue) {
            let updates = std::mem::take(&mut group.updates);
            for update in updates {
                if is_overdue(&update) {
                    let reason = Some("it has waited for other updates for too long".to_owned());
                    let error = QuorumError::Reverted { acks: 0, needed: self.quorum().write, reason };
                    self.fail(update, &error);
                } else {
                    group.updates.push(update);
                }
            }
        }
        if is_alone {
            self.apply_local(&mut group.updates, false);
        } else if let Err(error) = self.check_key_count(group.keys.len())
            && !group.updates.iter().all(|update| update.command.may_be_divided())
        {
            group.updates.drain(..).for_each(|update| self.refuse(update, &error));
        }
        if group.updates.is_empty() {
            self.release_keys(&group.keys, false);
            return None;
        }
        let mut proposal = Proposal::new(group, request_timeout);
        proposal.is_slow = is_alone;
        Some(proposal)
    }

    /// Has the transactions of these keys settled, here if no other node does it. This does not wait for updates of the
    /// keys, since they wait for this.
    async fn settle(&self, mut keys: Vec<Bytes>, retries: &Retries) {
        while self.hand_over_settling(&keys).await {
            let count = keys.len();
            keys = self.updates.settling.next_attempt(keys);
            if keys.len() == count {
                return self.updates.settling.end(&keys);
            }
        }
        // An attempt that cannot succeed would only interrupt a node that reaches more replicas.
        if self.keys_to_leave_out(&keys).is_none() {
            return self.updates.settling.end(&keys);
        }
        let group = UpdateGroup { keys: keys.iter().cloned().collect(), updates: smallvec![refresh(keys)] };
        retries.push(self, Proposal::new(group, self.replica.config.request_timeout()));
    }

    /// Carries out updates of keys whose only replica is this node. Unless the thread `may_block`, a slow one and those
    /// behind it are left.
    pub(super) fn apply_local(&self, updates: &mut SmallVec<[QueuedUpdate; 1]>, may_block: bool) {
        for update in std::mem::take(updates) {
            let (now, mut out) = (self.replica.wall.now(), Vec::new());
            if updates.is_empty() && update.command.with_ref(|update| self.run_local(update, may_block, now, &mut out))
            {
                self.send_reply_since(update.reply_to, UpdateResult::reply(out.into()), update.arrived_at);
            } else if may_block {
                let error = QuorumError::TooFewForWrite { reachable: 0, needed: self.quorum().write };
                self.fail(update, &error);
            } else {
                updates.push(update);
            }
        }
    }

    /// Ends proposals whose round cannot begin.
    pub(super) fn refuse_all(&self, proposals: Vec<Proposal>, error: &QuorumError) {
        for proposal in proposals {
            let settles = proposal.settles();
            let (keys, updates) = proposal.into_parts();
            updates.into_iter().for_each(|update| self.fail(update, error));
            self.release_keys(&keys, settles);
        }
    }

    /// Ends an update with an error of this node, so that another proposer may be asked.
    fn fail(&self, update: QueuedUpdate, error: &QuorumError) {
        let result = update.failure(error, Retry::Elsewhere, self.quorum().write);
        self.send_reply(update.reply_to, result);
    }

    /// Ends an update that no proposer can carry out.
    fn refuse(&self, update: QueuedUpdate, error: &TransactionError) {
        let result = update.refusal(error, self.quorum().write);
        self.send_reply(update.reply_to, result);
    }

    /// Sends the reply to a single update that has changed nothing.
    fn send_reply(&self, reply_to: ReplyTo, result: UpdateResult) {
        self.send_reply_since(reply_to, result, Instant::now());
    }

    fn send_reply_since(&self, reply_to: ReplyTo, result: UpdateResult, began: Instant) {
        match reply_to {
            // The session may have ended.
            ReplyTo::Session(session) => drop(session.send(result.into())),
            ReplyTo::Peer(node, id) => {
                let mut replies = PeerReplies::default();
                replies.push(&self.replica, (node, id), result, std::iter::empty());
                self.send_all_replies(&mut replies, began);
            }
            ReplyTo::Discard => {}
        }
    }

    /// Sends replies to the node that has forwarded the updates, once this node's part in them since `began` is on disk
    /// as far as it has to be. If it never is, their clients are told that the outcome is unknown.
    fn send_replies(&self, to: NodeNumber, replies: Vec<UpdateReply>, began: Instant) {
        let Some(hold) = self.node.persistence.hold_replies(began) else {
            return self.updates.replies.send(&*self.peers, to, replies);
        };
        self.updates.held.lock().push((hold, to, replies));
        self.replica.forwarded.arrived.notify_one();
    }

    /// As [`Self::send_replies`], for all nodes.
    pub(super) fn send_all_replies(&self, replies: &mut PeerReplies, began: Instant) {
        for (node, replies) in replies.0.drain(..) {
            self.send_replies(node, replies, began);
        }
    }

    /// Queues updates behind those that wait for their keys.
    pub(super) fn enqueue_updates(&self, updates: Vec<QueuedUpdate>) {
        if !updates.is_empty() {
            self.updates.queues.submit(updates);
            self.replica.forwarded.arrived.notify_one();
        }
    }

    /// Queues updates again that have found out about further keys. Those whose keys cannot be updated at once are
    /// refused.
    pub(super) fn enqueue_incomplete(&self, updates: Vec<QueuedUpdate>) {
        let mut possible = Vec::with_capacity(updates.len());
        for update in updates {
            match self.check_transaction(&update.command.slots()) {
                Ok(()) => possible.push(update),
                Err(error) => self.refuse(update, &error),
            }
        }
        self.enqueue_updates(possible);
    }

    /// Releases keys, so that the next updates of them can start.
    pub(super) fn release_keys(&self, keys: &[Bytes], settles: bool) {
        if settles {
            self.updates.settling.end(keys);
            return;
        }
        if self.updates.queues.release(keys) {
            self.replica.forwarded.arrived.notify_one();
        }
    }
}

/// Sends unconfirmed replies again whenever a link has come up, until the task ends.
async fn resend_replies(coordinator: Arc<ConsistentHashingKvStore>) {
    let request_timeout = coordinator.replica.config.request_timeout();
    loop {
        let mut changed = pin!(coordinator.replica.cluster_changed.notified());
        changed.as_mut().enable();
        coordinator.updates.replies.resend(&*coordinator.peers, request_timeout * REPLY_TIMEOUTS);
        tokio::select! {
            () = changed => {}
            () = sleep(request_timeout) => {}
        }
    }
}
