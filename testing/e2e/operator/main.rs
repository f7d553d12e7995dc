//! Shell. Fault injection tests for the operator. They run the real operator against a real API
//! server with its controllers, and real shards with data. A proxy between the operator and the API
//! server disrupts one request or watch in each case. The [`drills`] disturb the cluster instead.
//!
//! Run them with `cargo xtask operator-faults`, which starts the control plane first.

mod api;
mod auditor;
mod bench;
mod bystanders;
mod container;
mod data;
mod drills;
mod fields;
mod job;
mod kubelet;
mod lifecycle;
mod mounts;
mod options;
mod plan;
mod pod;
mod process;
mod proxy;
mod restarts;
mod router;
mod run;
mod scale;
mod scenarios;
mod secrets;
mod shard;
mod task;
mod workflow;

use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use clap::Parser as _;

fn main() -> anyhow::Result<()> {
    let options = options::Options::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(run::run(&options))
}

/// Locks a mutex, even if a thread panicked while it held the lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
