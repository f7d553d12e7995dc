//! Shell. `math.random` with Redis' generator, POSIX `lrand48`, so that a seed yields the same
//! numbers as in Redis. Lua's built-in generator is unsuitable because it is process-wide.

use std::cell::Cell;
use std::rc::Rc;

use shell::rng::{OsRng, Rng};

use super::{Call, Library};
use crate::failure::LibraryError;

const MULTIPLIER: u64 = 0x5_DEEC_E66D;
const INCREMENT: u64 = 0xB;
const STATE_MASK: u64 = (1 << 48) - 1;
/// The low 16 bits of the state after seeding.
const SEED_PADDING: u64 = 0x330E;

/// As in Redis, the sequence continues from one script to the next. Unlike in Redis, the initial
/// seed is random. Otherwise every shard would draw the same numbers after every restart.
/// Returns the generator's state.
pub(super) fn install(math: &Library<'_>) -> mlua::Result<Rc<Cell<u64>>> {
    let state = Rc::new(Cell::new(OsRng.next_u64()));
    let seeded = Rc::clone(&state);
    math.add("randomseed", move |call| {
        let seed = call.integer(1)? as u32;
        seeded.set(u64::from(seed) << 16 | SEED_PADDING);
        Ok(())
    })?;
    let shared = Rc::clone(&state);
    math.add("random", move |call| {
        let last = state.get();
        let next = last.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & STATE_MASK;
        state.set(next);
        let drawn = (next >> 17) as i32 % i32::MAX;
        scale(call, f64::from(drawn) / f64::from(i32::MAX))
    })?;
    Ok(shared)
}

/// Maps a fraction in `[0, 1)` to the interval given by the arguments.
fn scale(call: &Call<'_>, fraction: f64) -> Result<f64, LibraryError> {
    let (low, high) = match call.arguments.len() {
        0 => return Ok(fraction),
        1 => (1, call.integer(1)? as i32),
        2 => (call.integer(1)? as i32, call.integer(2)? as i32),
        _ => return Err(LibraryError::error("wrong number of arguments")),
    };
    if low > high {
        return Err(LibraryError::bad_argument(call.arguments.len(), "interval is empty"));
    }
    let width = high.wrapping_sub(low).wrapping_add(1);
    Ok((fraction * f64::from(width)).floor() + f64::from(low))
}
