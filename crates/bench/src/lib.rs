//! Shell. The measuring client: it puts a RESP server under load, times and checks the answers,
//! and makes tables and charts of what it has seen.
//!
//! [`run`] carries out a [`Plan`]; [`Row`] and [`timeline::IntervalRow`] are the rows of the
//! tables; [`plot`] draws them.

pub mod caption;
mod client;
mod connection;
mod distribution;
mod error;
mod keys;
mod ledger;
mod mix;
mod number;
mod outcome;
mod pacer;
mod plan;
#[cfg(feature = "plot")]
pub mod plot;
mod progress;
mod random;
mod row;
mod run;
mod schedule;
pub mod sweep;
pub mod table;
mod tally;
pub mod timeline;
mod values;
mod workload;

pub use error::RunError;
pub use outcome::{Latency, Outcome};
pub use plan::Plan;
pub use progress::{Phase, Progress};
pub use row::Row;
pub use run::{cpus, run};
