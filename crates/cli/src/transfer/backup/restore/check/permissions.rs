//! Whether the user of a restore may send what it has to.
//!
//! ACL DRYRUN would need a permission of its own. But a node checks the permissions before it reads the arguments. So each command
//! is sent with arguments that make it fail, and the error tells whether it was allowed.

use crate::Failure;
use crate::connection::Request;
use crate::transfer::client::Client;
use crate::transfer::{describe_key, failure};

/// So many keys are asked about at a time.
const BATCH_KEYS: usize = 512;

/// A command as ACL names it, and a request with it that has no effect.
pub(super) type Probe = (&'static str, &'static [&'static [u8]]);

pub(super) const CLUSTER_SET: Probe = ("cluster|set", &[b"CLUSTER", b"SET", b"", b""]);
pub(super) const CONFIG_SET: Probe = ("config|set", &[b"CONFIG", b"SET", b"", b""]);
pub(super) const SELECT: Probe = ("select", &[b"SELECT", b""]);
pub(super) const FUNCTION_RESTORE: Probe = ("function|restore", &[b"FUNCTION", b"RESTORE", b"", b""]);
pub(super) const FT_CREATE: Probe = ("ft.create", &[b"FT.CREATE", b"", b"", b"", b""]);
pub(super) const FT_DROPINDEX: Probe = ("ft.dropindex", &[b"FT.DROPINDEX", b""]);
pub(super) const FT_ALIASUPDATE: Probe = ("ft.aliasupdate", &[b"FT.ALIASUPDATE", b"", b""]);

/// Those of these commands that the user may not send, each as the rule that would allow it.
pub(super) fn lacking(cluster: &mut Client, probes: &[Probe]) -> Result<Vec<String>, Failure> {
    let denied = cluster.are_denied(&probes.iter().map(|(_, words)| Request::new(words)).collect::<Vec<_>>())?;
    Ok(probes.iter().zip(denied).filter(|(_, is_denied)| *is_denied).map(|((name, _), _)| format!("+{name}")).collect())
}

/// Fails unless the user may send all these commands.
pub(super) fn require(cluster: &mut Client, probes: &[Probe]) -> Result<(), Failure> {
    match lacking(cluster, probes)?.join(" ") {
        rules if rules.is_empty() => Ok(()),
        rules => Err(failure(format!("the user needs {rules} for this backup"))),
    }
}

/// What a restore does with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    String,
    Collection,
    Deletion,
}

/// The keys that the user has to be allowed to write.
pub(super) struct KeyPermissions {
    /// If so, no key has to be asked about.
    has_all: bool,
    /// Whether DEL is known to be allowed.
    may_delete: bool,
    /// Keys that have not been asked about yet.
    batch: Vec<(u64, Vec<u8>, Write)>,
}

impl KeyPermissions {
    pub(super) fn of(cluster: &mut Client) -> Result<Self, Failure> {
        let name = unused_name(b"");
        let denied = cluster.are_denied(&[set(&name), restore(&name)])?;
        Ok(Self { has_all: !denied.contains(&true), may_delete: false, batch: Vec::new() })
    }

    /// Fails if the user may not write this key, or one that was added before.
    pub(super) fn add(&mut self, cluster: &mut Client, key: (u64, &[u8]), write: Write) -> Result<(), Failure> {
        let (database, name) = key;
        if write == Write::Deletion && !self.may_delete {
            self.require_deletion(cluster, name)?;
        }
        if !self.has_all {
            self.batch.push((database, name.to_vec(), write));
        }
        if self.batch.len() >= BATCH_KEYS { self.flush(cluster) } else { Ok(()) }
    }

    /// Asks about the keys that are left.
    pub(super) fn flush(&mut self, cluster: &mut Client) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.batch);
        let probe = |(_, name, write): &(u64, Vec<u8>, Write)| match write {
            Write::String => set(name),
            Write::Collection => restore(name),
            Write::Deletion => either_write(name),
        };
        let denied = cluster.are_denied(&batch.iter().map(probe).collect::<Vec<_>>())?;
        let Some(((database, name, write), _)) = batch.iter().zip(denied).find(|(_, is_denied)| *is_denied) else {
            return Ok(());
        };
        let command = match write {
            Write::String => "set",
            Write::Collection => "restore",
            Write::Deletion => "del",
        };
        Err(failure(format!(
            "the user may not write {}; it needs +{command} for all keys",
            describe_key(*database, name)
        )))
    }

    /// DEL has no arguments that make it fail, so it gets a name that no key has.
    fn require_deletion(&mut self, cluster: &mut Client, like: &[u8]) -> Result<(), Failure> {
        let name = unused_name(like);
        if cluster.are_denied(&[either_write(&name), Request::new(&[b"DEL", &name])])? == [false, true] {
            return Err(failure("the user needs +del for this backup"));
        }
        self.may_delete = true;
        Ok(())
    }

    /// Fails unless the user has the keys with this prefix, as the command that creates or drops an index demands.
    pub(super) fn require_prefix(&self, cluster: &mut Client, prefix: &[u8]) -> Result<(), Failure> {
        if !self.has_all && cluster.are_denied(&[either_write(&unused_name(prefix))])? == [true] {
            return Err(failure(format!("the user needs ~{}* for a search index", prefix.escape_ascii())));
        }
        Ok(())
    }
}

fn unused_name(prefix: &[u8]) -> Vec<u8> {
    [prefix, format!("{:032x}", fastrand::u128(..)).as_bytes()].concat()
}

fn set(name: &[u8]) -> Request {
    Request::new(&[b"SET", name, b"", b"NX", b"XX"])
}

fn restore(name: &[u8]) -> Request {
    Request::new(&[b"RESTORE", name, b"0", b"", b""])
}

fn either_write(name: &[u8]) -> Request {
    set(name).and(&[b"RESTORE", name, b"0", b"", b""])
}
