//! The question before a command destroys data.

use std::io::{self, BufRead, IsTerminal};

use super::{failure, progress, with_advice};
use crate::Failure;

/// Shows a plan, and asks on a terminal unless the user `has_agreed`. In a script, the flag that asks for the plan is
/// enough.
pub(super) fn show_plan(plan: &str, has_agreed: bool) -> Result<(), Failure> {
    progress::note(plan);
    if has_agreed || !io::stdin().is_terminal() { Ok(()) } else { ask("Go on?") }
}

/// Fails unless standard input answers yes.
pub(super) fn ask(question: &str) -> Result<(), Failure> {
    progress::note(format!("{question} Type yes to go on."));
    require_yes(&mut io::stdin().lock()).map_err(|failure| with_advice(failure, "Nothing was changed."))
}

fn require_yes(answers: &mut dyn BufRead) -> Result<(), Failure> {
    let mut answer = String::new();
    answers.read_line(&mut answer).map_err(|error| failure(format!("cannot read the answer: {error}")))?;
    if ["y", "yes"].iter().any(|word| answer.trim().eq_ignore_ascii_case(word)) {
        return Ok(());
    }
    Err(failure("the answer was not yes; a script has to add --yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_lets_a_command_go_on() {
        let is_confirmed = |answer: &str| require_yes(&mut answer.as_bytes()).is_ok();
        assert_eq!(
            ["yes\n", " Y\r\n", "", "\n", "no\n", "yes please\n"].map(is_confirmed),
            [true, true, false, false, false, false]
        );
    }
}
