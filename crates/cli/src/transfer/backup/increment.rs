//! The file of an increment: the keys that have changed since the file before it, as they were at one moment.
//!
//! It is an RDB file with a [`Header`]. It states whole values, so applying it again does no harm.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom};
use std::path::Path;

use ringkv_base::rdb::{IndexDefinition, Reader, Writer};
use ringkv_base::time::UnixMs;
use serde::{Deserialize, Serialize};

use super::file::create_private;
use super::setup::Setup;
use crate::Failure;
use crate::transfer::failure;
use crate::transfer::snapshot::Visit;

/// Identifies a base or an increment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct FileId {
    /// That of its moment, in Unix milliseconds.
    pub(super) time: u64,
    pub(super) checksum: u64,
}

impl FileId {
    pub(super) fn of(path: &Path, UnixMs(time): UnixMs) -> Result<Self, Failure> {
        let mut checksum = [0; 8];
        let read = File::open(path)
            .and_then(|mut file| file.seek(SeekFrom::End(-8)).and_then(|_| file.read_exact(&mut checksum)));
        read.map_err(|error| failure(format!("{}: {error}", path.display())))?;
        Ok(Self { time, checksum: u64::from_le_bytes(checksum) })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) time: u64,
    /// The files to whose moments it can be applied. There are several after a new base, or after a file that may not have been stored.
    pub(super) follows: Vec<FileId>,
    /// Whether it has all [`Definitions`]. Otherwise they have not changed.
    pub(super) has_definitions: bool,
    pub(super) setup: Option<Setup>,
}

/// What a cluster has beside its keys.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Definitions {
    pub(super) libraries: Vec<Vec<u8>>,
    pub(super) indexes: Vec<IndexDefinition>,
    pub(super) setup: Option<Setup>,
}

/// Writes all that comes before the keys.
pub(super) fn begin(
    path: &Path,
    time: UnixMs,
    follows: Vec<FileId>,
    definitions: Option<&Definitions>,
) -> io::Result<Writer<BufWriter<File>>> {
    let mut writer = Writer::new(BufWriter::new(create_private(path)?), time)?;
    let setup = definitions.and_then(|definitions| definitions.setup.clone());
    let header = Header { time: time.0, follows, has_definitions: definitions.is_some(), setup };
    writer.increment_header(&serde_json::to_vec(&header)?)?;
    if let Some(Definitions { libraries, indexes, .. }) = definitions {
        libraries.iter().try_for_each(|source| writer.library(source))?;
        indexes.iter().try_for_each(|index| writer.index(index))?;
    }
    Ok(writer)
}

/// Visits the items of an increment, which is known to be sound only at the end.
pub(super) fn read(file: &mut dyn Read, visit: Visit<'_>) -> Result<Header, Failure> {
    let mut reader = Reader::of_increment(BufReader::new(file)).map_err(failure)?;
    while let Some(item) = reader.next_item_in_parts(&mut *visit)?.map_err(failure)? {
        visit(item)?;
    }
    serde_json::from_slice(reader.increment_header())
        .map_err(|_| failure("this is no increment, or one of a later release"))
}

pub(super) fn read_file(path: &Path, visit: Visit<'_>) -> Result<Header, Failure> {
    read(&mut File::open(path).map_err(failure)?, visit)
}
