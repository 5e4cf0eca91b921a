//! Finds the keys of a command, also those that the update was not given.

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{Guess, RunScope};
use ringkv_cluster::handler::{Change, CurrentValue};
use ringkv_peer::Release;
use smallvec::SmallVec;

use super::cold_values::Access;
use super::working_copies::{Source, WorkingCopy};
use super::{MissingKeys, TransactionContext};

impl TransactionContext<'_> {
    /// Adds a key that the update was not given, as its group or else this node has it, and returns its position; `None` if
    /// the run has to stop.
    fn peek(&mut self, key: &[u8]) -> Option<usize> {
        let scope = self.scope?;
        let source = match scope.group.and_then(|group| group.get(key)) {
            Some(key) => Source::Group(key),
            None => match self.guess(scope, key).ok()? {
                Guess::Likely(record) => record.map_or_else(|| Source::Absent(key.into()), Source::Own),
                Guess::StandIn(record) => Source::StandIn(Box::new((key.into(), record))),
            },
        };
        Some(self.keys.push(source))
    }

    /// What this node takes a key to hold, if the run can have it.
    fn guess(&self, RunScope { replica, locks, guesses, .. }: RunScope<'_>, key: &[u8]) -> Result<Guess, MissingKeys> {
        let slot = Slot::of_key(key);
        // A key that only others keep is taken from the value cache or for absent, unless no quorum is going to confirm that.
        if replica.topology.quorum.replicas == 1 && !replica.topology.replicas(slot).contains(replica.number) {
            return Err(MissingKeys);
        }
        match locks {
            // Once one lock has been refused, the run is over, and no other one is worth waiting for.
            Some(_) if !self.missing.is_empty() => Err(MissingKeys),
            Some(locks) => locks.lock_and_read(slot, key).map(Guess::Likely).map_err(|_| MissingKeys),
            None if let Some(guesses) = guesses => Ok(guesses.look_up(slot, key)),
            None => Ok(Guess::Likely(replica.likely_record(slot, key, self.now))),
        }
    }

    /// The positions of a command's keys, whose cold values are then ready for that `access`.
    #[inline]
    pub(super) fn find_keys<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k [u8]>,
        access: Option<Access>,
    ) -> Result<SmallVec<[usize; 4]>, MissingKeys> {
        let mut found = SmallVec::new();
        for key in keys {
            match self.keys.position_of(key).or_else(|| self.peek(key)) {
                Some(position) => found.push(position),
                None => drop(self.missing.insert(Bytes::copy_from_slice(key))),
            }
        }
        if access.is_some_and(|access| !self.admit_cold_values(&found, access)) {
            return Err(MissingKeys);
        }
        if self.tagging.former.is_some() && !is_on(Mutation::ScriptMissesFormerKey) {
            found.iter().for_each(|&position| self.move_from_former_key(position));
        }
        if self.missing.is_empty() { Ok(found) } else { Err(MissingKeys) }
    }

    /// The keys in which its scripts may have found something expired, if that has an event. The client's node knows
    /// only those that are declared.
    #[inline]
    pub(crate) fn keys_with_due_events(&self) -> Vec<Bytes> {
        let has_events =
            |RunScope { replica, .. }| replica.store.observers().keeps_removals() && replica.all_have(Release::V0_7);
        if self.stopwatch.is_none() || !self.scope.is_some_and(has_events) {
            return Vec::new();
        }
        // A cold value is not read to find out whether its fields expire.
        let may_have_expired = |key: &&WorkingCopy<'_>| {
            key.cold_record(self.now).is_some()
                || key.before(self.now).is_none_or(|before| before.value.has_field_expiries())
        };
        self.keys.all.iter().filter(may_have_expired).map(|key| Bytes::copy_from_slice(key.name())).collect()
    }

    /// Moves the value of a name whose hash tag has just changed. Requests that name it wait, but a script may compute it.
    #[cold]
    fn move_from_former_key(&mut self, position: usize) {
        let name = self.keys[position].name();
        let Some(key) = self.tagging.former_key(name).filter(|former| former != name) else { return };
        let Some(former) = self.keys.position_of(&key).or_else(|| self.peek(&key)) else {
            self.missing.insert(key);
            return;
        };
        if self.admit_cold_values(&[former], Access::Keep)
            && let Some(CurrentValue { value, expires_at, .. }) = self.current(former)
        {
            if !self.keys[position].exists(self.now) {
                self.apply(position, Change::Put { value: value.to_value(), expires_at });
            }
            self.apply(former, Change::Delete);
        }
    }

    /// Gives each former key that the run has deleted the change of its new key instead. It may have the only durable copy, so it
    /// stays until `tags/moving.rs` has synced the new key. Until then both are equal, so no old value can return from it.
    #[cold]
    pub(super) fn keep_former_keys(&mut self) {
        if is_on(Mutation::ScriptDeletesFormerKey) {
            return;
        }
        for position in 0..self.keys.all.len() {
            let key = &self.keys[position];
            let former = self.tagging.former_key(key.name()).and_then(|former| self.keys.position_of(&former));
            if let Some(former) = former.filter(|&former| former != position)
                && self.keys[former].change.is_some()
                && key.exists(self.now)
            {
                self.keys[former].change = key.change.clone();
            }
        }
    }
}
