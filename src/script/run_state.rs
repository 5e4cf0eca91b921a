//! What the VM and its libraries share during a run: its limits, and how it has ended.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use mlua::{Error, Function, HookTriggers, IntoLuaMulti, Lua, MultiValue, Value};

use crate::codec::Protocol;

use super::errors::Raised;
use super::random::RandomNumbers;
use super::{ScriptOutcome, TimeLimit, json_library};

/// Memory of one VM. Garbage counts until it is collected, so that a script can rely on half of it.
pub(super) const MEMORY_BYTES_MAX: usize = 64 << 20;

/// What the functions of a VM know of the run in progress.
pub(super) struct RunState {
    /// How the run has ended, if it was not by itself.
    pub(super) outcome: Cell<Option<ScriptOutcome>>,
    /// The version of RESP that the script has chosen with `redis.setresp`.
    pub(super) protocol: Cell<Protocol>,
    /// A buffer for replies of commands.
    pub(super) reply: Cell<Vec<u8>>,
    /// An error of a Lua function that a Rust function has called.
    pub(super) carried: RefCell<Option<Value>>,
    pub(super) random: RandomNumbers,
    pub(super) json: Rc<json_library::Settings>,
    /// Lua's own `pcall`.
    pub(super) pcall: Function,
    pub(super) started: Cell<Instant>,
    pub(super) limit: Cell<Duration>,
    /// The line of the script that failed.
    pub(super) failed_line: Cell<Option<usize>>,
}

impl RunState {
    pub(super) fn new(pcall: Function) -> Self {
        Self {
            pcall,
            outcome: Cell::new(None),
            protocol: Cell::new(Protocol::Resp2),
            reply: Cell::new(Vec::new()),
            carried: RefCell::new(None),
            random: RandomNumbers::default(),
            json: Rc::default(),
            started: Cell::new(Instant::now()),
            limit: Cell::new(Duration::MAX),
            failed_line: Cell::new(None),
        }
    }

    pub(super) fn begin(&self, limit: TimeLimit, random_seed: u32) {
        self.random.seed(random_seed);
        self.json.reset();
        self.outcome.set(None);
        self.carried.take();
        self.protocol.set(Protocol::Resp2);
        self.started.set(Instant::now());
        self.limit.set(limit.0);
        self.failed_line.set(None);
    }

    /// Ends the run: whatever the script still does fails at its next instruction.
    pub(super) fn end(&self, lua: &Lua, outcome: ScriptOutcome) -> Error {
        self.outcome.set(Some(outcome));
        match lua.set_global_hook(HookTriggers::new().every_nth_instruction(1), |_, _| Err(Raised::End.into())) {
            Ok(()) => Raised::End.into(),
            Err(error) => error,
        }
    }

    /// Fails if the script has run for too long. Called by the hook and by functions that may run long.
    pub(super) fn check_time(&self, lua: &Lua) -> mlua::Result<()> {
        if self.started.get().elapsed() < self.limit.get() {
            return Ok(());
        }
        Err(self.end(lua, ScriptOutcome::TimedOut))
    }

    /// Calls a function of the script. Its error may be any value; it waits in `carried` until Lua code sees it.
    pub(super) fn call_lua(&self, function: &Function, args: impl IntoLuaMulti) -> mlua::Result<MultiValue> {
        let mut results: MultiValue = self.pcall.call((function, args))?;
        if results.pop_front() == Some(Value::Boolean(true)) {
            return Ok(results);
        }
        match results.pop_front() {
            Some(Value::Error(error)) => Err(*error),
            value => {
                *self.carried.borrow_mut() = value;
                Err(Raised::Carried.into())
            }
        }
    }
}
