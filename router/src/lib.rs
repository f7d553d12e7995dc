//! Shell. The router: a stateless proxy that accepts RESP and HTTP clients and sends each command
//! to the shard that owns its key.

mod accounts;
mod active_workers;
mod app;
mod audit;
mod commands;
mod config;
mod console;
mod control;
mod data;
mod error_replies;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod health;
mod http;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod memory;
mod metrics;
mod peers;
mod quotas;
mod routing;
mod settings;
mod shard_connection;
#[cfg(feature = "simulation")]
pub mod simulated;
mod state;
mod terms;
mod user_clients;

pub use app::{Router, run, run_on_pool};
pub use config::*;
pub use console::statistics::ContendedKey;
#[cfg(feature = "testing")]
pub use data::hot_paths;
#[doc(hidden)]
pub use http::route_list;
pub use http::transactions::TransactionStatus;
pub use http::users::{UserList, UserStatus};
pub use metrics::WritePause;
pub use metrics::transactions::TransactionActivity;
pub use metrics::users::UserLoad;
pub use router_options::{OptionValues, PipelineOrder, ThreadUse, UserLimits};
pub use shard_api::Access;
