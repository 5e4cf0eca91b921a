//! The requests of a contest. Most of them use its first key, and the large ones many more.

use std::time::Duration;

use ringkv::command::Commands;
use ringkv::coordinator::{Action, Executor, Keys, RunScope, Traits};
use ringkv::handler::{Interruption, UpdateContext};
use ringkv::task::block_on;

/// The keys of a large request, and of each of its parts.
const KEYS: usize = 48;
pub(super) const PART_KEYS: &[usize] = &[8];

/// How long one run of the slow script takes.
pub(super) const SLOW_RUN: Duration = Duration::from_millis(200);

/// The numbers of some keys from each part of a large request.
pub(super) fn keys_of_all_parts() -> impl Iterator<Item = usize> {
    (0..KEYS).step_by(5)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Request {
    Get,
    Set,
    /// A SET of the key with this number.
    SetOf(usize),
    /// A pipeline of SETs of keys from all parts.
    Sets,
    Incr,
    /// A transaction of two keys.
    Transaction,
    /// A script that computes the name of a further key.
    Script,
    SlowScript,
    MSet,
    Del,
    MGet,
    /// These two use a list of their own, which is soon so long that it travels as deltas.
    Push,
    Range,
}

impl Request {
    pub(super) const ALL: &[Self] = &[
        Self::Get,
        Self::Set,
        Self::Sets,
        Self::Incr,
        Self::Transaction,
        Self::Script,
        Self::SlowScript,
        Self::MSet,
        Self::Del,
        Self::MGet,
        Self::Push,
        Self::Range,
    ];

    pub(super) fn commands(self) -> Vec<String> {
        let all = |value: &str| (0..KEYS).map(|key| format!("{{k{key}}} {value}")).collect::<Vec<_>>().join(" ");
        let one = |command: &str| vec![command.to_owned()];
        match self {
            Self::Get => one("GET {k0}"),
            Self::Set => one("SET {k0} 1"),
            Self::SetOf(key) => one(&format!("SET {{k{key}}} 1")),
            Self::Sets => keys_of_all_parts().map(|key| format!("SET {{k{key}}} 1")).collect(),
            Self::Incr => one("INCR {k0}"),
            Self::Transaction => ["MULTI", "INCR {k0}", "INCR {k9}", "EXEC"].map(String::from).into(),
            Self::Script => {
                one(r#"EVAL "redis.call('SET', KEYS[1] .. ARGV[1], 1) return redis.call('INCR', KEYS[1])" 1 {k0} job"#)
            }
            Self::SlowScript => one(r#"EVAL "return redis.call('INCR', KEYS[1])" 1 {k0} slow"#),
            Self::Push => one(&format!("RPUSH {{k0}}list {}", "e".repeat(1000))),
            Self::Range => one("LRANGE {k0}list -1 -1"),
            Self::MSet => one(&format!("MSET {}", all("2"))),
            Self::Del => one(&format!("DEL {}", all(""))),
            Self::MGet => one(&format!("MGET {}", all(""))),
        }
    }
}

/// The commands of the product, but a script whose last argument is `slow` takes simulated time.
pub(super) struct WithSlowScript(pub(super) Commands);

impl Executor for WithSlowScript {
    fn describe(&self, action: &Action) -> Result<(Keys, Traits), String> {
        self.0.describe(action)
    }

    fn run(&self, action: Option<&Action>, context: &mut UpdateContext<'_>, scope: Option<RunScope<'_>>) {
        if matches!(action, Some(Action::Script(call)) if call.words.last().is_some_and(|word| word == "slow")) {
            if !scope.is_some_and(|scope| scope.may_block) {
                context.interruption = Some(Interruption::TooSlow);
                return;
            }
            block_on(async { tokio::time::sleep(SLOW_RUN).await });
        }
        self.0.run(action, context, scope);
    }
}
