//! Shell. Reads and writes a cluster's objects through the Kubernetes API.

mod adoption;
pub(crate) mod apply;
pub(crate) mod cluster_id;
pub(crate) mod owner;
pub(crate) mod refusals;
pub(crate) mod settings;
pub(crate) mod steps;
pub(crate) mod watches;
