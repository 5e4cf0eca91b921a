//! A switch for tests, with which values are cold from the moment they are stored, however small they are.
//!
//! So every path that can meet a stub does. Each value gets a file of its own in memory. Only debug builds have the switch.

use std::io::{self, Read as _};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringkv_base::util::file::File;

use super::ColdValues;
use super::file::Location;
use super::stub::Checksum;
use crate::StoredRecord;
use crate::records::memory::may_be_cold;

/// Each change of a value encodes all of it, so tests that build larger ones would take quadratic time.
const BYTES_MAX: usize = 64 << 10;

/// A file that cannot change.
struct OneValue(Vec<u8>);

impl ColdValues {
    /// Sets the switch.
    pub fn move_at_once(&self) {
        self.moves_at_once.store(true, Relaxed);
    }

    /// What is stored of a new record.
    #[inline]
    pub(crate) fn to_stored(&self, record: StoredRecord) -> StoredRecord {
        if !cfg!(debug_assertions)
            || !self.moves_at_once.load(Relaxed)
            || !may_be_cold(&record)
            || record.value_bytes() > BYTES_MAX
        {
            return record;
        }
        let mut encoded = Vec::new();
        record.value().expect("no tombstone is cold").encode(&mut encoded);
        let checksum = Checksum::of(&encoded);
        let file = self.file("memory".to_owned(), Arc::new(OneValue(encoded)));
        record.to_stub(Location { file, offset: 0 }, checksum)
    }
}

impl File for OneValue {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut cursor = io::Cursor::new(&self.0);
        cursor.set_position(offset);
        cursor.read_exact(buffer)
    }

    /// Half of all values take the way of those that are not cached.
    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        crc32c::crc32c(&self.0).is_multiple_of(2) && self.read(offset, buffer).is_ok()
    }

    fn append(&self, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
