//! Shell. Everything that can go wrong between the operator and the API server, tried one after
//! the other: the real operator, a real API server with its controllers, real servers with real
//! data; between operator and API server a proxy that harms one request or one watch a case.
//!
//! It is started by `cargo xtask operator-faults`, which starts the control plane before.

mod api;
mod bench;
mod bystanders;
mod data;
mod fields;
mod judge;
mod kubelet;
mod lifecycle;
mod options;
mod plan;
mod pod;
mod process;
mod proxy;
mod restarts;
mod run;
mod scale;
mod server;
mod stories;
mod task;
mod workflow;

use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use clap::Parser as _;

fn main() -> anyhow::Result<()> {
    let options = options::Options::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("no runtime")?.block_on(run::run(&options))
}

/// Locks a mutex, even if a thread panicked while it held the lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
