//! Shell. The Kubernetes API as operator, nodes and routers use it: which cluster, a client that is
//! made when it is first needed, a time limit on requests, and errors that say what to do.

mod client;
mod cluster;
mod endpoints;
mod explain;
mod time_limit;

pub use client::LazyClient;
pub use cluster::{ClusterName, ClusterNameError, RingError, api_resource, committed_ring};
pub use endpoints::{MAX_SERVER_PODS, ServerPod, server_pods};
pub use explain::{DEFINITION, Request, explain, is_unknown};
pub use time_limit::{ANSWER_WITHIN, TimeLimit, TimeLimitLayer, Unanswered};
