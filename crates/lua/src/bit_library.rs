//! The table `bit`: operations on 32-bit integers.

use std::rc::Rc;

use mlua::{Lua, MultiValue, Table};

use super::arguments::Arguments;
use super::run_state::RunState;

/// Adding this to a number below 2^51 puts its integer part, rounded, into the lowest bits.
const ROUNDER: f64 = 6_755_399_441_055_744.0;

/// Makes one value of two.
type Fold = fn(i32, i32) -> i32;
/// Moves the bits of a value.
type Shift = fn(i32, u32) -> i32;
type Change = fn(i32) -> i32;

pub(super) fn table(lua: &Lua, run: &Rc<RunState>) -> mlua::Result<Table> {
    let bit = lua.create_table()?;
    let folds: [(&str, Fold); 3] =
        [("band", |one, other| one & other), ("bor", |one, other| one | other), ("bxor", |one, other| one ^ other)];
    for (name, fold) in folds {
        let function = move |lua: &Lua, run: &Rc<RunState>, args: MultiValue| {
            let args = Arguments::new(lua, args);
            (2..=args.len()).try_fold(bits(&args, 1)?, |result, number| {
                run.limits.step(lua)?;
                Ok(fold(result, bits(&args, number)?))
            })
        };
        bit.raw_set(name, run.function(lua, function)?)?;
    }
    let shifts: [(&str, Shift); 5] = [
        ("lshift", i32::wrapping_shl),
        ("rshift", |value, count| value.cast_unsigned().wrapping_shr(count).cast_signed()),
        ("arshift", i32::wrapping_shr),
        ("rol", |value, count| value.rotate_left(count % 32)),
        ("ror", |value, count| value.rotate_right(count % 32)),
    ];
    for (name, shift) in shifts {
        let function = move |lua: &Lua, _: &Rc<RunState>, args: MultiValue| {
            let args = Arguments::new(lua, args);
            Ok(shift(bits(&args, 1)?, bits(&args, 2)?.cast_unsigned()))
        };
        bit.raw_set(name, run.function(lua, function)?)?;
    }
    let changes: [(&str, Change); 3] = [("tobit", |value| value), ("bnot", |value| !value), ("bswap", i32::swap_bytes)];
    for (name, change) in changes {
        let function =
            move |lua: &Lua, _: &Rc<RunState>, args: MultiValue| Ok(change(bits(&Arguments::new(lua, args), 1)?));
        bit.raw_set(name, run.function(lua, function)?)?;
    }
    bit.raw_set("tohex", run.function(lua, tohex)?)?;
    Ok(bit)
}

/// An argument modulo 2^32.
#[allow(clippy::cast_possible_truncation, reason = "the lowest bits are what is wanted")]
fn bits(args: &Arguments<'_>, number: usize) -> mlua::Result<i32> {
    Ok((args.number(number)? + ROUNDER).to_bits() as i32)
}

/// The last digits, capital ones if their number is negative.
fn tohex(lua: &Lua, _: &Rc<RunState>, args: MultiValue) -> mlua::Result<String> {
    let args = Arguments::new(lua, args);
    let value = bits(&args, 1)?;
    let digits = if args.is_none_or_nil(2) { 8 } else { bits(&args, 2)? };
    let text = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    let shown = usize::try_from(digits.unsigned_abs()).unwrap_or(usize::MAX).min(text.len());
    Ok(text[text.len() - shown..].to_owned())
}
