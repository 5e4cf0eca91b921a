//! The proof that an attempt leaves in the ledgers (`ringkv_base::ledger`): what it has to review first, what follows from that, and its entries.

use bytes::Bytes;
use foldhash::HashMap;
use ringkv_base::ledger::{Doubt, Entry, Excerpt, Fate, History, KeyUse, Receipt, Verdict};
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_base::version::Version;
use ringkv_peer::UpdateResult;
use ringkv_store::{ascending_slots, is_commit_record, is_large_record};
use smallvec::SmallVec;

use super::context::StepContext;
use super::key::{KeyState, KeyVersions, ProposalKey};
use super::kind::Kind;
use crate::coordinator::ledger::marks::OpenWrite;
use crate::coordinator::ledger::publications::{Publication, UNRECORDED};
use crate::coordinator::ledger::review::{Review, ReviewedKey};
use crate::coordinator::update::compute::workspace::{STORED_BYTES_MAX, Workspace};
use crate::coordinator::update::proposer::queued_update::QueuedUpdate;
use crate::coordinator::update::recovery::decision::Decision;
use crate::coordinator::update::request::Action;

/// An entry has so many bytes of replies. Further receipts have none.
const REPLY_BYTES_MAX: usize = (8 << 20) + STORED_BYTES_MAX;

/// What the current attempt has found in the ledgers, and what it leaves there.
#[derive(Default)]
pub(super) struct Proof {
    /// Whether the attempt leaves entries, as it does wherever replicas keep ledgers.
    pub(super) is_recorded: bool,
    /// How many keys go into one entry, if the attempt is a large transaction.
    part_keys: Option<usize>,
    /// Whether its written keys are in the entries of its parts, and not in that of its commit record.
    has_part_entries: bool,
    /// The decisions by the ids of their requests, each with the versions that its request has written.
    pub(super) decisions: HashMap<Version, (Decision, KeyVersions)>,
    /// What has to be published if the attempt succeeds: by requests that it decides, then by its own.
    pub(super) publications: Vec<Publication>,
    pub(super) own_messages: OwnMessages,
}

/// What the entry of an attempt has of its messages.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum OwnMessages {
    /// It publishes none.
    #[default]
    None,
    /// They are the last of its publications.
    Recorded,
    /// They are too long, so it has only a mark.
    Unrecorded,
}

/// The requests that these updates decide. Such updates are in groups of one key.
fn doubts(updates: &[QueuedUpdate]) -> impl Iterator<Item = Doubt> {
    updates
        .iter()
        .filter_map(|update| if let Action::Decide(doubt) = update.command.action { Some(doubt) } else { None })
}

/// From which version on an attempt gives a verdict on its keys, if it does.
fn verdict_since(updates: &[QueuedUpdate], settles: bool) -> Option<Version> {
    if settles && !is_on(Mutation::SettlingHasNoVerdict) {
        Some(Version::default())
    } else {
        doubts(updates).map(|doubt| doubt.id).min()
    }
}

/// The receipts of the updates that have an id and an effect, each with the key by which it has to be found.
pub(super) fn receipts<'a>(
    updates: &'a [QueuedUpdate],
    computed: &'a Workspace,
) -> impl Iterator<Item = (&'a Bytes, Receipt<'a>)> {
    updates.iter().zip(&computed.outputs).filter_map(|(update, output)| {
        let id = update.id?;

        (output.has_effect() && !is_on(Mutation::NoReceipts)).then(|| {
            (&update.command.keys[id.key], Receipt { id: id.version, reply: &computed.replies[output.reply.clone()] })
        })
    })
}

impl Proof {
    /// Begins the proof of an attempt whose keys were read and computed. Returns its review if it needs one.
    pub(super) fn plan(
        &mut self,
        keys: &[ProposalKey],
        updates: &[QueuedUpdate],
        (kind, settles): (&Kind, bool),
        context: &StepContext<'_>,
    ) -> Option<Box<Review>> {
        let topology = context.cluster.topology;
        if !topology.quorum.keeps_ledgers() {
            return None;
        }
        self.is_recorded = true;
        if let Kind::Large(_) = kind {
            let name_bytes = keys.iter().map(|key| key.name.len()).sum::<usize>() / keys.len();
            self.part_keys = Some(context.cluster.part_len(std::iter::repeat(name_bytes)));
            self.has_part_entries = !settles && keys.iter().any(|key| key.is_changed && key.is_commit_record());
        }
        let needed = usize::from(topology.quorum.write);
        let since = verdict_since(updates, settles);
        let mut review = Review { keys_at_once: self.keys_at_once(), ..Review::default() };
        let mut in_parts = Vec::new();
        for key in keys {
            let KeyState::Seen { prepared, .. } = &key.state else { continue };
            let &ProposalKey { slot, ref name, .. } = key;
            let base = key.base();
            review.ballot = review.ballot.max(prepared.ballot);
            let is_rare = prepared.holder_count() < needed && base == key.shown;
            if self.is_in_part_entry(key)
                && key.must_be_written(prepared, needed)
                && !is_on(Mutation::PartsLeaveNoEntries)
            {
                in_parts.push(key);
                review.slots.push(slot);
            }
            if since.is_some() || is_rare {
                let replicas = topology.replicas(slot).as_slice().iter().zip(&prepared.replicas);
                let few_holders =
                    is_rare.then(|| replicas.filter(|(_, shown)| shown.is_holder).map(|(node, _)| *node).collect());
                let since = since.into_iter().chain(is_rare.then_some(base)).min().unwrap_or(base);
                review.keys.push(ReviewedKey {
                    slot,
                    name: name.clone(),
                    base,
                    few_holders,
                    since,
                    doubts: doubts(updates).collect(),
                });
            } else if !key.must_be_written(prepared, needed)
                && context.host.is_open_write(name, base)
                && !is_on(Mutation::UnchangedLeavesNoMark)
            {
                review.marks.push(OpenWrite { slot, key: name.clone(), version: base });
            }
        }
        for part in in_parts.chunks(review.keys_at_once) {
            let keys = part.iter().map(|key| KeyUse::written(&key.name, key.base())).collect();
            review.entries.push(Entry { ballot: review.ballot, keys, ..Entry::default() }.to_vec().into());
        }
        let is_empty = review.keys.is_empty() && review.marks.is_empty() && review.slots.is_empty();
        (!is_empty).then(|| Box::new(review))
    }

    /// How many keys may be in one request of the review, or in an entry without receipts.
    pub(super) fn keys_at_once(&self) -> usize {
        self.part_keys.unwrap_or(usize::MAX)
    }

    fn is_in_part_entry(&self, key: &ProposalKey) -> bool {
        self.has_part_entries && !key.has_receipt && !key.is_commit_record()
    }

    /// Takes the entries that the review has found: gives the keys their verdicts, and decides the requests in doubt.
    pub(super) fn conclude(
        &mut self,
        found: &Excerpt,
        keys: &mut [ProposalKey],
        updates: &[QueuedUpdate],
        settles: bool,
    ) {
        let Some(since) = verdict_since(updates, settles) else { return };
        let entries: Vec<Entry<'_>> = found.entries.iter().filter_map(|bytes| Entry::decode(bytes)).collect();
        let history = History::new(keys.iter().map(|key| (&key.name[..], key.base())), &entries, found.forgotten);
        for doubt in doubts(updates) {
            let decision = match history.fate(&keys[0].name, doubt) {
                Fate::Done(entry, reply) => self.replay(entry, reply),
                Fate::Written => (Decision::TookEffect(UpdateResult::unchanged("")), KeyVersions::new()),
                Fate::NoEffect => (Decision::NoEffect, KeyVersions::new()),
                Fate::Forgotten => continue,
            };
            self.decisions.insert(doubt.id, decision);
        }
        self.publications.sort();
        let verdicts: Vec<_> = keys.iter().map(|key| history.verdict(&key.name, since)).collect();
        for (key, verdict) in keys.iter_mut().zip(verdicts) {
            key.extras.get_or_insert_default().verdict = verdict.into();
        }
    }

    /// The decision for a request that has taken effect in an earlier attempt, whose messages are published again.
    fn replay(&mut self, entry: &Entry<'_>, reply: &[u8]) -> (Decision, KeyVersions) {
        let is_known = self.publications.iter().any(|known| known.ballot == entry.ballot);
        if !entry.messages.is_empty() && !is_known && !is_on(Mutation::MessagesDieWithProposer) {
            self.publications
                .push(Publication { ballot: entry.ballot, messages: Bytes::copy_from_slice(entry.messages) });
        }
        let written = entry.keys.iter().filter(|key| key.is_written && !is_commit_record(key.name));
        let versions: KeyVersions =
            written.map(|key| (Slot::of_key(key.name), Bytes::copy_from_slice(key.name), entry.ballot)).collect();
        let changed_slots = match is_large_record(entry.keys[0].name) {
            // Its other keys are in the entries of its parts.
            true => Slot::all().collect(),
            false => ascending_slots(versions.iter().map(|(slot, ..)| *slot)),
        };
        (Decision::TookEffect(UpdateResult::done(Bytes::copy_from_slice(reply), changed_slots)), versions)
    }

    /// Notes the messages of a group, if the ledgers keep them.
    pub(super) fn keep_messages(&mut self, ballot: Version, updates: &[QueuedUpdate], computed: &Workspace) {
        if let Some(publication) = computed.publication(ballot, updates) {
            self.publications.push(publication);
            self.own_messages = OwnMessages::Recorded;
        } else if !computed.messages.is_empty() {
            self.own_messages = OwnMessages::Unrecorded;
        }
    }

    /// The encoded entry of these keys, whose first one carries it. It is empty if the attempt leaves none.
    pub(super) fn entry<'a>(
        &'a self,
        ballot: Version,
        keys: impl Iterator<Item = &'a ProposalKey>,
        receipts: impl Iterator<Item = Receipt<'a>>,
    ) -> Vec<u8> {
        let used = |key: &'a ProposalKey| KeyUse {
            name: &key.name,
            base: key.base(),
            is_written: key.is_written(),
            verdict: Verdict(key.extra(|extras| &extras.verdict[..])),
        };
        let keys: SmallVec<_> = keys.filter(|key| self.is_recorded && !self.is_in_part_entry(key)).map(used).collect();
        if keys.is_empty() {
            return Vec::new();
        }
        let mut room = REPLY_BYTES_MAX;
        let fitting = |receipt: Receipt<'a>| {
            let reply = if receipt.reply.len() <= room { receipt.reply } else { &[] };
            room -= reply.len();
            Receipt { reply, ..receipt }
        };
        let messages = match (self.own_messages, self.publications.last()) {
            (OwnMessages::Recorded, Some(own)) => &own.messages[..],
            (OwnMessages::Unrecorded, _) => UNRECORDED,
            _ => &[],
        };
        Entry { is_mark: false, ballot, keys, receipts: receipts.map(fitting).collect(), messages }.to_vec()
    }
}
