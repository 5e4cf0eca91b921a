//! Appends large blocks past the page cache.
//!
//! To fill new pages, write them back and drop them with the log takes about five times the processor time of a direct
//! write of megabytes. A direct write needs whole pages at an aligned address, so the bytes before the first boundary and
//! behind the last one go the ordinary way, and no page is written in both ways. Durability takes a sync all the same.

use std::fs::File;
use std::io::{self, ErrorKind, Seek as _, Write as _};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;

/// Below this size, waiting for the device costs more than the page cache does.
const DIRECT_BYTES_MIN: usize = 1 << 20;
/// The size of one write at most, and so of the aligned copy.
const PIECE_BYTES_MAX: usize = 4 << 20;
const PAGE_BYTES: usize = 4096;

/// Writes as much of the beginning of `bytes` as is worth it and the file system permits. Returns the rest.
pub(super) fn append_pages<'a>(file: &mut File, bytes: &'a [u8]) -> io::Result<&'a [u8]> {
    if bytes.len() < DIRECT_BYTES_MIN {
        return Ok(bytes);
    }
    let within_page = usize::try_from(file.stream_position()? % PAGE_BYTES as u64).map_err(io::Error::other)?;
    let (before, rest) = bytes.split_at((PAGE_BYTES - within_page) % PAGE_BYTES);
    file.write_all(before)?;
    match fcntl_setfl(&*file, OFlags::DIRECT) {
        // The file system has no direct writes.
        Err(Errno::INVAL) => return Ok(rest),
        result => result?,
    }
    let written = write_pages(file, &rest[..rest.len() - rest.len() % PAGE_BYTES]);
    fcntl_setfl(&*file, OFlags::empty())?;
    Ok(&rest[written?..])
}

/// Returns how many bytes were written: all, unless the disk is full or wants another alignment.
fn write_pages(file: &mut File, pages: &[u8]) -> io::Result<usize> {
    let mut buffer: Vec<u8> = Vec::with_capacity(PAGE_BYTES + pages.len().min(PIECE_BYTES_MAX));
    let (padding, mut written) = (buffer.as_ptr().addr().wrapping_neg() % PAGE_BYTES, 0);
    for piece in pages.chunks(PIECE_BYTES_MAX) {
        buffer.resize(padding, 0);
        buffer.extend_from_slice(piece);
        match file.write(&buffer[padding..]) {
            Ok(bytes) if bytes == piece.len() => written += bytes,
            Ok(bytes) => return Ok(written + bytes),
            Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Interrupted) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_of_any_size_and_offset_follow_each_other() {
        let (mut file, mut expected) = (tempfile::NamedTempFile::new().unwrap(), Vec::new());
        let mut rng = fastrand::Rng::with_seed(1);
        for size in [DIRECT_BYTES_MIN, 28, DIRECT_BYTES_MIN - 1, PIECE_BYTES_MAX + 9_000, DIRECT_BYTES_MIN, 1] {
            let mut block = vec![0; size];
            rng.fill(&mut block);
            let rest = append_pages(file.as_file_mut(), &block).unwrap();
            file.write_all(rest).unwrap();
            expected.extend(block);
        }
        assert!(std::fs::read(file.path()).unwrap() == expected);
    }
}
