//! A next replica's part in a change: it copies its slots from all their registered replicas, and follows their writes
//! until the switch. Afterwards each node drops the slots that it does not keep.

use std::sync::Arc;
use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::topology::{ClusterState, MemberState};
use ringkv_base::util::rate_limiter::RateLimiter;
use ringkv_base::util::vec_map::VecMap;
use ringkv_base::version::{Incarnation, Version};
use ringkv_peer::{Exchange, ListedRecord, NodeCommunicator, PeerReply, PeerRequest, PeerResponse};
use ringkv_store::GcPolicy;
use tokio::time::{Instant, sleep, timeout};

use super::driver::POLL_INTERVAL;
use super::feeds::{Pull, awaits_transactions};
use super::messages::Request;
use super::speed::{Meter, bytes_of};
use super::stage::Stage;
use super::{Proposer, capacity};
use crate::node::Node;
use crate::node::repair::fetch::{Fetcher, Purpose};
use crate::node::repair::tombstone_gc::{grace_ms, in_flight_ms};
use crate::replica::{Replica, whole_slot};

/// How often a feed with nothing left is asked again, as a fraction of `request_timeout`.
const IDLE_DIVISOR: u32 = 32;
/// Once all slots are listed, the copies have to gain on the writes. So the rate doubles each time that this fraction of the
/// time of the listing has passed, or `request_timeout` if that is longer.
const DOUBLING_DIVISOR: u32 = 8;
/// A record counts as at least so many bytes toward `move_rate`: small ones cost processor time rather than bandwidth.
const RECORD_BYTES_MIN: u64 = 448;
/// What it counts to have a record listed, whether it is fetched or not.
const LISTED_BYTES: u64 = 16;
/// After a rest, so much time's worth may be copied at once.
const BURST: Duration = Duration::from_millis(20);
/// If writes come faster than they can be copied, a switch is tried all the same after so many doublings: during its pause
/// there are none.
const DOUBLINGS_BEFORE_SWITCH: u32 = 4;
/// A batch has no more values than the rate allows in this fraction of a second.
const BATCHES_PER_SECOND_MIN: u64 = 8;
/// Of how many of its next slots a source is told the digests, for each page of a batch.
const DIGESTS_MAX: usize = 512;
/// Records that are dropped before other tasks run.
const DROPPED_AT_ONCE: usize = 2000;

/// A replica from which this node copies.
struct Source {
    node: NodeNumber,
    incarnation: u64,
    /// Whether its link was replaced because it knew a lower incarnation.
    was_reconnected: bool,
    /// The number of the next batch.
    batch: u64,
    /// The epoch in whose pause that batch is first asked for. Otherwise it may have been made before the last write.
    final_in: Option<u64>,
    /// Whether that batch was asked for.
    is_asked: bool,
    /// The slots of its feed, in order.
    slots: Vec<Slot>,
    /// How many slots it has not listed yet; `None` if the last batch has left nothing at all.
    slots_left: Option<usize>,
    /// The epoch whose last writes were copied from it.
    finished_in: Option<u64>,
}

struct Copier<'a> {
    local: &'a Node,
    replica: &'a Replica,
    peers: &'a dyn NodeCommunicator,
    fetcher: Fetcher,
    /// The epochs in which the change and this copier began.
    began: (u64, u64),
    /// Whether it copies beyond `maxmemory`.
    is_forced: bool,
    limiter: RateLimiter,
    /// Whether the limiter has delayed the current round.
    was_delayed: bool,
    meter: Meter,
    started_at: Instant,
    /// When all slots were listed.
    listed_at: Option<Instant>,
}

/// Does what `state` asks of this node, until it is dropped.
pub(super) async fn run(local: Arc<Node>, peers: Arc<dyn NodeCommunicator>, state: Arc<ClusterState>) {
    let replica = &*local.replica;
    // A node that was removed in its absence may have the only copy of something.
    if state.member(replica.number).is_none() {
        return;
    }
    let Some(change) = &state.change else {
        sleep(replica.config.request_timeout()).await;
        // Hints and late messages may bring further records.
        loop {
            drop_unneeded(replica, true).await;
            sleep(Duration::from_millis(in_flight_ms(&replica.config))).await;
        }
    };
    // The switch may have been decided, and then what was loaded from the disk is needed.
    if !state.is_registered(replica.number, replica.incarnation().get()) {
        return;
    }
    if local.membership.view.lock().prepared_for != Some(change.began) {
        // Requests that were begun in epoch 0, without a fence, are over by then.
        sleep(replica.config.request_timeout()).await;
        drop_unneeded(replica, false).await;
        local.membership.change_view(|view| view.prepared_for = Some(change.began));
    }
    let fetcher = Fetcher::new(Arc::clone(&local), Arc::clone(&peers), Purpose::Move);
    let sources = sources(replica, &state);
    if !sources.is_empty() || state.changes_tags() {
        keep_data_like_others(Proposer { node: &local, peers: &*peers }, &state).await;
    }
    // Otherwise the clients of moving keys would wait for the snapshot with which a log begins.
    if let Some(disk) = local.persistence.disk().filter(|_| state.changes_tags()) {
        disk.until_log_has_begun().await;
    }
    let now = Instant::now();
    let copier = Copier {
        local: &local,
        replica,
        peers: &*peers,
        fetcher,
        began: (change.began, state.epoch),
        is_forced: capacity::may_exceed(&state, replica.number),
        limiter: RateLimiter::new(BURST, now),
        was_delayed: false,
        meter: Meter::new(slots_left(&sources), now),
        started_at: now,
        listed_at: None,
    };
    copier.run(sources).await;
}

/// Has this node keep data on its disk if any member does, whatever its own settings are. It may get keys that SAVE has stored.
async fn keep_data_like_others(proposer: Proposer<'_>, state: &ClusterState) {
    let Some(disk) = proposer.node.persistence.disk().filter(|disk| !disk.keeps_data()) else { return };
    let registered = || state.members.iter().filter(|member| member.process.is_some()).map(MemberState::number);
    loop {
        let statuses = proposer.survey(&proposer.node.membership.state()).await;
        if statuses.values().any(|status| status.keeps_data) {
            return disk.begin_keeping_data();
        }
        if registered().all(|node| statuses.contains_key(&node)) {
            return;
        }
        sleep(proposer.tick()).await;
    }
}

fn slots_left(sources: &[Source]) -> usize {
    sources.iter().filter_map(|source| source.slots_left).sum()
}

fn sources(replica: &Replica, state: &ClusterState) -> Vec<Source> {
    let (now, next) = (&*replica.topology, state.switched(0).topology(&replica.config));
    let mut slots = VecMap::<NodeNumber, Vec<Slot>>::new();
    for slot in Slot::all().filter(|&slot| now.must_copy(&next, replica.number, slot)) {
        now.replicas(slot).iter().for_each(|&node| slots.get_or_insert_default(node).push(slot));
    }
    slots.remove(&replica.number);
    let source = |(node, slots): (_, Vec<_>)| {
        let incarnation = state.member(node)?.process?;
        Some(Source {
            node,
            incarnation,
            was_reconnected: false,
            batch: 1,
            final_in: None,
            is_asked: false,
            slots_left: Some(slots.len()),
            slots,
            finished_in: None,
        })
    };
    slots.into_iter().filter_map(source).collect()
}

impl Copier<'_> {
    async fn run(mut self, mut sources: Vec<Source>) {
        let (membership, request_timeout) = (&self.local.membership, self.replica.config.request_timeout());
        let (slots, mut is_synced) = (slots_left(&sources), false);
        let mut log = None;
        loop {
            if !sources.is_empty() && !is_synced && !self.is_forced && self.local.memory.is_full() {
                self.local.membership.change_view(|view| view.stage = Stage::Full);
                sleep(request_timeout).await;
                continue;
            }
            let finishing = Some(membership.view.lock()).filter(|view| view.is_finishing).map(|view| view.state.epoch);
            let is_busy = self.round(&mut sources, finishing).await;
            let left = slots_left(&sources);
            let is_near = left == 0 && {
                self.listed_at.get_or_insert_with(Instant::now);
                sources.iter().all(|source| source.slots_left.is_none())
                    || self.doublings() >= DOUBLINGS_BEFORE_SWITCH && !self.was_delayed
            };
            if is_near && log.is_none() && !sources.is_empty() {
                log = self.local.persistence.keep_log();
            }
            // The bulk goes to the disk before the pause.
            is_synced = is_synced || is_near && self.are_durable(&sources).await;
            let is_finished = finishing.is_some()
                && sources.iter().all(|source| source.finished_in == finishing)
                && !awaits_transactions(self.local)
                && self.are_durable(&sources).await;
            self.local.membership.change_view(|view| {
                view.speed = Some(self.meter.speed(left, Instant::now()));
                view.stage = match is_synced {
                    _ if is_finished && finishing == Some(view.state.epoch) => Stage::Finished,
                    true => Stage::Copied,
                    false => Stage::Copying(99 * slots.saturating_sub(left) / slots.max(1)),
                };
            });
            match finishing {
                Some(epoch) if is_finished => membership.until(|state| state.epoch > epoch).await,
                _ if is_busy => {}
                Some(_) => sleep(POLL_INTERVAL).await,
                None => {
                    _ = timeout(
                        request_timeout / IDLE_DIVISOR,
                        membership.wait_for(|view| view.is_finishing.then_some(())),
                    )
                    .await;
                }
            }
        }
    }

    /// Copies a batch from each source. Returns whether the next round can follow at once.
    async fn round(&mut self, sources: &mut [Source], finishing: Option<u64>) -> bool {
        self.was_delayed = false;
        let bytes = self.wait_for_limiter().await.and_then(|rate| usize::try_from(rate / BATCHES_PER_SECOND_MIN).ok());
        let mut is_busy = false;
        if slots_left(sources) > 0 {
            // One after the other, so that each can leave out what the others have brought.
            for source in sources {
                let response = self.pull(source, finishing, bytes).await;
                is_busy |= self.merge(source, response).await;
            }
            return is_busy;
        }
        let due = sources.iter_mut().filter(|source| finishing.is_none() || source.finished_in != finishing);
        let exchanges: Vec<_> = due.map(|source| (self.pull(source, finishing, bytes), source)).collect();
        for (exchange, source) in exchanges {
            is_busy |= self.merge(source, exchange.await).await;
        }
        is_busy
    }

    fn pull(&self, source: &mut Source, finishing: Option<u64>, bytes: Option<usize>) -> Exchange {
        if !std::mem::replace(&mut source.is_asked, true) {
            source.final_in = finishing;
        }
        let ((change, feed), is_final) = (self.began, finishing.is_some());
        let (store, now) = (&self.replica.store, self.replica.wall.now());
        let unlisted = &source.slots[source.slots.len().saturating_sub(source.slots_left.unwrap_or(0))..];
        let pages = self.fetcher.pages_at_once();
        let first = &unlisted[..unlisted.len().min(DIGESTS_MAX * pages as usize)];
        let digests = first.iter().map(|slot| slot.number()).zip(store.digests(first, now));
        let digests = digests
            .filter(|(_, digest)| digest.sum != 0 && !digest.is_busy)
            .map(|(slot, digest)| (slot, digest.sum))
            .collect();
        let mut message = Request::Pull(Pull {
            change,
            feed,
            batch: source.batch,
            is_final,
            bytes,
            pages: (pages > 1).then_some(pages),
            digests,
        })
        .message();
        // Its reply has the flush markers.
        message.push(&PeerRequest::SlotDigests(vec![Slot::FIRST]));
        self.peers.exchange(source.node, message)
    }

    /// Fetches what is missing here of a batch. Unless all of it is here then, the batch is asked for again. Returns
    /// whether it had records and more are waiting.
    async fn merge(&mut self, source: &mut Source, response: PeerResponse) -> bool {
        let (records, next, flush_markers) = match <[_; 2]>::try_from(response.replies) {
            Ok([PeerReply::Keys { records, next }, PeerReply::Digests { flush_markers, .. }]) => {
                (records, next, flush_markers)
            }
            replies => {
                tracing::debug!(source = %source.node.0, ?replies, "a source has given no batch");
                return false;
            }
        };
        self.replica.apply_missed_flushes(&flush_markers, self.replica.wall.now());
        let is_last = source.final_in.is_some() && next.is_none();
        let needs_intents = is_last && self.local.membership.is_recovering();
        let has_records = !records.is_empty();
        if response.incarnation.get() < source.incarnation && !std::mem::replace(&mut source.was_reconnected, true) {
            self.peers.reconnect(source.node);
        }
        if response.incarnation.get() != source.incarnation
            || !self.fetch((source.node, response.incarnation), records).await
            || is_last && !self.fetcher.fetch_ledger(source.node).await
            || needs_intents && !self.fetcher.fetch_intents(source.node).await
        {
            return false;
        }
        (source.batch, source.is_asked) = (source.batch + 1, false);
        source.slots_left = next.map(|slots| slots as usize);
        source.finished_in = source.final_in.filter(|_| next.is_none());
        has_records && next.is_some()
    }

    /// Fetches those of `records` that are missing here, within `move_rate`. Returns whether all are here.
    async fn fetch(&mut self, source: (NodeNumber, Incarnation), mut records: Vec<ListedRecord>) -> bool {
        let (store, now, mut is_complete) = (&self.replica.store, self.replica.wall.now(), true);
        self.limiter.add(records.len() as u64 * LISTED_BYTES);
        records.retain(|ListedRecord { key, version, .. }| store.needs_copy(Slot::of_key(key), key, *version, now));
        let missing = |record: &ListedRecord| ListedRecord {
            value_bytes: self.local.large_values.missing_bytes(record),
            ..record.clone()
        };
        let mut costs: Vec<_> = records.iter().map(missing).collect();
        while !records.is_empty() {
            let rate = self.wait_for_limiter().await;
            // What is fetched at once has to last for a round trip.
            let pages = self.fetcher.pages_at_once().into();
            let sizes = costs.iter().map(|record| bytes_of(record).max(RECORD_BYTES_MIN));
            let count = rate.map_or(records.len(), |rate| self.limiter.take_burst(sizes, rate.saturating_mul(pages)));
            self.meter.add(costs.drain(..count).as_slice());
            is_complete &= self.fetcher.fetch_listed(source, records.drain(..count).collect()).await;
        }
        is_complete
    }

    /// Waits until more may be copied, and returns the rate; there is none during a pause.
    async fn wait_for_limiter(&mut self) -> Option<u64> {
        let membership = &self.local.membership;
        loop {
            let set = Some(membership.view.lock()).filter(|view| view.paused_at.is_none())?.state.move_rate;
            let rate =
                set.unwrap_or(self.replica.config.move_rate).saturating_mul(2_u64.saturating_pow(self.doublings()));
            let delay = self.limiter.delay(rate, Instant::now());
            if delay.is_zero() {
                return Some(rate);
            }
            self.was_delayed = true;
            let changed =
                membership.wait_for(|view| (view.paused_at.is_some() || view.state.move_rate != set).then_some(()));
            _ = timeout(delay, changed).await;
        }
    }

    fn doublings(&self) -> u32 {
        let Some(listed_at) = self.listed_at else { return 0 };
        let period = ((listed_at - self.started_at) / DOUBLING_DIVISOR).max(self.replica.config.request_timeout());
        (listed_at.elapsed().as_millis() / period.as_millis()).try_into().unwrap_or(u32::MAX)
    }

    /// Makes the copies durable, because their sources may drop them. Returns whether they are by now. The disk's thread logs its errors.
    async fn are_durable(&self, sources: &[Source]) -> bool {
        if sources.is_empty() || is_on(Mutation::SwitchBeforeSync) {
            return true;
        }
        timeout(self.replica.config.request_timeout(), self.local.persistence.make_durable()).await == Ok(Ok(()))
    }
}

/// Drops the records of slots that this node does not keep. Tombstones of keys with one replica are dropped by age if
/// the cluster `is_stable`, because anti-entropy does not run for them.
async fn drop_unneeded(replica: &Replica, is_stable: bool) {
    let (topology, mut dropped) = (&*replica.topology, 0);
    for slot in Slot::all().filter(|&slot| replica.store.record_count(slot) > 0) {
        let now = replica.wall.now();
        if !topology.replicas(slot).contains(replica.number) && !is_on(Mutation::LeftoversStay) {
            let above_all = Version::new(replica.clock.last().next(), replica.number, replica.incarnation());
            let discarded = replica.store.discard(slot, above_all, now);
            dropped += discarded.records();
            whole_slot::free(discarded);
        } else if is_stable && topology.quorum.replicas == 1 {
            let policy = GcPolicy { grace_ms: grace_ms(&replica.config), gc_before: now };
            dropped += whole_slot::gc_tombstones(replica, slot, policy).await.scanned;
        }
        if dropped >= DROPPED_AT_ONCE {
            dropped = 0;
            tokio::task::yield_now().await;
        }
    }
}
