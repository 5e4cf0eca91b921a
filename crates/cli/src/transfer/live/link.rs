//! The replica's side of Redis' replication protocol: PSYNC, the snapshot, the stream of writes, and acknowledgements.

use std::io::{self, BufRead, Read};
use std::time::{Duration, Instant};

use ringkv_base::rdb::Item;

use super::plan::{Write, number};
use crate::Failure;
use crate::connection::{Connection, IO_TIMEOUT, Reply, Request, malformed};
use crate::transfer::client::Backoff;
use crate::transfer::endpoint::Endpoint;
use crate::transfer::snapshot::{Snapshot, SnapshotError};
use crate::transfer::{failure, progress, with_advice};

const BATCH_WRITES_MAX: usize = 2048;
const BATCH_BYTES_MAX: u64 = 1 << 20;
/// How long a batch is gathered at most.
const BATCH_PERIOD: Duration = Duration::from_millis(50);

pub(in crate::transfer) struct Link {
    endpoint: Endpoint,
    retry_period: Duration,
    connection: Connection,
    replication_id: String,
    /// The position in the stream behind the last whole command that was read.
    offset: u64,
    database: u64,
}

/// A server that has begun to send its snapshot.
pub(in crate::transfer) struct FullSync {
    endpoint: Endpoint,
    retry_period: Duration,
    snapshot: Snapshot,
    replication_id: String,
    offset: u64,
}

impl FullSync {
    /// Asks for a snapshot. The inner error is the reason of a server that does not offer replication, or cannot save.
    pub(in crate::transfer) fn request(
        endpoint: Endpoint,
        retry_period: Duration,
    ) -> Result<Result<Self, String>, Failure> {
        progress::note(format!("Asking {} for a snapshot", endpoint.address));
        let failed = |error: io::Error| {
            let failure = failure(format!("PSYNC at {}: {error}", endpoint.address));
            with_advice(failure, "With --scan, the keys are copied once without replication.")
        };
        let (connection, reply) = psync(&endpoint, "?", "-1").map_err(failed)?;
        if let Reply::Simple(line) = &reply
            && let ["FULLRESYNC", id, offset] = line.split(' ').collect::<Vec<_>>()[..]
            && let Ok(offset) = offset.parse()
        {
            return Ok(match Snapshot::begin(connection) {
                Ok(snapshot) => Ok(Self { endpoint, retry_period, snapshot, replication_id: id.to_owned(), offset }),
                Err(error) => Err(format!("it has made no snapshot, and its log may say why: {error}")),
            });
        }
        Ok(Err(reply.problem().to_owned()))
    }

    /// Reads the snapshot, and returns the link on which the writes after it follow.
    pub(in crate::transfer) fn read(self, mut visit: impl FnMut(Item) -> Result<(), Failure>) -> Result<Link, Failure> {
        let Self { endpoint, retry_period, snapshot, replication_id, offset } = self;
        let (connection, database) = snapshot.read_in_parts(&mut visit).map_err(|error| match error {
            SnapshotError::Interrupted(reason) => {
                failure(format!("cannot read the snapshot: {reason}; the log of the source may say why"))
            }
            SnapshotError::Failed(failure) => failure,
        })?;
        Ok(Link { endpoint, retry_period, connection, replication_id, offset, database })
    }
}

impl Link {
    pub(super) fn replication_id(&self) -> &str {
        &self.replication_id
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// The writes that arrive within a short time, which may be none.
    pub(super) fn next_batch(&mut self) -> Result<Vec<Write>, Failure> {
        let mut writes = Vec::new();
        self.read_batch(&mut writes).or_else(|error| self.resume(error))?;
        Ok(writes)
    }

    fn read_batch(&mut self, writes: &mut Vec<Write>) -> io::Result<()> {
        let (start, begun) = (self.offset, Instant::now());
        while writes.len() < BATCH_WRITES_MAX
            && self.offset - start < BATCH_BYTES_MAX
            && begun.elapsed() < BATCH_PERIOD
            && self.connection.has_input(BATCH_PERIOD)?
        {
            let mut counted = self.connection.input().take(u64::MAX);
            let words = read_command(&mut counted, &mut self.database)?;
            let offset = self.offset + (u64::MAX - counted.limit());
            match words[0].as_slice() {
                b"SELECT" => self.database = words.get(1).and_then(|word| number(word)).ok_or_else(malformed)?,
                // These change no key.
                b"PING" | b"REPLCONF" | b"MULTI" | b"EXEC" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" => {}
                b"CLUSTER" if words.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"SETSLOT")) => {}
                _ => writes.push(Write { database: self.database, offset, words }),
            }
            self.offset = offset;
        }
        Ok(())
    }

    /// Reads on up to `offset`, and tells whether a write is on the way. Pings advance the offset too.
    pub(super) fn has_more_writes(&mut self, offset: u64) -> Result<bool, Failure> {
        let begun = Instant::now();
        while self.offset < offset {
            if !self.next_batch()?.is_empty() || begun.elapsed() > IO_TIMEOUT {
                return Ok(true);
            }
            self.acknowledge()?;
        }
        Ok(false)
    }

    /// Tells the source that all that was read is in the cluster. This has to be repeated even if nothing comes: the
    /// source begins the stream at an acknowledgement, but ignores those before it has finished with the snapshot.
    pub(super) fn acknowledge(&mut self) -> Result<(), Failure> {
        let request = Request::new(&[b"REPLCONF", b"ACK", self.offset.to_string().as_bytes()]);
        self.connection.send([&request]).or_else(|error| self.resume(error))
    }

    /// Connects again after `error`, and continues the stream from the source's backlog.
    pub(super) fn resume(&mut self, mut error: io::Error) -> Result<(), Failure> {
        let mut backoff = Backoff::new(self.retry_period);
        loop {
            backoff.pause(&format!("replication from {}: {error}", self.endpoint.address))?;
            match psync(&self.endpoint, &self.replication_id, &(self.offset + 1).to_string()) {
                Ok((connection, Reply::Simple(line))) if line.starts_with("CONTINUE") => {
                    self.connection = connection;
                    return Ok(());
                }
                Ok((_, Reply::Error(text))) => error = io::Error::other(text),
                Ok(_) => {
                    return Err(failure(
                        "the source no longer has the writes that were missed. Raise its repl-backlog-size and its \
                         client-output-buffer-limit for replicas, empty the cluster, and import again.",
                    ));
                }
                Err(next) => error = next,
            }
        }
    }
}

/// The next command of the stream, with its name in upper case. An active replica of `KeyDB` wraps each one in
/// `RREPLAY origin command database timestamp`, which also selects the database.
fn read_command(stream: &mut impl BufRead, database: &mut u64) -> io::Result<Vec<Vec<u8>>> {
    let mut reply = Reply::read(stream)?;
    loop {
        let mut words = reply.into_strings().ok_or_else(malformed)?;
        words.first_mut().ok_or_else(malformed)?.make_ascii_uppercase();
        let (b"RREPLAY", [_, command, selected, ..]) = (words[0].as_slice(), &words[1..]) else { return Ok(words) };
        let mut rest = command.as_slice();
        reply = Reply::read(&mut rest).ok().filter(|_| rest.is_empty()).ok_or_else(malformed)?;
        *database = number(selected).ok_or_else(malformed)?;
    }
}

fn psync(endpoint: &Endpoint, replication_id: &str, offset: &str) -> io::Result<(Connection, Reply)> {
    let mut connection = endpoint.connect()?;
    let mut reply = connection.call(&[b"REPLCONF", b"capa", b"eof"])?;
    if reply.error().is_none() {
        // Valkey sends its own format only to replicas that name a version. Other servers refuse the option.
        connection.call(&[b"REPLCONF", b"version", b"9.0.0"])?;
        reply = connection.call(&[b"PSYNC", replication_id.as_bytes(), offset.as_bytes()])?;
    }
    match reply.transient_error() {
        Some(text) => Err(io::Error::other(text)),
        None => Ok((connection, reply)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrapped(command: &[u8], database: &[u8]) -> Vec<u8> {
        Request::new(&[b"RREPLAY", b"origin", command, database, b"1885586893506084864"]).bytes
    }

    #[test]
    fn the_commands_of_an_active_replica_are_unwrapped() {
        let (command, mut database) = (Request::new(&[b"incr", b"k"]).bytes, 0);
        let passed_on = wrapped(&wrapped(&command, b"3"), b"3");
        for (stream, selected) in [(&command, 0), (&wrapped(&command, b"5"), 5), (&passed_on, 3)] {
            assert_eq!(read_command(&mut &stream[..], &mut database).unwrap(), [&b"INCR"[..], b"k"]);
            assert_eq!(database, selected);
        }
        for stream in [wrapped(&command.repeat(2), b"0"), wrapped(&command[..9], b"0"), wrapped(&command, b"x")] {
            assert!(read_command(&mut &stream[..], &mut database).is_err());
        }
    }
}
