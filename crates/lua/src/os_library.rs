//! The library `os`, which has only `clock`. Lua's own would reach files and other processes.

use std::rc::Rc;
use std::time::Duration;

use mlua::{Lua, Table};
use rustix::time::{ClockId, clock_gettime};

use super::run_state::RunState;

/// The table `os`.
pub(super) fn table(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    lua.create_table_from([("clock", run.function(lua, |_, _, ()| processor_seconds())?)])
}

/// The processor time that the process has used.
fn processor_seconds() -> mlua::Result<f64> {
    Ok(Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).map_err(mlua::Error::runtime)?.as_secs_f64())
}
