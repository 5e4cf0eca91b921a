//! An RDB file that a server sends on a connection, after SYNC or PSYNC.

use std::io::{self, Read};

use ringkv_base::rdb::{Item, RdbError, Reader};

use super::endpoint::Endpoint;
use super::failure;
use crate::Failure;
use crate::connection::{Connection, Request, read_line};

/// Is called with each key and library.
pub(super) type Visit<'a> = &'a mut dyn FnMut(Item) -> Result<(), Failure>;

/// Why a snapshot was not read to its end.
pub(super) enum SnapshotError {
    /// The server or the connection has failed. What was read until then is sound.
    Interrupted(String),
    /// The data are damaged, or their visitor has failed.
    Failed(Failure),
}

impl From<RdbError> for SnapshotError {
    fn from(error: RdbError) -> Self {
        match error {
            RdbError::Io(_) | RdbError::Truncated => Self::Interrupted(error.to_string()),
            RdbError::NotRdb
            | RdbError::Increment
            | RdbError::Checksum
            | RdbError::Invalid(_)
            | RdbError::UnknownType(_) => Self::Failed(failure(format!("cannot read the snapshot: {error}"))),
        }
    }
}

/// A snapshot that a server has announced.
pub(super) struct Snapshot {
    connection: Connection,
    /// Its length, or `EOF:` and a random mark that follows it.
    announced: String,
}

impl Snapshot {
    /// Asks a node of ringkv for all keys of its cluster, without a pause. So they are not those of one moment.
    pub(super) fn of_ringkv(endpoint: &Endpoint) -> io::Result<Self> {
        let mut connection = endpoint.connect()?;
        let reply = connection.call(&[b"REPLCONF", b"no-pause", b"1"])?;
        // A node of 0.6.0 refuses the option, and never pauses for SYNC.
        if reply.error_code() != Some("ERR") {
            reply.check()?;
        }
        Self::ask(connection)
    }

    /// Asks a node for the keys that it holds itself, which needs no quorum.
    pub(super) fn of_own_copy(endpoint: &Endpoint) -> io::Result<Self> {
        let mut connection = endpoint.connect()?;
        connection.require(&[b"REPLCONF", b"own-copy", b"1"])?;
        Self::ask(connection)
    }

    fn ask(mut connection: Connection) -> io::Result<Self> {
        connection.require(&[b"REPLCONF", b"capa", b"eof", b"rdb-only", b"1"])?;
        connection.send([&Request::new(&[b"SYNC"])])?;
        Self::begin(connection)
    }

    /// Waits until the server announces the snapshot.
    pub(super) fn begin(mut connection: Connection) -> io::Result<Self> {
        let header = read_line(connection.input())?;
        match header.strip_prefix('$') {
            Some(announced) => Ok(Self { connection, announced: announced.to_owned() }),
            None => Err(io::Error::other(header.trim_start_matches('-'))),
        }
    }

    /// Visits its items with whole values. After an interruption, the other keys can thus be read in another way.
    pub(super) fn read(self, visit: Visit<'_>) -> Result<(Connection, u64), SnapshotError> {
        self.read_items(visit, false)
    }

    /// Visits its items, a large value in parts. Returns the connection, and the database that is selected in the replication
    /// stream after it.
    pub(super) fn read_in_parts(self, visit: Visit<'_>) -> Result<(Connection, u64), SnapshotError> {
        self.read_items(visit, true)
    }

    fn read_items(mut self, visit: Visit<'_>, in_parts: bool) -> Result<(Connection, u64), SnapshotError> {
        let input = self.connection.input();
        let mut reader = Reader::new(&mut *input)?;
        loop {
            let next = if in_parts { reader.next_item_in_parts(&mut *visit) } else { Ok(reader.next_item()) };
            let Some(item) = next.map_err(SnapshotError::Failed)?? else { break };
            visit(item).map_err(SnapshotError::Failed)?;
        }
        let database = reader.replication_database();
        let is_complete = match self.announced.strip_prefix("EOF:") {
            None => self.announced.parse() == Ok(reader.position()),
            Some(mark) => {
                let mut end = vec![0; mark.len()];
                input.read_exact(&mut end).map_err(RdbError::from)?;
                end == mark.as_bytes()
            }
        };
        match is_complete {
            true => Ok((self.connection, database)),
            false => Err(SnapshotError::Failed(failure("the snapshot does not end as announced"))),
        }
    }
}
