//! Goes through the records of this node, and lets other tasks run in between.

use ringkv_base::ring::Slot;
use ringkv_store::RecordMeta;

use crate::replica::Replica;

/// So many records or slots are looked at before other tasks run.
const VISITED_AT_ONCE: usize = 4096;

/// A cursor that reads this node's records in some slots, page by page.
pub struct OwnRecords<'a> {
    replica: &'a Replica,
    /// The slots that are left. The last one is being read, `from` this position on.
    slots: Vec<Slot>,
    from: u32,
}

impl<'a> OwnRecords<'a> {
    /// The slots that a node keeps.
    pub(crate) fn slots(replica: &Replica) -> impl Iterator<Item = Slot> {
        Slot::all().filter(|&slot| replica.topology.replicas(slot).contains(replica.number))
    }

    /// A cursor over `slots`, which are read from the last to the first.
    pub fn of(replica: &'a Replica, slots: Vec<Slot>) -> Self {
        Self { replica, slots, from: 0 }
    }

    /// The wanted ones among the next records, tombstones included; `None` after the last.
    pub async fn next(&mut self, is_wanted: impl Fn(&[u8]) -> bool) -> Option<Vec<RecordMeta>> {
        self.slots.last()?;
        tokio::task::yield_now().await;
        let (mut found, mut visited, now) = (Vec::new(), 0, self.replica.wall.now());
        while visited < VISITED_AT_ONCE
            && let Some(&slot) = self.slots.last()
        {
            let next = self.replica.store.visit_page(slot, self.from, |record| {
                visited += 1;
                found.extend(is_wanted(record.key()).then(|| RecordMeta::of(record, now)));
            });
            visited += 1;
            self.from = next.unwrap_or(0);
            self.slots.pop_if(|_| next.is_none());
        }
        Some(found)
    }
}
