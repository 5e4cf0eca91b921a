//! A replica's part in FLUSHALL and FLUSHDB: applies flush markers, and catches up on those that it has missed.

use bytes::Bytes;
use ringkv_base::clock::ClockDrift;
use ringkv_base::flush::{FlushMarker, FlushMarkers};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::UnixMs;
use ringkv_base::version::{Hlc, Incarnation, Version};
use ringkv_peer::PeerReply;
use ringkv_store::{DroppedRecords, FlushResult};

use crate::replica::{Replica, whole_slot};

/// Keys skipped by a flush that are refreshed at a time.
const REFRESHED_AT_ONCE: usize = 256;

impl Replica {
    /// Reads the hybrid clock for a FLUSHALL of the coordinator `from`. Then nothing is promised to updates until the
    /// flush marker arrives or the coordinator must be dead.
    ///
    /// Refused while this node is syncing: it may have forgotten a write that it had acknowledged, and how late that
    /// was.
    pub(crate) fn pause_promises(&self, from: NodeNumber, now: UnixMs) -> Result<Hlc, PeerReply> {
        if self.syncing.count() > 0 && !is_on(Mutation::SyncingCountsForFlush) {
            return Err(PeerReply::Syncing);
        }
        // The pause begins first, so a promise made in between is below the reading.
        if !self.promise_pauses.begin(from, now) {
            return Err(PeerReply::Refused("ERR too many flushes are under way".to_owned()));
        }
        // An update at the only replica stamps its keys one after the other. The marker must not fall between them.
        if self.topology.is_unreplicated() {
            self.store.await_edits();
        }
        Ok(self.clock.last())
    }

    pub(crate) fn pause_promises_for_peer(&self, from: NodeNumber, now: UnixMs) -> PeerReply {
        self.pause_promises(from, now).map_or_else(|refusal| refusal, |reading| PeerReply::Integer(reading.0))
    }

    /// Whether a flush has read this node's clock, and its marker has not arrived yet.
    #[inline]
    pub(crate) fn awaits_flush(&self, now: UnixMs) -> bool {
        self.promise_pauses.is_any_active(now) && !is_on(Mutation::FlushIgnoresPromises)
    }

    /// Checks that promises are not paused.
    ///
    /// # Errors
    /// The reply to a request for a promise if they are.
    pub(in crate::replica) fn check_promises_allowed(&self, now: UnixMs) -> Result<(), PeerReply> {
        match self.awaits_flush(now) {
            true => Err(PeerReply::Promised(version_at(self.clock.last()))),
            false => Ok(()),
        }
    }

    pub(crate) fn serve_flush(
        &self,
        from: NodeNumber,
        marker: FlushMarker,
        is_committed: bool,
        now: UnixMs,
    ) -> PeerReply {
        if is_committed { self.flush_committed(marker, now) } else { self.flush(from, marker, now) }
    }

    /// Applies the flush marker of the coordinator `from`, except in slots where a larger ballot was promised to an
    /// update.
    pub(crate) fn flush(&self, from: NodeNumber, marker: FlushMarker, now: UnixMs) -> PeerReply {
        let applied = self.apply_started_flush(marker, now);
        self.promise_pauses.end(from);
        match applied {
            Ok(None) if !self.is_disk_well() => PeerReply::Syncing,
            Ok(None) => PeerReply::Ok,
            Ok(Some(ballot)) => PeerReply::Promised(version_at(ballot)),
            Err(drift) => PeerReply::Drift(drift.to_string()),
        }
    }

    /// Applies a committed flush marker, whatever was promised.
    pub(crate) fn flush_committed(&self, marker: FlushMarker, now: UnixMs) -> PeerReply {
        match self.apply_committed_flush(marker, now) {
            Ok(()) => PeerReply::Ok,
            Err(drift) => PeerReply::Drift(drift.to_string()),
        }
    }

    /// Applies the flush markers that this node has missed.
    pub(crate) fn apply_missed_flushes(&self, theirs: &FlushMarkers, now: UnixMs) {
        let ours = self.store.flush_markers();
        let mut committed = theirs.committed.iter().filter(|&marker| !ours.committed.includes(marker));
        let mut started = theirs
            .started
            .iter()
            .filter(|&marker| !ours.started.includes(marker) && !theirs.committed.includes(marker));
        let result = committed
            .try_for_each(|marker| self.apply_committed_flush(marker, now))
            .and_then(|()| started.try_for_each(|marker| self.apply_started_flush(marker, now).map(drop)));
        if let Err(drift) = result {
            tracing::warn!(%drift, "cannot catch up on a flush");
        }
    }

    /// Drops the pauses that are over. Call regularly.
    pub(crate) fn expire_promise_pauses(&self, now: UnixMs) {
        self.promise_pauses.expire(now);
    }

    /// Refreshes some of the keys that a flush has skipped here and may have dropped elsewhere.
    pub(crate) fn refresh_skipped_keys(&self) {
        for key in self.store.skipped_by_flush(REFRESHED_AT_ONCE) {
            self.forwarded.refresh(vec![Bytes::copy_from_slice(&key)]);
        }
    }

    /// Returns the time of a ballot because of which some slots do not take the marker, if any.
    fn apply_started_flush(&self, marker: FlushMarker, now: UnixMs) -> Result<Option<Hlc>, ClockDrift> {
        self.clock.check(marker.version.hlc(), now)?;
        let FlushResult { dropped, conflicting_ballot } = self.store.flush(marker);
        self.finish_flush(marker, dropped, conflicting_ballot.is_none(), now)?;
        Ok(conflicting_ballot)
    }

    fn apply_committed_flush(&self, marker: FlushMarker, now: UnixMs) -> Result<(), ClockDrift> {
        self.clock.check(marker.version.hlc(), now)?;
        let dropped = self.store.flush_committed(marker);
        self.finish_flush(marker, dropped, true, now)
    }

    fn finish_flush(
        &self,
        marker: FlushMarker,
        dropped: DroppedRecords,
        is_complete: bool,
        now: UnixMs,
    ) -> Result<(), ClockDrift> {
        // Hints of a flushed database are sent all the same, and refused.
        if is_complete && marker.database.is_none() {
            self.hints.drop_older_than(marker.version);
        }
        whole_slot::free(dropped);
        self.clock.observe(marker.version.hlc(), now)
    }
}

/// A version with this time, for a sender that has to exceed it.
fn version_at(time: Hlc) -> Version {
    Version::new(time, NodeNumber(0), Incarnation::default())
}
