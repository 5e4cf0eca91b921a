//! An open file behind a trait, so that tests can make it slow, damage it, and cut its power.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;

/// An open file. What is appended survives a power cut only after [`Self::sync`].
#[expect(clippy::missing_errors_doc, reason = "each method fails as the system call behind it does")]
pub trait File: Send + Sync {
    /// The length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Fills `buffer` from `offset` on.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Adds bytes at the end. After an error some of them may be there.
    fn append(&self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the contents durable. After an error they may be lost, even if a later call succeeds.
    fn sync(&self) -> io::Result<()>;
    /// As [`Self::read`], if the system has these bytes in its cache. False if it has not, cannot tell, or fails.
    fn read_cached(&self, _offset: u64, _buffer: &mut [u8]) -> bool {
        false
    }
    /// Says that these bytes are about to be read, so that the device can work on several reads at once.
    fn announce_read(&self, _offset: u64, _bytes: u64) {}
    /// How much room its file system has left.
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

impl File for fs::File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn append(mut self: &Self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let wanted = buffer.len();
        rustix::io::preadv2(self, &mut [io::IoSliceMut::new(buffer)], offset, rustix::io::ReadWriteFlags::NOWAIT)
            == Ok(wanted)
    }

    #[cfg(target_os = "linux")]
    fn announce_read(&self, offset: u64, bytes: u64) {
        // It is only advice. The read that follows reports any error.
        _ = rustix::fs::fadvise(self, offset, std::num::NonZeroU64::new(bytes), rustix::fs::Advice::WillNeed);
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let system = rustix::fs::fstatvfs(self)?;
        Ok(system.f_bavail.saturating_mul(system.f_frsize))
    }
}
