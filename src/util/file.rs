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
}
