//! Keeps the updates of one batch in order: a plain state machine.
//!
//! Updates that have a key in common form a *chain*, and with an open update, which may use any key, all do. Chains go
//! side by side. Each sends its next piece once the one before has ended: a series, or else a single update.
//! So a piece that has to be repeated is not overtaken.
//!
//! One order holds across chains: whoever pops an element finds what its connection has written before it, such as the job
//! to which an id belongs. So a push waits until the updates before it have reached their replicas, unless these are in its
//! series or are pushes themselves. Where pushes and other updates would keep waiting for each other, all are one chain.
//! If that would be a distributed transaction, an update of keys that the batch has pushed to counts as a push instead.
//!
//! With a blocking command, too, all updates are one chain. It ends before such a command that has to be served on its own.

use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::{HashMap, HashSet, HashSetExt};
use ringkv_base::codec::split_array;
use ringkv_base::mutation::{Mutation, is_on};
use ringkv_base::ring::Slot;
use ringkv_cluster::coordinator::{Action, Traits, Update};
use ringkv_peer::{Reason, UpdateResult};
use smallvec::SmallVec;

use super::stages::Order;

/// The most members of a series, and the most members that are no single commands. They bound its time.
const MEMBERS_MAX: usize = 512;
const PROGRAMS_MAX: usize = 128;
/// The most bytes of the arguments of a series. The delta of one key has to fit into the message of one round.
pub(super) const BYTES_MAX: usize = 256 << 10;
const ONE_KEY_BYTES_MAX: usize = 16 << 10;

/// The updates of a batch, and their results so far.
pub(super) struct Chains {
    all: Vec<Chain>,
    /// What is under way, in the order in which it was sent.
    sent: Vec<Piece>,
    results: Vec<Option<UpdateResult>>,
    /// The position and the slots of each update that is no push and was sent, and for which pushes have not waited yet.
    written: Vec<(usize, SmallVec<[Slot; 4]>)>,
    /// The position of the last push, or else 0. Later updates need not be noted in `written`.
    last_push: usize,
}

struct Chain {
    /// Updates, each with its position in the batch.
    waiting: VecDeque<(usize, Update)>,
    members_max: usize,
}

/// An update that was sent.
enum Piece {
    /// The one of this chain at this position, which is kept if it may block.
    Single(usize, usize, Option<Box<Update>>),
    Series {
        chain: usize,
        positions: Vec<usize>,
        members: Arc<Vec<Update>>,
    },
}

/// Whether an update uses one key and no other.
fn keeps_to_one_key(update: &Update) -> bool {
    update.has_one_key() && !update.is_open()
}

pub(super) fn is_push(update: &Update) -> bool {
    update.traits.contains(Traits::PUSH)
}

/// What is sent next.
#[derive(Default)]
pub(super) struct Step {
    /// These slots have to reach all their replicas first.
    pub(super) awaited: Vec<Slot>,
    pub(super) pieces: Vec<Update>,
}

/// Whether these updates gain nothing from chains, so that all can be sent at once.
pub(super) fn are_independent(updates: &[Update]) -> bool {
    let are_apart = |pair: &[Update]| pair[0].slot != pair[1].slot && (is_push(&pair[0]) || !is_push(&pair[1]));
    matches!(updates, [only] if !only.keys.is_empty())
        || updates.iter().all(keeps_to_one_key) && updates.windows(2).all(are_apart) && have_different_keys(updates)
}

fn have_different_keys(updates: &[Update]) -> bool {
    let mut keys = HashSet::with_capacity(updates.len());
    updates.iter().all(|update| keys.insert(&update.keys[0][..]))
}

/// For each update, the position of the first one of its chain.
fn find_chains(updates: &[Update], order: Order) -> Vec<usize> {
    if order != Order::ByKey || updates.iter().any(Update::is_open) {
        return vec![0; updates.len()];
    }
    // Each update points to an earlier one of its chain, and the first to itself.
    let (mut earlier, mut users) = ((0..updates.len()).collect::<Vec<_>>(), HashMap::<&[u8], usize>::default());
    let first_of = |earlier: &[usize], mut position: usize| {
        while earlier[position] != position {
            position = earlier[position];
        }
        position
    };
    for (position, update) in updates.iter().enumerate() {
        for key in &update.keys {
            let user = *users.entry(key).or_insert(position);
            let (one, other) = (first_of(&earlier, user), first_of(&earlier, position));
            earlier[one.max(other)] = one.min(other);
        }
    }
    (0..updates.len()).map(|position| first_of(&earlier, position)).collect()
}

/// Whether it happens more than once that a push waits for an update which has waited for an earlier push.
fn take_turns_with_pushes(updates: &[Update], chains: &[usize]) -> bool {
    let mut has_pushed = vec![false; updates.len()];
    // The chain of the last update that has followed a push in its chain.
    let mut behind_push = None;
    let mut turns = 0;
    for (update, &chain) in updates.iter().zip(chains) {
        if is_push(update) {
            turns += usize::from(behind_push.take_if(|behind| *behind != chain).is_some());
            has_pushed[chain] = true;
        } else if has_pushed[chain] {
            behind_push = Some(chain);
        }
    }
    turns > 1
}

/// Lets no push wait for the updates of keys to which earlier ones have pushed, such as LTRIM after LPUSH.
fn extend_pushes(updates: &mut [Update]) {
    let mut pushed = HashSet::default();
    for Update { keys, traits, .. } in updates {
        if traits.contains(Traits::PUSH) || keys.iter().all(|key| pushed.contains(key)) {
            *traits |= Traits::PUSH;
            pushed.extend(keys.iter());
        }
    }
}

impl Chains {
    /// Sorts updates into chains. They form series only if all nodes `know_series`.
    pub(super) fn new(
        mut updates: Vec<Update>,
        order: Order,
        know_series: bool,
        have_same_replicas: impl FnOnce(&[Update]) -> bool,
    ) -> Self {
        let (mut chains, mut numbers, results) = (Vec::new(), find_chains(&updates, order), vec![None; updates.len()]);
        if know_series && take_turns_with_pushes(&updates, &numbers) {
            if !have_same_replicas(&updates) && !is_on(Mutation::PipelineIsDistributedTransaction) {
                extend_pushes(&mut updates);
            }
            if take_turns_with_pushes(&updates, &numbers) {
                numbers.fill(0);
            }
        }
        let last_push = updates.iter().rposition(is_push).unwrap_or(0);
        for (position, update) in updates.into_iter().enumerate() {
            if numbers[position] == position {
                numbers[position] = chains.len();
                chains.push(Chain { waiting: VecDeque::new(), members_max: if know_series { MEMBERS_MAX } else { 1 } });
            } else {
                numbers[position] = numbers[numbers[position]];
            }
            chains[numbers[position]].waiting.push_back((position, update));
        }
        Self { all: chains, sent: Vec::new(), results, written: Vec::new(), last_push }
    }

    /// The next piece of each chain that may go on. [`Self::complete`] has to follow. Without any, all updates have ended.
    pub(super) fn next_step(&mut self) -> Step {
        // The first update that is no push in each of two chains, so that one of them is of another chain than any push.
        let first_write = |(number, chain): (usize, &Chain)| {
            Some((chain.waiting.iter().find(|(_, update)| !is_push(update))?.0, number))
        };
        let mut first_writes: Vec<_> = self.all.iter().enumerate().filter_map(first_write).collect();
        first_writes.sort_unstable();
        let (mut step, sent_before, mut last_sent_push) = (Step::default(), self.written.len(), 0);
        for (number, chain) in self.all.iter_mut().enumerate() {
            let other = first_writes.iter().find(|(_, of)| *of != number).map_or(usize::MAX, |(position, _)| *position);
            let ready =
                chain.waiting.iter().take_while(|(position, update)| *position < other || !is_push(update)).count();
            let members = chain.series_len(ready);
            let count = members.max(1).min(ready);
            if count == 1 && chain.waiting[0].1.traits.contains(Traits::DIVIDED) {
                chain.waiting.clear();
                continue;
            }
            for (position, update) in chain.waiting.range(..count) {
                match is_push(update) {
                    true => last_sent_push = last_sent_push.max(*position),
                    false if *position < self.last_push => self.written.push((*position, update.slots())),
                    false => {}
                }
            }
            let (positions, updates): (Vec<_>, Vec<_>) = chain.waiting.drain(..count).unzip();
            if members > 1 {
                let (protocol, members) = (updates[0].protocol, Arc::new(updates));
                step.pieces.push(Update::series(Arc::clone(&members), protocol));
                self.sent.push(Piece::Series { chain: number, positions, members });
            } else if let Some((position, update)) = positions.into_iter().zip(updates).next() {
                let blocking = update.traits.contains(Traits::BLOCKS).then(|| Box::new(update.clone()));
                self.sent.push(Piece::Single(number, position, blocking));
                step.pieces.push(update);
            }
        }
        let awaited = self.written.extract_if(..sent_before, |(position, _)| *position < last_sent_push);
        step.awaited = awaited.flat_map(|(_, slots)| slots).collect();
        step
    }

    /// Notes the results of the pieces, in their order.
    pub(super) fn complete(&mut self, results: Vec<UpdateResult>) {
        for (piece, result) in self.sent.drain(..).zip(results) {
            // It has waited until its deadline. If each further piece did so, the client would get no reply in time.
            if let UpdateResult::NotDone {
                reason: Reason::Contended | Reason::InUseAt(_) | Reason::Fenced(_), ..
            } = result
            {
                let (Piece::Single(chain, ..) | Piece::Series { chain, .. }) = piece;
                for (position, _) in self.all[chain].waiting.drain(..) {
                    self.results[position] = Some(result.clone());
                }
            }
            match (piece, result) {
                (Piece::Single(_, _, Some(update)), result) if update.blocks_after(result.bytes()) => self.all.clear(),
                (Piece::Single(_, position, _), result) => self.results[position] = Some(result),
                (
                    Piece::Series { chain, positions, members },
                    UpdateResult::NotDone { reason: Reason::TooMuchAtOnce, .. },
                ) => {
                    let chain = &mut self.all[chain];
                    chain.members_max = positions.len() / 2;
                    for member in positions.into_iter().zip(Arc::unwrap_or_clone(members)).rev() {
                        chain.waiting.push_front(member);
                    }
                }
                (Piece::Series { positions, members, .. }, result) => {
                    let results = split_result(result, positions.len());
                    for ((result, position), member) in results.into_iter().zip(positions).zip(&*members) {
                        if member.blocks_after(result.bytes()) {
                            self.all.clear();
                            break;
                        }
                        self.results[position] = Some(result);
                    }
                }
            }
        }
    }

    /// Gives this result to all updates that were not sent yet.
    pub(super) fn refuse_rest(&mut self, refusal: &UpdateResult) {
        for (position, _) in self.all.drain(..).flat_map(|chain| chain.waiting) {
            self.results[position] = Some(refusal.clone());
        }
    }

    /// The results, once no piece is left: of all updates, or of those before a command that has to be served on its own.
    pub(super) fn into_results(self) -> Vec<UpdateResult> {
        self.results.into_iter().map_while(std::convert::identity).collect()
    }
}

impl Chain {
    /// How many of the next updates, of which so many are `ready`, can form a series.
    fn series_len(&self, ready: usize) -> usize {
        let Some((_, first)) = self.waiting.front() else { return 0 };
        let (mut bytes, mut programs, mut has_one_key) = (0, 0, true);
        // Long updates gain more from a series in two rounds than from one round each.
        let one_key_bytes_max =
            if first.argument_bytes() > ONE_KEY_BYTES_MAX / 2 { BYTES_MAX } else { ONE_KEY_BYTES_MAX };
        let fits = |(_, update): &&(usize, Update)| {
            bytes += update.argument_bytes();
            programs += usize::from(!matches!(update.action, Action::Command(_)));
            has_one_key &= keeps_to_one_key(update) && update.keys[0] == first.keys[0];
            bytes <= if has_one_key { one_key_bytes_max } else { BYTES_MAX }
                && programs <= PROGRAMS_MAX
                && update.protocol == first.protocol
                && !update.keys.is_empty()
        };
        self.waiting.iter().take(self.members_max.min(ready)).take_while(fits).count()
    }
}

/// The results of the members of a series. The first names the slots that all of them have changed.
fn split_result(result: UpdateResult, members: usize) -> Vec<UpdateResult> {
    let UpdateResult::Done { reply, mut changed_slots } = result else { return vec![result; members] };
    let Some(replies) = split_array(&reply).filter(|replies| replies.len() == members) else {
        return vec![
            UpdateResult::Unknown { message: "INDETERMINATE the reply of another node is malformed".into() };
            members
        ];
    };
    let result =
        |own| UpdateResult::Done { reply: reply.slice_ref(own), changed_slots: std::mem::take(&mut changed_slots) };
    replies.into_iter().map(result).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ringkv_base::codec::Protocol;
    use ringkv_base::ring::NodeNumber;
    use ringkv_base::version::Hlc;

    use super::*;

    /// An update of the keys that are the letters of `keys`, which is open if a `*` follows them, and a push after a `!`.
    fn update(keys: &&'static str) -> Update {
        let traits = match keys.chars().last() {
            Some('*') => Traits::OPEN,
            Some('!') => Traits::PUSH,
            _ => Traits::empty(),
        };
        let names = keys.trim_end_matches(['*', '!']).bytes().map(|letter| Bytes::from(vec![letter])).collect();
        Update::new(Action::Command(vec![Bytes::from(*keys)]), names, traits, Protocol::Resp2)
    }

    /// The pieces that are sent together, step by step, if series of more than `members_max` are refused. Only `z` has other replicas.
    fn steps(updates: &[&'static str], know_series: bool, members_max: usize) -> Vec<String> {
        let (mut chains, mut steps) = (
            Chains::new(updates.iter().map(update).collect(), Order::ByKey, know_series, |_| !updates.contains(&"z")),
            Vec::new(),
        );
        let names = |piece: &Update| -> Vec<String> {
            piece.members().iter().map(|member| String::from_utf8_lossy(&member.words()[0]).into_owned()).collect()
        };
        let result = |piece: &Update| match &names(piece)[..] {
            [name] => UpdateResult::unchanged(format!("+{name}\r\n")),
            names if names.len() <= members_max => {
                UpdateResult::unchanged(format!("*{}\r\n+{}\r\n", names.len(), names.join("\r\n+")))
            }
            _ => UpdateResult::NotDone { reason: Reason::TooMuchAtOnce, message: Bytes::new() },
        };
        while let Step { awaited, pieces } = chains.next_step()
            && !pieces.is_empty()
        {
            steps.extend((!awaited.is_empty()).then(|| format!("wait for {}", awaited.len())));
            steps.push(pieces.iter().map(|piece| names(piece).join("+")).collect::<Vec<_>>().join(" "));
            chains.complete(pieces.iter().map(result).collect());
        }
        let expected: Vec<_> = updates.iter().map(|name| UpdateResult::unchanged(format!("+{name}\r\n"))).collect();
        assert_eq!(chains.into_results(), expected);
        steps
    }

    #[test]
    fn without_series_an_update_waits_for_those_that_share_a_key_with_it() {
        assert_eq!(steps(&["a", "b", "a"], false, 1), ["a b", "a"]);
        assert!(!are_independent(&["a", "b", "a"].each_ref().map(update)));
        assert_eq!(steps(&["a", "b", "ab", "c", "b", "cd"], false, 1), ["a c", "b cd", "ab", "b"]);
        assert_eq!(steps(&["a", "b*", "c", "d"], false, 1), ["a", "b*", "c", "d"]);
    }

    #[test]
    fn updates_that_depend_on_each_other_travel_together() {
        assert_eq!(steps(&["a", "b", "ab", "c", "b", "cd", "e"], true, 9), ["a+b+ab+b c+cd e"]);
        assert_eq!(steps(&["a", "b*", "c"], true, 9), ["a+b*+c"]);
        assert_eq!(steps(&["a", "a", "*", "c"], true, 9), ["a+a", "*", "c"], "one without keys is tried first");
    }

    #[test]
    fn a_push_follows_what_was_written_before_it() {
        assert_eq!(steps(&["a", "q!", "b", "q!", "q", "c"], true, 9), ["a b c", "wait for 2", "q!+q!+q"]);
        assert_eq!(steps(&["q!", "r!", "a", "q!"], true, 9), ["q! r! a", "wait for 1", "q!"]);
        assert_eq!(steps(&["q", "q!", "q!"], true, 9), ["q+q!+q!"]);
        assert!(
            are_independent(&["q!", "r!", "a"].each_ref().map(update))
                && !are_independent(&["a", "q!"].each_ref().map(update))
        );
    }

    #[test]
    fn pushes_and_other_updates_that_would_take_turns_travel_together() {
        assert_eq!(steps(&["q!", "q", "r!", "r", "s!", "s"], true, 9), ["q!+q+r!+r+s!+s"]);
        assert_eq!(steps(&["q!", "q", "r!"], true, 9), ["q!+q", "wait for 1", "r!"]);
    }

    #[test]
    fn lists_with_different_replicas_are_pushed_to_and_trimmed_side_by_side() {
        assert_eq!(steps(&["q!", "q", "r!", "r", "z!", "z"], true, 9), ["q!+q r!+r z!+z"]);
        assert_eq!(steps(&["a", "q!", "q", "r!", "r", "z!", "z"], true, 9), ["a", "wait for 1", "q!+q r!+r z!+z"]);
    }

    #[test]
    fn a_series_that_is_too_much_is_halved() {
        assert_eq!(steps(&["a", "a", "b", "a", "a", "a"], true, 2), ["a+a+a+a+a b", "a+a", "a+a", "a"]);
    }

    #[test]
    fn a_chain_ends_with_the_first_piece_that_passes_its_deadline() {
        for reason in [Reason::Contended, Reason::InUseAt(NodeNumber(1)), Reason::Fenced(Hlc(1))] {
            let mut chains =
                Chains::new(["a", "b", "a", "b"].iter().map(update).collect(), Order::ByKey, false, |_| true);
            let late = UpdateResult::NotDone { reason, message: Bytes::new() };
            let done = UpdateResult::unchanged("");
            for results in [vec![late.clone(), done.clone()], vec![done.clone()]] {
                assert_eq!(chains.next_step().pieces.len(), results.len());
                chains.complete(results);
            }
            assert_eq!(chains.into_results(), [late.clone(), done.clone(), late, done]);
        }
    }

    #[test]
    fn a_failure_of_a_series_is_that_of_each_member() {
        let failure = UpdateResult::NotDone { reason: Reason::Unavailable, message: Bytes::new() };
        assert_eq!(split_result(failure.clone(), 2), [failure.clone(), failure]);
        assert!(matches!(
            split_result(UpdateResult::unchanged("*1\r\n:1\r\n"), 2)[..],
            [UpdateResult::Unknown { .. }, _]
        ));
    }
}
