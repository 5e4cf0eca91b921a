//! Updates of keys whose only replica is this node: carried out at once, under the locks of their slots.

use bytes::Bytes;
use smallvec::SmallVec;

use super::{Change, CurrentValue, UpdateContext, UpdateRef};
use crate::codec::reply;
use crate::coordinator::ConsistentHashingKvStore;
use crate::replica::DISK_UNWELL;
use crate::ring::Slot;
use crate::store::{KeyEditor, NewValue, Record, ascending_slots};
use crate::time::UnixMs;
use crate::version::Version;

impl ConsistentHashingKvStore {
    /// Carries out an update at once if this node is the only replica of its keys, and appends the reply to `out`.
    /// False: nothing has happened, and the update needs [`Self::update`].
    pub fn update_local(&self, update: &UpdateRef<'_>, now: UnixMs, out: &mut Vec<u8>) -> bool {
        if self.quorum().replicas > 1 {
            return false;
        }
        let mut more_keys: Vec<Bytes> = Vec::new();
        loop {
            let keys = update.keys.iter().copied().chain(more_keys.iter().map(|key| &**key));
            let keys: SmallVec<[&[u8]; 4]> = keys.collect();
            let others = keys.iter().skip(1).map(|key| Slot::of_key(key));
            let slots = ascending_slots(std::iter::once(update.slot).chain(others));
            if !slots.iter().all(|&slot| self.is_replica(slot)) {
                if let Err(error) = self.check_transaction(&slots) {
                    reply::error(out, &error.to_string());
                    return true;
                }
                return false;
            }
            let store = &self.replica.store;
            let missing = match slots[..] {
                [slot] => store.edit(slot, now, |editor| self.apply(update, &keys, editor, now, out)),
                _ => store.edit_all(&slots, now, |editor| self.apply(update, &keys, editor, now, out)),
            };
            if missing.is_empty() {
                return true;
            }
            drop(keys);
            more_keys.extend(missing);
        }
    }

    /// Calls the update's function and writes what it changes. If it needs more keys, nothing has happened, and they
    /// are returned.
    #[inline]
    fn apply(
        &self,
        update: &UpdateRef<'_>,
        keys: &[&[u8]],
        editor: &mut impl KeyEditor,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> Vec<Bytes> {
        let replica = &self.replica;
        let stamp = |shown: Version| {
            Version::new(replica.clock.tick_above(shown.hlc(), now), replica.number, replica.incarnation())
        };
        let reply_at = out.len();
        let (changes, more_keys) = {
            let current: SmallVec<[Option<CurrentValue<'_>>; 2]> =
                keys.iter().map(|key| editor.look_up(key).live().and_then(CurrentValue::of)).collect();
            let mut context = UpdateContext::new(update.args, keys, &current, now, update.protocol, out);
            (update.update_fn)(&mut context);
            (context.changes, context.more_keys)
        };
        if !more_keys.is_empty() {
            out.truncate(reply_at);
            return more_keys;
        }
        if let Err(refusal) = super::command::check_storable(replica, keys, &changes) {
            out.truncate(reply_at);
            reply::error(out, &refusal);
            return more_keys;
        }
        if !replica.is_disk_well() && !changes.is_empty() {
            out.truncate(reply_at);
            reply::error(out, DISK_UNWELL);
            return more_keys;
        }
        editor.atomically(|editor| {
            for (key, change) in changes {
                let (value, expires_at) = match change {
                    Change::Put { value, expires_at } => (Some(value), expires_at),
                    Change::Expire(expires_at) => {
                        (editor.look_up(keys[key]).live().and_then(Record::to_value), expires_at)
                    }
                    Change::Delete => (None, None),
                };
                editor.stamp_and_write(keys[key], value.as_ref().map(NewValue::from), expires_at, stamp);
            }
        });
        more_keys
    }
}
