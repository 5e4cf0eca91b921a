//! The time, the memory and the databases that the commands and scripts of one update may use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringkv_base::config::{SCRIPT_MEMORY_BYTES_DEFAULT, SCRIPT_TIME_LIMIT_MS_DEFAULT};
use ringkv_base::database::Database;
use ringkv_base::memory::job::{self, Halt, Use};
use ringkv_base::memory::working::{Need, SMALL_BYTES, WorkingMemory};
use ringkv_base::util::stopwatch::{Counted, Stopwatch};
use ringkv_cluster::coordinator::RunScope;
use ringkv_cluster::handler::Interruption;

use crate::errors::CommandError;
use crate::request::work::Work;

use super::TransactionContext;

/// A message is also in the entry of the ledger, and in the requests to other nodes.
const MESSAGE_COPIES: usize = 3;

impl<'a> TransactionContext<'a> {
    pub(super) fn memory(&self) -> Option<&'a WorkingMemory> {
        self.scope.map(|scope| &scope.replica.working_memory)
    }

    /// Reserves the memory of the changes, messages and listings so far, and returns how much that is. Without room, the run is stopped.
    #[inline(never)]
    pub(super) fn reserve_changes(&mut self) -> Need {
        let mut need = match &self.growth {
            Some(growth) => growth.need(self.keys.all.len()),
            None => Need { bytes: self.growth_max, growth: self.growth_max },
        };
        need.bytes += MESSAGE_COPIES * self.published_bytes + self.listed_bytes;
        let fits = match self.memory() {
            _ if need.bytes <= SMALL_BYTES => return Need { bytes: 0, ..need },
            Some(memory) if !self.may_block() => memory.admit_quick_work(need),
            _ => self.reserve_in_job(&mut need).is_ok(),
        };
        if !fits {
            self.time_out();
        }
        need
    }

    /// Reserves what the run needs. One that only measures its changes needs less, and adds nothing.
    fn reserve_in_job(&mut self, need: &mut Need) -> Result<(), Halt> {
        if let Some(growth) = &mut self.growth
            && job::measure(*need)?
        {
            let bytes =
                growth.drop_measured(&mut self.keys.all) + MESSAGE_COPIES * self.published_bytes + self.listed_bytes;
            *need = Need { bytes, growth: 0 };
        }
        job::reserve(Use::Changes, need.bytes)?;
        job::reserve_growth(need.growth)
    }

    /// Stops a run that measures its changes if it has read one of these keys, whose value it may have dropped.
    pub(super) fn check_measured_read(&mut self, keys: &[usize]) {
        let Some(growth) = &self.growth else { return };
        if keys.iter().any(|&key| growth.may_have_dropped(key, &self.keys[key])) {
            job::stop_measuring();
            self.time_out();
        }
    }

    pub(super) fn may_block(&self) -> bool {
        self.scope.is_none_or(|scope| scope.may_block)
    }

    /// How long its scripts may run on a thread that serves no clients.
    fn script_time(&self) -> Duration {
        self.scope
            .map_or(Duration::from_millis(SCRIPT_TIME_LIMIT_MS_DEFAULT), |scope| scope.replica.limits.script_time())
    }

    /// How long scripts may still run. The time begins with the first call, and leaves out the waits for keys of other nodes.
    pub(crate) fn time_left(&mut self) -> Duration {
        let limit = match self.scope {
            Some(scope) if !scope.may_block => scope.replica.fast_paths.quick_run_max,
            Some(RunScope { guesses: Some(guesses), .. }) => self.script_time() + guesses.waited(),
            _ => self.script_time(),
        };
        let counted = self.counted_time();
        limit.saturating_sub(self.stopwatch.get_or_insert_with(|| Stopwatch::start(counted)).time())
    }

    /// The same for a run that has guesses, after a check of these if one is due. A wrong one leaves no time, and neither does the end of its turn.
    pub(crate) fn revised_time_left(&mut self) -> Option<Duration> {
        if job::check_turn().is_err() {
            return Some(Duration::ZERO);
        }
        Some(if self.scope?.guesses?.may_go_on() { self.time_left() } else { Duration::ZERO })
    }

    /// A quick run whose thread was only preempted would gain nothing from being repeated on another one.
    pub(crate) fn counted_time(&self) -> Counted {
        if self.may_block() { Counted::Elapsed } else { Counted::Processor }
    }

    /// Stops a transaction that has kept a thread from serving its clients for too long. On any other it only has to take turns.
    pub(in crate::services::transaction) fn check_time(&mut self) {
        let is_over = if self.may_block() { job::check_turn().is_err() } else { self.time_left().is_zero() };
        if is_over {
            self.time_out();
        }
    }

    /// Stops the run, because no time is left or there is no room.
    pub(crate) fn time_out(&mut self) {
        self.interruption = Some(Interruption::TooSlow);
    }

    /// The error of a run that was stopped so on a thread that serves no clients.
    pub(super) fn time_out_error(&self) -> CommandError {
        CommandError::ScriptTimedOut(self.script_time().as_secs_f64().to_string())
    }

    /// Whether this thread may do so much work. If not, the run is stopped, to be repeated on another one.
    pub(super) fn may_do(&mut self, work: Work) -> bool {
        let is_allowed = work.is_quick() || self.may_block();
        if !is_allowed {
            self.time_out();
        }
        is_allowed
    }

    /// How much memory a script may use.
    pub(crate) fn memory_bytes_max(&self) -> usize {
        self.scope
            .map_or(SCRIPT_MEMORY_BYTES_DEFAULT, |scope| scope.replica.limits.script_bytes.load(Ordering::Relaxed))
    }

    /// How many databases its commands may name.
    pub(crate) fn databases(&self) -> u16 {
        self.scope.map_or(Database::BASIC_COUNT, |scope| scope.replica.usable_databases())
    }

    /// The switch by which SCRIPT KILL ends its scripts. A quick run has none.
    pub(crate) fn kill_switch(&self) -> Option<Arc<AtomicBool>> {
        self.kill_switch.clone()
    }

    pub(crate) fn set_kill_switch(&mut self, switch: Arc<AtomicBool>) {
        self.kill_switch = Some(switch);
    }
}
