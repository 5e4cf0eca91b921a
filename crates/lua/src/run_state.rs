//! What the VM and its libraries share during a run.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, MultiValue, Table, Value};
use ringkv_base::codec::Protocol;

use super::errors::Raised;
use super::limits::Limits;
use super::random::RandomNumbers;
use super::registration::Registered;
use super::{TimeLimit, c_api, json_settings};

/// What the functions of a VM know of the run in progress.
pub(super) struct RunState {
    pub(super) limits: Limits,
    /// The version of RESP that the script has chosen with `redis.setresp`.
    pub(super) protocol: Cell<Protocol>,
    /// A buffer for replies of commands.
    pub(super) reply: Cell<Vec<u8>>,
    /// An error of a Lua function that a Rust function has called.
    pub(super) carried: RefCell<Option<Value>>,
    pub(super) random: RandomNumbers,
    pub(super) json: Rc<json_settings::Settings>,
    /// The line of the script that failed.
    pub(super) failed_line: Cell<Option<usize>>,
    /// The functions of the library whose text is running; `None` in any other run.
    pub(super) registered: RefCell<Option<Registered>>,
    /// The read-only tables by their guards; prelude.lua fills it.
    pub(super) contents: Table,
    pcall: Function,
}

impl RunState {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self {
            limits: Limits::new(lua),
            protocol: Cell::new(Protocol::Resp2),
            reply: Cell::new(Vec::new()),
            carried: RefCell::new(None),
            random: RandomNumbers::default(),
            json: Rc::default(),
            failed_line: Cell::new(None),
            registered: RefCell::new(None),
            contents: lua.create_table()?,
            pcall: c_api::create_pcall(lua)?,
        })
    }

    pub(super) fn begin(&self, lua: &Lua, limit: TimeLimit, random_seed: u32) {
        self.limits.begin(lua, limit);
        self.random.seed(random_seed);
        self.json.reset();
        self.carried.take();
        self.protocol.set(Protocol::Resp2);
        self.failed_line.set(None);
    }

    /// Makes a function for scripts. Every one is made here, so that none runs on a full stack.
    pub(super) fn function<Args: FromLuaMulti, Results: IntoLuaMulti>(
        self: &Rc<Self>,
        lua: &Lua,
        function: impl Fn(&Lua, &Rc<Self>, Args) -> mlua::Result<Results> + 'static,
    ) -> mlua::Result<Function> {
        let run = Rc::clone(self);
        lua.create_function(move |lua, args| {
            run.limits.check_depth(lua)?;
            function(lua, &run, args)
        })
    }

    /// Calls a function of the script. Its error may be any value; it waits in `carried` until Lua code sees it.
    pub(super) fn call_lua(&self, function: &Function, args: impl IntoLuaMulti) -> mlua::Result<Value> {
        let mut results: MultiValue = self.pcall.call((function, args))?;
        match (results.pop_front(), results.pop_front().unwrap_or_default()) {
            (Some(Value::Boolean(true)), result) => Ok(result),
            (_, Value::Error(error)) => Err(*error),
            (_, error) => {
                *self.carried.borrow_mut() = Some(error);
                Err(Raised::Carried.into())
            }
        }
    }

    /// The table that has the elements: for a guard, the one behind it. It must not reach the script.
    pub(super) fn readable(&self, table: &Table) -> mlua::Result<Table> {
        let content: Option<Table> = if table.has_metatable() { self.contents.raw_get(table)? } else { None };
        Ok(content.unwrap_or_else(|| table.clone()))
    }
}
