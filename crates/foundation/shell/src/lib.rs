//! Shell. The operating system services that every ringkv process needs: clocks, randomness,
//! backoff, signals, graceful shutdown, durable files, file locks, resource limits and exit codes.
//! Only this crate reads the wall clock or entropy. Timeouts use tokio's clock, which a simulation
//! controls.

pub mod backoff;
pub mod blocking;
pub mod busy;
pub mod clock;
#[cfg(any(test, feature = "simulation"))]
pub mod coroutine;
pub mod drain;
pub mod durable_file;
pub mod exit;
pub mod file_lock;
pub mod log_limiter;
pub mod memory;
pub mod open_files;
pub mod panic;
pub mod private_dir;
pub mod program;
pub mod retrying;
pub mod rng;
pub mod signal;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod size;
mod splitmix;
pub mod task;
pub mod text;

#[cfg(test)]
mod tests;
