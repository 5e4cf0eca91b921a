//! Keeps a long string of a reply in a temporary file, so that a tool's memory does not grow with the largest value.
//!
//! A reply may break off, and its request is then repeated. So nothing of a value can be passed on before all of it has arrived.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Once};

use ringkv_base::value::pieces::PIECE_BYTES;

use super::Reply;
use crate::transfer::note;

/// A shorter string stays in memory.
pub(super) const BYTES_MIN: u64 = 4 << 20;

/// A string in a file without a name, which the system removes however the process ends.
#[derive(Clone, Debug)]
pub(crate) struct Spool {
    file: Arc<File>,
    len: usize,
}

impl Spool {
    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Copies the string piece by piece.
    pub(super) fn write_to(&self, sink: &mut impl Write) -> io::Result<()> {
        let mut buffer = vec![0; PIECE_BYTES];
        for start in (0..self.len).step_by(PIECE_BYTES) {
            let piece = &mut buffer[..PIECE_BYTES.min(self.len - start)];
            self.file.read_exact_at(piece, start as u64)?;
            sink.write_all(piece)?;
        }
        Ok(())
    }

    /// Reads the string into memory.
    pub(crate) fn load(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len];
        self.file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

impl PartialEq for Spool {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file)
    }
}

impl Eq for Spool {}

/// Reads `source` to its end into a file, or into memory if the temporary directory does not take it.
pub(super) fn read(source: &mut impl BufRead) -> io::Result<Reply> {
    read_into(tempfile::tempfile(), source)
}

fn read_into(file: io::Result<File>, source: &mut impl BufRead) -> io::Result<Reply> {
    let mut spool = match file {
        Ok(file) => Spool { file: Arc::new(file), len: 0 },
        Err(error) => return go_on_in_memory(&error, Vec::new(), source),
    };
    loop {
        let bytes = source.fill_buf()?;
        let len = bytes.len();
        if len == 0 {
            return Ok(Reply::Spooled(spool));
        }
        if let Err(error) = spool.file().write_all(bytes) {
            return go_on_in_memory(&error, spool.load()?, source);
        }
        spool.len += len;
        source.consume(len);
    }
}

fn go_on_in_memory(error: &io::Error, mut bytes: Vec<u8>, source: &mut impl BufRead) -> io::Result<Reply> {
    static NOTED: Once = Once::new();
    NOTED.call_once(|| {
        let directory = std::env::temp_dir();
        note(format!(
            "Large values are kept in memory, since {} does not take them ({error}); set TMPDIR",
            directory.display()
        ));
    });
    source.read_to_end(&mut bytes)?;
    Ok(Reply::Bulk(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_that_no_file_takes_stays_in_memory() {
        let Reply::Spooled(spool) = read(&mut &b"text"[..]).unwrap() else { panic!("it is not in a file") };
        assert_eq!(spool.load().unwrap(), b"text");
        let read_only = File::open("/dev/null");
        for file in [Err(io::ErrorKind::NotFound.into()), read_only] {
            assert_eq!(read_into(file, &mut &b"text"[..]).unwrap(), Reply::Bulk(b"text".to_vec()));
        }
    }
}
