//! A cold value that a snapshot has copied, until its stub can point at that copy.

use ringkv_base::version::Version;

use super::file::Location;
use super::stub::{Checksum, Stub};
use crate::{LocalKvStore, StoredRecord};

/// It names its record and does not share it, since the sweep cannot free a value that is loaded into a shared stub.
pub struct CopiedValue {
    key: Box<[u8]>,
    version: Version,
    checksum: Checksum,
}

impl CopiedValue {
    /// `None` unless the value of the record is cold. The copy of an edit has other bytes than its stub points at.
    pub(crate) fn of(record: &StoredRecord) -> Option<Self> {
        let checksum = record.stub().filter(|stub| stub.edit().is_none())?.checksum();
        Some(Self { key: record.key().into(), version: record.version(), checksum })
    }

    /// The size of the copy.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        self.checksum.bytes()
    }

    /// Points the stub at the copy, which has been synced. Does nothing if the key has another record by now.
    pub fn relocate(&self, store: &LocalKvStore, location: Location) {
        let record = store.newest_record(&self.key).filter(|record| record.version() == self.version);
        let is_same = |stub: &&Stub| stub.checksum() == self.checksum;
        if let Some(stub) = record.as_ref().and_then(StoredRecord::stub).filter(is_same) {
            stub.relocate(location);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::record::Record;
    use ringkv_base::ring::{NodeNumber, Slot};
    use ringkv_base::time::UnixMs;
    use ringkv_base::version::{Hlc, Incarnation};

    use super::*;
    use crate::tests::single_node_store;
    use crate::{EntryBuffer, SnapshotCursor};

    const NOW: UnixMs = UnixMs(1000);

    #[test]
    fn a_snapshot_shares_no_stub_of_the_slot_that_it_copies() {
        let store = single_node_store(false);
        store.cold().move_at_once();
        let keys: Vec<String> = (0..20).map(|number| format!("{{tag}}{number}")).collect();
        let slot = Slot::of_key(b"{tag}");
        let version = Version::new(Hlc::first_of(NOW), NodeNumber(0), Incarnation::FIRST);
        for key in &keys {
            store.write(slot, Record::new(key.as_bytes(), Some(&[7; 1000]), None), version, NOW);
        }
        let mut cursor = SnapshotCursor::begin(&store, &mut Vec::new());
        let mut entries = EntryBuffer::default();
        while cursor.advance(&store, &mut entries) {
            let table = store.slots[slot.as_usize()].lock();
            assert!(table.records.page(0).records.iter().all(|record| !record.is_shared()));
        }
        assert_eq!(cursor.copied.len(), keys.len());
    }
}
