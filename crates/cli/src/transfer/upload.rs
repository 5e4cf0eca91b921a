//! Writes a large value part by part, so that neither the tool nor a node needs a second copy of it.
//!
//! The parts are added to a temporary key with an expiry, by the option APPEND of RESTORE. One transaction then renames that key,
//! so no client sees a part of the value under its name, and an interrupted upload leaves nothing for long. Each request may be
//! repeated. The name is new for each upload, so a request that a hanging node carries out late cannot reach a later one.

use std::time::Duration;

use ringkv_base::rdb::{self, EarlierParts, Entry};
use ringkv_base::ring::Slot;
use ringkv_base::time::WallClock;
use ringkv_base::value::Value;

use super::client::Client;
use super::loader::Limits;
use super::{describe_key, failure};
use crate::Failure;
use crate::connection::{Reply, Request};

/// A temporary key expires so long after its latest part, plus the time for which a request is repeated.
const LEASE: Duration = Duration::from_mins(1);

/// Whether the limits allow uploads, and the user may send their commands for this key. It changes nothing.
pub(super) fn is_possible(cluster: &mut Client, limits: Limits, key: &[u8]) -> Result<bool, Failure> {
    if limits.keeps_large_values_out() {
        return Ok(false);
    }
    let unused = temporary_name(key);
    let probes: [&[&[u8]]; 9] = [
        &[b"RESTORE", &unused, b"0", b"", b""],
        &[b"PERSIST", &unused],
        &[b"PEXPIREAT", &unused, b"1"],
        &[b"RENAME", &unused, key],
        &[b"RENAMENX", &unused, key],
        &[b"DEL", &unused],
        &[b"EXISTS", &unused],
        &[b"MULTI"],
        &[b"EXEC"],
    ];
    Ok(!cluster.are_denied(&probes.map(Request::new))?.contains(&true))
}

/// A name that no key has. It has the slot of `key`, and so its replicas, and begins with it, as patterns of permissions demand.
fn temporary_name(key: &[u8]) -> Vec<u8> {
    let slot = Slot::of_key(key);
    let mut name = key.to_vec();
    loop {
        name.truncate(key.len());
        name.extend_from_slice(format!("~ringkv-upload-{:016x}", fastrand::u64(..)).as_bytes());
        if Slot::of_key(&name) == slot {
            return name;
        }
    }
}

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
    name: Vec<u8>,
    /// The bytes or elements that are sent.
    length: usize,
}

impl Upload {
    pub(super) fn new(entry: &Entry) -> Self {
        Self { database: entry.database, name: temporary_name(&entry.key), length: 0 }
    }

    /// Sends the next part of the key.
    pub(super) fn append(&mut self, cluster: &mut Client, entry: &Entry) -> Result<(), Failure> {
        let live = entry.content.value.clone().and_then(|part| part.without_expired_fields(WallClock::System.now()));
        let Some(part) = live else { return Ok(()) };
        let lease = (LEASE + cluster.retry_period()).as_millis().to_string();
        let payload = rdb::dump(part.as_ref());
        let length = self.length.to_string();
        let words: [&[u8]; 6] = [b"RESTORE", &self.name, lease.as_bytes(), &payload, b"APPEND", length.as_bytes()];
        match cluster.call(self.database, &words)? {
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
        let begun = Request::new(&[b"MULTI"]);
        let request = match entry.expires_at {
            Some(time) => begun.and(&[b"PEXPIREAT", &self.name, time.0.to_string().as_bytes()]),
            None => begun.and(&[b"PERSIST", &self.name]),
        };
        let rename: &[u8] = if replaces { b"RENAME" } else { b"RENAMENX" };
        let request = request.and(&[rename, &self.name, &entry.key]).and(&[b"DEL", &self.name]).and(&[b"EXEC"]);
        let retries = cluster.retries;
        let reply = cluster.call_with(self.database, request)?;
        let Reply::Array(replies) = &reply else { return Err(unwritten(entry, reply.problem())) };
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
        cluster.run_once(self.database, &[Request::new(&[b"DEL", &self.name])]);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_name_has_the_slot_and_the_prefix_of_its_key() {
        for key in ["", "queue", "{tag}:queue", "open{brace", "{}empty"].map(str::as_bytes) {
            let name = temporary_name(key);
            assert!(name.starts_with(key) && name != temporary_name(key));
            assert_eq!(Slot::of_key(&name), Slot::of_key(key));
        }
    }
}
