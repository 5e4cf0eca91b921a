//! Keyspace notifications: which are wanted, and their messages.

use std::sync::atomic::{AtomicU16, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Message, OwnedMessage};
use crate::config::EventClasses;
use crate::database::{Database, name_of};

/// What has happened to a key: the letter of its class, and its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyEvent(pub char, pub &'static str);

impl KeyEvent {
    /// The key's time has run out.
    pub const EXPIRED: Self = Self('x', "expired");
    /// Fields of the key's hash have expired.
    pub const FIELDS_EXPIRED: Self = Self('h', "hexpired");
    /// The key was deleted, or its collection has become empty.
    pub const DELETED: Self = Self('g', "del");
    /// The key was dropped to free memory.
    pub const EVICTED: Self = Self('e', "evicted");

    /// Adds the messages that `classes` ask for. The keys of hidden databases have none.
    pub fn add_messages(self, key: &[u8], classes: EventClasses, messages: &mut Vec<OwnedMessage>) {
        let database = Database::of(key);
        if database.is_hidden() {
            return;
        }
        let (Self(class, event), name) = (self, name_of(key));
        for (letter, kind, subject, payload) in
            [('K', "keyspace", name, event.as_bytes()), ('E', "keyevent", event.as_bytes(), name)]
        {
            if classes.contains(class) && classes.contains(letter) {
                let channel = [format!("__{kind}@{}__:", database.number()).as_bytes(), subject].concat();
                messages.push(Message { is_sharded: false, channel: &channel, payload }.into());
            }
        }
    }
}

/// The value of `notify-keyspace-events`. Of all changes in a cluster the latest one counts.
#[derive(Debug, Default)]
pub struct EventSetting {
    /// The classes, or none if they choose no channel.
    active: AtomicU16,
    latest: Mutex<(u64, EventClasses)>,
    /// Counts the changes. The configuration's value is none.
    generation: watch::Sender<u64>,
}

impl EventSetting {
    /// The classes, if anything is published.
    #[inline]
    pub fn active(&self) -> Option<EventClasses> {
        Some(EventClasses(self.active.load(Ordering::Relaxed))).filter(|classes| classes.0 != 0)
    }

    /// The time of the latest change, 0 for the configuration's value, and the classes.
    pub fn latest(&self) -> (u64, EventClasses) {
        *self.latest.lock()
    }

    /// The number of changes, now and after each one.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    /// Takes a change unless a later one is known, and then calls `apply` with the active classes.
    pub fn merge(&self, changed_at: u64, classes: EventClasses, apply: impl FnOnce(EventClasses)) {
        let mut latest = self.latest.lock();
        if (changed_at, classes.0) > (latest.0, latest.1.0) {
            *latest = (changed_at, classes);
            let active = if classes.contains('K') || classes.contains('E') { classes } else { EventClasses::default() };
            self.active.store(active.0, Ordering::Relaxed);
            apply(active);
            if changed_at > 0 {
                self.generation.send_modify(|generation| *generation += 1);
            }
        }
    }
}
