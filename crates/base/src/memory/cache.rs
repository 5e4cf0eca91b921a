//! The memory of a table that clients fill and whose entries can be dropped, such as the texts of scripts.

use super::working::{Charge, WorkingMemory};

/// The size of such a table on a node without a `maxmemory`.
pub const CACHE_BYTES_MAX: usize = 64 << 20;
/// The memory is counted in steps of this size, so that most changes of a table touch no sum that threads share.
const STEP_BYTES: usize = 64 << 10;

/// Counts such a table as working memory, and knows how large it may be.
#[derive(Debug)]
pub struct CacheMemory {
    charge: Charge,
    /// The limit as of the last step in the size of the table.
    bytes_max: Option<usize>,
}

impl Default for CacheMemory {
    /// It counts for no node.
    fn default() -> Self {
        Self::new(&WorkingMemory::default())
    }
}

impl CacheMemory {
    /// The memory of an empty table.
    #[must_use]
    pub fn new(memory: &WorkingMemory) -> Self {
        Self { charge: memory.charge(0), bytes_max: None }
    }

    /// Notes the size of the table.
    #[inline]
    pub fn count(&mut self, bytes: usize) {
        // A table whose size hovers around a step is not counted anew each time.
        if bytes.abs_diff(self.charge.bytes()) >= STEP_BYTES || bytes == 0 {
            self.charge.resize(bytes);
            self.bytes_max = None;
        }
    }

    /// The most that the table may take.
    #[inline]
    pub fn bytes_max(&mut self) -> usize {
        *self.bytes_max.get_or_insert_with(|| self.charge.memory().room().cache_bytes_max)
    }
}
