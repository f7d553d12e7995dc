//! Shell. The scenarios' shared harness: wrappers for kubectl and Helm, the KvCluster under test,
//! load, and fault injection.

pub(crate) mod applications;
mod argo_cd;
pub(crate) mod capture;
pub(crate) mod cluster;
mod diagnosis;
mod filling;
pub(crate) mod forward;
pub(crate) mod helm;
mod kind;
pub(crate) mod kubectl;
pub(crate) mod load;
pub(crate) mod metrics_api;
pub(crate) mod namespace;
pub(crate) mod nodes;
pub(crate) mod operator;
pub(crate) mod pod;
pub(crate) mod pool;
pub(crate) mod prometheus;
pub(crate) mod secrets;
pub(crate) mod settings;
mod status;
pub(crate) mod story;
pub(crate) mod undo;
pub(crate) mod wait;
pub(crate) mod watch;
pub(crate) mod watchdog;
