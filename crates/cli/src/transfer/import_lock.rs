//! Keeps clients away while an import fills an empty cluster.
//!
//! A client that came early would find its keys missing and create them anew, and the import would keep these.

use super::backup::{info_field, report};
use super::client::{Client, IMPORT_TOKEN, Target};
use super::progress::Warnings;
use super::{scan, with_advice};
use crate::Failure;
use crate::connection::{Reply, Request};

const NOT_LOCKED: &str =
    "clients can use the cluster before it has all keys; to lock it, the user needs +capture +flushall +dbsize +info";
const STAYS_LOCKED: &str = "The cluster has only a part of the keys, so its clients get LOADING until an import \
    succeeds. To let them go on as it is, send it CAPTURE REPORT RESTORED.";

/// The lock of one import. It holds nothing if the cluster has keys, or cannot be locked by this user.
pub(super) struct ImportLock {
    /// The connection that has taken the lock, until that is released.
    holder: Option<Client>,
    /// The cluster. Its connections pass the lock.
    pub(super) target: Target,
}

impl ImportLock {
    /// Runs an import under the lock, which it has to release when its keys are written.
    pub(super) fn hold(
        target: &Target,
        warnings: &Warnings,
        import: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut lock = Self::take(target, warnings)?;
        import(&mut lock).map_err(|failure| lock.give_up(failure))
    }

    /// Locks the cluster if it is empty, or takes part in the lock of another import.
    fn take(target: &Target, warnings: &Warnings) -> Result<Self, Failure> {
        let unlocked = Self { holder: None, target: target.clone() };
        let mut cluster = target.connect()?;
        match cluster.call(0, &[b"CAPTURE", b"RESTORE", b"USE", IMPORT_TOKEN])?.error_code() {
            None => {}
            Some("NOPERM") if cluster.call(0, &[b"DBSIZE"])? == Reply::Integer(0) => {
                warnings.add(NOT_LOCKED);
                return Ok(unlocked);
            }
            // The server is no node of this release, or a restore has the lock, which the first write will report.
            Some(_) => return Ok(unlocked),
        }
        cluster.use_restore_token(IMPORT_TOKEN.to_vec());
        if cluster.are_denied(&[Request::new(&[b"DBSIZE"]), Request::new(&[b"INFO"])])?.contains(&true) {
            warnings.add(NOT_LOCKED);
            return Ok(unlocked);
        }
        // In this order, keys of an import that has begun meanwhile do not pass for those of a cluster in use.
        if scan::count_keys(&mut cluster)? > 0 && info_field(&mut cluster, "persistence", "restore_locked")?.is_none() {
            return Ok(unlocked);
        }
        let reply = cluster.call(0, &[b"CAPTURE", b"RESTORE", b"LOCK", b"IMPORT"])?;
        if reply.error().is_some() {
            return Err(cluster.unexpected("CAPTURE RESTORE", &reply));
        }
        Ok(Self { holder: Some(cluster), target: Target { is_importing: true, ..target.clone() } })
    }

    /// Lets the cluster serve, once its nodes have the keys on their disks.
    pub(super) fn release(&mut self) -> Result<(), Failure> {
        let Some(holder) = &mut self.holder else { return Ok(()) };
        report(holder, &[b"RESTORED"])?;
        self.holder = None;
        Ok(())
    }

    /// Ends an import that has failed. The cluster stays locked, unless it is still empty.
    fn give_up(mut self, failure: Failure) -> Failure {
        let Some(holder) = &mut self.holder else { return failure };
        holder.stop_retrying();
        match scan::count_keys(holder).is_ok_and(|count| count == 0) && self.release().is_ok() {
            true => failure,
            false => with_advice(failure, STAYS_LOCKED),
        }
    }
}
