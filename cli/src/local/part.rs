//! Shell. A server or the router as a part of this process.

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

/// What the parts of a process share.
#[derive(Clone, Debug)]
pub(super) struct Processors {
    /// For clients and commands.
    threads: LocalPoolHandle,
    rests: Rests,
}

impl Processors {
    /// So many threads.
    pub(super) fn new(n_threads: usize) -> Self {
        Self { threads: LocalPoolHandle::new(n_threads), rests: Rests::default() }
    }
}

/// Does what this program would do with the arguments, on these processors. Answers how that ended;
/// `None` if it was stopped.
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
            _ => bail!("only servers and routers can be parts of a process"),
        };
    let (sender, mut ended) = oneshot::channel();
    let part = role.name.clone();
    let work = move || {
        // Says in the log whose words these are.
        let _part = tracing::error_span!("of", part).entered();
        // Nobody may be waiting any more.
        let _ = sender.send(work());
    };
    std::thread::Builder::new().name(role.name.clone()).spawn(work).context("start a thread")?;
    let grace = tokio::select! {
        end = &mut ended => return Ok(Some(match end {
            Ok(Ok(())) => "ended".to_owned(),
            Ok(Err(failure)) => format!("failed: {failure}"),
            Err(_) => "panicked".to_owned(),
        })),
        grace = stop => grace.unwrap_or_default(),
    };
    drop(asked);
    if timeout(grace, &mut ended).await.is_err() {
        // Nothing can end it by force.
        role.say_late(grace, "waiting for it");
        let _ = ended.await;
    }
    Ok(None)
}
