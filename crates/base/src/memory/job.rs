//! A *job* is the slow work of one request, with its memory and its thread. `docs/internals/memory.md` has the rules.
//!
//! Code at any depth calls [`reserve`] before it allocates much, and [`check_turn`] while it takes long. Neither waits. If one
//! fails, the run has to end without effect. The job then waits without a thread and without memory, and runs again.
//! So no job holds what another one waits for while it waits itself. Outside of a job, the calls succeed.
//!
//! A run that waited for each further part would have keys evicted for it step by step, and might be refused in the end. So in a
//! cache, a run with many changes only [measures](measure) them, and the job waits once for the whole.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scoped_tls_hkt::scoped_thread_local;
use tokio::time::Instant;

use super::working::{Access, Charge, Need, SMALL_BYTES, WorkingMemory};
use crate::util::lanes::{Lane, Owner, Permit};
use crate::util::phases::{self, Phase};
use crate::util::task::in_lane;

/// After this time, a run counts as long.
const SHORT_TIME_MAX: Duration = Duration::from_millis(100);

/// A script whose VM takes more than so many times what it writes counts as a read, for which no key is evicted.
const SCRIPT_BYTES_PER_WRITTEN_MAX: usize = 8;

/// The error for a request that was refused. It begins as that of Redis, which programs look for.
pub const NO_ROOM: &str = "OOM command not allowed when used memory > 'maxmemory'. \
    The request needs more memory than the node has left: ask for less at a time, or raise the limit.";

scoped_thread_local!(static CURRENT: Job);

/// What a run needs memory for. It needs the sum of the most that it has asked for each.
#[derive(Clone, Copy)]
pub enum Use {
    /// The reply to the client.
    Reply,
    /// What one command or search builds.
    Building,
    /// What it takes to read or edit one JSON document.
    Document,
    /// The copies of a new value for other replicas and the log.
    Copies,
    /// The changes of a transaction or a script.
    Changes,
    /// The Lua VM.
    Script,
    /// The cold values of keys that a script has computed.
    ColdValues,
    /// What a transaction keeps for the replies that it streams.
    Streams,
}

/// Why a run has to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Halt {
    /// The job has to wait, and to run again.
    Postponed,
    /// Its client gets [`NO_ROOM`].
    Refused,
}

/// The slow work of one request. Its memory stays reserved until its last clone is dropped.
#[derive(Clone)]
pub struct Job(Arc<Mutex<State>>);

struct State {
    lane: Lane,
    owner: Owner,
    reservation: Charge,
    /// Whether a run has turned out to be long, since the last one that was complete.
    is_long: bool,
    /// Set once it has waited for memory: whether it has got that.
    has_got_room: Option<bool>,
    /// Whether a run of the present request has measured its changes.
    has_measured: bool,
    /// The permit of its thread, and when it has to change to the lane for long work, unless it is there.
    thread: Option<(Permit, Option<Instant>)>,
    run: Run,
}

/// What the latest run has asked for.
#[derive(Default)]
struct Run {
    /// For each [`Use`].
    bytes: [usize; 8],
    /// What the current command has built.
    built: usize,
    growth: usize,
    /// Set if the run only measures its changes: what these would need so far.
    measured: Option<Need>,
    /// Whether it has measured them up to its end.
    has_measured_all: bool,
    halt: Option<Halt>,
    lacks_long_lane: bool,
}

impl Run {
    fn need(&self) -> Need {
        Need { bytes: self.bytes.into_iter().fold(0, usize::saturating_add), growth: self.growth }
    }

    /// What the next run will need, if that keeps the changes which this one has only measured.
    fn next_need(&self) -> Need {
        let need = self.need();
        let Some(changes) = self.measured else { return need };
        let others = need.bytes - self.bytes[Use::Changes as usize];
        Need { bytes: others.saturating_add(changes.bytes), growth: changes.growth }
    }

    fn access(&self) -> Access {
        if self.has_measured_all {
            return Access::MeasuredWrite;
        }
        let changes = self.measured.map_or(self.bytes[Use::Changes as usize], |measured| measured.bytes);
        let written = self.growth.max(self.bytes[Use::Copies as usize]).max(changes);
        let is_write = written > self.bytes[Use::Script as usize] / SCRIPT_BYTES_PER_WRITTEN_MAX;
        if is_write { Access::Write } else { Access::Read }
    }
}

impl Job {
    /// A job that will run in `lane` on behalf of `owner`. It has no memory reserved yet.
    #[must_use]
    pub fn new(memory: &WorkingMemory, lane: Lane, owner: Owner) -> Self {
        let reservation = memory.empty_reservation();
        Self(Arc::new(Mutex::new(State {
            lane,
            owner,
            reservation,
            is_long: false,
            has_got_room: None,
            has_measured: false,
            thread: None,
            run: Run::default(),
        })))
    }

    /// Why its latest run has ended early, if it has.
    #[must_use]
    pub fn halt(&self) -> Option<Halt> {
        self.0.lock().run.halt
    }

    /// Waits for the memory that its latest run has lacked, if any.
    async fn wait_for_room(&self) {
        let (need, access, mut reservation) = {
            let mut state = self.0.lock();
            state.reservation.resize(0);
            if state.run.lacks_long_lane {
                return;
            }
            (state.run.next_need(), state.run.access(), state.reservation.memory().empty_reservation())
        };
        let has_got_room = reservation.wait_with(need, access).await;
        phases::spent(Phase::Throttle);
        let mut state = self.0.lock();
        state.reservation = reservation;
        state.has_got_room = Some(has_got_room);
    }

    /// Waits for what its latest run has lacked, and does `work` on a thread that serves no clients.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let was_postponed = self.halt() == Some(Halt::Postponed);
        if was_postponed {
            self.wait_for_room().await;
        }
        let (lane, owner, is_long) = {
            let mut state = self.0.lock();
            state.run = Run::default();
            state.is_long &= was_postponed;
            let is_long = state.is_long;
            (if is_long { state.lane.for_long_work() } else { state.lane }, state.owner, is_long)
        };
        let job = self.clone();
        in_lane(lane, owner, move |permit| {
            job.0.lock().thread = permit.map(|permit| (permit, (!is_long).then(|| Instant::now() + SHORT_TIME_MAX)));
            job.0.lock().reservation.memory().release_freed();
            let result = CURRENT.set(&job, work);
            job.0.lock().thread = None;
            result
        })
        .await
    }

    /// Runs `work` until a run is not postponed, and returns the result of that one.
    pub async fn complete<T: Send + 'static>(&self, mut work: impl FnMut() -> T + Send + 'static) -> T {
        loop {
            let result;
            (result, work) = self.run(move || (work(), work)).await;
            if self.halt() != Some(Halt::Postponed) {
                return result;
            }
        }
    }
}

impl State {
    fn raise(&mut self, purpose: Use, bytes: usize) -> Result<(), Halt> {
        let most = &mut self.run.bytes[purpose as usize];
        *most = bytes.max(*most);
        if self.run.need().bytes <= self.reservation.bytes().max(SMALL_BYTES) { Ok(()) } else { self.grow() }
    }

    fn grow(&mut self) -> Result<(), Halt> {
        let need = self.run.need();
        if self.reservation.try_grow(need, self.has_got_room.is_some()) {
            self.reservation.memory().release_freed();
            return Ok(());
        }
        Err(self.halt_for_room())
    }

    /// How a run ends whose need does not fit now.
    fn halt_for_room(&self) -> Halt {
        let room = self.reservation.memory().room();
        let may_wait = self.has_got_room != Some(false) && room.could_fit(self.run.next_need(), self.run.access());
        if may_wait { Halt::Postponed } else { Halt::Refused }
    }
}

fn with_state<T>(act: impl FnOnce(&mut State) -> T) -> Option<T> {
    CURRENT.is_set().then(|| CURRENT.with(|job| act(&mut job.0.lock())))
}

/// Takes a step that may end the run. After one has, all fail.
fn step(act: impl FnOnce(&mut State) -> Result<(), Halt>) -> Result<(), Halt> {
    let halt = with_state(|state| {
        state.run.halt = state.run.halt.or_else(|| act(state).err());
        state.run.halt
    });
    halt.flatten().map_or(Ok(()), Err)
}

/// Reserves so many bytes in all for this purpose.
///
/// # Errors
/// The memory is not available now, or the run has already been halted.
pub fn reserve(purpose: Use, bytes: usize) -> Result<(), Halt> {
    step(|state| state.raise(purpose, bytes))
}

/// Reserves so many further bytes for what the current command builds.
///
/// # Errors
/// The memory is not available now, or the run has already been halted.
pub fn reserve_more(bytes: usize) -> Result<(), Halt> {
    step(|state| {
        state.run.built = state.run.built.saturating_add(bytes);
        state.raise(Use::Building, state.run.built)
    })
}

/// Checks that the keys may grow by so many bytes in all.
///
/// # Errors
/// There is no room for the growth now, or the run has already been halted.
pub fn reserve_growth(bytes: usize) -> Result<(), Halt> {
    step(|state| {
        if bytes <= state.run.growth.max(SMALL_BYTES) {
            return Ok(());
        }
        state.run.growth = bytes;
        state.grow()
    })
}

/// Whether the run only measures its `changes`, which it then need not keep. It begins to when they take half of the
/// working memory of a cache. Such a run is always repeated.
///
/// # Errors
/// The changes would not fit even after eviction, or the run has already been halted.
pub fn measure(changes: Need) -> Result<bool, Halt> {
    let mut is_measuring = false;
    step(|state| {
        let room = state.reservation.memory().room();
        let is_due = !state.has_measured && room.evicts && changes.growth > 0 && changes.bytes > room.capacity / 2;
        is_measuring = is_due || state.run.measured.is_some();
        if !is_measuring {
            return Ok(());
        }
        state.has_measured = true;
        state.run.measured = Some(changes);
        if room.could_fit(state.run.next_need(), Access::MeasuredWrite) { Ok(()) } else { Err(Halt::Refused) }
    })?;
    Ok(is_measuring)
}

/// Ends a run that measures, because it would go on differently without the changes that it has not kept.
pub fn stop_measuring() {
    with_state(|state| state.run.halt = state.run.halt.or_else(|| Some(state.halt_for_room())));
}

/// Ends the run, because the keys may not grow by so many bytes beside the results that are [pending](super::growth).
pub fn halt_for_growth(bytes: usize) {
    with_state(|state| {
        state.run.growth = state.run.growth.max(bytes);
        state.run.halt = state.run.halt.or_else(|| Some(state.halt_for_room()));
    });
}

/// Moves a run that has become long to the lane for such work. It fails if that has no thread free.
///
/// # Errors
/// No thread is free for long work, or the run has already been halted.
pub fn check_turn() -> Result<(), Halt> {
    step(|state| {
        if !matches!(state.thread, Some((_, Some(long_from))) if long_from <= Instant::now()) {
            return Ok(());
        }
        let permit = Permit::try_acquire(state.lane.for_long_work(), state.owner);
        state.is_long = true;
        state.run.lacks_long_lane = permit.is_none();
        state.thread = Some((permit.ok_or(Halt::Postponed)?, None));
        Ok(())
    })
}

/// Begins a further run on the same thread.
pub fn begin_run() {
    with_state(|state| state.run = Run::default());
}

/// Notes that what the last command has built is freed, or counts for another purpose now.
pub fn begin_command() {
    with_state(|state| state.run.built = 0);
}

/// Ends a run whose result has yet to be written, and gives back the rest of its memory. Returns why it has ended early, if it has.
#[must_use]
pub fn end_run() -> Option<Halt> {
    with_state(|state| {
        if state.run.halt.is_none() && state.run.measured.is_some() {
            state.run.has_measured_all = true;
            state.run.halt = Some(state.halt_for_room());
        }
        let State { run, reservation, .. } = state;
        if run.halt.is_none() {
            run.bytes[Use::Script as usize] = 0;
            run.bytes[Use::Document as usize] = 0;
            reservation.resize(reservation.bytes().min(run.need().bytes));
        }
        run.halt
    })?
}

/// Gives back the memory of a request that has ended, before the same thread goes on with another one.
pub fn end_request() {
    with_state(|state| {
        state.reservation.resize(0);
        state.has_got_room = None;
        state.has_measured = false;
    });
}

/// Why the current run has to end, if it has to.
#[must_use]
pub fn halt() -> Option<Halt> {
    with_state(|state| state.run.halt)?
}

/// What the current job has reserved.
#[must_use]
pub fn reserved_bytes() -> usize {
    with_state(|state| state.reservation.bytes()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::working::tests::with_capacity;
    use crate::util::task::{block_on, boxed, join_all, run_threads_in_lockstep};

    const STEP_BYTES: usize = 100 << 10;

    /// Reserves memory step by step, beside other jobs.
    async fn take(memory: &WorkingMemory, steps: usize) -> Result<(), Halt> {
        let job = Job::new(memory, Lane::Reads, Owner::Unknown);
        let memory = memory.clone();
        job.complete(move || {
            (0..steps).try_for_each(|_| {
                block_on(tokio::time::sleep(Duration::from_millis(1)));
                assert!(memory.bytes() <= memory.room().capacity);
                reserve_more(STEP_BYTES)
            })
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn jobs_that_fit_one_at_a_time_all_end_and_a_larger_one_is_refused() {
        run_threads_in_lockstep();
        let memory = with_capacity(32 * STEP_BYTES);
        let results = join_all([30, 20, 31, 1, 25].map(|steps| boxed(take(&memory, steps))).into()).await;
        assert_eq!(results, [Ok(()), Ok(()), Err(Halt::Refused), Ok(()), Ok(())]);
        assert_eq!(memory.bytes(), 0);
    }
}
