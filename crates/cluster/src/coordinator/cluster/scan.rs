//! Walks through the keys of the whole cluster: SCAN and KEYS.
//!
//! All keys have one order that every node knows ([`ScanPosition`]), so a cursor is a position in it. No node remembers
//! a scan, any node can continue it, and a key that stays is returned however many others come and go. One request to
//! each node goes as far as its share of the keys (`replica/requests/scan.rs`), and the replies are merged as far as all nodes
//! have come (`scan_pages.rs`). A node that does not reply is left out of the next attempt.

use std::sync::Arc;

use ringkv_base::ring::{NodeNumber, ScanPosition, Slot};
use ringkv_base::scan_filter::ScanFilter;
use ringkv_base::util::task::BoxedFuture;
use ringkv_peer::{PeerMessage, PeerReply, PeerRequest, PeerScanReply, PeerScanRequest, Release};

use super::listing_attempts::ListingAttempts;
use super::scan_pages::{ScanRange, ScannedKeys, ScannedVersions, is_enough, keys_per_node, merge, uncovered};
use crate::coordinator::batch::convert::refusal_reason;
use crate::coordinator::deadline::Deadline;
use crate::coordinator::writes::deferral::wait_before_asking;
use crate::coordinator::{ConsistentHashingKvStore, QuorumError};
use crate::replica::{FanOut, Patience};

/// The most pages of a SCAN call that has made progress: where most records are tombstones, it returns few keys or
/// none.
const PAGES_MAX: usize = 16;
/// Keys that [`ConsistentHashingKvStore::walk`] requests at once.
const WALK_KEYS: usize = 4096;

impl ConsistentHashingKvStore {
    /// About `count` keys of a range, in order: those that existed all the time, and perhaps some that came or went. It
    /// ends where a client's cursor can stand ([`ScanRange::stop_before`]), further than it began: keys of one such
    /// position are returned together, however many. Keys that the `filter` rules out may be left out, and are
    /// a part of the `count`.
    ///
    /// # Errors
    /// [`QuorumError::TooFewForRead`] if fewer than N-W+1 replicas of the first slot can be reached.
    pub fn scan<'a>(
        &'a self,
        mut range: ScanRange,
        filter: Option<&'a Arc<ScanFilter>>,
        count: usize,
    ) -> BoxedFuture<'a, Result<ScannedKeys, QuorumError>> {
        Box::pin(async move {
            let (began_at, mut pages) = (range.from, 0);
            let mut scanned = ScannedKeys { next: Some(range.from), ..ScannedKeys::default() };
            let has_moved =
                |next: Option<ScanPosition>| next.is_none_or(|next| ScanRange::stop_before(next) > began_at);
            let mut records_min = 0;
            loop {
                let missing = count.saturating_sub(scanned.passed());
                let records = missing.max(records_min);
                match self.scan_page(range, filter, records).await.map(ScannedKeys::from) {
                    Ok(page) => {
                        // Pages grow while they have almost only tombstones, so that these add few calls.
                        let is_sparse = page.passed() * 4 < missing;
                        records_min = if is_sparse { records.saturating_mul(2).min(WALK_KEYS) } else { 0 };
                        scanned.keys.extend(page.keys);
                        scanned.gone.extend(page.gone);
                        scanned.left_out += page.left_out;
                        scanned.next = page.next;
                    }
                    // Return what was found. The next call gets the error.
                    Err(_) if scanned.passed() > 0 && has_moved(scanned.next) => break,
                    Err(error) => return Err(error),
                }
                pages += 1;
                let may_stop = pages >= PAGES_MAX || is_enough(scanned.passed(), count);
                match scanned.next {
                    Some(next) if !may_stop || !has_moved(scanned.next) => range = range.from(next),
                    Some(_) | None => break,
                }
            }
            scanned.truncate_to_cursor();
            Ok(scanned)
        })
    }

    /// Passes every key of a range to `visit`, in order, until that returns false. Others are served between the pages.
    ///
    /// # Errors
    /// [`QuorumError::TooFewForRead`] if fewer than N-W+1 replicas of some slot can be reached.
    pub async fn walk(&self, mut range: ScanRange, mut visit: impl FnMut(&[u8]) -> bool) -> Result<(), QuorumError> {
        loop {
            let page = self.scan_page(range, None, WALK_KEYS).await?;
            if !page.keys.iter().all(|(key, _)| visit(key)) {
                return Ok(());
            }
            match page.next {
                Some(next) => range = range.from(next),
                None => return Ok(()),
            }
        }
    }

    /// The keys from the beginning of a range on, as far as one page of each node goes.
    ///
    /// # Errors
    /// Too few replicas answer, or this node's operations stay paused for too long.
    pub(super) fn scan_page<'a>(
        &'a self,
        range: ScanRange,
        filter: Option<&'a Arc<ScanFilter>>,
        count: usize,
    ) -> BoxedFuture<'a, Result<ScannedVersions, QuorumError>> {
        Box::pin(async move {
            if range.is_over() {
                return Ok(ScannedVersions::default());
            }
            let mut deadline = Deadline::default();
            let mut asked = 0;
            loop {
                if let Some(page) = self.try_scan_page(range, filter, count).await? {
                    return Ok(page);
                }
                if self.blocked_by_dead_nodes().is_some() || deadline.has_passed(self, []) {
                    return Err(self.too_few_for_listing(Some("a transaction is undecided".to_owned())));
                }
                asked += 1;
                wait_before_asking(asked, self.replica.config.request_timeout()).await;
            }
        })
    }

    /// As [`Self::scan_page`]. `None` if a transaction has to be settled first, since the page may lack its writes.
    async fn try_scan_page(
        &self,
        range: ScanRange,
        filter: Option<&Arc<ScanFilter>>,
        count: usize,
    ) -> Result<Option<ScannedVersions>, QuorumError> {
        let mut attempts = ListingAttempts::new(self);
        let mut reason = None;
        let _permit = self.permit().await?;
        while let Some((nodes, patience)) = attempts.next() {
            self.check_coverage(range.from.slot(), &nodes, reason.as_ref())?;
            let ScanRange { from, until, database } = range;
            let count = keys_per_node(count, self.quorum().stale_limit(), nodes.len());
            let filter = if self.replica.all_have(Release::V0_7) { filter.cloned() } else { None };
            let request = PeerScanRequest { from, end_slot: until, count, nodes: nodes.clone(), database, filter };
            match self.collect(&nodes, &request, patience).await {
                Ok(parts) => return Ok(Some(self.merge_parts(parts, range, &nodes))),
                Err((_, Some(PeerReply::Unstable(_)))) => return Ok(None),
                Err((node, reply)) => {
                    attempts.note_failure(node);
                    let why = reply.as_ref().map_or_else(|| "does not answer".to_owned(), refusal_reason);
                    reason = Some(format!("{}: {why}", self.name(node)));
                }
            }
        }
        Err(self.too_few_for_listing(reason))
    }

    fn too_few_for_listing(&self, reason: Option<String>) -> QuorumError {
        QuorumError::TooFewForRead { answers: 0, needed: self.quorum().stale_limit(), reason }
    }

    /// Fails if too few replicas of `slot` are among `nodes`.
    fn check_coverage(&self, slot: Slot, nodes: &[NodeNumber], reason: Option<&String>) -> Result<(), QuorumError> {
        let (needed, ring) = (self.quorum().stale_limit(), &self.replica.topology.ring);
        let replicas = |slot| ring.preference_list(slot).as_slice();
        match uncovered(std::iter::once(slot), replicas, nodes, self.quorum()) {
            None => Ok(()),
            Some((slot, answers)) => {
                let why = || format!("too few replicas of slot {} can be reached", slot.number());
                let reason = Some(reason.cloned().unwrap_or_else(why));
                Err(QuorumError::TooFewForRead { answers, needed, reason })
            }
        }
    }

    /// Merges the keys as far as all nodes have come, but not into a slot that too few replicas have covered.
    fn merge_parts(&self, parts: Vec<PeerScanReply>, range: ScanRange, nodes: &[NodeNumber]) -> ScannedVersions {
        let last = parts.iter().filter_map(|part| part.stop).min().map_or(range.until - 1, |stop| stop.slot().number());
        let slots = (range.from.slot().number()..=last).filter_map(Slot::new);
        let ring = &self.replica.topology.ring;
        let missed = match nodes.len() == self.replica.topology.members().len() {
            true => None,
            false => uncovered(slots, |slot| ring.preference_list(slot).as_slice(), nodes, self.quorum()),
        };
        let has_events = self.replica.store.observers().keeps_removals();
        let left_out = parts.iter().map(|part| part.left_out).sum::<usize>() / usize::from(self.quorum().stale_limit());
        let mut gone = Vec::new();
        let merged = merge(parts, missed.map(|(slot, _)| ScanPosition::new(slot, 0)), |key| {
            if has_events {
                gone.push(key.clone());
            }
        });
        ScannedVersions { gone, left_out, ..merged }
    }

    /// Requests a whole page from each node. If one fails, returns it and its reply.
    async fn collect(
        &self,
        nodes: &[NodeNumber],
        request: &PeerScanRequest,
        patience: Patience<'_>,
    ) -> Result<Vec<PeerScanReply>, (NodeNumber, Option<PeerReply>)> {
        let own = self.replica.number;
        let mut asked = FanOut::default();
        for &node in nodes.iter().filter(|&&node| node != own) {
            let message = PeerMessage::from(PeerRequest::Scan(request.clone()));
            asked.send(&*self.peers, node, message.repeatable());
        }
        let own_reply = nodes.contains(&own).then(|| (own, Some(self.replica.scan(request, self.replica.wall.now()))));
        let mut replies = asked.replies(patience).await;
        replies.extend(own_reply);
        // If this node asks only itself, no other task would get a turn.
        tokio::task::yield_now().await;
        let part_in = |(node, reply)| match reply {
            Some(PeerReply::Scan(part)) => Ok(part),
            other => Err((node, other)),
        };
        replies.into_iter().map(part_in).collect()
    }
}
