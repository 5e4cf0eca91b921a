//! The client's side of CAPTURE: the keys of a cluster page by page, and those that change. Each request may be repeated at any node.

use std::io::{self, Write};

use ringkv_base::database::{Database, name_of};
use ringkv_base::rdb::{Item, StoredPayload, Writer};
use ringkv_base::time::UnixMs;

use super::client::Client;
use super::scan::{Dumped, unreadable};
use super::{failure, progress};
use crate::Failure;
use crate::connection::{Reply, Request, Spool};

/// A request names at most so many keys, and more than one only within so many bytes.
const READ_KEYS: usize = 512;
const READ_KEY_BYTES: usize = 256 << 10;

/// Why a capture was not read to its end.
pub(super) enum CaptureError {
    /// The nodes cannot begin it now, as when no pause was long enough.
    Refused(String),
    /// The user lacks the permission, so no attempt can succeed.
    Forbidden(String),
    /// What was read is sound, but the rest cannot be had. A new capture may succeed.
    Lost(String),
    Failed(Failure),
}

impl From<Failure> for CaptureError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<CaptureError> for Failure {
    fn from(error: CaptureError) -> Self {
        match error {
            CaptureError::Refused(reason) | CaptureError::Forbidden(reason) | CaptureError::Lost(reason) => {
                failure(reason)
            }
            CaptureError::Failed(failure) => failure,
        }
    }
}

/// What a key holds.
pub(super) struct Captured {
    /// The key with its database, as the nodes name it.
    pub(super) key: Vec<u8>,
    expires_at: Option<UnixMs>,
    payload: Payload,
    /// If not, the key may change without being reported again.
    pub(super) is_stable: bool,
}

/// The payload of DUMP for a key.
enum Payload {
    /// It is empty if the key does not exist.
    InMemory(Vec<u8>),
    Spooled(Spool),
}

impl Captured {
    fn parse(reply: Reply) -> Option<Self> {
        let [key, Reply::Integer(expiry), payload, Reply::Integer(stable)] = fields(reply)? else { return None };
        let key = match key {
            Reply::Bulk(key) => key,
            Reply::Spooled(key) => key.load().ok()?,
            _ => return None,
        };
        let payload = match payload {
            Reply::Bulk(bytes) => Payload::InMemory(bytes),
            Reply::Spooled(spool) => Payload::Spooled(spool),
            _ => return None,
        };
        let expires_at = (expiry > 0).then_some(UnixMs(expiry.unsigned_abs()));
        Some(Self { key, expires_at, payload, is_stable: stable == 1 })
    }

    pub(super) fn database(&self) -> u64 {
        Database::of(&self.key).number().into()
    }

    pub(super) fn name(&self) -> &[u8] {
        name_of(&self.key)
    }

    /// The length of its payload, which is 0 if the key does not exist.
    pub(super) fn payload_len(&self) -> usize {
        match &self.payload {
            Payload::InMemory(bytes) => bytes.len(),
            Payload::Spooled(spool) => spool.len(),
        }
    }

    /// The key with its payload; `None` if it does not exist.
    pub(super) fn content(&self) -> Result<Option<Content<'_>>, Failure> {
        match &self.payload {
            Payload::InMemory(payload) if payload.is_empty() => Ok(None),
            Payload::InMemory(payload) => Ok(Some(Content::Small(self.with_payload(payload)))),
            Payload::Spooled(spool) => {
                let checked = StoredPayload::check(spool.file());
                let payload = checked.map_err(|error| unreadable(self.database(), self.name(), error))?;
                Ok(Some(Content::Large(LargeKey { key: self.with_payload(&[]), payload, spool })))
            }
        }
    }

    /// The key as a file gets it; `None` if it does not exist.
    pub(super) fn exported(&self) -> Result<Option<Exported<'_>>, Failure> {
        Ok(match self.content()? {
            None => None,
            Some(Content::Small(dumped)) => Some(Exported::Item(dumped.decode()?)),
            Some(Content::Large(large)) => Some(Exported::Large(large)),
        })
    }

    fn with_payload<'a>(&'a self, payload: &'a [u8]) -> Dumped<'a> {
        Dumped { database: self.database(), key: self.name(), expires_at: self.expires_at, payload }
    }
}

/// A key that exists, with its payload in memory or in a temporary file.
pub(super) enum Content<'a> {
    Small(Dumped<'a>),
    Large(LargeKey<'a>),
}

/// Writes a key, a library or an index into a file.
pub(super) type Export<'a> = &'a mut dyn FnMut(Exported<'_>) -> Result<(), Failure>;

/// What is written into a file.
pub(super) enum Exported<'a> {
    Item(Item),
    Large(LargeKey<'a>),
}

/// A key whose value is too large to be decoded without need.
pub(super) struct LargeKey<'a> {
    /// The key without its payload.
    pub(super) key: Dumped<'a>,
    pub(super) payload: StoredPayload<'a>,
    pub(super) spool: &'a Spool,
}

impl LargeKey<'_> {
    /// Copies the key into a file that [takes its payload as it is](Writer::can_copy).
    pub(super) fn copy_to(&self, writer: &mut Writer<impl Write>) -> io::Result<()> {
        writer.copy_entry(self.key.database, self.key.key, self.key.expires_at, &self.payload)
    }

    /// Reads its payload into memory.
    pub(super) fn load(&self) -> Result<Vec<u8>, Failure> {
        self.spool.load().map_err(|error| unreadable(self.key.database, self.key.key, error))
    }

    /// Reads all of the value into memory.
    pub(super) fn decode(&self) -> Result<Item, Failure> {
        Dumped { payload: &self.load()?, ..self.key }.decode()
    }
}

/// Keys that have changed.
pub(super) struct Changes {
    pub(super) keys: Vec<Vec<u8>>,
    /// Whether all changes before the request have now been reported.
    pub(super) is_last: bool,
    /// Whether a transaction, which may have been answered already, may still have keys to write.
    pub(super) has_intents: bool,
}

pub(super) struct Capture {
    id: Vec<u8>,
    /// Where the next page begins; `None` after the last one.
    position: Option<i64>,
    /// How far the changes have been read.
    cursor: Vec<u8>,
}

impl Capture {
    /// Begins a snapshot of one moment. Also returns the texts of the function libraries.
    pub(super) fn snapshot(cluster: &mut Client, pause_ms_max: u32) -> Result<(Self, Vec<Vec<u8>>), CaptureError> {
        call(cluster, &[b"SNAPSHOT", pause_ms_max.to_string().as_bytes()], |reply| {
            let [Reply::Bulk(id), libraries] = fields(reply)? else { return None };
            Some((Self { id, position: Some(0), cursor: Vec::new() }, libraries.into_strings()?))
        })
    }

    /// Begins a capture that shows the keys as they are, and reports their changes.
    pub(super) fn follow(cluster: &mut Client) -> Result<Self, CaptureError> {
        call(cluster, &[b"FOLLOW"], |reply| {
            let [Reply::Bulk(id), Reply::Bulk(cursor)] = fields(reply)? else { return None };
            Some(Self { id, position: Some(0), cursor })
        })
    }

    /// As [`Self::follow`], for a continuous backup. Also returns the id of the cluster's data.
    pub(super) fn chain(cluster: &mut Client) -> Result<(Self, u64), CaptureError> {
        call(cluster, &[b"CHAIN"], |reply| {
            let [Reply::Bulk(id), Reply::Bulk(cursor), source] = fields(reply)? else { return None };
            Some((Self { id, position: None, cursor }, source.text()?.parse().ok()?))
        })
    }

    /// As [`Self::snapshot`], with the time of the moment. It makes one attempt, since each pauses the cluster.
    pub(super) fn moment(
        cluster: &mut Client,
        pause_ms_max: u32,
    ) -> Result<(Self, UnixMs, Vec<Vec<u8>>), CaptureError> {
        let reply = cluster.attempt(&[b"CAPTURE", b"MOMENT", pause_ms_max.to_string().as_bytes()])?;
        interpret(cluster, reply, |reply| {
            let [Reply::Bulk(id), Reply::Integer(time), libraries] = fields(reply)? else { return None };
            Some((
                Self { id, position: Some(0), cursor: Vec::new() },
                UnixMs(time.unsigned_abs()),
                libraries.into_strings()?,
            ))
        })
    }

    /// The next page of all keys, if there is one. Nodes that do not show it cease to count in `chain`.
    pub(super) fn next_page(
        &mut self,
        cluster: &mut Client,
        chain: Option<&mut Self>,
    ) -> Result<Option<Vec<Captured>>, CaptureError> {
        let Some(position) = self.position else { return Ok(None) };
        let (next, page) =
            Self::call_for(chain, cluster, &[b"PAGE", &self.id, position.to_string().as_bytes()], |reply| {
                let [Reply::Integer(next), page] = fields(reply)? else { return None };
                Some((next, entries(page)?))
            })?;
        self.position = (next != 0).then_some(next);
        Ok(Some(page))
    }

    pub(super) fn next_changes(&mut self, cluster: &mut Client) -> Result<Changes, CaptureError> {
        let (cursor, changes) = call(cluster, &[b"CHANGES", &self.id, &self.cursor], |reply| {
            let [Reply::Bulk(cursor), Reply::Integer(last), Reply::Integer(intents), keys] = fields(reply)? else {
                return None;
            };
            Some((cursor, Changes { keys: keys.into_strings()?, is_last: last == 1, has_intents: intents == 1 }))
        })?;
        self.cursor = cursor;
        Ok(changes)
    }

    /// Reads the first of these keys, and as many of the next ones as fit into a request and its reply.
    pub(super) fn read(
        &self,
        cluster: &mut Client,
        keys: &[Vec<u8>],
        chain: Option<&mut Self>,
    ) -> Result<Vec<Captured>, CaptureError> {
        let mut bytes = 0;
        let fitting = keys.iter().take(READ_KEYS).take_while(|key| {
            bytes += key.len();
            bytes <= READ_KEY_BYTES
        });
        let count = fitting.count().max(1);
        let mut words: Vec<&[u8]> = vec![b"READ", &self.id];
        words.extend(keys.iter().take(count).map(Vec::as_slice));
        Self::call_for(chain, cluster, &words, |reply| {
            entries(reply).filter(|entries| (1..=count).contains(&entries.len()))
        })
    }

    /// Asks for values, and passes the cursor of `chain` there and back.
    fn call_for<T>(
        chain: Option<&mut Self>,
        cluster: &mut Client,
        words: &[&[u8]],
        parse: impl FnOnce(Reply) -> Option<T>,
    ) -> Result<T, CaptureError> {
        let mut all: Vec<&[u8]> = vec![b"CAPTURE"];
        all.extend(chain.iter().flat_map(|chain| [b"WITH", &chain.cursor[..]]));
        all.extend(words);
        let reply = cluster.call_with(0, Request { spools: true, ..Request::new(&all) })?;
        let Some(chain) = chain else { return interpret(cluster, reply, parse) };
        let (cursor, parsed) = interpret(cluster, reply, |reply| {
            let [Reply::Bulk(cursor), inner] = fields(reply)? else { return None };
            Some((cursor, parse(inner)?))
        })?;
        chain.cursor = cursor;
        Ok(parsed)
    }

    pub(super) fn close(&self, cluster: &mut Client) {
        let replies = cluster.run_once(0, &[Request::new(&[b"CAPTURE", b"CLOSE", &self.id])]);
        if !matches!(replies[0].as_deref(), Some([Reply::Simple(_)])) {
            progress::note("The nodes could not be told of the end, and stop noting changes by themselves");
        }
    }
}

fn call<T>(cluster: &mut Client, words: &[&[u8]], parse: impl FnOnce(Reply) -> Option<T>) -> Result<T, CaptureError> {
    let reply = cluster.call(0, &[&[&b"CAPTURE"[..]], words].concat())?;
    interpret(cluster, reply, parse)
}

fn interpret<T>(cluster: &Client, reply: Reply, parse: impl FnOnce(Reply) -> Option<T>) -> Result<T, CaptureError> {
    match reply.error_code() {
        None => Ok(parse(reply).ok_or_else(|| cluster.unexpected("CAPTURE", &Reply::Null))?),
        Some("NOCAPTURE") => Err(CaptureError::Lost(reply.problem().to_owned())),
        Some("ERR") => Err(CaptureError::Refused(reply.problem().to_owned())),
        Some("NOPERM") => Err(CaptureError::Forbidden(reply.problem().to_owned())),
        Some(_) => Err(cluster.unexpected("CAPTURE", &reply).into()),
    }
}

fn fields<const COUNT: usize>(reply: Reply) -> Option<[Reply; COUNT]> {
    let Reply::Array(parts) = reply else { return None };
    parts.try_into().ok()
}

/// The keys of a reply, sorted by their databases.
fn entries(reply: Reply) -> Option<Vec<Captured>> {
    let Reply::Array(parts) = reply else { return None };
    let mut entries: Vec<_> = parts.into_iter().map(Captured::parse).collect::<Option<_>>()?;
    ringkv_base::util::sort::by_key(&mut entries, Captured::database);
    Some(entries)
}
