//! The value of a key while updates are computed one after the other, before their last result is written.

use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::time::UnixMs;
use ringkv_base::value::limits::in_place_bytes_max;
use ringkv_base::value::{Value, ValueRef};
use ringkv_base::version::Version;
use ringkv_store::StoredRecord;
use triomphe::Arc;

use super::content::{KeyContent, SharedContent};
use super::executor::RunScope;
use super::run::RunResult;
use crate::coordinator::update::{Traits, Update, UpdateEngine};
use crate::handler::{Change, CurrentValue, UpdateContext};

/// A key's value after the updates so far.
pub(in crate::coordinator::update) struct WorkingCopy {
    pub(in crate::coordinator::update) content: SharedContent,
    /// The version of the value before the first update.
    version: Version,
    is_changed: bool,
}

impl WorkingCopy {
    /// Begins with this node's own live record, if it has one.
    pub(in crate::coordinator::update) fn of_record(record: Option<StoredRecord>) -> Self {
        let version = record.as_ref().map(StoredRecord::version).unwrap_or_default();
        Self::of_content(record.map_or(SharedContent::Absent, SharedContent::Record), version)
    }

    /// Begins with what the replicas have shown.
    pub(in crate::coordinator::update) fn of_content(content: SharedContent, version: Version) -> Self {
        Self { content, version, is_changed: false }
    }

    /// The value that the next update sees.
    pub(in crate::coordinator::update) fn current(&self, now: UnixMs) -> Option<CurrentValue<'_>> {
        let (value, expires_at) = self.content.live(now)?;
        Some(CurrentValue { value, expires_at, version: self.shown_version(), owner: self.content.owner() })
    }

    /// The same for this update. If it ignores values, an empty one stands for one that is on disk.
    #[inline]
    pub(super) fn current_for(&self, update: &Update, now: UnixMs) -> Option<CurrentValue<'_>> {
        match &self.content {
            SharedContent::Record(record) if record.unloaded().is_some() && update.ignores_values() => {
                record.is_live(now).then_some(CurrentValue::placeholder(record.expires_at(), self.shown_version()))
            }
            _ => self.current(now),
        }
    }

    /// The version of that value, which takes no read.
    pub(super) fn live_version(&self, now: UnixMs) -> Option<Version> {
        self.content.is_live(now).then(|| self.shown_version())
    }

    /// The ballot may not be drawn yet. To a WATCH, any other version than the first is a change.
    fn shown_version(&self) -> Version {
        if self.is_changed && !is_on(Mutation::WatchMissesEarlierMember) {
            Version::of_writer(self.version.hlc().next(), u64::MAX)
        } else {
            self.version
        }
    }

    /// The version of the value before the first update.
    pub(super) fn first_version(&self) -> Version {
        self.version
    }

    pub(in crate::coordinator::update) fn is_changed(&self) -> bool {
        self.is_changed
    }

    pub(in crate::coordinator::update) fn apply(&mut self, change: Change, now: UnixMs) {
        let stays_on_disk = |at| self.content.cold_record().is_some_and(|record| record.expires_at() == at);
        match change {
            Change::Expire(at) if stays_on_disk(at) => {}
            Change::Edit(edited) => self.content = SharedContent::Record(edited.record().clone()),
            _ => self.content = change.apply(|| std::mem::take(&mut self.content).into_owned().0, now).into(),
        }
        self.is_changed = true;
    }

    /// What the key has to hold, unless no update has changed it.
    pub(in crate::coordinator::update) fn change(&self) -> Option<&SharedContent> {
        self.is_changed.then_some(&self.content)
    }

    /// The same, without a copy.
    pub(in crate::coordinator::update) fn into_change(self) -> Option<KeyContent> {
        self.is_changed.then(|| self.content.into_owned())
    }

    /// Runs a command of this key alone. Its changes are still to be applied, except to trees that an earlier
    /// update has made: nothing needs their old value, so they may be changed where they are.
    #[inline]
    pub(super) fn run(
        &mut self,
        engine: &UpdateEngine,
        update: &Update,
        scope: RunScope<'_>,
        now: UnixMs,
        out: &mut Vec<u8>,
    ) -> RunResult {
        let version = self.shown_version();
        update.with_ref(|borrowed| {
            if self.is_changed
                && update.traits.contains(Traits::IN_PLACE)
                && let SharedContent::Value(content) = &mut self.content
                && let Some((Some(Value::Tree(trees)), expires_at)) = Arc::get_mut(content)
                && ValueRef::Tree(trees).byte_len() < in_place_bytes_max(update.argument_bytes())
                // Keyspace events are made by comparing with the old value.
                && let None = engine.coordinator.node.subscriptions.events.active()
            {
                let current = [Some(CurrentValue::placeholder(*expires_at, version))];
                let mut context = UpdateContext::new(borrowed.args, borrowed.keys, &current, now, update.protocol, out);
                (context.in_place, context.is_interruptible) = (Some(trees), !scope.may_block);
                context.memory = Some(&engine.replica.working_memory);
                engine.executor.run(None, &mut context, None);
                return context.into();
            }
            engine.run_on(borrowed, &[self.current_for(update, now)], scope, now, out)
        })
    }
}
