//! Carries out a RENAME or COPY in several updates, each of one key.

use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::quality::FixedState;
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{Action, StepRef, Traits, Update, UpdateEngine};
use ringkv_cluster::replica::Replica;
use ringkv_peer::UpdateResult;
use smallvec::SmallVec;

use super::sequence::{Move, MoveKind, MoveSequence, NextStep};
use crate::data::key::qualify::parse_qualified_copy;

/// What an update moves, if it is such a command for keys of different slots.
#[inline]
pub(crate) fn move_of(update: &Update) -> Option<Move> {
    let [source, destination] = &update.keys[..] else { return None };
    let words: SmallVec<[&[u8]; 6]> = match &update.action {
        Action::Command(words) => words.iter().map(|word| &**word).collect(),
        Action::Transaction(transaction) if update.traits.contains(Traits::SINGLE_COMMAND) => {
            let StepRef::Command(words) = transaction.steps().next()? else { return None };
            words.map(|word| word.bytes).collect()
        }
        _ => return None,
    };
    let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
    let kind = if is("RENAME") {
        MoveKind::Rename
    } else if is("RENAMENX") {
        MoveKind::RenameNx
    } else if is("COPY") {
        MoveKind::Copy { replace: parse_qualified_copy(destination, words[3..].iter().copied()).ok()? }
    } else {
        return None;
    };
    (update.slot != Slot::of_key(destination)).then(|| Move {
        kind,
        source: source.clone(),
        destination: destination.clone(),
    })
}

/// Returns the result of the whole command.
pub(crate) async fn run(engine: &Arc<UpdateEngine>, task: Move) -> UpdateResult {
    let changed_slots = [Slot::of_key(&task.source), Slot::of_key(&task.destination)].into_iter().collect();
    let (mut sequence, mut update) = MoveSequence::begin(task, new_id(&engine.coordinator.replica));
    loop {
        let reply = match engine.update_one(update).await {
            UpdateResult::Done { reply, .. } => reply,
            failure => return failure,
        };
        match sequence.next(reply) {
            NextStep::Update(next) => update = next,
            NextStep::Reply(reply) => return UpdateResult::Done { reply, changed_slots },
        }
    }
}

/// An id that no other move on any node has, in all likelihood: the hash of a new version.
fn new_id(replica: &Replica) -> u64 {
    FixedState::default().hash_one((replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation()))
}
