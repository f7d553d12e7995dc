//! Shell. Benchmarks of ringkv against similar systems, and measurements of its resource usage.

pub mod alternatives;
pub mod cost;
pub mod figures;
mod goals;
mod local_cluster;
mod processes;
mod redis_client;
mod rounds;
mod table;
mod traffic;
