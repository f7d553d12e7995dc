//! Shell. One server of the ring: the storage of its records, the commands on them, the ownership
//! of its ranges, and the handoffs that move them.

mod admin;
mod alone;
mod app;
mod command;
mod config;
#[doc(hidden)]
pub mod contents;
mod control;
mod executor;
#[doc(hidden)]
pub mod fuzzing;
mod group;
#[doc(hidden)]
pub mod hot_paths;
mod metrics;
mod ownership;
mod run_error;
mod server;
#[cfg(feature = "simulation")]
pub mod simulated;
pub mod store;
mod store_work;
#[cfg(test)]
mod tests;
mod transfer;
mod upkeep;

pub use app::{Listeners, run_beside_others};
pub use config::{Addresses, Config, CopiesConfig};
pub use group::{discard_copy, found_group, last_entry, run, verify_copy};
pub use node_api::Access;
pub use ownership::RingSource;
pub use run_error::RunError;
pub use transfer::{HandoffLimits, Rests};
