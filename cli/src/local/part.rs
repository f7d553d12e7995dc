//! Shell. Runs a host or the router inside this process.

use std::ffi::OsString;

use anyhow::{Context, bail};
use clap::Parser as _;
use kvnode::Rests;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::LocalPoolHandle;

use super::role::{Role, Stop};
use crate::failure::Failure;
use crate::{Cli, Command, node, router};

/// The resources that in-process components share.
#[derive(Clone, Debug)]
pub(super) struct Processors {
    /// The worker threads that serve clients and execute commands.
    threads: LocalPoolHandle,
    rests: Rests,
}

impl Processors {
    pub(super) fn new(n_threads: usize) -> Self {
        Self { threads: LocalPoolHandle::new(n_threads), rests: Rests::default() }
    }
}

/// Runs a `ringkv` command line on a new thread. Returns how it exited, or `None` if it was
/// stopped.
pub(super) async fn run(
    role: &Role,
    arguments: Vec<OsString>,
    processors: &Processors,
    stop: &mut Stop,
) -> anyhow::Result<Option<String>> {
    let Processors { threads, rests } = processors.clone();
    let stopped = CancellationToken::new();
    let asked = stopped.clone().drop_guard();
    let line = ["ringkv".into()].into_iter().chain(arguments.clone());
    let work: Box<dyn FnOnce() -> Result<(), Failure> + Send> =
        match Cli::try_parse_from(line)?.command {
            Command::Node(args) => {
                Box::new(move || node::run_part(args, arguments, rests, &threads, &stopped))
            }
            Command::Router(args) => {
                Box::new(move || router::run_part(args, &threads, stopped.cancelled_owned()))
            }
            _ => bail!("only hosts and routers can run in-process"),
        };
    let (sender, mut ended) = oneshot::channel();
    let part = role.name.clone();
    let work = move || {
        // Tag each log line with the name of the component.
        let _part = tracing::error_span!("component", part).entered();
        // The receiver may have been dropped.
        let _ = sender.send(work());
    };
    std::thread::Builder::new()
        .name(role.name.clone())
        .spawn(work)
        .context("cannot spawn a thread")?;
    let grace = tokio::select! {
        end = &mut ended => return Ok(Some(match end {
            Ok(Ok(())) => "exited".to_owned(),
            Ok(Err(failure)) => format!("failed: {failure}"),
            Err(_) => "panicked".to_owned(),
        })),
        grace = stop => grace.unwrap_or_default(),
    };
    drop(asked);
    if timeout(grace, &mut ended).await.is_err() {
        // A thread cannot be killed.
        role.say_late(grace, "waiting for it");
        let _ = ended.await;
    }
    Ok(None)
}
