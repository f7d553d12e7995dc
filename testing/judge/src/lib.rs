//! Pure. What the simulation and the end-to-end tests judge histories by, and the choices of both,
//! which follow from a seed.

pub mod append;
pub mod client_error;
pub mod key_group;
pub mod operation;
pub mod random;
pub mod register;

/// INCR as a script, in two steps between which nobody may come.
pub const INCR: &str = "local next = (redis.call('GET', KEYS[1]) or 0) + 1 \
    redis.call('SET', KEYS[1], next) return next";
