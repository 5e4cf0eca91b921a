//! The capabilities that one peer has reported, and which report counts if it has restarted.

use std::sync::atomic::{AtomicU8, Ordering};

use parking_lot::Mutex;
use ringkv_base::version::Incarnation;
use ringkv_peer::{Capabilities, Release};

/// What one peer supports.
#[derive(Debug, Default)]
pub(in crate::replica) struct PeerCapabilities {
    /// The earlier one of the two nodes' releases, as a number; 0 before the first handshake. Atomic, since requests
    /// check it.
    common: AtomicU8,
    /// What the peer reported last; `None` before the first handshake. Locked only for an assignment.
    reported: Mutex<Option<ReportedCapabilities>>,
}

/// What one incarnation of a peer reported.
#[derive(Clone, Copy, Debug)]
struct ReportedCapabilities {
    incarnation: Incarnation,
    pub(in crate::replica) capabilities: Capabilities,
}

/// The handshake message that carried the report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::replica) enum HandshakeMessage {
    /// The peer dialled. A late `Hello` of an earlier incarnation is ignored, since that process is gone.
    Hello,
    /// The peer answered, so the link that is about to come up leads to this very process. If its incarnation is below
    /// one seen before, the process is either gone already or has a clock that was set back. Another handshake follows
    /// at once; until then only what both incarnations support counts.
    HelloReply,
}

impl PeerCapabilities {
    /// Records what an incarnation of the peer reported. Returns its release before, if there was a handshake,
    /// and now.
    pub(in crate::replica) fn record(
        &self,
        source: HandshakeMessage,
        incarnation: Incarnation,
        theirs: Capabilities,
        ours: Capabilities,
    ) -> (Option<Release>, Release) {
        let mut reported = self.reported.lock();
        let before = *reported;
        let now = match before {
            Some(newer) if newer.incarnation > incarnation && source == HandshakeMessage::Hello => newer,
            Some(newer) if newer.incarnation > incarnation => ReportedCapabilities {
                incarnation: newer.incarnation,
                capabilities: Capabilities {
                    newest_protocol: newer.capabilities.newest_protocol.min(theirs.newest_protocol),
                    release: newer.capabilities.release.min(theirs.release),
                },
            },
            _ => ReportedCapabilities { incarnation, capabilities: theirs },
        };
        *reported = Some(now);
        // Under the lock, so that both fields come from the same report.
        self.common.store(now.capabilities.release.min(ours.release) as u8, Ordering::Release);
        (before.map(|before| before.capabilities.release), now.capabilities.release)
    }

    /// Whether both nodes have `release` or a later one.
    pub(super) fn has(&self, release: Release) -> bool {
        self.common.load(Ordering::Acquire) >= release as u8
    }

    /// Whether there was a handshake, and one of the two nodes has an earlier release than `release`.
    pub(super) fn is_before(&self, release: Release) -> bool {
        (Release::Unsupported as u8..release as u8).contains(&self.common.load(Ordering::Acquire))
    }

    pub(super) fn newest_protocol(&self) -> Option<u32> {
        self.reported.lock().map(|reported| reported.capabilities.newest_protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::HandshakeMessage::{Hello, HelloReply};
    use super::*;

    const OLD: Release = Release::PREVIOUS;
    const NEW: Release = Release::CURRENT;

    /// The release known of a peer after each of these reports: message, incarnation, release.
    fn known_after(reports: &[(HandshakeMessage, u64, Release)]) -> Vec<Release> {
        let (peer, ours) = (PeerCapabilities::default(), Capabilities::of(Release::CURRENT));
        let record = |&(source, incarnation, release): &(HandshakeMessage, u64, Release)| {
            let theirs = Capabilities::of(release);
            peer.record(source, Incarnation::new(incarnation), theirs, ours).1
        };
        reports.iter().map(record).collect()
    }

    #[test]
    fn the_latest_incarnation_counts_whichever_side_dialled() {
        for source in [Hello, HelloReply] {
            assert_eq!(known_after(&[(Hello, 1, NEW), (source, 2, OLD), (source, 3, NEW)]), [NEW, OLD, NEW]);
            assert_eq!(
                known_after(&[(HelloReply, 1, NEW), (source, 1, OLD)]),
                [NEW, OLD],
                "started at one reading of the clock"
            );
        }
    }

    #[test]
    fn a_late_report_of_an_earlier_incarnation_adds_no_capability() {
        assert_eq!(known_after(&[(Hello, 2, OLD), (Hello, 1, NEW)]), [OLD, OLD]);
        assert_eq!(known_after(&[(Hello, 2, OLD), (HelloReply, 1, NEW)]), [OLD, OLD]);
        assert_eq!(known_after(&[(Hello, 2, NEW), (Hello, 1, OLD)]), [NEW, NEW], "nor does it take anything");
    }

    #[test]
    fn an_earlier_release_with_a_clock_that_was_set_back_is_not_sent_more_than_it_knows() {
        // The peer answers, learns its earlier incarnation when it dials, and comes back with a higher one.
        assert_eq!(known_after(&[(Hello, 9, NEW), (HelloReply, 1, OLD), (Hello, 1, OLD)]), [NEW, OLD, OLD]);
        assert_eq!(known_after(&[(Hello, 9, NEW), (HelloReply, 1, OLD), (Hello, 10, NEW)]), [NEW, OLD, NEW]);
    }
}
