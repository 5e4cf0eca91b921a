//! The large values that unsent replies keep. However many clients wait for one, it counts once.
//!
//! As working memory, a streamed value counts by what it shares neither with the store nor with a newer version that another
//! reply keeps. Toward `maxmemory-clients`, a value counts for the client that is sent the most of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::pieces::PIECE_BYTES;
use ringkv_base::value::{Value, sharing};
use ringkv_cluster::handler::HeldValue;
use ringkv_cluster::replica::Charge;
use ringkv_store::{LocalKvStore, StoredRecord};

use super::memory::Account;

/// The values that the replies of one node keep.
#[derive(Debug, Default)]
pub(super) struct HeldValues {
    values: BTreeMap<Identity, SharedValue>,
    /// How many holds there have been.
    holds: u64,
}

/// The address of a value, and how it is sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Identity {
    String(usize),
    Streamed(usize),
}

/// The place of a hold among those of its value: the largest is the last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Rank {
    bytes: usize,
    number: u64,
}

#[derive(Debug)]
struct SharedValue {
    holders: BTreeMap<Rank, Arc<Account>>,
    /// Its working memory.
    charge: Charge,
    /// The number of its first hold, which orders the versions of a key.
    number: u64,
    /// The value and its key, if it is streamed.
    streamed: Option<HeldValue>,
}

impl SharedValue {
    /// Changes the holders, and has the value count for the one that is the largest afterwards.
    fn change_holders(&mut self, change: impl FnOnce(&mut BTreeMap<Rank, Arc<Account>>)) {
        if let Some((rank, account)) = self.holders.last_key_value() {
            account.change_values(|values| values.counted -= rank.bytes);
        }
        change(&mut self.holders);
        if let Some((rank, account)) = self.holders.last_key_value() {
            account.change_values(|values| values.counted += rank.bytes);
        }
    }
}

impl HeldValues {
    /// The version of the same key that was first held next after the hold with this number.
    fn next_version(&self, key: &[u8], number: u64) -> Option<Value> {
        let later = self.values.values().filter(|value| value.number > number);
        let versions = later.filter_map(|value| Some((value.number, value.streamed.as_ref()?)));
        let (_, next) = versions.filter(|(_, held)| held.key == key).min_by_key(|(number, _)| *number)?;
        Some(next.value.clone())
    }
}

/// One reply's use of a large value, which ends when this is dropped.
#[derive(Debug)]
pub struct ValueHold {
    account: Arc<Account>,
    identity: Identity,
    rank: Rank,
}

impl ValueHold {
    /// Holds a string of so many bytes that is sent from this address. Nothing tells whether the store still has it, so all
    /// of it is shown as working memory.
    pub(crate) fn of_string(account: &Arc<Account>, address: usize, bytes: usize) -> Self {
        Self::new(account, Identity::String(address), bytes, None)
    }

    /// Holds a value from which so many bytes are streamed.
    pub(crate) fn of_streamed(account: &Arc<Account>, held: &HeldValue, bytes: usize) -> Self {
        Self::new(account, Identity::Streamed(sharing::address(&held.value)), bytes, Some(held))
    }

    fn new(account: &Arc<Account>, identity: Identity, bytes: usize, streamed: Option<&HeldValue>) -> Self {
        let memory = account.memory();
        let mut all = memory.held_values.lock();
        all.holds += 1;
        let rank = Rank { bytes, number: all.holds };
        let value = all.values.entry(identity).or_insert_with(|| SharedValue {
            holders: BTreeMap::new(),
            charge: match identity {
                Identity::String(_) => memory.working.charge_shared(bytes),
                Identity::Streamed(_) => memory.working.charge_buffer(0),
            },
            number: rank.number,
            streamed: streamed.cloned(),
        });
        value.change_holders(|holders| _ = holders.insert(rank, Arc::clone(account)));
        account.change_values(|values| values.held += bytes);
        Self { account: Arc::clone(account), identity, rank }
    }

    /// Brings the working memory of a streamed value up to date. Returns how much of it the store does not have, because its
    /// key has changed or is kept by other nodes.
    pub fn count_old_memory(&self, store: &LocalKvStore, now: UnixMs) -> usize {
        let all = &self.account.memory().held_values;
        let version = |value: &SharedValue| Some((value.number, value.streamed.clone()?));
        let Some((number, HeldValue { key, value })) = all.lock().values.get(&self.identity).and_then(version) else {
            return 0;
        };
        let record = store.peek(Slot::of_key(&key), &key, now);
        let stored = record.as_ref().filter(|record| record.unloaded().is_none()).and_then(StoredRecord::value);
        let beside = |other| sharing::memory_beside(value.as_ref(), other);
        let old_bytes = stored.map_or(value.as_ref().memory_len(), beside);
        let may_share_much = matches!(value, Value::Tree(_)) && old_bytes > PIECE_BYTES;
        let next = if may_share_much { all.lock().next_version(&key, number) } else { None };
        let own_bytes = next.as_ref().map_or(old_bytes, |next| old_bytes.min(beside(next.as_ref())));
        if let Some(shared) = all.lock().values.get_mut(&self.identity) {
            shared.charge.resize(own_bytes);
        }
        old_bytes
    }
}

impl Drop for ValueHold {
    fn drop(&mut self) {
        self.account.change_values(|values| values.held -= self.rank.bytes);
        let mut all = self.account.memory().held_values.lock();
        let Some(value) = all.values.get_mut(&self.identity) else { return };
        value.change_holders(|holders| _ = holders.remove(&self.rank));
        if value.holders.is_empty() {
            // Freeing a large value takes long, so it happens outside of the lock.
            let unused = all.values.remove(&self.identity);
            drop(all);
            drop(unused);
        }
    }
}
