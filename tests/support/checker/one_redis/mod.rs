//! Checks whether one Redis could have given the replies of a whole history.
//!
//! There has to be one order of all commands that explains every reply. In it, a command comes after those that had their replies
//! when it was sent, and after those of its own connection as [`Order`] says. A command of unknown outcome may come at any later
//! place or nowhere, and one that was refused comes nowhere.

mod command;
mod redis;
mod reply;
mod search;
mod shrink;
mod tests;

use std::fmt;

use super::Violation;
use search::{Scope, Search, Verdict, places};

pub(crate) use command::{Command, Form, LONG};
pub(crate) use redis::{Redis, Value};
pub(crate) use reply::{Outcome, Reply};

/// The check fails after this many states, which take some hundred megabytes.
const STATES_MAX: usize = 1 << 18;

/// Which commands of a pipeline keep their order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Those that share a key.
    PerKey,
    /// All.
    Total,
}

/// A command that a client has sent, and what became of it.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) connection: usize,
    pub(crate) node: usize,
    pub(crate) command: Command,
    pub(crate) outcome: Outcome,
    pub(crate) sent: Moment,
    pub(crate) ended: Moment,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// It decides the order, since many events share a millisecond.
    pub(crate) event: u64,
    pub(crate) millis: u128,
}

/// Checks up to 64 operations, in the order in which they were sent, on keys that began without values.
pub(crate) fn check(history: &[Operation], order: Order) -> Result<(), Violation> {
    check_within(history, order, STATES_MAX)
}

fn check_within(history: &[Operation], order: Order, states_max: usize) -> Result<(), Violation> {
    let search = Search::new(history, order, states_max);
    match search.run(search.whole()) {
        Verdict::Explained => Ok(()),
        Verdict::Exhausted => {
            Err(format!("the search for an order has given up:\n{}", render(history, search.whole())))
        }
        Verdict::Unexplained => {
            let scope = shrink::shrink(&search);
            let anomaly = anomaly(&Search::new(history, Order::PerKey, states_max));
            Err(format!("{anomaly}:\nno order explains the replies with a star\n{}", render(history, scope)))
        }
    }
}

/// Names the promise without which the history would be explained.
fn anomaly(per_key: &Search<'_>) -> &'static str {
    let wide_reads = per_key.select(|Operation { command, .. }| !command.may_write() && command.keys().len() > 1);
    if per_key.run(per_key.whole()) == Verdict::Explained {
        "a pipeline takes effect out of order"
    } else if per_key.run(per_key.without_replies(per_key.whole(), wide_reads)) == Verdict::Explained {
        "a read of several keys fits no moment"
    } else {
        "commands are not single steps in one order"
    }
}

fn render(history: &[Operation], scope: Scope) -> String {
    let line =
        |place: usize| format!("{} {}", if scope.compared & 1 << place == 0 { ' ' } else { '*' }, history[place]);
    places(scope.included).map(line).collect::<Vec<_>>().join("\n")
}

impl Operation {
    pub(crate) fn has_reply(&self) -> bool {
        matches!(self.outcome, Outcome::Replied(_))
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { connection, node, command, outcome, sent, ended } = self;
        write!(f, "{:>5} to {:>5} ms, events {:>4} to {:>4}, ", sent.millis, ended.millis, sent.event, ended.event)?;
        write!(f, "connection {connection} at node {node}: {command} = {outcome}")
    }
}
