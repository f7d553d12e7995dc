//! Pure. Linearizability checkers and a seeded random number generator, shared by the simulation
//! and the end-to-end tests.

pub mod append;
pub mod client_error;
pub mod key_group;
pub mod operation;
pub mod pipelines;
pub mod random;
pub mod register;
pub mod serializable;

/// INCR as a Lua script. It reads and then writes, so it is correct only if scripts are atomic.
pub const INCR: &str = "local next = (redis.call('GET', KEYS[1]) or 0) + 1 \
    redis.call('SET', KEYS[1], next) return next";
