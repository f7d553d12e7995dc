//! Shell. Supervises one host or the router: reports why it exited, and restarts it with backoff.

use std::ffi::OsString;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::part::Processors;
use super::role::{Role, Stop};
use super::{part, process};
use crate::figures;

/// The initial restart delay. It doubles after each early exit, up to the maximum.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// Running for this long resets the backoff.
const STABLE: Duration = Duration::from_secs(30);

/// Where the hosts and the router run.
#[derive(Clone, Debug)]
pub(super) enum Place {
    /// Each runs in its own child process.
    Apart,
    /// All run in this process.
    Together(Processors),
}

/// A handle to a component that is restarted whenever it exits, until it is stopped.
#[derive(Debug)]
pub(super) struct Keeper {
    stop: oneshot::Sender<Duration>,
    task: JoinHandle<()>,
}

/// Builds the arguments before each start, because the ports may have changed.
type Arguments = Box<dyn FnMut() -> anyhow::Result<Vec<OsString>> + Send + Sync>;

impl Keeper {
    /// Starts the component and supervises it. Must be called inside a Tokio runtime.
    pub(super) fn start(role: Role, place: Place, arguments: Arguments) -> Self {
        let (stop, stopped) = oneshot::channel();
        Self { stop, task: tokio::spawn(keep(role, place, arguments, stopped)) }
    }

    /// Stops the component and waits for it. A child process is killed after `grace`.
    pub(super) async fn stop(self, grace: Duration) {
        let _ = self.stop.send(grace);
        if let Err(error) = self.task.await {
            tracing::error!(%error, "a supervisor task failed");
        }
    }
}

async fn keep(role: Role, place: Place, mut arguments: Arguments, mut stop: Stop) {
    let mut pause = Duration::ZERO;
    loop {
        let began = Instant::now();
        let end = match (arguments(), &place) {
            (Ok(arguments), Place::Apart) => process::run(&role, arguments, &mut stop).await,
            (Ok(arguments), Place::Together(processors)) => {
                part::run(&role, arguments, processors, &mut stop).await
            }
            (Err(error), _) => Err(error),
        };
        let end = match end {
            Ok(Some(end)) => end,
            Ok(None) => return,
            Err(error) => format!("could not be started: {error:#}"),
        };
        pause = next_pause(pause, began.elapsed());
        let again = figures::duration(pause);
        role.console.say(&format!("{} {end}; restarting it in {again}", role.name));
        tokio::select! {
            () = sleep(pause) => {}
            _ = &mut stop => return,
        }
    }
}

/// The next restart delay, given the previous delay and how long the component ran.
fn next_pause(before: Duration, ran: Duration) -> Duration {
    if ran >= STABLE { MIN_PAUSE } else { (before * 2).clamp(MIN_PAUSE, MAX_PAUSE) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_delay_grows_until_a_run_is_stable() {
        let mut pause = Duration::ZERO;
        let pauses = [(); 8].map(|()| {
            pause = next_pause(pause, STABLE / 2);
            pause.as_millis()
        });
        assert_eq!(pauses, [200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
        assert_eq!(next_pause(MAX_PAUSE, STABLE), MIN_PAUSE);
    }
}
