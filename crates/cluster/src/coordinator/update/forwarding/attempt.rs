//! One attempt of the client's node: sends updates to their proposers, waits for the results, and has those in doubt decided.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use ringkv_base::codec::{LARGE_BULK_BYTES, Protocol};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::timeouts::REPLY_TIMEOUTS;
use ringkv_base::util::phases;
use ringkv_base::version::{Hlc, Incarnation};
use ringkv_peer::{
    Departure, Exchange, LedgerRequest, LinkFault, PeerMessage, PeerReply, PeerRequest, PeerResponse, Place, Reason,
    ServerRequest, UpdateRequest, UpdateResult, WaitQueueRequest,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Forwarding, Target};
use crate::coordinator::deadline::Deadline;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::proposer::queued_update::{QueuedUpdate, ReplyTo};
use crate::coordinator::update::recovery::decision::Decision;
use crate::coordinator::update::request::result::{KILLED, fenced, note_answer, refused_with};
use crate::coordinator::update::request::words::Marks;
use crate::coordinator::update::request::{RequestId, Traits, Update};
use crate::coordinator::update::{UpdateEngine, recovery};
use crate::replica::{PendingForward, TimedResult};

/// How long an update waits for an unreachable proposer at most, as a fraction of `request_timeout`: its result may still come on the other link.
const UNREACHABLE_DIVISOR: u32 = 2;

/// About what is sent of a short update.
const UPDATE_BYTES: usize = 256;

/// How long an update waits for its proposer. Each kind also ends where the next one does.
#[derive(Clone, Copy)]
enum WaitUntil<'k> {
    /// The proposer is silent.
    Silent,
    /// It says that the result may be lost. The parts of a large transaction can keep it too busy for anything else.
    /// A distant one seems silent again and again, so a starved request waits in this way, too.
    Lost,
    /// No result can come any more. That is for an update that cannot be decided.
    Overdue,
    /// The quorum of this key is back, so that the update can be decided, or no result can come any more.
    Decidable(&'k [u8]),
}

/// How the wait for a proposer has ended.
enum Answer {
    Result(UpdateResult),
    /// It has certainly not accepted the update.
    Rejection,
    /// The update is in doubt.
    None,
}

/// An update that waits for its result.
struct Sent<'a> {
    position: usize,
    id: Option<RequestId>,
    /// If its proposer is another node: the position of that, its place in the message, and the entry for its result.
    peer: Option<(usize, usize, PendingForward<'a>)>,
    result: oneshot::Receiver<TimedResult>,
}

impl Sent<'_> {
    /// The node that it was sent to.
    fn proposer(&self, engine: &UpdateEngine, proposers: &[Proposer<'_>]) -> NodeNumber {
        self.peer.as_ref().map_or(engine.replica.number, |(proposer, ..)| proposers[*proposer].node)
    }
}

/// An update of which this node does not know whether it has taken effect.
struct InDoubt<'a> {
    sent: Sent<'a>,
    id: RequestId,
    /// What has come from its proposer. The update stays in doubt while that is nothing or [`UpdateResult::Unknown`].
    result: Option<UpdateResult>,
}

impl InDoubt<'_> {
    fn is_resolved(&self) -> bool {
        !matches!(self.result, None | Some(UpdateResult::Unknown { .. }))
    }

    /// Waits for the result of its proposer, unless that has answered.
    async fn await_proposer(&mut self, update: &Update, proposers: &mut [Proposer<'_>], until: WaitUntil<'_>) {
        let (None, Some((proposer, place, pending))) = (&self.result, &self.sent.peer) else { return };
        self.result = match proposers[*proposer].wait(update, (*place, pending.id), &mut self.sent.result, until).await
        {
            Answer::Result(result) => Some(result),
            Answer::Rejection => Some(fenced(self.id.version.hlc())),
            Answer::None => None,
        };
    }
}

/// Another node that proposes some of the updates. If it stops replying, that costs the time once for all of them.
struct Proposer<'a> {
    engine: &'a UpdateEngine,
    node: NodeNumber,
    incarnation: Incarnation,
    /// The updates, until they are sent, and how many they are.
    message: PeerMessage,
    count: usize,
    /// The places that some of them have in waves.
    places: Vec<Place>,
    /// Whether one of them cannot be decided, so that a reset before its ack would leave it in doubt for good.
    needs_ack: bool,
    /// The exchange of the message, and then its response. A refusal comes at once, but an ack may come after the results.
    /// An update waits for its proposer's work, so the exchanges are not measured as waits of their own.
    exchange: Option<Exchange>,
    response: Option<PeerResponse>,
    /// When it was last known to be at work on them, and how much longer they may take because they run scripts.
    active_at: Instant,
    script_time: Duration,
    unreachable_since: Option<Instant>,
    /// The question for lost results, which also lets the link notice a proposer that hangs, and the last answer.
    question: Option<Exchange>,
    last_lost: u64,
}

/// Sends the updates at these positions to their targets, and tells `forwarding` what has become of each.
pub(in crate::coordinator::update) async fn run(
    engine: &UpdateEngine,
    updates: &[Update],
    targets: Vec<(usize, Target)>,
    forwarding: &mut Forwarding<'_>,
    deadline: &mut Deadline,
) {
    let kills = engine.replica.limits.kills();
    // No claim helps against a transaction that lacks its quorum.
    let starved_since =
        deadline.starved_since(&engine.replica).filter(|_| engine.coordinator.blocked_by_dead_nodes().is_none());
    let (sent, mut proposers) = send(engine, updates, targets, starved_since);
    let mut in_doubt = Vec::new();
    for mut sent in sent {
        let update = &updates[sent.position];
        let node = sent.proposer(engine, &proposers);
        let result = match &sent.peer {
            None => {
                let result = (&mut sent.result).await;
                Some(result.map_or_else(|_| engine.unknown_outcome(node), |result| take_times(update, result, None)))
            }
            Some((proposer, place, pending)) => {
                let until = if sent.id.is_none() && update.has_effect() {
                    WaitUntil::Overdue
                } else if ClusterView::of(&engine.replica).is_large(update.keys.len())
                    || waits_for_suspects(starved_since)
                {
                    WaitUntil::Lost
                } else {
                    WaitUntil::Silent
                };
                match proposers[*proposer].wait(update, (*place, pending.id), &mut sent.result, until).await {
                    Answer::Result(result) => Some(result),
                    Answer::None => None,
                    Answer::Rejection => {
                        forwarding.rejected(sent.position, node);
                        continue;
                    }
                }
            }
        };
        if let Some(result) = &result {
            note_answer(&engine.replica, sent.id, result);
        }
        match (sent.id, result) {
            (Some(id), result @ (None | Some(UpdateResult::Unknown { .. }))) => {
                in_doubt.push(InDoubt { sent, id, result });
            }
            (_, result) => forwarding.answered(sent.position, node, conclude(engine, update, node, result)),
        }
    }
    if in_doubt.is_empty() {
        return;
    }
    resolve(engine, updates, in_doubt.iter_mut().collect(), &mut proposers, kills, deadline).await;
    for doubt in in_doubt {
        recovery::count_doubt(&engine.replica, doubt.is_resolved());
        let position = doubt.sent.position;
        let node = doubt.sent.proposer(engine, &proposers);
        forwarding.answered(position, node, conclude(engine, &updates[position], node, doubt.result));
    }
}

/// Finds out what has become of updates in doubt, from a decision or from a late result.
/// `kills` is the number of scripts that had been killed when they were sent.
async fn resolve(
    engine: &UpdateEngine,
    updates: &[Update],
    mut open: Vec<&mut InDoubt<'_>>,
    proposers: &mut [Proposer<'_>],
    kills: u64,
    deadline: &mut Deadline,
) {
    let key_of = |doubt: &InDoubt<'_>| &updates[doubt.sent.position].keys[doubt.id.key];
    loop {
        let doubts = open.iter().map(|doubt| doubt.id.doubt(&updates[doubt.sent.position])).collect();
        let decisions = tokio::select! {
            biased;
            decisions = recovery::try_to_decide(engine, doubts, deadline) => decisions,
            () = take_late_results(&mut open, proposers) => return,
        };

        // Without a decision, only the proposer can still tell. But a cut may have lost its result, so an update that
        // has lacked its quorum stops waiting as soon as that returns.
        let mut without_quorum = Vec::new();
        for (decision, doubt) in decisions.into_iter().zip(open) {
            let update = &updates[doubt.sent.position];
            let may_be_killed = engine.replica.limits.kills() != kills && update.action.has_script();
            match decision {
                _ if doubt.is_resolved() => {}
                Some(Decision::TookEffect(result)) => doubt.result = Some(result),
                // The result that was lost may have said that it was killed.
                Some(Decision::NoEffect) if doubt.result.is_none() && may_be_killed => {
                    doubt.result = Some(refused_with(KILLED));
                }
                Some(Decision::NoEffect) => doubt.result = Some(fenced(doubt.id.version.hlc())),
                Some(Decision::Unknown) => doubt.await_proposer(update, proposers, WaitUntil::Overdue).await,
                None => {
                    let until = WaitUntil::Decidable(key_of(doubt));
                    doubt.await_proposer(update, proposers, until).await;
                    without_quorum.push(doubt);
                }
            }
        }

        // The updates are decided again if a quorum has returned during any of these waits.
        open = without_quorum;
        open.retain(|doubt| !doubt.is_resolved());
        let has_quorum = open.iter().any(|doubt| recovery::can_decide(&engine.replica, key_of(doubt)));
        if !has_quorum || deadline.has_passed(&engine.coordinator, open.iter().map(|doubt| key_of(doubt))) {
            return;
        }
    }
}

/// Takes the results that arrive while their updates are being decided. Ends only if these leave none in doubt.
async fn take_late_results(open: &mut [&mut InDoubt<'_>], proposers: &[Proposer<'_>]) {
    for doubt in open {
        if let (None, Some((proposer, ..))) = (&doubt.result, &doubt.sent.peer) {
            let Proposer { engine, node, .. } = proposers[*proposer];
            let late = (&mut doubt.sent.result).await;
            doubt.result = Some(late.map_or_else(|_| engine.unknown_outcome(node), |(late, _)| late));
        }
        if !doubt.is_resolved() {
            return std::future::pending().await;
        }
    }
}

fn waits_for_suspects(starved_since: Option<Hlc>) -> bool {
    starved_since.is_some() && !is_on(Mutation::DistantProposerIsGivenUp)
}

/// Counts the wait for an update by the phases that it has had here, or at a `peer`.
fn take_times(update: &Update, (result, times): TimedResult, peer: Option<NodeNumber>) -> UpdateResult {
    phases::waited_for_update(&times, update.keys.first(), peer.map(|node| node.0));
    result
}

/// Queues this node's own updates, and sends the others.
fn send<'a>(
    engine: &'a UpdateEngine,
    updates: &[Update],
    targets: Vec<(usize, Target)>,
    starved_since: Option<Hlc>,
) -> (Vec<Sent<'a>>, Vec<Proposer<'a>>) {
    let mut own = Vec::new();
    let mut proposers = Vec::<Proposer<'_>>::new();
    let mut sent = Vec::with_capacity(targets.len());
    let has_ids = engine.replica.decides_doubts();
    for (position, target) in targets {
        let update = &updates[position];
        let id = (has_ids && update.has_effect()).then(|| RequestId::new(engine.replica.next_id()));
        let place_in_wave = if let Target::Wave(_, place) = target { Some(place) } else { None };
        match target {
            Target::Proposer(node) | Target::Wave(node, _) if node != engine.replica.number => {
                let proposer = proposers.iter().position(|proposer| proposer.node == node).unwrap_or_else(|| {
                    proposers.push(Proposer::new(engine, node));
                    proposers.len() - 1
                });
                let (pending, result) = engine.replica.forwarded.begin(node, update.is_query());
                let place = proposers[proposer].add(update, id, starved_since, place_in_wave, pending.id);
                sent.push(Sent { position, id, peer: Some((proposer, place, pending)), result });
            }
            _ => {
                let (sender, result) = oneshot::channel();
                let mut update = QueuedUpdate::new(update.clone(), ReplyTo::Session(sender)).with_id(id);
                update.starved_since = starved_since;
                match place_in_wave {
                    Some(place) => engine.fill_place(place, Some(update)),
                    None => own.push(update),
                }
                sent.push(Sent { position, id, peer: None, result });
            }
        }
    }
    engine.enqueue_updates(own);
    proposers.iter_mut().for_each(Proposer::send);
    (sent, proposers)
}

/// Notes what the next updates have to know of a result, or of its absence, and returns it.
pub(in crate::coordinator::update) fn conclude(
    engine: &UpdateEngine,
    update: &Update,
    proposer: NodeNumber,
    result: Option<UpdateResult>,
) -> UpdateResult {
    let result = result.unwrap_or_else(|| engine.unknown_outcome(proposer));
    match result {
        UpdateResult::Done { ref changed_slots, .. } if proposer != engine.replica.number => {
            let now = Instant::now();
            let named_slots = update.slots();
            engine.recent_proposers.note(&named_slots, proposer, now);
            if changed_slots[..] != named_slots[..] {
                engine.recent_proposers.note(changed_slots, proposer, now);
            }
        }
        UpdateResult::Unknown { .. } if update.has_effect() => {
            update.keys.iter().for_each(|key| engine.coordinator.indeterminate_keys.insert(key));
        }
        UpdateResult::NotDone { reason: Reason::UnknownScript, .. } => engine.scripts.forget_sent_to(proposer),
        // If the fence is too far ahead, the next id is fenced as well, and time runs out.
        UpdateResult::NotDone { reason: Reason::Fenced(fence), .. } => {
            _ = engine.replica.clock.observe(fence, engine.replica.wall.now());
        }
        _ => {}
    }
    result
}

impl<'a> Proposer<'a> {
    fn new(engine: &'a UpdateEngine, node: NodeNumber) -> Self {
        Self {
            engine,
            node,
            incarnation: engine.coordinator.peers.incarnation(node),
            message: PeerMessage::with_capacity(UPDATE_BYTES),
            count: 0,
            places: Vec::new(),
            needs_ack: false,
            exchange: None,
            response: None,
            active_at: Instant::now(),
            script_time: Duration::ZERO,
            unreachable_since: None,
            question: None,
            last_lost: 0,
        }
    }

    /// Adds an update with this number to the message, and returns its place there.
    fn add(
        &mut self,
        update: &Update,
        id: Option<RequestId>,
        starved_since: Option<Hlc>,
        place_in_wave: Option<Place>,
        number: u64,
    ) -> usize {
        let replica = &self.engine.replica;
        self.engine.coordinator.count_forwarded(update.slot);
        let marks = Marks {
            place: place_in_wave,
            starved_since,
            rewrite_above: update.traits.contains(Traits::REWRITE).then(|| replica.clock.last()),
            id: id.map(|id| (id.version, &update.keys[id.key])),
        };
        let words =
            update.to_words_with(marks, &mut |digest, text| self.engine.scripts.form_for(self.node, digest, text));
        self.needs_ack |= id.is_none() && update.has_effect();
        self.places.extend(place_in_wave);
        if update.action.has_script() {
            self.script_time = replica.limits.script_time();
        }
        push_update(&mut self.message, number, update.protocol, &words);
        self.count += 1;
        self.count - 1
    }

    fn send(&mut self) {
        let peers = &self.engine.coordinator.peers;
        let is_alone = self.engine.replica.forwarded.come_alone();
        let departure = if is_alone { Departure::OnCall } else { Departure::Soon };
        let message = std::mem::take(&mut self.message).departing(departure);
        self.exchange = Some(self.engine.send_to_proposer(self.node, message).unmeasured());
        if self.needs_ack {
            drop(peers.exchange(self.node, PeerRequest::Heartbeat.into()));
        }
        if is_alone {
            peers.send_now();
        }
    }

    /// Ready when the response to the message has just arrived.
    fn poll_response(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Poll::Ready(response) = take_response(&mut self.exchange, context) else { return Poll::Pending };
        if response.fault.is_some() || response.replies.iter().any(|reply| *reply != PeerReply::Ok) {
            self.pass_places();
        }
        self.response = Some(response);
        self.active_at = Instant::now();
        Poll::Ready(())
    }

    /// Tells it not to hold a wave up for a pop that it has refused, or that may have been lost on the way.
    fn pass_places(&mut self) {
        for place in self.places.drain(..) {
            let message = PeerMessage::from(ServerRequest::WaitQueue(WaitQueueRequest::Pass(place)));
            drop(self.engine.coordinator.peers.exchange(self.node, message.repeatable()));
        }
    }

    /// Whether it has certainly not accepted the update at this place.
    fn has_rejected(&self, place: usize) -> bool {
        self.response.as_ref().is_some_and(|response| match response.replies.get(place) {
            Some(reply) => *reply != PeerReply::Ok,
            None => !response.fault.as_ref().is_some_and(LinkFault::was_sent),
        })
    }

    /// Waits for the result of the update with this place in the message and this number.
    async fn wait(
        &mut self,
        update: &Update,
        (place, number): (usize, u64),
        result: &mut oneshot::Receiver<TimedResult>,
        until: WaitUntil<'_>,
    ) -> Answer {
        let silence = self.engine.coordinator.silence();
        loop {
            if self.has_rejected(place) {
                return Answer::Rejection;
            }
            if self.is_given_up(number, until) {
                // The response may say that the update was not even sent.
                if self.poll_response(&mut Context::from_waker(Waker::noop())).is_ready() {
                    continue;
                }
                phases::waited_for(self.node.0);
                if self.exchange.is_some() {
                    self.pass_places();
                }
                return result.try_recv().map_or(Answer::None, |(result, _)| Answer::Result(result));
            }
            let news = poll_fn(|context| match Pin::new(&mut *result).poll(context) {
                Poll::Ready(result) => Poll::Ready(Some(result)),
                Poll::Pending => self.poll_response(context).map(|()| None),
            });
            match silence.wait_until_check(news).await {
                Some(Some(result)) => {
                    self.active_at = Instant::now();
                    let result = result.map(|result| take_times(update, result, Some(self.node)));
                    return Answer::Result(result.unwrap_or_else(|_| self.engine.unknown_outcome(self.node)));
                }
                Some(None) => {}
                None => self.ask_for_losses(),
            }
        }
    }

    fn is_given_up(&mut self, number: u64, until: WaitUntil<'_>) -> bool {
        let UpdateEngine { coordinator, replica, .. } = self.engine;
        let request_timeout = replica.config.request_timeout();
        let now = Instant::now();
        let renewed_at = replica.progress.last_renewal(self.node);
        let is_reachable = coordinator.incarnation_of(self.node) == Some(self.incarnation);
        self.unreachable_since = if is_reachable { None } else { self.unreachable_since.or(Some(now)) };
        let is_overdue = now
            >= renewed_at.into_iter().fold(self.active_at, Ord::max)
                + request_timeout * REPLY_TIMEOUTS
                + self.script_time;
        // The link limits the time of the exchange, which may be long for a large message.
        if is_overdue && self.exchange.is_none()
            || self.response.as_ref().is_some_and(|response| response.fault.is_some())
        {
            return true;
        }
        let is_gone = self.unreachable_since.is_some_and(|since| now - since >= request_timeout / UNREACHABLE_DIVISOR);
        let may_be_lost = number <= self.last_lost;
        let is_at_work = renewed_at.is_some_and(|at| now - at < request_timeout);
        match until {
            WaitUntil::Silent => {
                !is_reachable || may_be_lost || !is_at_work && coordinator.silence().may_give_up(self.node)
            }
            WaitUntil::Lost => is_gone || may_be_lost,
            WaitUntil::Overdue => is_gone,
            WaitUntil::Decidable(key) => is_gone || recovery::can_decide(replica, key),
        }
    }

    /// Takes the answer to the last question if it is there, or asks again.
    fn ask_for_losses(&mut self) {
        if self.question.is_none() {
            let message = PeerMessage::from(PeerRequest::Ledger(LedgerRequest::Lost));
            self.question = Some(self.engine.coordinator.peers.exchange(self.node, message).unmeasured());
        } else if let Poll::Ready(response) = take_response(&mut self.question, &mut Context::from_waker(Waker::noop()))
            && let [PeerReply::Integer(last_lost)] = response.replies[..]
        {
            self.last_lost = last_lost;
        }
    }
}

/// Ends an exchange if its response is there.
fn take_response(exchange: &mut Option<Exchange>, context: &mut Context<'_>) -> Poll<PeerResponse> {
    let Some(pending) = exchange else { return Poll::Pending };
    let response = Pin::new(pending).poll(context);
    exchange.take_if(|_| response.is_ready());
    response
}

/// Appends the request that forwards the words of an update under this id.
fn push_update(message: &mut PeerMessage, id: u64, protocol: Protocol, words: &[Bytes]) {
    let is_large = words.iter().any(|word: &Bytes| word.len() >= LARGE_BULK_BYTES);
    let command: Vec<&[u8]> = words.iter().map(|word| if is_large { b"" } else { &**word }).collect();
    let request = PeerRequest::Update(UpdateRequest::Forward { id, protocol, command });
    if is_large {
        message.push_with_args(&request, words);
        message.allow_reordering();
    } else {
        message.push(&request);
    }
}
