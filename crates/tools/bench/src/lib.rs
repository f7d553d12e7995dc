//! Shell. The client behind `ringkv bench`. It puts a RESP server under load, times and verifies
//! the replies, and writes the results as CSV files and charts.
//!
//! [`run`] executes a [`Plan`]. [`Row`] and [`timeline::IntervalRow`] are the CSV rows, and
//! [`plot`] renders them.

pub mod caption;
mod client;
mod connection;
mod distribution;
mod error;
mod keys;
mod mix;
mod number;
mod pacer;
mod plan;
#[cfg(feature = "plot")]
pub mod plot;
mod progress;
mod random;
mod result;
mod row;
mod run;
mod schedule;
pub mod sweep;
pub mod table;
mod tally;
pub mod timeline;
mod values;
mod verifier;
mod workload;

pub use error::RunError;
pub use plan::Plan;
pub use progress::{Phase, Progress};
pub use result::{Latency, RunResult};
pub use row::Row;
pub use run::{cpus, run};
