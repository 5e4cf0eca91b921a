//! The time and the memory of a run.
//!
//! One *step*, be it an instruction of the VM or a turn of a loop in a library, can take as long as it takes to read all of the VM's
//! memory: it may copy a string, or compare a new one with all that have the same hash. So the more memory the VM uses, the fewer
//! steps lie between two looks at the clock. Memory cannot double without a garbage collection, and the hook is called after each.
//!
//! Garbage is collected all at once, when memory has doubled or half of what was free is used. Lua's small steps would fall behind a
//! script that makes long strings.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mlua::state::{GcIncParams, GcMode};
use mlua::{Error, FromLua, Lua};
use ringkv_base::memory::job::{self, Use};
use ringkv_base::util::stopwatch::{Counted, Stopwatch};

use super::c_api::{self, Builder};
use super::current_host::HOST;
use super::errors::{self, Raised};
use super::{CommandHost, ScriptOutcome, TimeLimit};

/// Memory of one VM, unless the host of a run says otherwise.
pub(super) const MEMORY_BYTES_DEFAULT: usize = 64 << 20;
/// The most steps between two looks at the clock: a microsecond as a rule.
const STEPS_MAX: u8 = 250;
/// The same once there are coroutines. Each has a count of its own, which only its own hook can lower.
const STEPS_WITH_COROUTINES_MAX: u8 = 16;
/// The bytes that the steps between two looks at the clock may read: one for each nanosecond of the time limit, within these bounds.
const UNCHECKED_BYTES_MIN: usize = 64 << 20;
const UNCHECKED_BYTES_MAX: usize = 1 << 30;
/// Garbage of less than this is not worth a collection of its own.
const GARBAGE_BYTES_MIN: usize = 1 << 20;
/// With fewer functions on its stack than this, a VM is far from Lua's limit of 200 nested C calls.
const SHALLOW_STACK_LEVELS: i32 = 150;
/// What Lua's values take at most for each byte of their input, before a step has looked at the memory: a table is made with
/// room for all its elements, 16 bytes for 3 of a reply.
const VALUE_BYTES_PER_INPUT_BYTE: usize = 8;
/// A VM of up to this size needs no reservation.
pub(super) const SMALL_VM_BYTES: usize = 1 << 20;
/// How often the host is asked whether the time limit has changed.
const REVISION_INTERVAL: Duration = Duration::from_millis(2);

thread_local! {
    static MEMORY_BYTES: Cell<usize> = const { Cell::new(MEMORY_BYTES_DEFAULT) };
}

/// How much memory this thread's VM may use.
#[inline]
pub(super) fn memory_max() -> usize {
    MEMORY_BYTES.get()
}

/// The limits of the run in progress, and how it has ended.
pub(super) struct Limits {
    /// How the run has ended, if it was not by itself.
    outcome: Cell<Option<ScriptOutcome>>,
    stopwatch: RefCell<Stopwatch>,
    /// What the host of the run counts. The text of a library has no host, and waits for nothing.
    counted: Cell<Counted>,
    time: Cell<Duration>,
    /// The time of the run at which its host is asked next.
    revise_at: Cell<Duration>,
    /// Once it is set, no time is left.
    kill_switch: RefCell<Option<Arc<AtomicBool>>>,
    /// Of the libraries; the VM counts its instructions itself.
    steps_left: Cell<u8>,
    has_coroutines: Cell<bool>,
    /// The hook collects garbage when the VM uses more than this.
    collect_above: Cell<usize>,
    is_collector_stopped: Cell<bool>,
    /// The bytes of all [`Buffer`](super::buffer::Buffer)s.
    pub(super) buffered: Cell<usize>,
}

impl Limits {
    /// Sets up the collector of a new VM.
    pub(super) fn new(lua: &Lua) -> Self {
        lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().step_multiplier(0)));
        c_api::notice_next_collection(lua);
        Self {
            outcome: Cell::new(None),
            stopwatch: RefCell::new(Stopwatch::start(Counted::Elapsed)),
            counted: Cell::new(Counted::Processor),
            time: Cell::new(Duration::MAX),
            revise_at: Cell::new(REVISION_INTERVAL),
            kill_switch: RefCell::new(None),
            steps_left: Cell::new(0),
            has_coroutines: Cell::new(false),
            collect_above: Cell::new(memory_max() / 2),
            is_collector_stopped: Cell::new(false),
            buffered: Cell::new(0),
        }
    }

    pub(super) fn begin(&self, lua: &Lua, limit: TimeLimit) {
        self.outcome.set(None);
        self.stopwatch.replace(Stopwatch::start(self.counted.get()));
        self.time.set(limit.0);
        self.revise_at.set(REVISION_INTERVAL);
        self.has_coroutines.set(false);
        self.adjust(lua);
    }

    /// Takes what the host of the next run says of its time and its end. Without a host, the last run has ended.
    pub(super) fn follow(&self, host: Option<&mut dyn CommandHost>) {
        self.counted.set(host.as_ref().map_or(Counted::Processor, |host| host.counted_time()));
        let Some(host) = host else { return drop(self.kill_switch.take()) };
        self.kill_switch.replace(host.kill_switch());
    }

    /// Sets how much memory the VM may use, for its compiler too.
    #[inline]
    pub(super) fn set_memory_max(&self, lua: &Lua, bytes: usize) {
        if MEMORY_BYTES.replace(bytes) != bytes {
            self.collect_above.set(bytes / 2);
            lua.set_memory_limit(bytes).expect("the VM has had a limit from the start");
        }
    }

    pub(super) fn outcome(&self) -> Option<ScriptOutcome> {
        self.outcome.get()
    }

    /// Ends the run. A `pcall` may catch the error, but whatever the script still does fails at its next instruction.
    pub(super) fn end(&self, lua: &Lua, outcome: ScriptOutcome) -> Error {
        self.outcome.set(self.outcome.get().or(Some(outcome)));
        c_api::set_hook_interval(lua, 1);
        Raised::End.into()
    }

    /// The hook.
    pub(super) fn watch(&self, lua: &Lua) -> mlua::Result<()> {
        self.check_time(lua)?;
        self.adjust(lua);
        self.reserve(lua, 0)
    }

    /// Reserves the memory of the VM and so many further bytes, or ends the run.
    #[inline]
    pub(super) fn reserve(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        if self.counted.get() != Counted::Elapsed {
            return Ok(());
        }
        reserve(lua.used_memory() + self.buffered.get() + bytes).map_err(|_| self.end(lua, ScriptOutcome::TimedOut))
    }

    /// Fails if the run has ended, or has to end now.
    pub(super) fn check_time(&self, lua: &Lua) -> mlua::Result<()> {
        self.check_time_for(lua, 0)
    }

    /// The same, before work on this many bytes that cannot be interrupted. Each counts as a nanosecond.
    pub(super) fn check_time_for(&self, lua: &Lua, bytes: usize) -> mlua::Result<()> {
        let work = Duration::from_nanos(u64::try_from(bytes).unwrap_or(u64::MAX));
        if self.outcome.get().is_none() && work < self.time_left() {
            return Ok(());
        }
        Err(self.end(lua, ScriptOutcome::TimedOut))
    }

    pub(super) fn time_left(&self) -> Duration {
        if self.kill_switch.borrow().as_ref().is_some_and(|switch| switch.load(Ordering::Relaxed)) {
            return Duration::ZERO;
        }
        let used = self.stopwatch.borrow().time();
        let revised = (used >= self.revise_at.get()).then(|| self.revise_time()).flatten();
        revised.unwrap_or_else(|| self.time.get().saturating_sub(used))
    }

    /// Takes the time that is left from the host, if that has anything to say of it.
    #[inline]
    pub(super) fn revise_time(&self) -> Option<Duration> {
        if self.counted.get() != Counted::Elapsed || !HOST.is_set() {
            return None;
        }
        let left = HOST.with(|host| host.0.revised_time_left())?;
        let used = self.stopwatch.borrow().time();
        self.time.set(used.saturating_add(left));
        self.revise_at.set(used + REVISION_INTERVAL);
        Some(left)
    }

    /// Counts a turn of a loop whose length the script chooses.
    #[inline]
    pub(super) fn step(&self, lua: &Lua) -> mlua::Result<()> {
        if let Some(left) = self.steps_left.get().checked_sub(1)
            && !c_api::has_collected()
        {
            self.steps_left.set(left);
            return Ok(());
        }
        self.watch(lua)?;
        if lua.used_memory() > memory_max() { Err(errors::out_of_memory()) } else { Ok(()) }
    }

    /// A coroutine that ends within its interval calls no hook, and may make any number of further ones.
    pub(super) fn before_coroutine(&self, lua: &Lua) -> mlua::Result<()> {
        self.has_coroutines.set(true);
        self.watch(lua)
    }

    /// Fails unless the stack has room for a call. Every function in Rust begins with this: mlua lets the collector call finalizers
    /// without protection, and the error of such a call would jump over the frames of Rust.
    #[inline]
    pub(super) fn check_depth(&self, lua: &Lua) -> mlua::Result<()> {
        let is_shallow = !self.has_coroutines.get() && !c_api::has_stack_level(lua, SHALLOW_STACK_LEVELS);
        if is_shallow || c_api::has_room_for_call(lua) {
            return Ok(());
        }
        // mlua allocates for the error, too. The hook starts the collector again.
        lua.gc_stop();
        self.is_collector_stopped.set(true);
        c_api::set_hook_interval(lua, 1);
        Err(Raised::Text(b"C stack overflow".to_vec()).into())
    }

    /// Collects garbage if that is due, and sets the steps up to the next look at the clock.
    fn adjust(&self, lua: &Lua) {
        if self.is_collector_stopped.take() {
            lua.gc_restart();
        }
        let is_due = lua.used_memory() > self.collect_above.get();
        if is_due {
            c_api::collect_garbage(lua);
        }
        let used = lua.used_memory();
        if is_due || c_api::has_collected() {
            self.collect_above.set(used + (memory_max().saturating_sub(used) / 2).max(GARBAGE_BYTES_MIN));
            c_api::notice_next_collection(lua);
        }
        let steps = steps_per_check(self.time.get(), used);
        let steps = if self.has_coroutines.get() { steps.min(STEPS_WITH_COROUTINES_MAX) } else { steps };
        self.steps_left.set(steps);
        c_api::set_hook_interval(lua, steps);
    }
}

/// Has the job of the run reserve so much memory for it. A script that catches this error is ended by the hook.
#[inline]
pub(super) fn reserve(bytes: usize) -> mlua::Result<()> {
    if bytes <= SMALL_VM_BYTES {
        return Ok(());
    }
    job::reserve(Use::Script, bytes).map_err(|_| errors::out_of_memory())
}

fn steps_per_check(time: Duration, used_bytes: usize) -> u8 {
    let bytes = usize::try_from(time.as_nanos()).unwrap_or(usize::MAX).clamp(UNCHECKED_BYTES_MIN, UNCHECKED_BYTES_MAX);
    u8::try_from(bytes / used_bytes.max(1)).unwrap_or(STEPS_MAX).clamp(1, STEPS_MAX)
}

/// Collects garbage if this many bytes would not fit beside it.
pub(super) fn make_room(lua: &Lua, bytes: usize) {
    if lua.used_memory() + bytes > memory_max() {
        c_api::collect_garbage(lua);
    }
}

/// Makes a Lua value of an input of this length; `make` has to count a [step](Limits::step) for each of its parts.
///
/// For an input that is small beside the free memory, the steps enforce the VM's limit. Otherwise each allocation is checked.
#[inline]
pub(super) fn build<R: FromLua>(
    lua: &Lua,
    input_bytes: usize,
    make: impl FnOnce(&mut Builder<'_>) -> mlua::Result<()>,
) -> mlua::Result<R> {
    let used = lua.used_memory();
    reserve(used + input_bytes)?;
    let is_tight = used + input_bytes.saturating_mul(VALUE_BYTES_PER_INPUT_BYTE) > memory_max();
    if is_tight {
        make_room(lua, input_bytes);
    }
    c_api::build(lua, is_tight.then_some(memory_max()), make)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_is_read_more_often_with_more_memory_and_less_time() {
        let steps = |millis, used_bytes| steps_per_check(Duration::from_millis(millis), used_bytes);
        assert_eq!([steps(5, 100 << 10), steps(5, 1 << 20), steps(5, MEMORY_BYTES_DEFAULT)], [250, 64, 1]);
        assert_eq!([steps(1000, 100 << 10), steps(1000, 1 << 20), steps(1000, MEMORY_BYTES_DEFAULT)], [250, 250, 14]);
    }
}
