//! The keyspace events of a command. They are derived from its changes, so that no handler has to know of them.

use ringkv_base::config::EventClasses;
use ringkv_base::pubsub::KeyEvent;
use ringkv_base::time::UnixMs;
use ringkv_cluster::handler::{Change, UpdateContext};

/// How the changes of a write become keyspace events. An event is given by the letter of its class and its name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Events {
    /// It has no events.
    None,
    /// It changes a part of a value. The event follows `new` if the key is created, and precedes `del` if the key is
    /// left empty.
    Edit(char, &'static str),
    /// It gives a key a whole new value. If that value is empty, there is only `del`.
    Replace(char, &'static str),
    /// It deletes keys.
    Remove(char, &'static str),
    /// It changes when a key expires: `expire`, `persist`, or `del` if the time has passed.
    Expiry,
    /// The events depend on the arguments or on the values, and this function lists them.
    Custom(fn(&mut EventList<'_, '_>)),
}

impl Events {
    /// Adds the notifications that `classes` ask for to the messages of a command whose handler has just run.
    #[inline(never)]
    pub(crate) fn add_messages(self, classes: EventClasses, context: &mut UpdateContext<'_>) {
        if context.changes.is_empty() || !context.more_keys.is_empty() {
            return;
        }
        let mut events = EventList { context, found: Vec::new() };
        match self {
            Self::None => {}
            Self::Edit(class, name) => events.edit_all(KeyEvent(class, name)),
            Self::Replace(class, name) => events.replace_all(KeyEvent(class, name)),
            Self::Remove(class, name) => events.remove_all(KeyEvent(class, name)),
            Self::Expiry => events.expire_all(),
            Self::Custom(list) => list(&mut events),
        }
        // A command may name a key twice.
        let mut created = foldhash::HashSet::default();
        events.found.retain(|(position, event)| {
            *event != EventList::NEW || context.keys.len() == 1 || created.insert(context.keys[*position])
        });
        for (position, event) in events.found {
            event.add_messages(context.keys[position], classes, &mut context.messages);
        }
    }
}

/// The events of one command, in order, each with the position of its key.
pub(crate) struct EventList<'a, 'update> {
    /// The command, its keys' previous values and its changes, of which there is one at least.
    pub(crate) context: &'a UpdateContext<'update>,
    found: Vec<(usize, KeyEvent)>,
}

impl EventList<'_, '_> {
    pub(crate) const NEW: KeyEvent = KeyEvent('n', "new");
    pub(crate) const EXPIRE: KeyEvent = KeyEvent('g', "expire");

    /// Adds an event of the key at `position`.
    pub(crate) fn push(&mut self, position: usize, event: KeyEvent) {
        self.found.push((position, event));
    }

    /// Adds an event of the key at `position`, after `new` if the key had no value.
    pub(crate) fn write(&mut self, position: usize, event: KeyEvent) {
        if self.context.current[position].is_none() {
            self.push(position, Self::NEW);
        }
        self.push(position, event);
    }

    /// As [`Self::write`], followed by `del` if the key is left empty.
    pub(crate) fn edit(&mut self, position: usize, event: KeyEvent) {
        self.write(position, event);
        self.delete_if_empty(position);
    }

    /// Adds `del` if the key at `position` is left empty.
    pub(crate) fn delete_if_empty(&mut self, position: usize) {
        if self.context.changes.iter().any(|(changed, change)| *changed == position && self.removes(change)) {
            self.push(position, KeyEvent::DELETED);
        }
    }

    /// Adds the events of [`Events::Edit`].
    pub(crate) fn edit_all(&mut self, event: KeyEvent) {
        for &(position, _) in &self.context.changes {
            self.edit(position, event);
        }
    }

    fn replace_all(&mut self, event: KeyEvent) {
        for (position, change) in &self.context.changes {
            if self.removes(change) { self.remove(*position, KeyEvent::DELETED) } else { self.write(*position, event) }
        }
    }

    fn remove_all(&mut self, event: KeyEvent) {
        for (position, change) in &self.context.changes {
            if self.removes(change) {
                self.remove(*position, event);
            }
        }
    }

    fn expire_all(&mut self) {
        for (position, change) in &self.context.changes {
            match Self::expiry(change) {
                _ if self.removes(change) => self.remove(*position, KeyEvent::DELETED),
                Some(_) => self.push(*position, Self::EXPIRE),
                None => self.push(*position, KeyEvent('g', "persist")),
            }
        }
    }

    /// Adds an event of the key at `position` if the key had a value.
    pub(crate) fn remove(&mut self, position: usize, event: KeyEvent) {
        if self.context.current[position].is_some() {
            self.push(position, event);
        }
    }

    /// Whether a key has no value after this change.
    pub(crate) fn removes(&self, change: &Change) -> bool {
        *change == Change::Delete || Self::expiry(change).is_some_and(|at| at <= self.context.now)
    }

    /// When a key expires after this change, if ever.
    pub(crate) fn expiry(change: &Change) -> Option<UnixMs> {
        match *change {
            Change::Put { expires_at, .. } | Change::Expire(expires_at) => expires_at,
            Change::Edit(ref edited) => edited.record().expires_at(),
            Change::Delete => None,
        }
    }
}
