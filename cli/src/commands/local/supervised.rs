//! Shell. Supervises one host or the router: reports why it exited, and restarts it with backoff.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use shell::backoff::Backoff;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::component::{Component, StopReceiver};
use super::in_process::SharedResources;
use super::{in_process, process};
use crate::output::humanize;

/// The delay before a restart.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
/// Running for this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(30);

/// Where the hosts and the router run.
#[derive(Clone, Debug)]
pub(super) enum ProcessMode {
    /// They run `program`, or else this program.
    ChildProcesses {
        program: Option<PathBuf>,
    },
    InProcess(SharedResources),
}

/// A handle to a component that is restarted whenever it exits, until it is stopped.
#[derive(Debug)]
pub(super) struct Supervised {
    stop: oneshot::Sender<Duration>,
    task: JoinHandle<()>,
}

/// Builds the arguments before each start, because the ports may have changed.
type BuildArguments = Box<dyn FnMut() -> anyhow::Result<Vec<OsString>> + Send + Sync>;

impl Supervised {
    /// Starts the component and supervises it. Must be called inside a Tokio runtime.
    pub(super) fn start(
        component: Component,
        mode: ProcessMode,
        arguments: BuildArguments,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        Self { stop, task: tokio::spawn(supervise(component, mode, arguments, stopped)) }
    }

    /// Stops the component and waits for it. A child process is killed after `grace`.
    pub(super) async fn stop(self, grace: Duration) {
        let _ = self.stop.send(grace);
        if let Err(error) = self.task.await {
            tracing::error!(%error, "a supervisor task failed");
        }
    }
}

async fn supervise(
    component: Component,
    mode: ProcessMode,
    mut arguments: BuildArguments,
    mut stop: StopReceiver,
) {
    let mut backoff = BACKOFF;
    loop {
        let started = Instant::now();
        let exit = match (arguments(), &mode) {
            (Ok(arguments), ProcessMode::ChildProcesses { program }) => {
                process::run(&component, program.as_deref(), arguments, &mut stop).await
            }
            (Ok(arguments), ProcessMode::InProcess(resources)) => {
                in_process::run(&component, arguments, resources, &mut stop).await
            }
            (Err(error), _) => Err(error),
        };
        let exit = match exit {
            Ok(Some(exit)) => exit,
            Ok(None) => return,
            Err(error) => format!("could not be started: {error:#}"),
        };
        let delay = next_delay(&mut backoff, started.elapsed());
        let again = humanize::duration(delay);
        component.terminal.report(
            tracing::Level::WARN,
            &format!("{} {exit}; restarting it in {again}", component.name),
        );
        tokio::select! {
            () = sleep(delay) => {}
            _ = &mut stop => return,
        }
    }
}

/// The delay before restarting a component that ran for this long.
fn next_delay(backoff: &mut Backoff, ran: Duration) -> Duration {
    if ran >= STABLE_AFTER {
        backoff.reset();
    }
    backoff.next_delay()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_delay_grows_until_a_run_is_stable() {
        let mut backoff = BACKOFF;
        let delays = [(); 8].map(|()| next_delay(&mut backoff, STABLE_AFTER / 2).as_millis());
        assert_eq!(delays, [200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
        assert_eq!(next_delay(&mut backoff, STABLE_AFTER), BACKOFF.min());
    }
}
