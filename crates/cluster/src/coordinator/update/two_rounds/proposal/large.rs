//! Large transactions: those with more keys or bytes than one message can carry within `request_timeout`.
//!
//! Their keys are noted and prepared in *parts*, each of which is sent when all replicas have answered the one before. So other
//! requests pass between the parts. These rules keep a large transaction atomic:
//!
//! * Only the nodes that could be reached at first take part, and each has to confirm every part. So every promise that counts is
//!   from a replica that knows all keys (`store/updates/large_intents.rs`).
//! * It always has a commit record (`update/transaction/distributed.rs`), so its keys can be written one by one.
//! * Whoever settles it writes only the keys that the record changes or that too few replicas show, and these one by one, too. But
//!   a small transaction may have no record. So the keys of each small one that a replica has met are settled together, as always.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::version::Version;
use ringkv_store::IntentPart;
use triomphe::Arc;

use super::{KeyState, Proposal, ProposalKey, StepContext};
use crate::coordinator::Completion;
use crate::coordinator::update::cluster_view::ClusterView;
use crate::coordinator::update::compute::content::pool_values;
use crate::coordinator::update::two_rounds::prepare::PreparedKey;

/// So many results of prepares are shared. They differ only in which replicas have replied.
const SHARED_MAX: usize = 32;

/// The first round of one attempt of a large transaction: which part is next, and what follows from its replies.
pub(in crate::coordinator::update) struct Parts {
    stage: Stage,
    /// The parts of this stage that were not sent yet, as positions of keys.
    unsent: VecDeque<Vec<usize>>,
    /// Where the next keys belong in the intent.
    intent: IntentPart,
    /// The keys of the small transactions that the participants have met.
    together: Vec<Bytes>,
    /// What the prepares of many keys have in common.
    shared: Vec<Arc<PreparedKey>>,
}

/// What is done with each part.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The only stage of a transaction that carries out updates.
    NoteAndPrepare,
    /// The first stage of one that settles others. It gets promises beside their intents only once it has all their keys.
    Note,
    /// Its second stage.
    Prepare,
    /// A part has failed, so no further one is sent.
    Failed,
}

/// Keys that are sent at once.
pub(in crate::coordinator::update) struct Part {
    /// Their positions in the proposal.
    pub(crate) positions: Vec<usize>,
    /// Set if the participants have to note them. [`Parts::noted`] takes the result.
    pub(crate) intent: Option<IntentPart>,
    /// Whether they are prepared. [`Parts::prepared`] takes the results, before that of the intent.
    pub(crate) is_prepared: bool,
}

impl Parts {
    pub(in crate::coordinator::update) fn new(proposal: &Proposal, ballot: Version, cluster: &ClusterView<'_>) -> Self {
        let settles = proposal.settles();
        let total = proposal.keys.len();
        Self {
            stage: if settles { Stage::Note } else { Stage::NoteAndPrepare },
            unsent: divide(&proposal.keys, 0..total, proposal.computation.bytes / total, cluster),
            intent: IntentPart { ballot, settles, before: 0, total },
            together: Vec::new(),
            shared: Vec::new(),
        }
    }

    /// The part to send, once the last one has its results. `None`: the proposal can advance.
    pub(in crate::coordinator::update) fn next_part(
        &mut self,
        proposal: &mut Proposal,
        cluster: &ClusterView<'_>,
    ) -> Option<Part> {
        if self.stage == Stage::Note && self.unsent.is_empty() {
            self.plan_settling_prepares(&mut proposal.keys, cluster);
        }
        if self.stage != Stage::Failed
            && let Some(positions) = self.unsent.pop_front()
        {
            let intent = (self.stage != Stage::Prepare).then_some(self.intent);
            return Some(Part { positions, intent, is_prepared: self.stage != Stage::Note });
        }
        // Otherwise each attempt might find further keys that need force.
        if proposal.keys.iter().any(|key| key.flags.force) {
            proposal.keys.iter_mut().for_each(|key| key.flags.force = true);
        }
        proposal.awaited = 0;
        None
    }

    /// Takes the results of a part's prepares. A key without a quorum ends the attempt. So does one that other requests are
    /// using, unless it settles: the next attempt claims all keys, so it need not know which others are contended.
    pub(in crate::coordinator::update) fn prepared(
        &mut self,
        proposal: &mut Proposal,
        part: &Part,
        completions: impl IntoIterator<Item = Completion>,
        context: &StepContext<'_>,
    ) {
        let needed = usize::from(context.cluster.topology.quorum.update_quorum());
        for (&position, completion) in part.positions.iter().zip(completions) {
            proposal.complete(Some(position), completion);
            let key = &mut proposal.keys[position];
            if let Some(prepared) =
                key.compact(context.host.likely_record(key.slot, &key.name, context.now.wall), needed)
            {
                self.share(prepared);
            }
            let is_overtaken = key.is_above_ballot(needed, true);
            match key.state {
                KeyState::Failed(_) | KeyState::Fenced(_) => {}
                _ if self.intent.settles => continue,
                KeyState::Conflict(_) => {}
                KeyState::Unstable | KeyState::Contested(_) => proposal.attempts.was_overtaken = true,
                _ if is_overtaken => {
                    key.state = KeyState::Conflict(key.shown);
                    proposal.attempts.was_overtaken = true;
                }
                KeyState::Unknown | KeyState::Seen { .. } | KeyState::Done => continue,
            }
            self.stage = Stage::Failed;
        }
        pool_values(&mut proposal.keys, &part.positions, ProposalKey::compact_content);
    }

    fn share(&mut self, prepared: &mut Arc<PreparedKey>) {
        if let Some(equal) = self.shared.iter().find(|known| *known == prepared) {
            prepared.clone_from(equal);
        } else if self.shared.len() < SHARED_MAX {
            self.shared.push(prepared.clone());
        }
    }

    /// Takes what the participants have said about a part: the keys of the small transactions that they have met, or the ballot
    /// in the way. That is the ballot of another transaction, or its own if a participant is lost.
    pub(in crate::coordinator::update) fn noted(
        &mut self,
        proposal: &mut Proposal,
        part: &Part,
        confirmation: Result<Vec<Bytes>, Version>,
    ) {
        match confirmation {
            Ok(together) => {
                self.together.extend(together);
                self.intent.before += part.positions.len();
            }
            Err(in_the_way) => {
                proposal.keys[0].state = KeyState::Conflict(in_the_way);
                self.stage = Stage::Failed;
            }
        }
    }

    fn plan_settling_prepares(&mut self, keys: &mut [ProposalKey], cluster: &ClusterView<'_>) {
        self.together.sort_unstable();
        for key in &mut *keys {
            let is_together = self.together.binary_search(&key.name).is_ok() && !is_on(Mutation::SmallIsSettledInParts);
            key.is_settled_alone = !is_together && !key.is_commit_record();
        }
        let (alone, at_once): (Vec<_>, Vec<_>) = (0..keys.len()).partition(|&position| keys[position].is_settled_alone);
        self.unsent = divide(keys, alone.into_iter(), 0, cluster);
        // What is written together needs the promises of the same replicas, so it is prepared in one message.
        self.unsent.push_front(at_once);
        self.stage = Stage::Prepare;
    }
}

/// Divides positions of keys into parts, with the commit records first. The reply for each is expected to have `value_bytes`.
fn divide(
    keys: &[ProposalKey],
    positions: impl Iterator<Item = usize>,
    value_bytes: usize,
    cluster: &ClusterView<'_>,
) -> VecDeque<Vec<usize>> {
    let mut left: Vec<_> = positions.collect();
    let records: Vec<_> = left.extract_if(.., |position| keys[*position].is_commit_record()).collect();
    left.splice(..0, records);
    let mut left = left.into_iter();
    let mut parts = VecDeque::new();
    while left.len() > 0 {
        let len = cluster.part_len(left.as_slice().iter().map(|&position| keys[position].name.len() + value_bytes));
        parts.push_back(left.by_ref().take(len).collect());
    }
    parts
}
