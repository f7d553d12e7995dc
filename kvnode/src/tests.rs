//! Whole nodes in this process, on loopback, for the tests of any module.

pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod former_directory;
