//! Shell. The Kubernetes operator: reconciles `KvCluster` resources and coordinates their rings.
//!
//! `reconcile.rs` lists the phases of a reconcile. Pure modules make the decisions, and a thin
//! shell carries them out.

mod build;
mod condition;
mod config;
mod coordinator;
mod error;
mod events;
mod factor;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod hibernation;
mod hold;
mod jobs;
mod kubernetes;
mod metrics;
mod observed;
mod plan;
mod pvc_metadata;
mod quota;
mod reconcile;
mod replicas;
mod runtime;
mod security;
mod status;
#[cfg(test)]
mod tests;
mod upgrade;
mod validate;
mod verdict;
mod view;
mod volumes;

use crd::quantity;

pub use build::forbid_eviction;
pub use build::jobs::{add_scratch, require_colocation};
pub use config::Config;
#[doc(hidden)]
pub use metrics::sample_metrics;
pub use runtime::run;
