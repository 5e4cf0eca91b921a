//! `math.random` and `math.randomseed`, with the sequence that Redis has on every platform: that of POSIX' `lrand48`.
//!
//! A run begins with the seed of its request, so that a run which is dropped and begun again goes the same way.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, MultiValue, Table};

use super::arguments::Arguments;
use super::run_state::RunState;
use super::{errors, numbers};

const MULTIPLIER: u64 = 0x0005_DEEC_E66D;
const INCREMENT: u64 = 0xB;
const STATE_MASK: u64 = (1 << 48) - 1;
/// The lowest 16 bits after a seed.
const SEED_END: u64 = 0x330E;

/// A generator of 31-bit numbers.
#[derive(Default)]
pub(super) struct RandomNumbers(Cell<u64>);

impl RandomNumbers {
    pub(super) fn seed(&self, seed: u32) {
        self.0.set(u64::from(seed) << 16 | SEED_END);
    }

    fn next(&self) -> u32 {
        let state = self.0.get().wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & STATE_MASK;
        self.0.set(state);
        u32::try_from(state >> 17).unwrap_or_default()
    }

    /// At least 0 and below 1.
    fn next_fraction(&self) -> f64 {
        const END: u32 = i32::MAX.unsigned_abs();
        f64::from(self.next() % END) / f64::from(END)
    }
}

/// Puts both functions into the table `math`.
pub(super) fn install(lua: &Lua, math: &Table, run: &Rc<RunState>) -> mlua::Result<()> {
    math.raw_set("random", run.function(lua, |lua, run, args| random(lua, &run.random, args))?)?;
    math.raw_set("randomseed", run.function(lua, randomseed)?)
}

fn randomseed(lua: &Lua, run: &Rc<RunState>, args: MultiValue) -> mlua::Result<()> {
    run.random.seed(numbers::to_c_int(Arguments::new(lua, args).number(1)?).cast_unsigned());
    Ok(())
}

fn random(lua: &Lua, numbers: &RandomNumbers, args: MultiValue) -> mlua::Result<f64> {
    let args = Arguments::new(lua, args);
    let fraction = numbers.next_fraction();
    let (low, high) = match args.len() {
        0 => return Ok(fraction),
        1 => (1, numbers::to_c_int(args.number(1)?)),
        2 => (numbers::to_c_int(args.number(1)?), numbers::to_c_int(args.number(2)?)),
        _ => return Err(errors::text(lua, "wrong number of arguments")),
    };
    if low > high {
        return Err(args.bad(args.len(), "interval is empty"));
    }
    let values = i64::from(high) - i64::from(low) + 1;
    Ok((fraction * numbers::from_integer(values)).floor() + f64::from(low))
}
