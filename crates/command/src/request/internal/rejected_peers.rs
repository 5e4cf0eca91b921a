//! Refused handshakes, remembered so that each reason is logged only once.
//!
//! A node with a wrong setting connects again and again, and is refused for the same reason each time. The number of
//! remembered reasons is limited, so that a client that makes up new ones cannot fill the memory.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Maximum number of reasons. At this limit, the oldest is forgotten.
const REASONS_MAX: usize = 32;
/// Reasons are compared only up to this length.
const REASON_CHARS_MAX: usize = 256;

/// The hosts that were refused recently, and why.
#[derive(Debug, Default)]
pub(crate) struct RejectedPeers {
    /// Hosts and reasons, the newest last.
    entries: Mutex<VecDeque<(String, String)>>,
}

impl RejectedPeers {
    /// Records that a handshake from `address` was refused. Returns whether the reason is new for that host.
    pub(crate) fn insert(&self, address: &str, reason: &str) -> bool {
        let entry = (host(address).to_owned(), reason.chars().take(REASON_CHARS_MAX).collect());
        let mut entries = self.entries.lock();
        if entries.contains(&entry) {
            return false;
        }
        if entries.len() == REASONS_MAX {
            entries.pop_front();
        }
        entries.push_back(entry);
        true
    }

    /// Records that a handshake from `address` succeeded. The next refusal of that host is new again.
    pub(crate) fn remove(&self, address: &str) {
        self.entries.lock().retain(|(known, _)| known != host(address));
    }
}

/// The address without its port, which differs for each connection.
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_new_once_until_its_host_is_accepted() {
        let refusals = RejectedPeers::default();
        assert!(refusals.insert("10.0.0.1:5000", "the secret differs"));
        assert!(!refusals.insert("10.0.0.1:5001", "the secret differs"));
        assert!(refusals.insert("10.0.0.1:5002", "cluster differs"));
        assert!(refusals.insert("10.0.0.2:5000", "the secret differs"));
        assert!(!refusals.insert("10.0.0.1:5003", "the secret differs"), "reasons may take turns");

        refusals.remove("10.0.0.1:5004");
        assert!(refusals.insert("10.0.0.1:5005", "the secret differs"));
        assert!(!refusals.insert("10.0.0.2:5006", "the secret differs"));
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let refusals = RejectedPeers::default();
        for number in 0..10 * REASONS_MAX {
            assert!(refusals.insert("h:1", &format!("{number} {}", "x".repeat(10_000))));
        }
        let known = refusals.entries.lock();
        assert_eq!(known.len(), REASONS_MAX);
        assert!(known.iter().all(|(_, reason)| reason.len() <= REASON_CHARS_MAX));
    }
}
