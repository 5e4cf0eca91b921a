//! The computed groups of a round, and what the proposer's own replica does with one.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::ledger::{Entry, KeyUse, Receipt};
use ringkv_base::memory::growth::PendingGrowth;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::pubsub::OwnedMessage;
use ringkv_base::record::Record;
use ringkv_base::ring::Slot;
use ringkv_base::time::UnixMs;
use ringkv_base::value::Value;
use ringkv_base::version::{Base, Hlc, Version};
use ringkv_peer::{ConditionalWrite, Format, Payload};
use ringkv_store::{ConditionalKey, NewValue};
use smallvec::SmallVec;

use super::overlap::{Ancestors, SentGroup, SingleKeyEntry};
use super::votes::{Decision, Vote, decide};
use crate::coordinator::ConsistentHashingKvStore;
use crate::coordinator::ledger::publications::Publication;
use crate::coordinator::update::compute::content::KeyContent;
use crate::coordinator::update::compute::workspace::Output;
use crate::coordinator::update::proposer::queue::UpdateGroup;
use crate::coordinator::update::proposer::queued_update::QueuedUpdate;
use crate::coordinator::update::request::RequestId;
use crate::coordinator::update::two_rounds::key_write::keep_delta;
use crate::coordinator::update::two_rounds::proposal::KeyVersions;
use crate::replica::Replica;

/// What the groups of a round have computed, back to back, so that a group takes no allocation of its own.
#[derive(Default)]
pub(super) struct Computed {
    /// The updates of each group, until these leave the round.
    pub(super) queued: Vec<UpdateGroup>,
    pub(super) keys: Vec<RoundKey>,
    pub(super) outputs: Vec<Output>,
    pub(super) replies: Bytes,
    pub(super) ledger_entries: Vec<u8>,
    /// What the groups add to the keys, until all are decided.
    pub(super) pending_growth: Option<PendingGrowth>,
}

/// A key that a group has used.
pub(super) struct RoundKey {
    pub(super) slot: Slot,
    pub(super) name: Bytes,
    pub(super) base: Base,
    /// What it holds afterwards; `None` if it is only read.
    pub(super) content: Option<KeyContent>,
    /// What is sent, unless that is the bytes of the value.
    pub(super) encoded: Option<Box<Payload>>,
    /// Whether that value is too large for a hint.
    pub(super) is_large: bool,
}

/// What a group publishes if it takes effect.
pub(super) enum Messages {
    /// The ledgers keep them. The ballot is set when it is drawn.
    Recorded(Publication),
    Unrecorded(Vec<OwnedMessage>),
}

/// One group of a round. The positions and ranges are those of its parts in [`Computed`].
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Group {
    pub(super) queued: usize,
    /// All its keys, sorted.
    pub(super) keys: Range<usize>,
    pub(super) first_output: usize,
    pub(super) messages: Option<Box<Messages>>,
    pub(super) ancestors: Ancestors,
    /// Whether the round has been set to go on when its parent is decided.
    pub(super) awaits_parent: bool,
    /// Set from when it has released its keys for a child until it is decided.
    pub(super) sent: Option<Arc<SentGroup>>,
    /// Set once its keys are reserved.
    pub(super) ballot: Option<Version>,
    pub(super) ledger_entry: Range<usize>,
    /// Those of the other replicas.
    pub(super) votes: [Vote; 2],
    /// Whether a replica, which may be this one, has refused it.
    pub(super) is_refused: bool,
    /// Whether its keys are assigned to this node, so that their next updates come here, too.
    pub(super) is_assigned: bool,
    pub(super) is_decided: bool,
    pub(super) is_committed: bool,
}

impl RoundKey {
    #[inline]
    fn conditional(&self) -> ConditionalKey<'_> {
        let (value, expires_at) =
            self.content.as_ref().map_or((None, None), |(value, at)| (value.as_ref().map(NewValue::from), *at));
        ConditionalKey {
            slot: self.slot,
            record: Record::new(&self.name, value, expires_at),
            base: self.base,
            is_written: self.content.is_some(),
        }
    }

    /// Its new value as the other replicas get it.
    fn payload(&self) -> Option<Payload<&[u8]>> {
        match (&self.encoded, &self.content) {
            (Some(encoded), _) => Some(Payload::as_ref(encoded)),
            (None, Some((Some(Value::String(bytes)), _))) => Some(Payload::string(bytes)),
            (None, Some((Some(Value::Flat(bytes)), _))) => Some(Payload { format: Format::Collection, bytes }),
            (None, _) => None,
        }
    }
}

/// Calls `act` with these keys as the store takes them.
#[inline]
fn with_conditional<T>(keys: &[RoundKey], act: impl FnOnce(&[ConditionalKey<'_>]) -> T) -> T {
    match keys {
        [only] => act(&[only.conditional()]),
        _ => act(&keys.iter().map(RoundKey::conditional).collect::<Vec<_>>()),
    }
}

/// Ends the reservations of keys under a ballot, whose writes may be left on another replica or not.
fn release(replica: &Replica, keys: &[RoundKey], ballot: Version, may_be_left: bool) {
    for key in keys {
        replica.store.release(key.slot, &key.name, ballot, may_be_left);
    }
}

/// The updates of a group that get receipts.
#[inline]
fn with_receipts<'a>(
    group: &'a UpdateGroup,
    outputs: &'a [Output],
) -> impl Iterator<Item = (RequestId, &'a QueuedUpdate, &'a Output)> + Clone {
    let with_effect = group.updates.iter().zip(outputs).filter(|(_, output)| output.has_effect());
    with_effect
        .filter(|_| !is_on(Mutation::NoReceipts))
        .filter_map(|(update, output)| Some((update.id?, update, output)))
}

impl Group {
    #[inline]
    pub(super) fn keys<'c>(&self, computed: &'c Computed) -> &'c [RoundKey] {
        &computed.keys[self.keys.clone()]
    }

    /// The ballot of its intent, if it has one.
    pub(super) fn intent(&self) -> Option<Version> {
        self.ballot.filter(|_| self.keys.len() > 1)
    }

    /// Draws the ballot and reserves the keys, or only confirms their bases if none changes. False if it needs two rounds.
    #[inline]
    pub(super) fn reserve(
        &mut self,
        coordinator: &ConsistentHashingKvStore,
        computed: &mut Computed,
        now: UnixMs,
    ) -> bool {
        let replica = &*coordinator.replica;
        let store = &replica.store;
        let keys = self.keys(computed);
        if keys.iter().all(|key| key.content.is_none()) {
            self.is_refused = !with_conditional(keys, |keys| replica.confirm_bases(keys, now));
            return !self.is_refused && !self.is_fenced(replica, computed);
        }
        if !keys.iter().all(|key| replica.may_vote(key.slot, now)) {
            return false;
        }
        let ballot = coordinator.stamp_above(keys.iter().map(|key| key.base.version).max().unwrap_or_default(), now);
        if keys.len() > 1 && !is_on(Mutation::ProposerNotesNoIntent) {
            store.begin_in_one_round(ballot, keys.iter().map(|key| &key.name), now);
        }
        let ancestors: SmallVec<[Version; 3]> = self.ancestors.iter().map(|ancestor| ancestor.ballot).collect();
        self.is_refused = !keys.iter().all(|key| store.reserve(&key.conditional(), ballot, &ancestors, now));
        if self.is_refused || self.is_fenced(replica, computed) {
            release(replica, keys, ballot, false);
            if keys.len() > 1 {
                replica.resolve_transaction(ballot, false);
            }
            return false;
        }
        self.ballot = Some(ballot);
        if is_on(Mutation::ProposerStoresFirst) {
            self.commit(replica, computed, now);
        }
        self.add_ledger_entry(replica, ballot, computed);
        true
    }

    /// Whether one of its updates may have been decided. The reservations keep the fences from rising.
    #[inline]
    fn is_fenced(&self, replica: &Replica, computed: &Computed) -> bool {
        let fence = self
            .keys(computed)
            .iter()
            .map(|key| replica.store.ledger_view().fence(key.slot))
            .fold(Hlc::default(), Ord::max);
        computed.queued[self.queued].updates.iter().filter_map(|update| update.id).any(|id| id.version.hlc() <= fence)
            && !is_on(Mutation::OneRoundIgnoresFence)
    }

    #[inline]
    fn add_ledger_entry(&mut self, replica: &Replica, ballot: Version, computed: &mut Computed) {
        let keys = &computed.keys[self.keys.clone()];
        let mut entry = Entry { ballot, ..Entry::default() };
        entry.keys.reserve(keys.len());
        for key in keys.iter().filter(|key| key.content.is_some()) {
            entry.keys.push(KeyUse::written(&key.name, key.base.version));
        }
        if keys.len() == 1 && !is_on(Mutation::ChildOmitsReceipts) {
            // No intent makes a later update spread the entries of these ancestors, so this one stands for them all.
            for ancestor in self.ancestors.iter().map_while(|ancestor| ancestor.entry.as_ref()) {
                entry.keys[0].base = ancestor.base;
                entry.receipts.extend(ancestor.receipts.iter().map(|(id, reply)| Receipt { id: *id, reply }));
            }
        }
        let with_receipts = with_receipts(&computed.queued[self.queued], &computed.outputs[self.first_output..]);
        for (id, _, output) in with_receipts.clone() {
            entry.receipts.push(Receipt { id: id.version, reply: &computed.replies[output.reply.clone()] });
        }
        if entry.keys.len() < keys.len() && !is_on(Mutation::ReadKeyIsNotInEntry) {
            // A decision looks for a receipt by its key, and for those who rely on a plain write by the key of that.
            let mut of_receipts: Vec<_> = with_receipts.map(|(id, update, _)| &update.command.keys[id.key]).collect();
            of_receipts.sort_unstable();
            for RoundKey { name, base, .. } in keys.iter().filter(|key| key.content.is_none()) {
                if of_receipts.binary_search(&name).is_ok() || replica.is_open_write(name, base.version) {
                    entry.keys.push(KeyUse { is_written: false, ..KeyUse::written(name, base.version) });
                }
            }
        }
        if let Some(Messages::Recorded(publication)) = self.messages.as_deref_mut() {
            publication.ballot = ballot;
            entry.messages = &publication.messages;
        }
        self.ledger_entry.start = computed.ledger_entries.len();
        entry.encode(&mut computed.ledger_entries);
        self.ledger_entry.end = computed.ledger_entries.len();
    }

    /// What its children need. `None` if it can have none: it has no ballot, or their entries would have to repeat its messages.
    pub(super) fn as_parent(&self, computed: &Computed) -> Option<SentGroup> {
        let keys = self.keys(computed);
        let has_recorded_messages = matches!(self.messages.as_deref(), Some(Messages::Recorded(_)));
        let ballot = self.ballot.filter(|_| keys.len() > 1 || !has_recorded_messages)?;
        let entry = (keys.len() == 1).then(|| {
            let updates = with_receipts(&computed.queued[self.queued], &computed.outputs[self.first_output..]);
            let receipts = updates.map(|(id, _, output)| (id.version, computed.replies.slice(output.reply.clone())));
            SingleKeyEntry { base: keys[0].base.version, receipts: receipts.collect() }
        });
        let keys = keys.iter().map(|key| (key.name.clone(), key.content.clone())).collect();
        Some(SentGroup::new(ballot, keys, entry, self.ancestors.first().cloned()))
    }

    /// Appends what another replica is sent, with or without the entry for its ledger.
    #[inline]
    pub(super) fn encode(&self, computed: &Computed, with_entry: bool, out: &mut Vec<u8>) {
        let mut entry = if with_entry { &computed.ledger_entries[self.ledger_entry.clone()] } else { &[] };
        for (number, key) in (1..).zip(self.keys(computed)) {
            let write = ConditionalWrite {
                record: Record::new(&key.name, key.payload(), key.content.as_ref().and_then(|(_, at)| *at)),
                base: key.base,
                ballot: self.ballot.filter(|_| key.content.is_some()),
                is_large: key.is_large,
                entry: std::mem::take(&mut entry),
                has_next: number < self.keys.len(),
            };
            write.encode(out);
        }
    }

    /// Decides by the votes, and changes the store accordingly. Its parent must be decided.
    #[inline]
    pub(super) fn decide(&mut self, replica: &Replica, computed: &Computed, now: UnixMs) -> Decision {
        if self.ancestors.first().is_some_and(|parent| parent.outcome() == Some(false)) {
            // Its refusals say nothing of other updates.
            self.is_refused = false;
            self.discount_acks();
        }
        let decision = decide(self.votes, self.ballot.is_some());
        match decision {
            Decision::Commit if self.commit(replica, computed, now) => self.is_committed = true,
            Decision::Commit if self.ballot.is_none() => {
                self.is_refused = true;
                return Decision::FallBack;
            }
            Decision::Commit => {
                self.discount_acks();
                return self.decide(replica, computed, now);
            }
            Decision::FallBack if let Some(ballot) = self.ballot => {
                release(replica, self.keys(computed), ballot, false);
            }
            Decision::Indeterminate => self.abandon(replica, computed),
            Decision::FallBack | Decision::Wait | Decision::Ask | Decision::Revert => {}
        }
        decision
    }

    /// Has the writes reverted where they are accepted, since this node cannot store them.
    fn discount_acks(&mut self) {
        self.votes = self.votes.map(|vote| if vote == Vote::Accepted { Vote::Unknown } else { vote });
    }

    /// Ends its reservations although another replica may have its writes. A transaction is then settled.
    #[cold]
    pub(super) fn abandon(&self, replica: &Replica, computed: &Computed) {
        let keys = self.keys(computed);
        let Some(ballot) = self.ballot else { return };
        replica.store.abandon_in_one_round(ballot);
        release(replica, keys, ballot, self.ancestors.is_empty() || !is_on(Mutation::ChildLeavesNoMinBallot));
        if self.intent().is_some() {
            replica.forwarded.refresh(keys.iter().map(|key| key.name.clone()).collect());
        }
    }

    /// Stores the writes here, or marks the bases if there are none. False if this replica cannot count for it any more.
    #[inline]
    fn commit(&self, replica: &Replica, computed: &Computed, now: UnixMs) -> bool {
        let keys = self.keys(computed);
        let Some(ballot) = self.ballot else {
            // Several keys are of one moment only if this replica has held them while the other one has confirmed them.
            let is_one_moment = keys.len() == 1 || is_on(Mutation::ReadsAreNotRechecked);
            return with_conditional(keys, |keys| {
                (is_one_moment || replica.confirm_bases(keys, now)) && replica.rely_on(keys)
            });
        };
        for key in keys {
            if let (Some(sent), Some((Some(value), expires_at))) = (&key.encoded, &key.content) {
                keep_delta(replica, Record::new(&key.name, value, *expires_at), (ballot, key.base.version), sent);
            }
        }
        let entry = &computed.ledger_entries[self.ledger_entry.clone()];
        let is_stored = keys.iter().all(|key| replica.may_ack(key.slot))
            && with_conditional(keys, |keys| replica.store.commit_reserved(keys, ballot, entry, now));
        if is_stored {
            replica.decided_ballots.insert(ballot);
        }
        is_stored
    }

    /// The versions with which it has left the keys of one of its updates.
    pub(super) fn versions(&self, keys: &[RoundKey], update: &QueuedUpdate, output: &Output) -> KeyVersions {
        let version = |name: &Bytes| {
            let key = &keys[keys.binary_search_by(|key| key.name.cmp(name)).ok()?];
            let version = self.ballot.filter(|_| key.content.is_some()).unwrap_or(key.base.version);
            (version > Version::default()).then(|| (key.slot, name.clone(), version))
        };
        update.command.keys.iter().chain(&output.further_keys).filter_map(version).collect()
    }
}
