//! Shell. The router: what clients talk to. It speaks RESP and HTTP, sends each command to the
//! server that owns its key, and keeps no state but what it was told.

mod app;
mod awake;
mod client;
mod client_task;
mod config;
mod control;
mod data;
mod dispatch;
mod error_replies;
#[doc(hidden)]
pub mod fuzzing;
#[doc(hidden)]
pub mod hot_paths;
mod http;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod membership;
mod merge;
mod metrics;
mod output;
mod readiness;
mod rename;
mod route;
mod script_keeper;
mod scripts;
mod server_connection;
#[cfg(feature = "simulation")]
pub mod simulated;
mod stall_clock;
mod table;
mod thread;
mod transaction;
mod upstream;
mod wait_reason;
mod walk;
mod worker;

pub use app::{Router, run, run_beside_others};
pub use config::{Config, Source};
pub use metrics::WritePause;
pub use shard_api::Access;
