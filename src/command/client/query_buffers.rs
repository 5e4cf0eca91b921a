//! The requests that clients have sent and that are not served yet, and which client is closed when they are too many bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::registry::Client;

/// The sizes of the large query buffers of a node.
#[derive(Debug, Default)]
pub struct QueryBuffers(Mutex<Sizes>);

#[derive(Debug, Default)]
struct Sizes {
    by_id: BTreeMap<u64, (Arc<Client>, u64)>,
    total: u64,
}

impl Sizes {
    fn remove(&mut self, id: u64) -> Option<(Arc<Client>, u64)> {
        self.by_id.remove(&id).inspect(|(_, bytes)| self.total -= bytes)
    }

    fn largest(&self) -> Option<u64> {
        self.by_id.iter().max_by_key(|(_, (_, bytes))| *bytes).map(|(id, _)| *id)
    }
}

impl QueryBuffers {
    /// Notes the size of a client's buffer. Returns the clients that have to be closed, largest first, so that all together
    /// keep within `total_max`. As in Redis, one that has sent CLIENT NO-EVICT ON does not count.
    pub(crate) fn set(&self, client: &Arc<Client>, bytes: u64, total_max: u64) -> Vec<(Arc<Client>, u64)> {
        let counts = !client.kill_token.is_killed() && !client.info().no_evict;
        let (mut sizes, mut evicted) = (self.0.lock(), Vec::new());
        sizes.remove(client.id);
        if counts {
            sizes.by_id.insert(client.id, (Arc::clone(client), bytes));
            sizes.total += bytes;
        }
        while sizes.total > total_max
            && let Some(largest) = sizes.largest()
        {
            evicted.extend(sizes.remove(largest));
        }
        evicted
    }

    /// Notes that a client's buffer is small or gone.
    pub(crate) fn remove(&self, client: &Client) {
        self.0.lock().remove(client.id);
    }
}
