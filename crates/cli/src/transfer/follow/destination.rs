//! The Redis or Valkey that is kept equal to the cluster: the checks of it, and the writes to it.

use std::time::{Duration, Instant};

use ringkv_base::rdb::{self, IndexDefinition, Payload, RdbVersion, StreamFormat};
use ringkv_base::time::WallClock;
use ringkv_base::value::Kind;

use super::written_keys::WrittenKeys;
use crate::Failure;
use crate::connection::{Reply, Request};
use crate::transfer::capture::{CaptureError, Captured, Content};
use crate::transfer::client::Client;
use crate::transfer::endpoint::Endpoint;
use crate::transfer::progress::Warnings;
use crate::transfer::scan::{Dumped, unreadable};
use crate::transfer::{ExportArguments, describe_key, failure, indexes, libraries, with_advice};

/// How often the keys of the target are counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);
/// A server may refuse a request from this size on by closing the connection.
const LARGE_BYTES: usize = 1 << 20;

pub(super) struct Destination {
    server: Client,
    /// Its reply to INFO at the start.
    info: Reply,
    version: RdbVersion,
    /// Whether the user has named the version, and so accepts that it has no place for some things.
    accepts_losses: bool,
    /// Unless the user has named it, it is unknown until a stream depends on it.
    stream_format: Option<StreamFormat>,
    /// The texts of the libraries that it was given, sorted.
    libraries: Vec<Vec<u8>>,
    indexes: indexes::Copied,
    written: WrittenKeys,
    counted_at: Instant,
    warnings: Warnings,
}

impl Destination {
    /// Fails unless the server is a Redis or Valkey that takes writes of all keys.
    pub(super) fn connect(
        endpoint: &Endpoint,
        retry_period: Duration,
        arguments: &ExportArguments,
        warnings: &Warnings,
    ) -> Result<Self, Failure> {
        let mut server = Client::connect(vec![endpoint.clone()], retry_period)?;
        let info = require(&mut server, &[b"INFO"])?;
        let newest = newest_version(&info).map_err(|why| failure(format!("the target {} {why}", endpoint.address)))?;
        Ok(Self {
            server,
            info,
            version: arguments.rdb_version.unwrap_or(newest),
            accepts_losses: arguments.rdb_version.is_some(),
            stream_format: arguments.stream_format,
            libraries: Vec::new(),
            indexes: indexes::Copied::new(),
            written: WrittenKeys::default(),
            counted_at: Instant::now(),
            warnings: warnings.clone(),
        })
    }

    pub(super) fn require_empty(&mut self) -> Result<(), Failure> {
        // A server that is still loading shows no keys, and refuses this until it has them.
        require(&mut self.server, &[b"DBSIZE"])?;
        let keyspace = require(&mut self.server, &[b"INFO", b"keyspace"])?;
        let has_keys = keyspace.text().is_none_or(|text| text.lines().any(|line| line.starts_with("db")));
        if has_keys || self.has_libraries()? {
            return Err(failure(format!(
                "the target {} is not empty. Add --flush-target to delete all its keys and functions.",
                self.server.address()
            )));
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        require(&mut self.server, &[b"FLUSHALL"])?;
        if self.has_libraries()? {
            require(&mut self.server, &[b"FUNCTION", b"FLUSH"])?;
        }
        Ok(())
    }

    fn has_libraries(&mut self) -> Result<bool, Failure> {
        Ok(!libraries::read(&mut self.server, &self.warnings)?.is_empty())
    }

    /// Fails if the server may have lost something that it was given. If the check `is_last`, it has to take writes, too.
    pub(super) fn check(&mut self, is_last: bool) -> Result<(), CaptureError> {
        let now = WallClock::System.now();
        let info = require(&mut self.server, &[b"INFO"])?;
        let address = self.server.address();
        if info.info_field("run_id") != self.info.info_field("run_id") {
            return Err(CaptureError::Lost(format!("the target {address} has restarted")));
        }
        // CONFIG RESETSTAT sets the count to 0.
        if ![self.info.info_field("evicted_keys"), Some("0")].contains(&info.info_field("evicted_keys")) {
            return Err(failure(format!("the target {address} has evicted keys; raise its maxmemory")).into());
        }
        // A replica without a link still has its keys, and may be made a master again.
        if info.info_field("role") == Some("slave") && (is_last || info.info_field("master_link_status") == Some("up"))
        {
            return Err(failure(format!("the target {address} has become a replica; name its master")).into());
        }
        // A server that is loading shows no keys.
        if is_last || self.counted_at.elapsed() >= COUNT_INTERVAL && info.info_field("loading") != Some("1") {
            self.counted_at = Instant::now();
            let (expected, found) = (self.written.count(now), key_count(&info));
            if found < expected {
                return Err(CaptureError::Lost(format!(
                    "the target {address} has lost keys: it has {found} of {expected}"
                )));
            }
        }
        Ok(())
    }

    /// Writes or deletes keys, which are all different.
    pub(super) fn write(&mut self, entries: &[Captured]) -> Result<(), Failure> {
        for entries in entries.chunk_by(|one, next| one.database() == next.database()) {
            let database = entries[0].database();
            if !self.server.has_database(database)? {
                return Err(failure(format!("the target has no database {database}; raise its setting `databases`")));
            }
            let requests: Vec<_> = entries.iter().map(|entry| self.request(entry)).collect::<Result<_, _>>()?;
            let mut is_answered = vec![false; entries.len()];
            let written = self.server.run(database, &requests, |index, replies| {
                is_answered[index] = true;
                replies[0].error().map_or(Ok(()), |error| Err(refusal(&entries[index], error)))
            });
            let unanswered = entries.iter().zip(is_answered).filter(|(_, is_answered)| !is_answered);
            written.map_err(|failure| with_largest_key(failure, unanswered.map(|(entry, _)| entry)))?;
        }
        Ok(())
    }

    fn request(&mut self, entry: &Captured) -> Result<Request, Failure> {
        self.written.remove(&entry.key);
        let large = match entry.content()? {
            None => return Ok(Request::new(&[b"UNLINK", entry.name()])),
            Some(Content::Small(dumped)) => return self.restore_request(entry, &dumped),
            Some(Content::Large(large)) => large,
        };
        let streams = if large.payload.depends_on_stream_format() { self.stream_format()? } else { StreamFormat::Old };
        if !large.payload.is_read_by(self.version) || streams != StreamFormat::Old {
            return self.restore_request(entry, &Dumped { payload: &large.load()?, ..large.key });
        }
        if large.payload.is_read_by(RdbVersion::Redis7) {
            self.written.insert(&entry.key, large.key.expires_at);
        }
        let expiry = large.key.expires_at.map_or(0, |at| at.0).to_string();
        Ok(Request::with_spooled(&[b"RESTORE", entry.name(), expiry.as_bytes()], large.spool, &[b"REPLACE", b"ABSTTL"]))
    }

    /// The request that writes a payload in memory, in a form that the server reads.
    fn restore_request(&mut self, entry: &Captured, dumped: &Dumped<'_>) -> Result<Request, Failure> {
        let Dumped { database, key: name, .. } = *dumped;
        let expiry = dumped.expires_at.map_or(0, |at| at.0).to_string();
        let restore =
            |payload: &[u8]| Request::new(&[b"RESTORE", name, expiry.as_bytes(), payload, b"REPLACE", b"ABSTTL"]);
        let payload = Payload::parse(dumped.payload).map_err(|error| unreadable(database, name, error))?;
        // A hash with expiring fields may vanish before its key expires.
        if payload.is_read_by(RdbVersion::Redis7) {
            self.written.insert(&entry.key, dumped.expires_at);
        }
        let streams = if StreamFormat::may_matter_for(payload) { self.stream_format()? } else { StreamFormat::Old };
        if payload.is_read_by(self.version) && streams == StreamFormat::Old {
            return Ok(restore(dumped.payload));
        }
        let decoded = payload.decode().map_err(|error| unreadable(database, name, error))?;
        let value = decoded.value.ok_or_else(|| unreadable(database, name, "its type is unknown"))?;
        let value = value.as_ref();
        if !self.version.holds(value) {
            let what =
                if value.kind() == Kind::Hash { "the expiries of hash fields" } else { "the counters of streams" };
            self.lose(what, &describe_key(database, name))?;
        }
        Ok(restore(&rdb::dump_as(value, self.version, streams)))
    }

    /// The format in which the server dumps a stream of its own. Its release decides only if it refuses that, because a
    /// patch release or a fork may have either format.
    fn stream_format(&mut self) -> Result<StreamFormat, Failure> {
        if let Some(known) = self.stream_format {
            return Ok(known);
        }
        let key = format!("ringkv-export-sample:{:x}", fastrand::u128(..)).into_bytes();
        let text = vec![b'x'; StreamFormat::DIFFERING_LENGTHS[0]];
        let request = Request::new(&[b"XADD", &key, b"1-1", b"f", &text]).and(&[b"DUMP", &key]).and(&[b"UNLINK", &key]);
        let mut shown = None;
        self.server.run(0, &[request], |_, replies| {
            if let Reply::Bulk(dumped) = &replies[1] {
                shown = Payload::parse(dumped).ok().and_then(|payload| StreamFormat::of_sample(payload, &text));
            }
            replies[2].error().map_or(Ok(()), |error| Err(failure(format!("the target refuses UNLINK: {error}"))))
        })?;
        Ok(*self.stream_format.insert(shown.unwrap_or_else(|| usual_stream_format(&self.info))))
    }

    /// Gives the server exactly these libraries, in one step. Returns whether it had others.
    pub(super) fn set_libraries(&mut self, mut sources: Vec<Vec<u8>>) -> Result<bool, Failure> {
        ringkv_base::util::sort::ascending(&mut sources);
        if sources == self.libraries {
            return Ok(false);
        }
        if self.version == RdbVersion::Redis5 {
            self.lose("libraries of functions", "the cluster")?;
        } else {
            if self.info.info_field("valkey_version").is_none() {
                sources.iter().try_for_each(|source| libraries::check_for_redis(source, &self.warnings))?;
            }
            let payload = rdb::dump_libraries(sources.iter().map(Vec::as_slice));
            require(&mut self.server, &[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"])?;
        }
        self.libraries = sources;
        Ok(true)
    }

    /// Gives the server these search indexes, if it has Search. Returns whether it had others.
    pub(super) fn set_indexes(&mut self, wanted: Vec<IndexDefinition>) -> Result<bool, Failure> {
        if self.indexes.values().eq(&wanted) {
            return Ok(false);
        }
        if indexes::has_search(&mut self.server)? {
            for refused in indexes::mirror(&mut self.server, wanted, &mut self.indexes)? {
                self.warnings.add_missing(format!("the target refuses {refused}"));
            }
        } else {
            self.warnings
                .add_missing("the target has no module for Search, so it gets the keys without their search indexes");
            self.indexes = wanted.into_iter().map(|index| (index.name.clone(), index)).collect();
        }
        Ok(true)
    }

    fn lose(&self, what: &str, owner: &str) -> Result<(), Failure> {
        let version = self.version as u16;
        if !self.accepts_losses {
            return Err(failure(format!(
                "the target has no place for {what}, which {owner} has. Use Redis 7.4 or Valkey 9 or later, or add \
                 --rdb-version {version} to export without them."
            )));
        }
        self.warnings.add(format!("version {version} has no place for {what}, so the target lacks them"));
        Ok(())
    }
}

fn require(server: &mut Client, words: &[&[u8]]) -> Result<Reply, Failure> {
    let reply = server.call(0, words)?;
    match reply.error() {
        Some(_) => Err(server.unexpected(&String::from_utf8_lossy(words[0]), &reply)),
        None => Ok(reply),
    }
}

/// The failure for a key that the target has not taken.
fn refusal(entry: &Captured, error: &str) -> Failure {
    let refusal = failure(format!("the target refuses {}: {error}", describe_key(entry.database(), entry.name())));
    let is_document = match entry.content() {
        Ok(Some(Content::Small(dumped))) => Payload::is_of_document(dumped.payload),
        Ok(Some(Content::Large(large))) => large.payload.kind() == Kind::Json,
        Ok(None) => false,
        Err(unreadable) => return unreadable,
    };
    match is_document {
        true => with_advice(refusal, "It is a JSON document, for which the target needs its module for JSON."),
        false => refusal,
    }
}

/// Names the largest of the keys that a server has not taken, if its size may be the reason.
fn with_largest_key<'a>(failure: Failure, entries: impl Iterator<Item = &'a Captured>) -> Failure {
    let largest = entries.max_by_key(|entry| entry.payload_len());
    let Some(largest) = largest.filter(|entry| entry.payload_len() >= LARGE_BYTES) else { return failure };
    let key = describe_key(largest.database(), largest.name());
    let bytes = largest.payload_len();
    with_advice(
        failure,
        &format!(
            "The {key} has {bytes} bytes. The target's proto-max-bulk-len and client-query-buffer-limit have to be above that."
        ),
    )
}

/// The keys of all databases in a reply to INFO.
fn key_count(info: &Reply) -> u64 {
    let count = |line: &str| line.strip_prefix("db")?.split_once(":keys=")?.1.split(',').next()?.parse::<u64>().ok();
    info.text().map_or(0, |text| text.lines().filter_map(count).sum())
}

/// The newest version that a server with this reply to INFO reads, or why it cannot be a target.
fn newest_version(info: &Reply) -> Result<RdbVersion, &'static str> {
    if info.info_field("ringkv_version").is_some() {
        return Err("is a node of ringkv; to copy one cluster into another, import a backup");
    }
    if info.info_field("cluster_enabled") == Some("1") {
        return Err("is a node of a Redis Cluster; name a server that takes all keys");
    }
    if info.info_field("role") == Some("slave") {
        return Err("is a replica; name its master");
    }
    match (release(info, "valkey_version"), release(info, "redis_version")) {
        (Some((9.., _)), _) => Ok(RdbVersion::Valkey9),
        (None, Some((8.., _) | (7, 4..))) => Ok(RdbVersion::Redis74),
        (Some(_), _) | (None, Some((7, _))) => Ok(RdbVersion::Redis7),
        (None, Some((5.., _))) => Ok(RdbVersion::Redis5),
        (None, _) => Err("is neither Valkey nor Redis 5 or later"),
    }
}

/// The format of streams in the release of a server with this reply to INFO.
fn usual_stream_format(info: &Reply) -> StreamFormat {
    let is_new = release(info, "valkey_version") >= Some((9, 1)) || release(info, "redis_version") >= Some((8, 8));
    if is_new { StreamFormat::New } else { StreamFormat::Old }
}

/// The major and the minor number in a field of INFO.
fn release(info: &Reply, field: &str) -> Option<(u32, u32)> {
    let mut numbers = info.info_field(field)?.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_gets_the_newest_version_that_it_reads_or_is_refused() {
        for (fields, expected) in [
            ("redis_version:4.0.14", None),
            ("redis_version:6.2.6", Some(RdbVersion::Redis5)),
            ("redis_version:7.2.4", Some(RdbVersion::Redis7)),
            ("redis_version:7.4.0", Some(RdbVersion::Redis74)),
            ("redis_version:8.0.1", Some(RdbVersion::Redis74)),
            ("redis_version:7.2.4 valkey_version:8.1.0", Some(RdbVersion::Redis7)),
            ("redis_version:7.2.4 valkey_version:9.1.0", Some(RdbVersion::Valkey9)),
            ("redis_version:7.2.4 cluster_enabled:1", None),
            ("redis_version:7.2.4 role:slave", None),
        ] {
            assert_eq!(newest_version(&Reply::Bulk(fields.replace(' ', "\r\n").into())).ok(), expected, "{fields}");
        }
    }
}
