//! Shell. Kubernetes API access shared by the operator, storage pods and routers: cluster names, a
//! lazily created client, request timeouts and actionable error messages.

mod client;
mod cluster;
mod endpoints;
mod explain;
mod time_limit;

pub use client::LazyClient;
pub use cluster::{ClusterName, ClusterNameError, RingError, api_resource, committed_ring};
pub use endpoints::{MAX_STORAGE_PODS, StoragePod, storage_pods};
pub use explain::{CRD_MISSING_HINT, Request, explain, is_unknown_resource};
pub use time_limit::{REQUEST_TIMEOUT, RequestTimedOut, TimeLimit, TimeLimitLayer};
