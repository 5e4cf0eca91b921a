//! The release that one peer has reported, and which report counts if it has restarted.

use parking_lot::Mutex;
use ringkv_base::version::Incarnation;
use ringkv_peer::Release;

/// The report of one peer that counts; `None` before the first handshake.
#[derive(Debug, Default)]
pub(super) struct PeerRelease(Mutex<Option<Report>>);

/// The release that one incarnation of a peer has reported.
#[derive(Clone, Copy, Debug)]
struct Report {
    incarnation: Incarnation,
    release: Release,
}

/// The handshake message that carried the report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HandshakeMessage {
    /// The peer dialled. A late `Hello` of an earlier incarnation is ignored, since that process is gone.
    Hello,
    /// The peer answered, so the link that is about to come up leads to this very process. If its incarnation is below
    /// one seen before, the process is either gone already or has a clock that was set back. Another handshake follows
    /// at once; until then only what both incarnations support counts.
    HelloReply,
}

impl PeerRelease {
    /// Records what an incarnation of the peer has reported. Returns the release that counts from now on.
    pub(super) fn record(&self, source: HandshakeMessage, incarnation: Incarnation, release: Release) -> Release {
        let mut known = self.0.lock();
        let report = match (*known, source) {
            (Some(newer), HandshakeMessage::Hello) if newer.incarnation > incarnation => newer,
            (Some(newer), HandshakeMessage::HelloReply) if newer.incarnation > incarnation => {
                Report { release: newer.release.min(release), ..newer }
            }
            _ => Report { incarnation, release },
        };
        *known = Some(report);
        report.release
    }

    /// The peer's release; `None` before the first handshake.
    pub(super) fn get(&self) -> Option<Release> {
        self.0.lock().map(|report| report.release)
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
        let peer = PeerRelease::default();
        let record = |&(source, incarnation, release): &(HandshakeMessage, u64, Release)| {
            peer.record(source, Incarnation::new(incarnation), release)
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
