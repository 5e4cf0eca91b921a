//! Locks the slots of keys that an update finds out about while it holds other locks, as a script does.
//!
//! Slots are otherwise locked in ascending order, so that two callers never wait for each other. These come in any order.
//! So a lock is waited for only briefly, and an update that does not get it gives up all its locks.

use std::cell::RefCell;
use std::time::Duration;

use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::version::Version;

use super::edit::{KeyEditor, LockedSlot, SlotsEditor};
use crate::changes::journal::Journal;
use crate::records::external::NewRecord;
use crate::{LocalKvStore, Lookup, StoredRecord};

/// How long a further lock is waited for. Most holders need much less, and one that waits for the caller never ends.
const LOCK_WAIT_MAX: Duration = Duration::from_micros(200);
/// The most further slots of one update. All clients of their keys wait for it.
const FURTHER_SLOTS_MAX: usize = 256;

/// The slot of a key cannot be locked now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotLocked;

/// Reads any key for an update that holds locks.
pub trait LockingReader {
    /// The live record of a key. Its slot stays locked until the update ends.
    ///
    /// # Errors
    /// Another thread holds the lock, or the update has too many.
    fn lock_and_read(&self, slot: Slot, key: &[u8]) -> Result<Option<StoredRecord>, NotLocked>;
}

/// The slots that an update has locked beyond its first ones. They are unlocked when this is dropped.
pub struct FurtherSlots<'store> {
    store: &'store LocalKvStore,
    /// The slots that were locked first, in ascending order.
    first: &'store [Slot],
    /// In ascending order.
    locked: RefCell<Vec<LockedSlot<'store>>>,
    now: UnixMs,
}

impl<'store> FurtherSlots<'store> {
    /// For a caller that has locked the slots `first`, which are in ascending order.
    #[must_use]
    pub fn new(store: &'store LocalKvStore, first: &'store [Slot], now: UnixMs) -> Self {
        Self { store, first, locked: RefCell::default(), now }
    }

    /// Reads the keys of the first slots by their `editor`, and locks the slots of others.
    pub fn reader<'a>(&'a self, editor: &'a impl KeyEditor) -> impl LockingReader {
        Reader { further: self, editor }
    }

    /// Edits the keys of all locked slots, those of the first ones by their `editor`.
    pub fn editor<'a>(&'a mut self, editor: &'a mut impl KeyEditor) -> impl KeyEditor {
        let further = SlotsEditor { store: self.store, slots: self.locked.get_mut() };
        JointEditor { first_slots: self.first, first: editor, further }
    }
}

impl Drop for FurtherSlots<'_> {
    #[inline]
    fn drop(&mut self) {
        if !self.locked.get_mut().is_empty() {
            self.store.unlock_all(self.locked.take());
        }
    }
}

struct Reader<'a, 'store, Editor> {
    further: &'a FurtherSlots<'store>,
    editor: &'a Editor,
}

impl<Editor: KeyEditor> LockingReader for Reader<'_, '_, Editor> {
    fn lock_and_read(&self, slot: Slot, key: &[u8]) -> Result<Option<StoredRecord>, NotLocked> {
        let &FurtherSlots { store, first, ref locked, now } = self.further;
        if first.binary_search(&slot).is_ok() {
            return Ok(self.editor.look_up(key).live().cloned());
        }
        let mut locked = locked.borrow_mut();
        let position = match locked.binary_search_by_key(&slot, |locked| locked.slot) {
            Ok(position) => position,
            Err(_) if locked.len() == FURTHER_SLOTS_MAX => return Err(NotLocked),
            Err(position) => {
                let context = store.context(slot, now);
                let table = store.slots[slot.as_usize()].try_lock_for(LOCK_WAIT_MAX).ok_or(NotLocked)?;
                let table = table.into_mutable(slot, &store.totals);
                locked.insert(position, LockedSlot::new(slot, table, context));
                position
            }
        };
        Ok(locked[position].table.look_up(store.hashed(key), now).live().cloned())
    }
}

struct JointEditor<'a, 'store, Editor> {
    first_slots: &'a [Slot],
    first: &'a mut Editor,
    further: SlotsEditor<'a, 'store>,
}

impl<Editor> JointEditor<'_, '_, Editor> {
    fn is_first(&self, key: &[u8]) -> bool {
        self.first_slots.binary_search(&Slot::of_key(key)).is_ok()
    }
}

impl<Editor: KeyEditor> KeyEditor for JointEditor<'_, '_, Editor> {
    fn atomically(&mut self, act: impl FnOnce(&mut Self)) {
        let _group = self.further.store.journal().map(Journal::group);
        act(self);
    }

    fn look_up(&self, key: &[u8]) -> Lookup<'_> {
        if self.is_first(key) { self.first.look_up(key) } else { self.further.look_up(key) }
    }

    fn stamp_and_write(&mut self, record: NewRecord<'_>, clock: impl Fn(Version) -> Version) {
        match self.is_first(record.key) {
            true => self.first.stamp_and_write(record, clock),
            false => self.further.stamp_and_write(record, clock),
        }
    }
}
