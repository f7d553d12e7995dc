//! Shell. What every process of ringkv needs from the outside: clock, randomness, signals, an
//! orderly end, memory for connections, exit codes. Only this crate reads
//! the wall clock and entropy; deadlines of tasks are tokio's, which a simulation can stop.

pub mod blocking;
pub mod budget;
pub mod clock;
pub mod drain;
pub mod exit;
pub mod open_files;
pub mod panic;
pub mod program;
pub mod rng;
pub mod seldom;
pub mod signal;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod text;

#[cfg(test)]
mod tests;
