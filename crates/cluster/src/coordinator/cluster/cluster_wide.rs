//! Operations on the whole cluster instead of one key: counting all keys and flushing them.

use ringkv_base::database::Database;
use ringkv_base::flush::FlushMarker;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_base::util::task::BoxedFuture;
use ringkv_base::version::{Hlc, Version};
use ringkv_peer::{LinkState, PeerMessage, PeerReply, PeerRequest};

use super::complete_copies::complete_nodes;
use super::listing_attempts::ListingAttempts;
use super::scan_pages::ScanRange;
use crate::coordinator::writes::watermark_guard::WatermarkGuard;
use crate::coordinator::{ConsistentHashingKvStore, QuorumError};
use crate::replica::{FanOut, Patience};

/// Up to about so many keys, to list them from a quorum costs less than to compare the replicas of all slots.
const FEW_KEYS_MAX: usize = 2048;
/// So many pages list few keys. Passing the empty slots alone takes the work of one page.
const FEW_KEYS_PAGES: usize = 2;

/// The nodes' replies to a flush marker.
#[derive(Default)]
struct FlushReplies {
    acks: u16,
    /// Why one of them does not count.
    reason: Option<String>,
}

impl FlushReplies {
    fn add(&mut self, reply: PeerReply, name: &str, counts: bool) {
        match reply {
            PeerReply::Ok if counts => self.acks += 1,
            PeerReply::Ok => self.reason = Some(format!("{name}: its clock could not be read")),
            PeerReply::Promised(_) => self.reason = Some(format!("{name}: updates were in the way")),
            other => {
                self.reason = Some(format!("{name}: {}", crate::coordinator::batch::convert::refusal_reason(&other)));
            }
        }
    }
}

impl ConsistentHashingKvStore {
    /// Whether this node keeps `slots`, and its copies have all writes that were acknowledged so far. It says no without
    /// asking the other replicas if a quorum lists the keys of these slots just as fast.
    pub async fn has_complete_copies(&self, slots: &[Slot]) -> bool {
        let replica = &self.replica;
        let overdue = replica.store.overdue_slots(replica.wall.now());
        if !slots.iter().all(|slot| self.is_replica(*slot) && overdue.binary_search(slot).is_err()) {
            return false;
        }
        let has_many_keys = || slots.iter().map(|&slot| replica.store.live_keys(slot)).sum::<usize>() > FEW_KEYS_MAX;
        replica.is_in_every_write_quorum()
            || has_many_keys() && complete_nodes(self, slots, |nodes| nodes.contains(&replica.number)).await.is_some()
    }

    /// Counts the live keys of a database in the whole cluster, each once. Writes in flight may or may not be counted.
    ///
    /// # Errors
    /// [`QuorumError::TooFewForRead`] if fewer than N-W+1 replicas of some slot can be reached; with R = 1, if none can.
    pub fn count_keys(&self, database: Database) -> BoxedFuture<'_, Result<u64, QuorumError>> {
        Box::pin(async move {
            let quorum = self.quorum();
            if quorum.stale_limit() == 1
                && let Ok(keys) = self.count_copies(database, &self.all_nodes()).await
            {
                return Ok(keys);
            }
            let counted = self.count_by_quorum(database).await;
            if counted.is_ok() || quorum.read > 1 {
                return counted;
            }
            self.count_copies(database, &self.all_nodes()).await
        })
    }

    /// Counts the live keys of a database in some slots that this node keeps, which are in ascending order.
    ///
    /// # Errors
    /// As [`Self::count_keys`].
    pub async fn count_keys_in(&self, slots: &[Slot], database: Database) -> Result<u64, QuorumError> {
        let (Some(&first), Some(last)) = (slots.first(), slots.last()) else { return Ok(0) };
        if !self.has_complete_copies(slots).await {
            let range = ScanRange { until: last.number() + 1, ..ScanRange::slot(first) }.in_database(database);
            let mut keys = 0;
            let count = |key: &[u8]| {
                keys += u64::from(slots.binary_search(&Slot::of_key(key)).is_ok());
                true
            };
            let listed = self.walk(range, count).await;
            if listed.is_ok() || !slots.iter().all(|&slot| self.may_read_local(self.quorum(), slot)) {
                return listed.map(|()| keys);
            }
        }
        Ok(slots.iter().map(|&slot| self.replica.store.live_keys_in(slot, database) as u64).sum())
    }

    /// Counts the keys that a quorum lists. If they are many, nodes with complete copies count them instead.
    async fn count_by_quorum(&self, database: Database) -> Result<u64, QuorumError> {
        let mut rest = Some(ScanRange::ALL.in_database(database));
        let mut keys = 0;
        let mut pages = 0;
        let own_keys = self.replica.store.counts().live_keys_in(database);
        let pages_max = if own_keys > FEW_KEYS_MAX { 0 } else { FEW_KEYS_PAGES };
        while let Some(range) = rest {
            if pages == pages_max
                && let Some(all_keys) = self.count_complete_copies(database).await
            {
                return Ok(all_keys);
            }
            let page = self.scan_page(range, None, FEW_KEYS_MAX / FEW_KEYS_PAGES).await?;
            keys += page.keys.len() as u64;
            pages += 1;
            rest = page.next.map(|next| range.from(next));
        }
        Ok(keys)
    }

    /// Counts the keys at the nodes whose copies are complete. `None` if some slot has no such replica that answers.
    async fn count_complete_copies(&self, database: Database) -> Option<u64> {
        let slots: Vec<Slot> = Slot::all().collect();
        let complete = complete_nodes(self, &slots, |nodes| self.uncovered_reason(nodes).is_none()).await?;
        self.count_copies(database, &complete).await.ok()
    }

    /// Has each slot counted by its first replica among `nodes` that is reachable and in sync.
    async fn count_copies(&self, database: Database, nodes: &[NodeNumber]) -> Result<u64, QuorumError> {
        let _permit = self.permit().await?;
        let mut attempts = ListingAttempts::new(self);
        let mut unanswered = None;
        while let Some((mut alive, patience)) = attempts.next() {
            alive.retain(|node| nodes.contains(node));
            if let Some(reason) = self.uncovered_reason(&alive) {
                return Err(QuorumError::TooFewForRead { answers: 0, needed: 1, reason: Some(reason) });
            }
            let request = PeerRequest::CountIn { alive: alive.clone(), database };
            let mut replies = self.ask_others(&request, &alive).replies(patience).await;
            let replica = &self.replica;
            if alive.contains(&replica.number) {
                replies.insert(replica.number, Some(replica.count_keys_in(&alive, database, replica.wall.now())));
            }
            let mut keys = 0;
            unanswered = None;
            for (node, reply) in replies {
                if let Some(PeerReply::Integer(count)) = reply {
                    keys += count;
                } else {
                    attempts.note_failure(node);
                    unanswered = Some(node);
                }
            }
            if unanswered.is_none() {
                return Ok(keys);
            }
        }
        let reason = unanswered.map(|node| format!("{} does not answer", self.name(node)));
        Err(QuorumError::TooFewForRead { answers: 0, needed: 1, reason })
    }

    /// Deletes every key that was written before, by a flush marker above the clocks of all reachable nodes. It
    /// succeeds once at most N-W nodes lack the marker, so that every write quorum meets it. A node that was away gets
    /// the marker in its next handshake, before any data. A concurrent write may end up before or after the flush.
    ///
    /// # Errors
    /// [`QuorumError::TooFewForWrite`] if too few nodes can be reached (nothing was dropped),
    /// [`QuorumError::Indeterminate`] if too few confirmed.
    pub fn flush_all(&self) -> BoxedFuture<'_, Result<(), QuorumError>> {
        Box::pin(async move { self.flush(None).await })
    }

    /// As [`Self::flush_all`], for the keys of one database.
    ///
    /// # Errors
    /// Those of [`Self::flush_all`].
    pub fn flush_database(&self, database: Database) -> BoxedFuture<'_, Result<(), QuorumError>> {
        Box::pin(async move { self.flush(Some(database)).await })
    }

    /// Whether a flush `marker` might drop keys of other databases than 0.
    async fn uses_databases(&self, marker: Version, others: &[NodeNumber]) -> bool {
        let replies = self.ask_others(&PeerRequest::UsesDatabases(marker), others).replies(Patience::UntilDown).await;
        replies.values().any(|reply| *reply != Some(PeerReply::Integer(0)))
            || self.replica.uses_databases(marker, self.replica.wall.now())
    }

    async fn flush(&self, mut database: Option<Database>) -> Result<(), QuorumError> {
        let _permit = self.permit().await?;
        let nodes = self.all_nodes();
        let total = u16::try_from(nodes.len()).unwrap_or(u16::MAX);
        let needed = total - (self.quorum().replicas - self.quorum().write);
        let others: Vec<_> = nodes.into_iter().filter(|&node| self.is_up(node)).collect();
        let below = self.pause_promises(&others).await;
        let reachable = u16::try_from(below.len()).unwrap_or(u16::MAX);
        if reachable < needed {
            // A marker that flushes nothing: it ends the pause, and nodes promise again.
            self.broadcast_flush(FlushMarker::default(), &others, &[]).await;
            return Err(QuorumError::TooFewForWrite { reachable, needed });
        }
        let (version, _) = WatermarkGuard::with_new_version(self);
        // The marker of all keys also frees older hints and abort markers, which that of a database leaves behind.
        if database == Some(Database::DEFAULT) && !self.uses_databases(version, &others).await {
            database = None;
        }
        let marker = FlushMarker { database, version };
        let FlushReplies { acks, reason } = self.broadcast_flush(marker, &others, &below).await;
        if acks < needed {
            return Err(QuorumError::Indeterminate { acks, needed, reason });
        }
        self.commit_flush(marker, &others);
        if acks < total {
            self.unconfirmed_slots.note_writes(&self.replica, Slot::all());
        }
        Ok(())
    }

    /// Sends a flush marker to all nodes; acks of those in `below` count, even after a restart since their
    /// clocks were read: a node gets the marker in its next handshake, before it counts for anything else.
    async fn broadcast_flush(&self, marker: FlushMarker, others: &[NodeNumber], below: &[NodeNumber]) -> FlushReplies {
        let asked = self.ask_others(&PeerRequest::flush(marker, false), others);
        let here = self.replica.flush(self.replica.number, marker, self.replica.wall.now());
        let mut replies = FlushReplies::default();
        replies.add(here, self.name(self.replica.number), below.contains(&self.replica.number));
        for (node, reply) in asked.replies(Patience::UntilDown).await {
            match reply {
                Some(reply) => replies.add(reply, self.name(node), below.contains(&node)),
                None => replies.reason = Some(format!("{} does not answer", self.name(node))),
            }
        }
        replies
    }

    /// Tells all nodes that the flush is committed. A node that this does not reach learns it from the others.
    fn commit_flush(&self, marker: FlushMarker, others: &[NodeNumber]) {
        drop(self.replica.flush_committed(marker, self.replica.wall.now()));
        drop(self.ask_others(&PeerRequest::flush(marker, true), others));
    }

    /// Reads the clocks of `others` and of this node. Returns the nodes whose clocks are below a version drawn now.
    /// They promise nothing to updates until the flush marker comes.
    async fn pause_promises(&self, others: &[NodeNumber]) -> Vec<NodeNumber> {
        let mut below = Vec::with_capacity(others.len() + 1);
        if self.replica.pause_promises(self.replica.number, self.replica.wall.now()).is_ok() {
            below.push(self.replica.number);
        }
        if is_on(Mutation::FlushByOwnClock) {
            below.extend_from_slice(others);
            return below;
        }
        for (node, reply) in self.ask_others(&PeerRequest::PausePromises, others).replies(Patience::UntilDown).await {
            if let Some(PeerReply::Integer(reading)) = reply
                && self.replica.clock.observe(Hlc(reading), self.replica.wall.now()).is_ok()
            {
                below.push(node);
            }
        }
        below
    }

    /// Sends the same request to all `nodes` but this one.
    pub(super) fn ask_others(&self, request: &PeerRequest<'_>, nodes: &[NodeNumber]) -> FanOut {
        let others = nodes.iter().copied().filter(|&node| node != self.replica.number);
        FanOut::to_all(&*self.peers, others, &PeerMessage::from(request.clone()).repeatable())
    }

    /// The nodes that are reachable and in sync on all their slots, as far as known here, less those in `failed`.
    pub fn in_sync_nodes(&self, failed: &[NodeNumber]) -> Vec<NodeNumber> {
        let counts = |&node: &NodeNumber| match node == self.replica.number {
            true => self.replica.syncing.count() == 0,
            false => self.is_up(node) && !self.replica.is_peer_syncing(node) && !failed.contains(&node),
        };
        self.all_nodes().into_iter().filter(counts).collect()
    }

    /// If some slot has no replica among `alive`: the reason for the error.
    pub(super) fn uncovered_reason(&self, alive: &[NodeNumber]) -> Option<String> {
        let missing = self.replica.topology.numbers().filter(|node| !alive.contains(node)).count();
        if missing < usize::from(self.quorum().replicas) {
            return None;
        }
        Slot::all()
            .find(|&slot| !self.replica.topology.replicas(slot).iter().any(|node| alive.contains(node)))
            .map(|slot| format!("no replica of slot {} can be reached", slot.number()))
    }

    fn all_nodes(&self) -> Vec<NodeNumber> {
        self.replica.topology.numbers().collect()
    }

    fn is_up(&self, node: NodeNumber) -> bool {
        node != self.replica.number && self.peers.link_state(node) == LinkState::Up
    }
}
