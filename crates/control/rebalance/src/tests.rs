//! Test support: a simulated cluster with fault injection.

pub(crate) mod world;
