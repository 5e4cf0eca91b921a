//! `table.concat`. Lua's own calls no hook, and takes a second for a few million numbers.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table};

use super::arguments::{Arguments, type_name};
use super::buffer::Buffer;
use super::run_state::RunState;
use super::{c_api, errors, numbers};

/// Puts the function into the table `table`.
pub(super) fn install(lua: &Lua, table: &Table, run: &Rc<RunState>) -> mlua::Result<()> {
    table.raw_set("concat", run.function(lua, concat)?)
}

fn concat(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<LuaString> {
    let args = Arguments::new(lua, args);
    let separator = if args.is_none_or_nil(2) { None } else { Some(args.string(2)?.as_bytes()) };
    let table = args.table(1)?;
    let position = |number| (!args.is_none_or_nil(number)).then(|| args.number(number).map(numbers::to_c_int));
    let first = position(3).transpose()?.unwrap_or(1);
    let last = position(4).transpose()?.unwrap_or_else(|| i32::try_from(table.raw_len()).unwrap_or(i32::MAX));
    let mut text = Buffer::new(&run.limits);
    let separator = separator.as_deref().unwrap_or_default();
    let invalid = c_api::visit_texts(lua, table, first..=last, |index, element| {
        run.limits.step(lua)?;
        text.push(element)?;
        if index < last { text.push(separator) } else { Ok(()) }
    })?;
    if let Some(index) = invalid {
        let kind = type_name(&table.raw_get(index)?);
        return Err(errors::text(lua, format!("invalid value ({kind}) at index {index} in table for 'concat'")));
    }
    text.into_string(lua)
}
