//! Writes a large value part by part, so that neither the tool nor a node needs a second copy of it.
//!
//! The option UPLOAD of RESTORE adds the parts to a hidden key with an expiry, and then gives the value its name in one
//! transaction. So no client sees a part of the value, and an interrupted upload leaves nothing for long. Each request
//! may be repeated. Each upload has a new id, so a request that a hanging node carries out late reaches no later one.

use std::time::Duration;

use ringkv_base::rdb::{self, EarlierParts, Entry};
use ringkv_base::time::WallClock;
use ringkv_base::value::Value;

use super::client::Client;
use super::loader::Limits;
use super::temporary_key::TemporaryKey;
use super::{describe_key, failure};
use crate::Failure;
use crate::connection::{Reply, Request};

/// The parts expire so long after the latest one, plus the time for which a request is repeated.
const LEASE: Duration = Duration::from_mins(1);

/// How an upload has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Written,
    /// The key has got a value meanwhile, which stays.
    Existing,
    Expired,
}

/// A value of which the cluster has some parts.
pub(super) struct Upload {
    database: u64,
    key: Vec<u8>,
    place: Place,
    /// The bytes or elements that are sent.
    length: usize,
}

/// Where the cluster collects the parts.
enum Place {
    /// In the hidden key that belongs to this id.
    Hidden { id: Vec<u8> },
    /// In a key that clients can see, because some node has release 0.6.0.
    Visible(TemporaryKey),
}

impl Upload {
    /// An upload of the value of `entry`; `None` if the limits or the permissions allow none. It changes nothing.
    pub(super) fn prepare(cluster: &mut Client, limits: Limits, entry: &Entry) -> Result<Option<Self>, Failure> {
        if limits.keeps_large_values_out() {
            return Ok(None);
        }
        let key = entry.key.clone();
        let place = match cluster.call(0, &[b"INFO", b"server"])?.info_field("ringkv_cluster_release") {
            None => return Ok(None),
            Some("0.6") => Place::Visible(TemporaryKey::new(&key)),
            Some(_) => Place::Hidden { id: fastrand::i64(0..).to_string().into_bytes() },
        };
        let probes = match &place {
            Place::Hidden { .. } => {
                vec![Request::new(&[b"RESTORE", &key, b"0", b"", b""]), Request::new(&[b"EXISTS", &key])]
            }
            Place::Visible(temporary) => temporary.probes(&key),
        };
        if cluster.are_denied(&probes)?.contains(&true) {
            return Ok(None);
        }
        Ok(Some(Self { database: entry.database, key, place, length: 0 }))
    }

    /// Sends the next part of the key.
    pub(super) fn append(&mut self, cluster: &mut Client, entry: &Entry) -> Result<(), Failure> {
        let live = entry.content.value.clone().and_then(|part| part.without_expired_fields(WallClock::System.now()));
        let Some(part) = live else { return Ok(()) };
        let lease = (LEASE + cluster.retry_period()).as_millis().to_string().into_bytes();
        let payload = rdb::dump(part.as_ref());
        let length = self.length.to_string().into_bytes();
        let request = match &self.place {
            Place::Hidden { id } => {
                Request::new(&[b"RESTORE", &self.key, &lease, &payload, b"UPLOAD", id, b"APPEND", &length])
            }
            Place::Visible(temporary) => temporary.append(&lease, &payload, &length),
        };
        match cluster.call_with(self.database, request)? {
            Reply::Simple(_) => self.length += part.as_ref().length(),
            other => return Err(unwritten(entry, other.problem())),
        }
        Ok(())
    }

    /// Gives the value the name and the expiry of `entry`. Unless it `replaces`, a value that the key has stays.
    pub(super) fn finish(&self, cluster: &mut Client, entry: &Entry, replaces: bool) -> Result<Outcome, Failure> {
        if self.length == 0 {
            return Ok(Outcome::Expired);
        }
        let expiry = entry.expires_at.map_or(0, |time| time.0).to_string().into_bytes();
        let request = match &self.place {
            Place::Hidden { id } => {
                let mut words: Vec<&[u8]> = vec![b"RESTORE", &self.key, &expiry, b"", b"UPLOAD", id, b"COMMIT"];
                if replaces {
                    words.push(b"REPLACE");
                }
                Request::new(&words)
            }
            Place::Visible(temporary) => temporary.commit(&self.key, &expiry, replaces),
        };
        let retries = cluster.retries;
        let reply = cluster.call_with(self.database, request)?;
        let Reply::Array(replies) = &reply else { return Err(unwritten(entry, reply.problem())) };
        // These are the replies to PERSIST or PEXPIREAT, to RENAME or RENAMENX, and to DEL.
        match &replies[..] {
            [Reply::Integer(1), Reply::Simple(_) | Reply::Integer(1), _] => Ok(Outcome::Written),
            [Reply::Integer(1), Reply::Integer(0), _] => Ok(Outcome::Existing),
            // Its expiry has deleted it before it was renamed.
            [Reply::Integer(1), Reply::Error(_), Reply::Integer(0)] => Ok(Outcome::Expired),
            // An earlier attempt has taken effect.
            [Reply::Integer(0), ..] if cluster.retries > retries && exists(cluster, entry)? => Ok(Outcome::Written),
            [Reply::Integer(0), ..] => {
                Err(unwritten(entry, "its parts were evicted or deleted before the last was written"))
            }
            _ => Err(unwritten(entry, reply.problem())),
        }
    }

    /// Frees the parts at once, if the cluster answers. Otherwise they expire.
    pub(super) fn abandon(&self, cluster: &mut Client) {
        let request = match &self.place {
            Place::Hidden { id } => Request::new(&[b"RESTORE", &self.key, b"0", b"", b"UPLOAD", id, b"ABORT"]),
            Place::Visible(temporary) => temporary.abort(),
        };
        cluster.run_once(self.database, &[request]);
    }
}

/// Whether the cluster has the key of `entry`.
pub(super) fn exists(cluster: &mut Client, entry: &Entry) -> Result<bool, Failure> {
    match cluster.call(entry.database, &[b"EXISTS", &entry.key])? {
        Reply::Integer(count) => Ok(count > 0),
        other => Err(unwritten(entry, other.problem())),
    }
}

pub(super) fn unwritten(entry: &Entry, problem: &str) -> Failure {
    failure(format!("cannot write {}: {problem}", describe_key(entry.database, &entry.key)))
}

/// The parts of a value that has to be sent whole.
#[derive(Default)]
pub(super) struct Joined(Option<Value>);

impl Joined {
    /// Adds the next part. After the last one, returns the key with its whole value.
    pub(super) fn add(&mut self, mut entry: Entry) -> Result<Option<Entry>, Failure> {
        self.0 = match (self.0.take(), entry.content.value.take()) {
            (Some(earlier), Some(part)) => {
                let joined = earlier.as_ref().with_part(part.as_ref());
                Some(joined.ok_or_else(|| unwritten(&entry, "its parts do not fit together"))?)
            }
            (earlier, part) => earlier.or(part),
        };
        if entry.has_more {
            return Ok(None);
        }
        entry.content.value = self.0.take();
        entry.earlier = EarlierParts::default();
        Ok(Some(entry))
    }
}
