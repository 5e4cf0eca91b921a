//! Times and counts of one batch, in memory of its session alone.

use std::time::Duration;

use ringkv_base::util::phases::PhaseTimes;
use smallvec::SmallVec;

use crate::catalog::spec::{CommandId, CommandSpec};
use crate::catalog::table;

use super::pressure::Pressure;
use super::{Metrics, nanos};

/// The commands of a batch and their times, until [`BatchTimer::finish`].
#[derive(Debug)]
pub struct BatchTimer {
    pub pressure: Pressure,
    /// The command that began last, and how many times in a row it was called.
    current: &'static CommandSpec,
    run_length: u64,
    /// Calls before these, by command.
    earlier_runs: SmallVec<[(CommandId, u64); 2]>,
    /// Commands that were timed individually.
    timed: SmallVec<[TimedCommand; 1]>,
    /// A command that continues in the next batch.
    unfinished: Option<TimedCommand>,
    /// Time that this command took in earlier batches.
    unfinished_nanos: u64,
    /// What it has waited for in those.
    pub(crate) unfinished_waits: PhaseTimes,
    /// The time of the commands that were timed individually and then had to wait. The slow log has it with that of the batch.
    pub(crate) time_of_pending: Duration,
    /// Position and command of the longest request so far, which is logged if the batch turns out to be slow. Requests
    /// of up to `longest_bytes` do not count.
    longest: Option<(usize, &'static CommandSpec)>,
    longest_bytes: usize,
    /// Commands that turned out to have failed when the replies were assembled, with their error codes.
    failures: Vec<(CommandId, String)>,
    /// How many keys were read that had no value, and how many that had one.
    lookups: [u64; 2],
    /// How long the commands that are timed may take together before other clients are served, and how long they have.
    turn: Duration,
    used: Duration,
}

/// A command that was timed individually, and its nanoseconds.
#[derive(Clone, Copy, Debug)]
struct TimedCommand {
    command: CommandId,
    /// In this batch.
    nanos: u64,
    /// In earlier batches.
    earlier_nanos: u64,
}

/// The commands that a timer had counted at some point.
#[derive(Debug)]
pub(crate) struct CountedCommands {
    current: &'static CommandSpec,
    run_length: u64,
    earlier_runs: SmallVec<[(CommandId, u64); 2]>,
    timed: usize,
}

impl Default for BatchTimer {
    fn default() -> Self {
        Self {
            current: table::everything().next().expect("there are commands"),
            run_length: 0,
            earlier_runs: SmallVec::new(),
            timed: SmallVec::new(),
            unfinished: None,
            unfinished_nanos: 0,
            unfinished_waits: PhaseTimes::default(),
            time_of_pending: Duration::ZERO,
            longest: None,
            longest_bytes: 0,
            failures: Vec::new(),
            pressure: Pressure::default(),
            lookups: [0; 2],
            turn: Duration::MAX,
            used: Duration::ZERO,
        }
    }
}

impl BatchTimer {
    /// Sets how long a client's commands may take before other clients are served.
    pub fn set_turn(&mut self, turn: Duration) {
        self.turn = turn;
    }

    /// Adds the time of a command. True if the client's turn is over; the next one begins with that.
    pub(crate) fn ends_turn(&mut self, elapsed: Duration) -> bool {
        self.used += elapsed;
        let is_over = self.used >= self.turn;
        if is_over {
            self.used = Duration::ZERO;
        }
        is_over
    }

    /// Counts a command, unless [`BatchTimer::discard_last`] follows.
    #[inline]
    pub(crate) fn begin(&mut self, spec: &'static CommandSpec) {
        if !std::ptr::eq(spec, self.current) {
            self.end_run();
            self.current = spec;
        }
        self.run_length += 1;
    }

    #[inline(never)]
    fn end_run(&mut self) {
        let (command, run) = (self.current.id, std::mem::take(&mut self.run_length));
        match self.earlier_runs.iter_mut().find(|(other, _)| *other == command) {
            Some((_, count)) => *count += run,
            None if run > 0 => self.earlier_runs.push((command, run)),
            None => {}
        }
    }

    #[inline]
    pub fn current(&self) -> &'static CommandSpec {
        self.current
    }

    /// Uncounts the command that began last: it begins again later, or is counted elsewhere.
    pub(crate) fn discard_last(&mut self) {
        self.run_length -= 1;
    }

    /// The commands before the one that began last.
    pub(crate) fn counted_before_last(&self) -> CountedCommands {
        let (run_length, earlier_runs) = (self.run_length - 1, self.earlier_runs.clone());
        CountedCommands { current: self.current, run_length, earlier_runs, timed: self.timed.len() }
    }

    /// Uncounts all other commands: they begin again later.
    pub(crate) fn keep_only(&mut self, CountedCommands { current, run_length, earlier_runs, timed }: CountedCommands) {
        (self.current, self.run_length, self.earlier_runs, self.unfinished) = (current, run_length, earlier_runs, None);
        self.timed.truncate(timed);
    }

    /// Ends the command that began last, which was timed individually. Its operations may still be pending. Returns its
    /// time in all batches.
    pub(crate) fn end_timed(&mut self, elapsed: Duration) -> Duration {
        self.discard_last();
        let earlier = std::mem::take(&mut self.unfinished_nanos);
        self.timed.push(TimedCommand { command: self.current.id, nanos: nanos(elapsed), earlier_nanos: earlier });
        elapsed.saturating_add(Duration::from_nanos(earlier))
    }

    /// The command that began last continues in the next batch.
    pub(crate) fn suspend(&mut self, elapsed: Duration) {
        self.discard_last();
        self.unfinished = Some(TimedCommand { command: self.current.id, nanos: nanos(elapsed), earlier_nanos: 0 });
    }

    /// Remembers the position of the request just served if it is the batch's longest, and so most likely its slowest.
    #[inline]
    pub fn track_longest(&mut self, position: usize, bytes: usize) {
        if bytes > self.longest_bytes {
            self.longest_bytes = bytes;
            self.longest = Some((position, self.current));
        }
    }

    /// Excludes requests of up to `bytes`: this one was not served, or is logged already.
    pub(crate) fn exclude_up_to(&mut self, bytes: usize) {
        self.longest_bytes = self.longest_bytes.max(bytes);
    }

    #[inline]
    pub fn longest_request(&self) -> Option<(usize, &'static CommandSpec)> {
        self.longest
    }

    /// Lets the EXEC that is being served stand for its transaction, although MULTI and the queued requests are longer.
    pub(crate) fn prefer_exec(&mut self) {
        if self.longest.is_none_or(|(_, spec)| matches!(spec.id, CommandId::Multi | CommandId::Exec)) {
            self.reset_longest();
        }
    }

    /// Forgets the longest request at the end of a batch.
    #[inline]
    pub fn reset_longest(&mut self) {
        self.longest_bytes = 0;
        self.longest = None;
    }

    /// Counts a failed command of this batch.
    pub(crate) fn add_failure(&mut self, command: CommandId, code: &str) {
        self.pressure.note_error(Some(table::spec_of(command)), code);
        self.failures.push((command, code.to_owned()));
    }

    /// Counts a key that was read, as a hit or a miss.
    #[inline]
    pub(crate) fn add_lookup(&mut self, has_value: bool) {
        self.lookups[usize::from(has_value)] += 1;
    }

    /// Counts `reads` keys that were read, of which `found` had a value.
    #[inline]
    pub(crate) fn add_lookups(&mut self, reads: usize, found: usize) {
        self.lookups[0] += (reads - found) as u64;
        self.lookups[1] += found as u64;
    }

    /// Counts the key of a command that changes it and returns its old value, judging by the reply.
    pub(crate) fn add_lookup_from_reply(&mut self, reply: &[u8]) {
        match reply {
            [b'$', b'-', ..] | [b'_', ..] => self.add_lookup(false),
            [b'$', ..] => self.add_lookup(true),
            _ => {}
        }
    }

    /// Notes what this batch has waited for, if a command of it continues in the next one.
    #[inline]
    pub fn note_waits(&mut self, waits: &PhaseTimes) {
        if self.unfinished.is_some() {
            self.unfinished_waits.add_all(waits);
        }
    }

    pub fn command_count(&self) -> u64 {
        let in_runs = self.run_length + self.earlier_runs.iter().map(|(_, count)| count).sum::<u64>();
        in_runs + self.timed.len() as u64 + u64::from(self.unfinished.is_some())
    }

    /// Whether all calls were of one command, and none was timed individually, unfinished or failed.
    #[inline]
    fn is_uniform(&self) -> bool {
        self.run_length > 0
            && self.earlier_runs.is_empty()
            && self.timed.is_empty()
            && self.unfinished.is_none()
            && self.failures.is_empty()
    }

    /// Adds the batch, which took `elapsed`, to the node's metrics and resets the timer. Time that was not measured
    /// individually is divided evenly among all commands. Returns that time, with [`Self::time_of_pending`].
    pub fn finish(&mut self, elapsed: Duration, metrics: &Metrics) -> Duration {
        let elapsed = nanos(elapsed);
        if self.lookups != [0; 2] {
            metrics.lookups.add(std::mem::take(&mut self.lookups));
        }
        if self.is_uniform() {
            let count = std::mem::take(&mut self.run_length);
            metrics.commands.counters(self.current.id).add(count, elapsed.checked_div(count).unwrap_or(0));
            return Duration::from_nanos(elapsed);
        }
        self.end_run();
        let timed = self.timed.iter().chain(&self.unfinished);
        let rest = elapsed.saturating_sub(timed.map(|timed| timed.nanos).sum());
        let share = rest.checked_div(self.command_count()).unwrap_or(0);
        for (command, count) in self.earlier_runs.drain(..) {
            metrics.commands.counters(command).add(count, share);
        }
        for timed in self.timed.drain(..) {
            metrics.commands.counters(timed.command).add(1, timed.nanos + timed.earlier_nanos + share);
        }
        if let Some(timed) = self.unfinished.take() {
            self.unfinished_nanos += timed.nanos + share;
        }
        for (command, code) in self.failures.drain(..) {
            metrics.add_failure(command, &code);
        }
        Duration::from_nanos(rest) + std::mem::take(&mut self.time_of_pending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MICROSECOND: Duration = Duration::from_micros(1);

    fn begin(timer: &mut BatchTimer, command: CommandId) {
        timer.begin(table::everything().find(|spec| spec.id == command).unwrap());
    }

    fn calls_and_micros(metrics: &Metrics, command: CommandId) -> (u64, u64) {
        let counters = metrics.commands.counters(command);
        (counters.calls(), counters.micros())
    }

    #[test]
    fn the_time_of_a_batch_is_shared_out_evenly() {
        let (mut timer, metrics) = (BatchTimer::default(), Metrics::default());
        for command in [CommandId::Get, CommandId::Set, CommandId::Get, CommandId::Get] {
            begin(&mut timer, command);
        }
        assert_eq!(timer.command_count(), 4);
        assert_eq!(timer.finish(8 * MICROSECOND, &metrics), 8 * MICROSECOND);
        assert_eq!(
            (calls_and_micros(&metrics, CommandId::Get), calls_and_micros(&metrics, CommandId::Set)),
            ((3, 6), (1, 2))
        );
        assert_eq!(calls_and_micros(&metrics, CommandId::Ping), (0, 0));
        assert_eq!(timer.command_count(), 0, "it starts again");
        let counts =
            metrics.commands.counters(CommandId::Get).histogram().map(super::super::Histogram::cumulative_counts);
        assert_eq!(counts, Some(vec![(2, 3)]));
    }

    #[test]
    fn individually_timed_commands_keep_their_time() {
        let (mut timer, metrics) = (BatchTimer::default(), Metrics::default());
        begin(&mut timer, CommandId::Get);
        begin(&mut timer, CommandId::MSet);
        timer.end_timed(90 * MICROSECOND);
        begin(&mut timer, CommandId::Get);
        assert_eq!(timer.finish(96 * MICROSECOND, &metrics), 6 * MICROSECOND);
        assert_eq!(
            (calls_and_micros(&metrics, CommandId::Get), calls_and_micros(&metrics, CommandId::MSet)),
            ((2, 4), (1, 92))
        );
    }

    #[test]
    fn a_command_of_several_batches_is_one_call() {
        let (mut timer, metrics) = (BatchTimer::default(), Metrics::default());
        begin(&mut timer, CommandId::Get);
        begin(&mut timer, CommandId::MSet);
        timer.suspend(10 * MICROSECOND);
        timer.finish(14 * MICROSECOND, &metrics);
        assert_eq!(
            (calls_and_micros(&metrics, CommandId::Get), calls_and_micros(&metrics, CommandId::MSet)),
            ((1, 2), (0, 0))
        );
        begin(&mut timer, CommandId::MSet);
        timer.end_timed(5 * MICROSECOND);
        begin(&mut timer, CommandId::Get);
        timer.finish(7 * MICROSECOND, &metrics);
        assert_eq!(
            (calls_and_micros(&metrics, CommandId::Get), calls_and_micros(&metrics, CommandId::MSet)),
            ((2, 3), (1, 18))
        );
        begin(&mut timer, CommandId::MSet);
        timer.end_timed(MICROSECOND);
        timer.finish(MICROSECOND, &metrics);
        assert_eq!(calls_and_micros(&metrics, CommandId::MSet), (2, 19), "the next one begins at nothing");
    }

    #[test]
    fn a_discarded_command_does_not_count() {
        let (mut timer, metrics) = (BatchTimer::default(), Metrics::default());
        begin(&mut timer, CommandId::Get);
        timer.discard_last();
        assert_eq!(timer.command_count(), 0);
        assert_eq!(timer.finish(MICROSECOND, &metrics), MICROSECOND);
        assert_eq!(calls_and_micros(&metrics, CommandId::Get), (0, 0));
    }

    #[test]
    fn the_longest_request_is_kept_unless_excluded() {
        let mut timer = BatchTimer::default();
        let longest = |timer: &BatchTimer| timer.longest_request().map(|(position, spec)| (spec.id, position));
        begin(&mut timer, CommandId::Get);
        for (position, bytes) in [5, 8, 5].into_iter().enumerate() {
            timer.track_longest(position, bytes);
        }
        assert_eq!(longest(&timer), Some((CommandId::Get, 1)));
        timer.reset_longest();
        timer.exclude_up_to(8);
        timer.track_longest(0, 8);
        assert_eq!(longest(&timer), None);
        timer.reset_longest();
        timer.track_longest(2, 5);
        assert_eq!(longest(&timer), Some((CommandId::Get, 2)), "each turn for itself");
    }

    #[test]
    fn keys_that_were_read_are_counted_with_the_batch() {
        let (mut timer, metrics) = (BatchTimer::default(), Metrics::default());
        for has_value in [true, false, true] {
            timer.add_lookup(has_value);
        }
        for reply in ["$-1\r\n", "_\r\n", "$0\r\n\r\n", "-ERR syntax error\r\n", "+OK\r\n"] {
            timer.add_lookup_from_reply(reply.as_bytes());
        }
        assert_eq!((metrics.lookups.hits(), metrics.lookups.misses()), (0, 0));
        begin(&mut timer, CommandId::Get);
        timer.finish(MICROSECOND, &metrics);
        timer.finish(MICROSECOND, &metrics);
        assert_eq!((metrics.lookups.hits(), metrics.lookups.misses()), (3, 3));
    }

    #[test]
    fn failures_are_counted_with_the_batch() {
        let (mut timer, metrics) = (BatchTimer::default(), Metrics::default());
        begin(&mut timer, CommandId::Set);
        timer.add_failure(CommandId::Set, "NOQUORUM");
        timer.finish(MICROSECOND, &metrics);
        assert_eq!(metrics.commands.counters(CommandId::Set).failed(), 1);
        assert_eq!(metrics.errors.all(), [("NOQUORUM".to_owned(), 1)]);
    }
}
