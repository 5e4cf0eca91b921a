//! Metrics of a running node: how often each command is called and how long it takes, which errors occur, and which
//! commands were slow.
//!
//! A plain command takes a fraction of a microsecond, so it is not timed individually and touches no memory that
//! threads share. A session counts a batch in a [`BatchTimer`] and adds it to the node's metrics once, when all replies
//! are known. The time of a batch is divided evenly among its commands, so sums are right and single commands of a
//! pipeline are averages. Commands that Redis does not call fast, except SET, are timed individually as well, and so
//! are those that wait for the whole cluster. Unlike in Redis, the time includes the wait for other nodes: it is what
//! the client waited for, without the network round trip.

mod batch_timer;
mod counters;
mod errors;
mod histogram;
mod latency_spikes;
mod lookups;
pub(crate) mod monitor_line;
mod monitors;
mod pressure;
mod rates;
mod redaction;
mod script_trace;
mod slow_log;
mod statistics;

use std::time::Duration;

use crate::catalog::spec::CommandId;
use crate::catalog::table;

pub(crate) use batch_timer::{BatchTimer, CountedCommands};
pub use counters::Statistics;
pub(crate) use errors::ErrorCounts;
pub use errors::error_code;
pub(crate) use histogram::Histogram;
pub(crate) use lookups::Lookups;
pub(crate) use monitors::{MonitorFeed, Monitors};
pub use pressure::Pressure;
pub use rates::OpsPerSecond;
pub(crate) use redaction::redact_arg;
pub(crate) use script_trace::{Finding, ScriptTrace};
pub(crate) use slow_log::SlowLog;
pub(crate) use statistics::{CommandCounters, CommandStatistics};

/// Metrics of the commands that this node has served.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Calls and times, by command.
    pub commands: CommandStatistics,
    /// Keys that were read.
    pub(crate) lookups: Lookups,
    /// Error replies, by their first word.
    pub errors: ErrorCounts,
    /// The last slow commands, and the threshold for being slow.
    pub slow_log: SlowLog,
    /// Clients in MONITOR mode.
    pub(crate) monitors: Monitors,
    /// Commands and bytes per second.
    pub rates: OpsPerSecond,
}

impl Metrics {
    /// Counts a command that was rejected before it began; `None` if it does not exist.
    pub(crate) fn add_rejection(&self, command: Option<CommandId>, reply: &[u8]) {
        self.errors.add(error_code(reply));
        if let Some(command) = command {
            self.commands.counters(command).add_rejection();
        }
    }

    /// Counts a command that has failed. The refusals with which nodes answer each other are no error replies.
    pub(crate) fn add_failure(&self, command: CommandId, code: &str) {
        if !table::spec_of(command).is_internal() {
            self.errors.add(code);
        }
        self.commands.counters(command).add_failure();
    }

    /// Counts a command that had to ask the whole cluster and took `elapsed`.
    pub fn add_deferred(&self, command: CommandId, elapsed: Duration, reply: &[u8]) {
        self.commands.counters(command).add(1, nanos(elapsed));
        if reply.first() == Some(&b'-') {
            self.add_failure(command, error_code(reply));
        }
    }

    /// Resets all counters, as CONFIG RESETSTAT demands. The slow log stays, as in Redis.
    pub(crate) fn reset(&self, statistics: &Statistics) {
        self.commands.reset();
        self.errors.reset();
        self.lookups.reset();
        statistics.reset();
        self.rates.reset();
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_between_nodes_is_a_failed_call_and_no_error_reply() {
        let metrics = Metrics::default();
        metrics.add_failure(CommandId::RPrepare, "PROMISED");
        metrics.add_failure(CommandId::Set, "NOQUORUM");
        assert_eq!(metrics.errors.all(), [("NOQUORUM".to_owned(), 1)]);
        assert_eq!(metrics.commands.counters(CommandId::RPrepare).failed(), 1);
    }
}
