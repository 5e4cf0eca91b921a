//! Reads the keys of a route as a restore would write them, and checks each against the limits of the cluster and its user.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use ringkv_base::rdb::Entry;
use ringkv_base::time::WallClock;
use ringkv_base::value::{Kind, Value};

use super::permissions::{self, KeyPermissions, SELECT, Write};
use crate::Failure;
use crate::connection::{Reply, Request};
use crate::transfer::backup::moments::groups::{GROUP_KEYS, Group};
use crate::transfer::client::Client;
use crate::transfer::loader::Limits;
use crate::transfer::progress::{Progress, bar};
use crate::transfer::room::{Forecast, PresentKeys};
use crate::transfer::upload::{Joined, Upload};
use crate::transfer::{describe_key, failure};

/// No payload of RESTORE is so many times as large as its value in memory. Only values that may be too long are encoded.
const PAYLOAD_FACTOR: usize = 32;
/// In a sample, a value of this size stands only for itself.
const RARE_BYTES: usize = 64 << 10;
/// So many keys are asked for their memory at a time.
const BATCH_KEYS: usize = 512;

pub(super) struct Keys<'a> {
    pub(super) cluster: &'a mut Client,
    pub(super) limits: Limits,
    /// Whether the restore is going to give the cluster the databases of these limits.
    pub(super) adds_databases: bool,
    pub(super) permissions: &'a mut KeyPermissions,
}

impl Keys<'_> {
    /// Fails for a key that cannot be written. Returns a line for each node of the `empty` forecast that lacks room.
    pub(super) fn check(mut self, whole: Group<'_>, empty: Option<&Forecast>) -> Result<Vec<String>, Failure> {
        let groups = whole.split();
        let mut shortages = Vec::new();
        for &group in &groups {
            let mut forecast = empty.cloned();
            self.check_group(group, forecast.as_mut())?;
            if let Some(forecast) = forecast.filter(|_| shortages.is_empty()) {
                shortages = self.shortages_after(group, forecast)?;
            }
        }
        match empty {
            Some(empty) if shortages.is_empty() && groups.len() > 1 && whole.base.is_some() => {
                sample(whole, empty.clone())
            }
            _ => Ok(shortages),
        }
    }

    fn check_group(&mut self, group: Group<'_>, mut forecast: Option<&mut Forecast>) -> Result<(), Failure> {
        let (mut progress, mut done, total) = (Progress::new(), 0, group.keys());
        let mut count = |entry: &Entry| {
            done += u64::from(!entry.has_more);
            progress.show(|| format!("Checking {} whether the keys fit", bar(done, total)));
            true
        };
        let mut last_database = 0;
        let mut joined = None;
        group.for_each_newest(&mut count, &mut |entry| {
            // A value that cannot be uploaded in parts is checked as the whole that the restore is going to send.
            if entry.has_more
                && entry.earlier.count == 0
                && Upload::prepare(self.cluster, self.limits, &entry)?.is_none()
            {
                joined = Some(Joined::default());
            }
            let entry = match &mut joined {
                None => entry,
                Some(parts) => {
                    let Some(whole) = parts.add(entry)? else { return Ok(()) };
                    joined = None;
                    whole
                }
            };
            if entry.content.value.is_some() {
                last_database = last_database.max(entry.database);
            }
            let write = match live_value(&entry) {
                Some(value) => {
                    self.require_size(&entry, value)?;
                    if let Some(forecast) = &mut forecast {
                        forecast.add(&entry, value, 1);
                    }
                    if value.as_ref().kind() == Kind::String { Write::String } else { Write::Collection }
                }
                // The cluster is empty before a base.
                None if group.base.is_some() => return Ok(()),
                None => Write::Deletion,
            };
            self.permissions.add(self.cluster, (entry.database, &entry.key), write)
        })?;
        self.permissions.flush(self.cluster)?;
        self.require_database(last_database)
    }

    fn require_size(&self, entry: &Entry, value: &Value) -> Result<(), Failure> {
        let bytes_max = value.as_ref().memory_len().saturating_mul(PAYLOAD_FACTOR).max(entry.key.len());
        if bytes_max > self.limits.value_bytes_max && self.limits.encode(&entry.key, value.as_ref()).is_err() {
            return Err(failure(format!(
                "{} has more than {} bytes; raise max_value_bytes and client_query_buffer_limit with `ringkv set`",
                describe_key(entry.database, &entry.key),
                self.limits.value_bytes_max
            )));
        }
        Ok(())
    }

    fn require_database(&mut self, last: u64) -> Result<(), Failure> {
        if self.adds_databases && last > 0 {
            permissions::require(self.cluster, &[SELECT])?;
        }
        // The limits have the default number if the user may not ask for it.
        if last >= self.limits.databases || !self.adds_databases && !self.cluster.has_database(last)? {
            let needed = last.saturating_add(1);
            return Err(failure(format!(
                "the backup has keys in database {last}; run `ringkv set databases={needed}` first"
            )));
        }
        Ok(())
    }

    /// Only a standby that seems to lack room is asked how much the values take that the `group` replaces.
    fn shortages_after(&mut self, group: Group<'_>, mut forecast: Forecast) -> Result<Vec<String>, Failure> {
        if forecast.present_keys == PresentKeys::AreIgnored || forecast.shortages().is_empty() {
            return Ok(forecast.shortages());
        }
        let (mut batches, mut is_known) = (BTreeMap::<u64, Vec<Vec<u8>>>::new(), true);
        group.for_each_newest(&mut |entry| !entry.has_more, &mut |Entry { database, key, .. }| {
            let batch = batches.entry(database).or_default();
            batch.push(key);
            if batch.len() >= BATCH_KEYS {
                is_known &= self.free(database, &std::mem::take(batch), &mut forecast)?;
            }
            Ok(())
        })?;
        for (database, names) in batches {
            is_known &= self.free(database, &names, &mut forecast)?;
        }
        Ok(if is_known { forecast.shortages() } else { Vec::new() })
    }

    /// Takes the memory of these keys of the cluster off the `forecast`. False if the user may not ask for it.
    fn free(&mut self, database: u64, names: &[Vec<u8>], forecast: &mut Forecast) -> Result<bool, Failure> {
        if !self.cluster.has_database(database)? {
            return Ok(true);
        }
        let requests: Vec<_> = names.iter().map(|name| Request::new(&[b"MEMORY", b"USAGE", name])).collect();
        let mut is_known = true;
        self.cluster.run(database, &requests, |index, replies| {
            match replies[0] {
                Reply::Integer(bytes) => forecast.free(&names[index], bytes.unsigned_abs()),
                Reply::Null => {}
                _ => is_known = false,
            }
            Ok(())
        })?;
        Ok(is_known)
    }
}

/// The shortages at the end of a route with too many changes to remember. Only as many keys are looked at as a group has.
fn sample(whole: Group<'_>, mut forecast: Forecast) -> Result<Vec<String>, Failure> {
    let (one_in, hasher) = (whole.changes().div_ceil(GROUP_KEYS), RandomState::new());
    let mut is_sampled = |entry: &Entry| hasher.hash_one((entry.database, &entry.key)).is_multiple_of(one_in);
    whole.for_each_newest(&mut is_sampled, &mut |entry| {
        if let Some(value) = live_value(&entry) {
            forecast.add(
                &entry,
                value,
                if entry.is_whole() && value.as_ref().memory_len() < RARE_BYTES { one_in } else { 1 },
            );
        }
        Ok(())
    })?;
    Ok(forecast.shortages())
}

/// The value of a key that is neither deleted nor expired.
fn live_value(entry: &Entry) -> Option<&Value> {
    let is_live = entry.ends_at().is_none_or(|end| end > WallClock::System.now());
    if is_live { entry.content.value.as_ref() } else { None }
}
