//! Shell. Runs a host or the router inside this process.

use std::ffi::OsString;

use anyhow::{Context, bail};
use clap::Parser as _;
use kvnode::ScanPauses;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::LocalPoolHandle;

use super::component::{Component, StopReceiver};
use crate::commands::{node, router};
use crate::failure::Failure;
use crate::{Cli, Command};

/// The resources that in-process components share.
#[derive(Clone, Debug)]
pub(super) struct SharedResources {
    /// The worker threads that serve clients and execute commands.
    threads: LocalPoolHandle,
    scan_pauses: ScanPauses,
}

impl SharedResources {
    pub(super) fn new(n_threads: usize) -> Self {
        Self { threads: LocalPoolHandle::new(n_threads), scan_pauses: ScanPauses::default() }
    }
}

/// Runs a `ringkv` command line on a new thread. Returns how it exited, or `None` if stopped.
pub(super) async fn run(
    component: &Component,
    arguments: Vec<OsString>,
    resources: &SharedResources,
    stop: &mut StopReceiver,
) -> anyhow::Result<Option<String>> {
    let SharedResources { threads, scan_pauses } = resources.clone();
    let stopped = CancellationToken::new();
    let stop_guard = stopped.clone().drop_guard();
    let line = ["ringkv".into()].into_iter().chain(arguments.clone());
    let work: Box<dyn FnOnce() -> Result<(), Failure> + Send> =
        match Cli::try_parse_from(line)?.command {
            Command::Node(args) => Box::new(move || {
                node::run_in_process(args, arguments, scan_pauses, &threads, &stopped)
            }),
            Command::Router(args) => {
                Box::new(move || router::run_in_process(args, &threads, stopped.cancelled_owned()))
            }
            _ => bail!("only hosts and routers can run in-process"),
        };
    let (sender, mut exited) = oneshot::channel();
    let part = component.name.clone();
    let work = move || {
        // Tag each log line with the name of the component.
        let _part = tracing::error_span!("component", part).entered();
        // The receiver may have been dropped.
        let _ = sender.send(work());
    };
    std::thread::Builder::new()
        .name(component.name.clone())
        .spawn(work)
        .context("cannot spawn a thread")?;
    let grace = tokio::select! {
        result = &mut exited => return Ok(Some(match result {
            Ok(Ok(())) => "exited".to_owned(),
            Ok(Err(failure)) => format!("failed: {failure}"),
            Err(_) => "panicked".to_owned(),
        })),
        grace = stop => grace.unwrap_or_default(),
    };
    drop(stop_guard);
    if timeout(grace, &mut exited).await.is_err() {
        // A thread cannot be killed.
        component.report_slow_stop(grace, "waiting for it");
        let _ = exited.await;
    }
    Ok(None)
}
