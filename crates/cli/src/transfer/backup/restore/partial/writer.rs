//! Writes keys only while they have the states that the plan expects.
//!
//! A batch is watched, read once more, and written by one transaction. So an attempt whose outcome is unknown may simply be repeated:
//! the next one finds the keys written, and a late one finds that they have changed.

use std::collections::BTreeMap;

use ringkv_base::rdb::{self, Entry};

use super::live::{LiveKeys, entry_in, request_for};
use super::plan::{Key, States};
use crate::Failure;
use crate::connection::{Reply, Request};
use crate::transfer::client::Backoff;
use crate::transfer::failure;
use crate::transfer::loader::Limits;
use crate::transfer::progress::{Progress, bar};

/// Other clients of these keys wait for a batch, and any of their writes makes it begin again.
const BATCH_KEYS_MAX: usize = 128;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// A key that others keep writing with the same value is left alone after so many attempts.
const ATTEMPTS_MAX: usize = 8;

pub(super) struct Write {
    pub(super) key: Key,
    pub(super) states: States,
    /// The expiry and the payload for RESTORE, or `None` for a deletion.
    pub(super) value: Option<(String, Vec<u8>)>,
}

impl Write {
    pub(super) fn of(entry: &Entry, states: States) -> Self {
        let expiry = entry.expires_at.map_or(0, |time| time.0).to_string();
        Self {
            key: Key::of(entry),
            states,
            value: entry.content.value.as_ref().map(|value| (expiry, rdb::dump(value.as_ref()))),
        }
    }

    fn bytes(&self) -> usize {
        self.key.name.len() + self.value.as_ref().map_or(0, |(_, payload)| payload.len())
    }

    fn append_to(&self, transaction: Request) -> Request {
        let name = &self.key.name;
        match &self.value {
            Some((expiry, payload)) => {
                transaction.and(&[b"RESTORE", name, expiry.as_bytes(), payload, b"ABSTTL", b"REPLACE"])
            }
            None => transaction.and(&[b"DEL", name]),
        }
    }
}

/// Why an attempt has not completed its batch.
enum Setback {
    /// Another client has written one of the keys.
    Conflict,
    /// A node or the connection has failed.
    Fault(String),
    Failed(Failure),
}

impl From<Failure> for Setback {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

pub(super) struct Writer<'a> {
    live: &'a mut LiveKeys,
    limits: Limits,
    /// By database, since the keys of a backup change between the databases all the time.
    batches: BTreeMap<u64, Vec<Write>>,
    batched_bytes: usize,
    left_alone: Vec<Key>,
    progress: Progress,
    added: u64,
    total: u64,
}

impl<'a> Writer<'a> {
    pub(super) fn new(live: &'a mut LiveKeys, total: u64) -> Result<Self, Failure> {
        Ok(Self {
            limits: Limits::of(&mut live.cluster)?,
            live,
            batches: BTreeMap::new(),
            batched_bytes: 0,
            left_alone: Vec::new(),
            progress: Progress::new(),
            added: 0,
            total,
        })
    }

    pub(super) fn add(&mut self, write: Write) -> Result<(), Failure> {
        let bytes_max = self.limits.value_bytes_max;
        if write.value.as_ref().is_some_and(|(_, payload)| payload.len() > bytes_max) {
            return Err(failure(format!("{} has more than {bytes_max} bytes; raise `max_value_bytes`", write.key)));
        }
        self.added += 1;
        self.batched_bytes += write.bytes();
        let batch = self.batches.entry(write.key.database).or_default();
        batch.push(write);
        if batch.len() >= BATCH_KEYS_MAX || self.batched_bytes >= BATCH_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    /// Returns the keys that others have changed, and that were not written.
    pub(super) fn finish(mut self) -> Result<Vec<Key>, Failure> {
        self.flush().map(|()| self.left_alone)
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.batched_bytes = 0;
        std::mem::take(&mut self.batches).into_values().try_for_each(|batch| self.write(batch))?;
        self.progress.show(|| format!("Putting keys back {}", bar(self.added, self.total)));
        Ok(())
    }

    /// Writes keys of one database. After a conflict it writes each half on its own, so that one busy key holds up no others.
    fn write(&mut self, mut batch: Vec<Write>) -> Result<(), Failure> {
        let mut backoff = Backoff::new(self.live.cluster.retry_period());
        let mut conflicts = 0;
        while !batch.is_empty() && conflicts < ATTEMPTS_MAX {
            match self.attempt(&mut batch) {
                Ok(()) => return Ok(()),
                Err(Setback::Conflict) if batch.len() > 1 => self.write(batch.split_off(batch.len() / 2))?,
                Err(Setback::Conflict) => conflicts += 1,
                Err(Setback::Fault(reason)) => backoff.pause(&reason)?,
                Err(Setback::Failed(failure)) => return Err(failure),
            }
        }
        self.left_alone.extend(batch.into_iter().map(|write| write.key));
        Ok(())
    }

    /// Takes the keys out of the batch that do not have the expected states, and writes the others.
    fn attempt(&mut self, batch: &mut Vec<Write>) -> Result<(), Setback> {
        let database = batch[0].key.database;
        let names = batch.iter().map(|write| &write.key.name[..]);
        let watch = Request::new(&[b"UNWATCH"]).and(&[&b"WATCH"[..]].into_iter().chain(names).collect::<Vec<_>>());
        let requests: Vec<_> = [watch].into_iter().chain(batch.iter().map(|write| request_for(&write.key))).collect();
        let replies = self.send(database, &requests)?;
        for (write, replies) in std::mem::take(batch).into_iter().zip(replies.into_iter().skip(1)) {
            let found = self.live.fingerprint_of(&entry_in(&write.key, replies)?);
            if found == write.states.expected {
                batch.push(write);
            } else if found != write.states.wanted {
                self.left_alone.push(write.key);
            }
        }
        // The client keeps a connection that has answered, and otherwise this fails. So the keys are still watched.
        let transaction = batch.iter().fold(Request::new(&[b"MULTI"]), |request, write| write.append_to(request));
        match self.send(database, &[transaction.and(&[b"EXEC"])])?[0].last() {
            Some(Reply::Null) => Err(Setback::Conflict),
            _ => Ok(()),
        }
    }

    /// The replies to requests that are sent once, if none is an error.
    fn send(&mut self, database: u64, requests: &[Request]) -> Result<Vec<Vec<Reply>>, Setback> {
        let cluster = &mut self.live.cluster;
        let address = cluster.address().to_owned();
        let replies: Option<Vec<Vec<Reply>>> = cluster.run_once(database, requests).into_iter().collect();
        let replies = replies.ok_or_else(|| Setback::Fault(format!("{address} has not answered")))?;
        let Some(refusal) = replies.iter().flatten().find(|reply| reply.error().is_some()) else { return Ok(replies) };
        let reason = format!("{address}: {}", refusal.problem());
        if refusal.transient_error().is_none() {
            return Err(failure(format!("cannot put keys back at {reason}")).into());
        }
        cluster.change_node();
        Err(Setback::Fault(reason))
    }
}
