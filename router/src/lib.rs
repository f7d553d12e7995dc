//! Shell. The router: a stateless proxy that accepts RESP and HTTP clients and sends each command
//! to the shard that owns its key.

mod accounts;
mod admission;
mod app;
mod blocked_clients;
mod blocking;
mod busy_poll;
mod client;
mod client_task;
mod config;
mod control;
mod data;
mod dispatch;
mod error_replies;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod history;
#[cfg(feature = "testing")]
pub mod hot_paths;
mod http;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod membership;
mod merge;
mod messaging;
mod metrics;
mod output;
mod problems;
mod readiness;
mod rename;
mod ring_layout;
mod route;
mod script_store;
mod scripts;
mod shard_connection;
#[cfg(feature = "simulation")]
pub mod simulated;
mod stall_clock;
mod statistics;
mod table;
mod thread;
mod transaction;
mod upstream;
mod wait_reason;
mod walk;
mod worker;

pub use app::{Router, run, run_on_pool};
pub use config::{Config, Source};
#[doc(hidden)]
pub use http::guarded_route_list;
pub use metrics::WritePause;
pub use shard_api::Access;
