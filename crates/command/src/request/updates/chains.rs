//! Keeps the updates of one batch in order: a plain state machine.
//!
//! The updates that have to keep their order form a *chain*. Mostly that is all of them. A chain sends its next *piece* once the one
//! before has ended: a series, or else a single update. So a piece that has to be repeated is not overtaken. A chain ends before
//! a blocking command that has to be served on its own, and with a script that has yielded to blocked clients.
//!
//! Where the quorums allow no transaction across nodes, only updates with a key in common form a chain, and chains go side by side.

use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::{HashMap, HashSet, HashSetExt};
use ringkv_base::codec::split_array;
use ringkv_cluster::coordinator::{Action, Traits, Update, YIELDED};
use ringkv_peer::{Reason, UpdateResult};

use crate::request::batch::conditions::PipelineOrder;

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

/// Whether the second of two updates may add an element that names what the first has written, such as the id of a job.
fn may_announce(pair: &[Update]) -> bool {
    !pair[0].traits.contains(Traits::PUSH) && pair[1].traits.contains(Traits::PUSH)
}

/// Whether these updates gain nothing from chains, so that all can be sent at once.
pub(super) fn are_independent(updates: &[Update]) -> bool {
    let are_apart = |pair: &[Update]| pair[0].slot != pair[1].slot && !may_announce(pair);
    matches!(updates, [only] if !only.keys.is_empty())
        || updates.iter().all(keeps_to_one_key) && updates.windows(2).all(are_apart) && have_different_keys(updates)
}

fn have_different_keys(updates: &[Update]) -> bool {
    let mut keys = HashSet::with_capacity(updates.len());
    updates.iter().all(|update| keys.insert(&update.keys[0][..]))
}

/// For each update, the position of the first one of its chain.
fn find_chains(updates: &[Update], order: PipelineOrder) -> Vec<usize> {
    if order == PipelineOrder::Total || updates.iter().any(Update::is_open) || updates.windows(2).any(may_announce) {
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

impl Chains {
    /// Sorts updates into chains. Unless they `may_form_series`, each piece is a single update.
    pub(super) fn new(updates: Vec<Update>, order: PipelineOrder, may_form_series: bool) -> Self {
        let results = vec![None; updates.len()];
        let members_max = if may_form_series { MEMBERS_MAX } else { 1 };
        let mut chains = Vec::new();
        let chain_capacity = if order == PipelineOrder::Total { updates.len() } else { 0 };
        // The position of the first update of each chain is replaced by the number of that chain.
        let mut numbers = find_chains(&updates, order);
        for (position, update) in updates.into_iter().enumerate() {
            if numbers[position] == position {
                numbers[position] = chains.len();
                chains.push(Chain { waiting: VecDeque::with_capacity(chain_capacity), members_max });
            } else {
                numbers[position] = numbers[numbers[position]];
            }
            chains[numbers[position]].waiting.push_back((position, update));
        }
        Self { all: chains, sent: Vec::new(), results }
    }

    /// The next piece of each chain. [`Self::complete`] has to follow. Without any, all updates have ended.
    pub(super) fn next_pieces(&mut self) -> Vec<Update> {
        let mut pieces = Vec::new();
        for (number, chain) in self.all.iter_mut().enumerate() {
            let members = chain.series_len();
            if members > 1 {
                let positions = chain.waiting.range(..members).map(|(position, _)| *position).collect();
                let members: Arc<Vec<_>> = Arc::new(chain.waiting.drain(..members).map(|(_, update)| update).collect());
                pieces.push(Update::series(Arc::clone(&members), members[0].protocol));
                self.sent.push(Piece::Series { chain: number, positions, members });
                continue;
            }
            let Some((position, update)) = chain.waiting.pop_front() else { continue };
            // Alone, a read of streams with different replicas has a cheaper way than a transaction.
            if update.traits.contains(Traits::DIVIDED) {
                chain.waiting.clear();
                continue;
            }
            let blocking = update.traits.contains(Traits::BLOCKS).then(|| Box::new(update.clone()));
            self.sent.push(Piece::Single(number, position, blocking));
            pieces.push(update);
        }
        pieces
    }

    /// Notes the results of the pieces, in their order. The proposer has a series divided if only some of its members may fail.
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
                (Piece::Single(_, position, _), result) => {
                    if result.bytes().starts_with(YIELDED) {
                        self.all.clear();
                    }
                    self.results[position] = Some(result);
                }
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
                        let has_yielded = result.bytes().starts_with(YIELDED);
                        self.results[position] = Some(result);
                        if has_yielded {
                            self.all.clear();
                            break;
                        }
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
    /// How many of the next updates can form a series.
    fn series_len(&self) -> usize {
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
        self.waiting.iter().take(self.members_max).take_while(fits).count()
    }
}

/// The results of the members of a series. The first names the slots that all of them have changed.
fn split_result(result: UpdateResult, members: usize) -> Vec<UpdateResult> {
    let UpdateResult::Done { reply, mut changed_slots, is_durable } = result else { return vec![result; members] };
    let Some(replies) = split_array(&reply).filter(|replies| replies.len() == members) else {
        return vec![
            UpdateResult::Unknown { message: "INDETERMINATE the reply of another node is malformed".into() };
            members
        ];
    };
    let result = |own| UpdateResult::Done {
        reply: reply.slice_ref(own),
        changed_slots: std::mem::take(&mut changed_slots),
        is_durable,
    };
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

    /// The pieces that are sent together, step by step, if series of more than `members_max` are refused.
    fn steps(updates: &[&'static str], may_form_series: bool, members_max: usize) -> Vec<String> {
        let mut chains = Chains::new(updates.iter().map(update).collect(), PipelineOrder::ByKey, may_form_series);
        let mut steps = Vec::new();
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
        while let pieces = chains.next_pieces()
            && !pieces.is_empty()
        {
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
        assert_eq!(steps(&["a", "q!", "b"], true, 9), ["a+q!+b"]);
        assert_eq!(steps(&["q!", "r!", "a"], true, 9), ["q! r! a"]);
        assert!(
            are_independent(&["q!", "r!", "a"].each_ref().map(update))
                && !are_independent(&["a", "q!"].each_ref().map(update))
        );
    }

    #[test]
    fn a_series_that_is_too_much_is_halved() {
        assert_eq!(steps(&["a", "a", "b", "a", "a", "a"], true, 2), ["a+a+a+a+a b", "a+a", "a+a", "a"]);
    }

    #[test]
    fn a_chain_ends_with_the_first_piece_that_passes_its_deadline() {
        for reason in [Reason::Contended, Reason::InUseAt(NodeNumber(1)), Reason::Fenced(Hlc(1))] {
            let mut chains =
                Chains::new(["a", "b", "a", "b"].iter().map(update).collect(), PipelineOrder::ByKey, false);
            let late = UpdateResult::NotDone { reason, message: Bytes::new() };
            let done = UpdateResult::unchanged("");
            for results in [vec![late.clone(), done.clone()], vec![done.clone()]] {
                assert_eq!(chains.next_pieces().len(), results.len());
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
