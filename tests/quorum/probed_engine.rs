//! An update engine whose commands can be counted, or made slow or faulty, which no client can do.

use std::cell::Cell;
use std::sync::Arc;

use ringkv::command::Commands;
use ringkv::coordinator::{Action, Executor, Keys, RunScope, Traits};
use ringkv::handler::{Interruption, UpdateContext};

use super::Setup;

/// A command with this last argument runs only on a thread that serves no clients.
pub(crate) const SLOW: &str = "slow";
/// A command with this last argument panics.
pub(crate) const BUG: &str = "bug";

thread_local! {
    /// How often scripts have run on this thread.
    pub(crate) static SCRIPT_RUNS: Cell<usize> = const { Cell::new(0) };
}

struct Probed(Commands);

impl Executor for Probed {
    fn describe(&self, action: &Action) -> Result<(Keys, Traits), String> {
        self.0.describe(action)
    }

    fn run(&self, action: Option<&Action>, context: &mut UpdateContext<'_>, scope: Option<RunScope<'_>>) {
        SCRIPT_RUNS.set(SCRIPT_RUNS.get() + usize::from(matches!(action, Some(Action::Script(_)))));
        match context.args.last().and_then(|word| str::from_utf8(word).ok()) {
            Some(BUG) => panic!("a bug"),
            Some(SLOW) if context.must_be_quick() => context.interruption = Some(Interruption::TooSlow),
            _ => self.0.run(action, context, scope),
        }
    }
}

/// The same cluster with such engines.
pub(crate) fn probed(setup: Setup) -> Setup {
    Setup { executor: |commands| Arc::new(Probed(commands)), ..setup }
}
