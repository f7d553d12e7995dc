//! Shell. Reconciles `KvCluster` resources and drives every change of their rings.
//!
//! One look at a cluster goes in steps: what is there is observed, the specification is validated,
//! the ring's coordinator is told where the servers are, a plan is made of all that, objects are
//! built and applied, the plan's steps are taken, and the status is told. What decides is pure;
//! what acts is a thin shell.

mod api_error;
mod app;
mod apply;
mod backlog;
mod build;
mod cluster_id;
mod condition;
mod config;
mod context;
mod controller;
mod coordinator;
mod election;
mod events;
mod facts;
#[doc(hidden)]
pub mod fuzzing;
mod groups;
mod healing;
mod hosting;
mod http;
mod infrastructure;
mod lease;
mod metrics;
mod obstacle;
mod owner;
mod plan;
mod quantity;
mod reach;
mod reconcile;
mod ring_store;
mod scheduling;
mod secrets;
mod status;
mod steps;
#[cfg(test)]
mod tests;
mod validate;
mod view;
mod watches;
mod write_status;

pub use app::run;
pub use config::Config;
#[doc(hidden)]
pub use metrics::sample_metrics;
