//! Computes groups from this node's own copies, and finds those that need two rounds.

use std::time::Duration;

use bytes::Bytes;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::timeouts::REPLY_TIMEOUTS;
use ringkv_base::value::Value;
use ringkv_base::version::{Base, Version};
use ringkv_peer::Payload;
use ringkv_store::{PREFETCH_KEYS_MAX, PREFETCHED_KEYS_MIN, StoredRecord};
use tokio::time::Instant;

use super::group::{Computed, Group, Messages, RoundKey};
use super::overlap::Ancestors;
use super::votes::Vote;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::compute::content::SharedContent;
use crate::coordinator::update::compute::working_copy::WorkingCopy;
use crate::coordinator::update::compute::workspace::{Stop, Workspace};
use crate::coordinator::update::proposer::key_limit::{has_open, uncovered_keys};
use crate::coordinator::update::proposer::message_order::may_overtake;
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::proposer::queued_update::{Company, QueuedUpdate};
use crate::coordinator::update::two_rounds::key_write::{delta_of, fits_in_hint};
use crate::coordinator::update::two_rounds::prepare::LONG_BYTES;
use crate::coordinator::{Action, GroupKeys, Traits, UpdateEngine};
use crate::handler::Interruption;
use crate::node::Unloaded;
use crate::replica::Replica;

/// The most bytes that a group sends, and with which a round takes no further group.
const BYTES_MAX: usize = 512 << 10;

/// The most keys of a group. A replica locks all their slots at once.
const KEYS_MAX: usize = 4096;

/// A round takes no further group once it has as many keys, or has been computed for this long.
const ROUND_TIME_MAX: Duration = Duration::from_millis(5);

/// The clock is read after so many single commands, and after every other group.
const COMMANDS_PER_TIME_CHECK: usize = 8;

/// The groups of a round while they are computed.
pub(super) struct Computation<'a> {
    engine: &'a UpdateEngine,
    cluster: ClusterView<'a>,
    workspace: Workspace,
    /// Those of the keys that the current group names.
    bases: Vec<Base>,
    began: Instant,
    /// The last reading of the clock.
    checked_at: Instant,
    /// The updates that have arrived before this are left to two rounds, which may refuse them.
    overdue_before: Option<Instant>,
    /// Whether the round has used up its time.
    is_late: bool,
    /// The most keys of a group.
    keys_max: usize,
    bytes: usize,
}

impl<'a> Computation<'a> {
    pub(super) fn new(engine: &'a UpdateEngine, began: Instant) -> Self {
        let replica = &*engine.replica;
        let cluster = ClusterView::of(replica);
        Self {
            engine,
            cluster,
            workspace: Workspace::new(std::iter::empty(), replica.wall.now_at(began)),
            bases: Vec::new(),
            began,
            checked_at: began,
            is_late: false,
            overdue_before: began.checked_sub(cluster.request_timeout() * REPLY_TIMEOUTS),
            keys_max: cluster.small_transaction_keys_max().min(KEYS_MAX),
            bytes: 0,
        }
    }

    /// Whether the round takes no further group.
    #[inline]
    pub(super) fn is_full(&self, computed: &Computed) -> bool {
        computed.keys.len() >= KEYS_MAX || self.bytes + self.workspace.replies.len() >= BYTES_MAX || self.is_late
    }

    pub(super) fn into_replies(mut self) -> Bytes {
        self.workspace.take_replies()
    }

    /// Computes the queued group at this position, and takes its further keys. `None` if it needs two rounds, or
    /// cannot be the child of these `ancestors`. Otherwise it takes them.
    #[inline]
    pub(super) fn add(&mut self, position: usize, ancestors: &mut Ancestors, computed: &mut Computed) -> Option<Group> {
        let queued = &mut computed.queued[position];
        queued.updates[0].needs_two_rounds |= self.engine.missed_keys.take(&queued.keys, self.began);
        if !self.is_eligible(queued) {
            return None;
        }
        let first_key = computed.keys.len();
        let has_run = self.run(queued, ancestors);
        if has_run && has_open(&queued.updates) {
            queued.charge = Some(self.engine.open_keys.charge(uncovered_keys(self.workspace.count(), &queued.updates)));
        }
        let is_added = has_run && self.add_keys(queued, ancestors, &mut computed.keys);
        let is_command = matches!(&queued.updates[..], [only] if matches!(only.command.action, Action::Command(_)));
        if !is_added || !is_command || computed.outputs.len() % COMMANDS_PER_TIME_CHECK == COMMANDS_PER_TIME_CHECK - 1 {
            self.checked_at = Instant::now();
            self.is_late = self.checked_at - self.began > ROUND_TIME_MAX;
        }
        if !is_added {
            computed.keys.truncate(first_key);
            return None;
        }
        let messages = (!self.workspace.messages.is_empty()).then(|| {
            Box::new(match self.workspace.publication(Version::default(), &queued.updates) {
                Some(publication) => Messages::Recorded(publication),
                None => Messages::Unrecorded(std::mem::take(&mut self.workspace.messages)),
            })
        });
        if let Some(growth) = self.workspace.pending_growth.take() {
            growth.add_to(&mut computed.pending_growth);
        }
        let first_output = computed.outputs.len();
        computed.outputs.append(&mut self.workspace.outputs);
        Some(Group {
            queued: position,
            keys: first_key..computed.keys.len(),
            first_output,
            messages,
            ancestors: std::mem::take(ancestors),
            awaits_parent: false,
            sent: None,
            ballot: None,
            ledger_entry: 0..0,
            votes: [Vote::Absent; 2],
            is_refused: false,
            is_assigned: false,
            is_decided: false,
            is_committed: false,
        })
    }

    /// Whether a group may be tried, as far as that is known without running it.
    #[inline]
    fn is_eligible(&self, group: &UpdateGroup) -> bool {
        let is_ordinary = |update: &QueuedUpdate| {
            !update.needs_two_rounds
                && !update.command.traits.contains(Traits::REWRITE)
                && update.starved_since.is_none()
                && !matches!(update.command.action, Action::Repair)
                && update.company != Company::Slow
                && Some(update.arrived_at) > self.overdue_before
        };
        let slot = group.updates[0].command.slot;
        group.updates.iter().all(is_ordinary)
            && !self.is_claimed(&group.keys)
            && group.updates[0].command.argument_bytes() <= BYTES_MAX
            && self.engine.coordinator.is_replica(slot)
            && self.engine.replica.may_serve_reads(slot)
            && (group.updates.len() > 1 || group.keys.len() == 1 || !self.cluster.is_large_alone(group.keys.len()))
            && self.go_together(group.keys.iter().map(|key| Slot::of_key(key)))
    }

    #[inline]
    fn is_claimed(&self, keys: &[Bytes]) -> bool {
        self.engine.coordinator.claims.hold_up(keys.iter().map(|key| &key[..]), None)
    }

    /// Whether each replica can accept keys of these slots in one step.
    #[inline]
    fn go_together(&self, slots: impl ExactSizeIterator<Item = Slot>) -> bool {
        let count = slots.len();
        count == 1 || count <= self.keys_max && !self.cluster.is_large(count) && self.cluster.have_same_replicas(slots)
    }

    /// Runs as many of its updates as a group may have, and puts the others back. False if one was interrupted.
    #[inline]
    fn run(&mut self, group: &mut UpdateGroup, ancestors: &Ancestors) -> bool {
        let now = self.workspace.now;
        self.bases.clear();
        self.bases.reserve(group.keys.len());
        self.workspace.begin_group(group.keys.iter().enumerate().map(|(position, name)| {
            if position.is_multiple_of(PREFETCH_KEYS_MAX) && group.keys.len() >= PREFETCHED_KEYS_MIN {
                prefetch(&self.engine.replica, &group.keys[position..]);
            }
            let slot = if group.keys.len() == 1 { group.updates[0].command.slot } else { Slot::of_key(name) };
            let (base, record) = base_of(&self.engine.replica, ancestors, slot, name, now);
            self.bases.push(base);
            (
                name.clone(),
                slot,
                WorkingCopy::of_content(record.map_or(SharedContent::Absent, SharedContent::Record), base.version),
            )
        }));
        if !ancestors.is_empty() {
            self.workspace.follow_changes();
        }
        let Err(stop) = self.workspace.compute(self.engine, &group.updates, false, None, self.checked_at) else {
            return true;
        };
        match (stop, &mut group.updates[..]) {
            (Stop::GroupIsFull, _) => self.engine.queues.put_back(group.updates.drain(self.workspace.outputs.len()..)),
            (Stop::Interrupted(Interruption::TooSlow), [only]) if !matches!(only.command.action, Action::Series(_)) => {
                only.company = Company::Slow;
            }
            _ => {}
        }
        stop == Stop::GroupIsFull
    }

    /// Appends the keys of the group that has just run, and takes those that it does not name. False if it needs two rounds.
    #[inline]
    fn add_keys(&mut self, group: &UpdateGroup, ancestors: &Ancestors, all: &mut Vec<RoundKey>) -> bool {
        let replica = &*self.engine.replica;
        let now = self.workspace.now;
        let first = all.len();
        let mut bytes = self.workspace.stored_bytes();
        for (position, key) in self.workspace.drain_keys().enumerate() {
            let base = self
                .bases
                .get(position)
                .copied()
                .unwrap_or_else(|| base_of(replica, ancestors, key.slot, &key.name, now).0);
            if base.is_live.then_some(base.version) != key.assumption() || position >= self.keys_max {
                return false;
            }
            let mut key = RoundKey {
                slot: key.slot,
                name: key.name,
                base,
                content: key.copy.into_change(),
                encoded: None,
                is_large: false,
            };
            bytes += key.name.len() + encode(replica, ancestors, &mut key);
            if bytes > BYTES_MAX {
                return false;
            }
            all.push(key);
        }
        let keys = &mut all[first..];
        // Without a write, no other replica would check whether the messages were published before.
        let may_publish = || {
            keys.iter().any(|key| key.content.is_some())
                && !keys.iter().any(|key| may_overtake(replica, &key.name, key.base.version))
        };
        let cold_values = || Unloaded::of(&replica.store, &mut keys.iter().map(|key| &key.name[..]), now);
        if !self.workspace.messages.is_empty() && !may_publish()
            || keys.len() > 1 && replica.store.cold().has_any() && cold_values().are_many()
            || !may_be_child(keys, ancestors)
        {
            return false;
        }
        self.bytes += bytes;
        keys.len() == group.keys.len() || self.take_further_keys(group, ancestors, keys)
    }

    fn take_further_keys(&self, group: &UpdateGroup, ancestors: &Ancestors, keys: &mut [RoundKey]) -> bool {
        let further: Vec<Bytes> = keys[group.keys.len()..].iter().map(|key| key.name.clone()).collect();
        keys.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let last_arrival = group.updates.iter().map(|update| update.arrived_at).max().unwrap_or(self.began);
        self.go_together(keys.iter().map(|key| key.slot))
            && !self.is_claimed(&further)
            && self.engine.acquire_keys(&further, last_arrival, ancestors)
    }
}

/// Begins to load the records of the first of these keys.
#[inline(never)]
fn prefetch(replica: &Replica, keys: &[Bytes]) {
    let keys = keys.iter().take(PREFETCH_KEYS_MAX).map(|key| &key[..]);
    replica.store.prefetch(keys, &mut [Slot::FIRST; PREFETCH_KEYS_MAX]);
}

/// What a key holds after these ancestors, and its record if that is live.
#[inline]
fn base_of(
    replica: &Replica,
    ancestors: &Ancestors,
    slot: Slot,
    key: &[u8],
    now: UnixMs,
) -> (Base, Option<StoredRecord>) {
    let Some(record) = ancestors.iter().find_map(|ancestor| ancestor.result(key)) else {
        return replica.store.base(slot, key, now);
    };
    let base = Base { version: record.version(), is_live: record.is_live(now) };
    (base, base.is_live.then_some(record))
}

/// A child has to write, and to use a key that its parent writes. So only a replica that has the parent accepts it.
#[inline]
fn may_be_child(keys: &[RoundKey], ancestors: &Ancestors) -> bool {
    ancestors.first().is_none_or(|parent| {
        keys.iter().any(|key| key.content.is_some()) && keys.iter().any(|key| parent.writes(&key.name))
    })
}

/// Makes what is sent of a key's new value, unless that is too much for a round. Returns its size.
#[inline]
fn encode(replica: &Replica, ancestors: &Ancestors, key: &mut RoundKey) -> usize {
    let Some((Some(value), _)) = &key.content else { return 0 };
    let mut bytes = value.as_ref().byte_len();
    key.is_large = !fits_in_hint(value.as_ref());
    if (bytes >= LONG_BYTES || key.is_large)
        && key.base.is_live
        && let Some(record) = match ancestors.iter().find(|ancestor| ancestor.ballot == key.base.version) {
            Some(ancestor) => ancestor.result(&key.name),
            None => replica.store.record_at(key.slot, &key.name, key.base.version),
        }
        && record.unloaded().is_none()
        && let Some(before) = record.to_value()
        && let Some(delta) = delta_of(&before, value)
    {
        bytes = delta.bytes.len();
        key.encoded = Some(Box::new(delta));
    } else if !matches!(value, Value::String(_) | Value::Flat(_)) && bytes <= BYTES_MAX {
        key.encoded = Some(Box::new(Payload::of(value)));
    }
    bytes
}
