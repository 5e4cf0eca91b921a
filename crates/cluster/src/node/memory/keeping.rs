//! Which of this node's keys that were read have been written again, so that an eviction of old keys passes them over.
//!
//! Only the replica that has served a read knows of it. So a node that is about to evict asks all nodes, however much
//! room they have, and waits for them. `coordinator/eviction/keeping.rs` does the work.

use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::version::Version;
use tokio::sync::Notify;
use tokio::time::Instant;

/// After this time the work is done again, because more keys have been read since.
const VALID_FOR: Duration = Duration::from_secs(1);

/// The requests of evicting nodes, and how far they are met.
#[derive(Default)]
pub(crate) struct Keeping {
    state: Mutex<KeepingState>,
    is_wanted: Notify,
}

#[derive(Default)]
struct KeepingState {
    /// The largest version that a node waits for, and how far to go then.
    wanted: Option<(Version, Version)>,
    /// When the work was last finished, and up to which version.
    done: Option<(Instant, Version)>,
}

impl Keeping {
    /// Whether the keys up to `needed` were written again lately. If not, asks for those up to `up_to`.
    pub(in crate::node) fn request(&self, needed: Version, up_to: Version) -> bool {
        let mut state = self.state.lock();
        let is_done = state.done.is_some_and(|(at, version)| version >= needed && at.elapsed() < VALID_FOR);
        if !is_done {
            state.wanted = state.wanted.max(Some((needed, up_to.max(needed))));
            self.is_wanted.notify_one();
        }
        is_done
    }

    /// Waits for a request, and returns up to which version it wants keys written again.
    pub(crate) async fn next(&self) -> Version {
        loop {
            if let Some((_, up_to)) = self.state.lock().wanted {
                return up_to;
            }
            self.is_wanted.notified().await;
        }
    }

    /// Notes that the work is done up to a version.
    pub(crate) fn finish(&self, up_to: Version) {
        let mut state = self.state.lock();
        state.done = Some((Instant::now(), up_to));
        state.wanted.take_if(|(needed, _)| *needed <= up_to);
    }
}
