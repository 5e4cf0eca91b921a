//! Keeps the updates of a strict connection in order, whichever keys they have: a plain function.
//!
//! They are divided into *stages*, each of which begins when the one before has ended. A stage is a *run*, whose updates are the same
//! command and go side by side as far as their keys differ. Or it is one chain, whose updates travel as a series.

use ringkv_cluster::coordinator::{Action, Update};

/// A run of so many commands is worth a round trip of its own.
pub const LONG_RUN: usize = 16;

/// So many runs take no longer one after the other than together in a distributed transaction, and cost less.
const SEPARATE_RUNS_MAX: usize = 3;

/// Which updates take effect in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Order {
    /// Those that have a key in common.
    ByKey,
    Total,
    /// All of them, and whoever gets the messages of one finds what the earlier ones have written.
    WithMessages,
}

/// The length and the order of each stage. `have_same_replicas` tells whether the same nodes keep all keys of some updates.
/// Unless the connection `has_runs`, each update counts as another command.
pub(super) fn stages(
    updates: &[Update],
    has_runs: bool,
    have_same_replicas: impl Fn(&[Update]) -> bool,
) -> Vec<(usize, Order)> {
    let runs: Vec<usize> =
        updates.chunk_by(|one, next| has_runs && are_same_command(one, next)).map(<[Update]>::len).collect();
    let mut stages = Vec::new();
    let mut rest = updates;
    for runs in runs.chunk_by(|&one, &next| one.max(next) < LONG_RUN) {
        let updates = rest.split_off(..runs.iter().sum()).expect("the runs add up to the updates");
        let become_distributed = || {
            !have_same_replicas(updates) && updates.chunks(1).all(|one| !one[0].is_open() && have_same_replicas(one))
        };
        if runs.len() == 1 || runs.len() <= SEPARATE_RUNS_MAX && become_distributed() {
            stages.extend(runs.iter().map(|&len| (len, Order::ByKey)));
        } else {
            stages.push((updates.len(), Order::Total));
        }
    }
    stages
}

fn are_same_command(one: &Update, other: &Update) -> bool {
    match (&one.action, &other.action) {
        // The DEL of one key travels under another name, and has traits of its own.
        (Action::Command(words), Action::Command(others)) => {
            words[0].eq_ignore_ascii_case(&others[0]) && one.traits == other.traits
        }
        (Action::Script(call), Action::Script(other)) => call.code == other.code,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::codec::Protocol;
    use ringkv_cluster::coordinator::Traits;

    use super::*;

    use Order::{ByKey, Total};

    /// Each word is a command of one letter, and keys of one letter each. Only equal keys have the same replicas.
    fn stages_of(words: &str) -> Vec<(usize, Order)> {
        let update = |word: &str| {
            let mut letters = word.bytes().map(|letter| vec![letter].into());
            let action = Action::Command(letters.by_ref().take(1).collect());
            Update::new(action, letters.collect(), Traits::empty(), Protocol::Resp2)
        };
        let updates: Vec<_> = words.split_whitespace().map(update).collect();
        stages(&updates, true, |some| some.iter().flat_map(|update| &update.keys).all(|key| *key == some[0].keys[0]))
    }

    #[test]
    fn a_run_goes_side_by_side_and_different_commands_share_a_series() {
        assert_eq!(stages_of("Ia ib Ic"), [(3, ByKey)]);
        assert_eq!(stages_of("Ia Ea"), [(2, Total)]);
        assert_eq!(stages_of("Ia Ea Ib Eb"), [(4, Total)]);
    }

    #[test]
    fn a_long_run_is_a_stage_of_its_own() {
        let words = format!("Ha Ea {} Da", "Ia Ib ".repeat(LONG_RUN / 2));
        assert_eq!(stages_of(&words), [(2, Total), (LONG_RUN, ByKey), (1, ByKey)]);
    }

    #[test]
    fn a_few_runs_are_not_made_into_a_distributed_transaction() {
        assert_eq!(stages_of("Ha Hb Dc"), [(2, ByKey), (1, ByKey)]);
        assert_eq!(stages_of("Mab Dc"), [(2, Total)], "it is one anyway");
    }
}
