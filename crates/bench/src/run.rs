//! Shell. Executes a run: spreads the clients over threads and takes them through the phases.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use shard_api::Secret;
use shell::clock::{Clock, SystemClock};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::task::LocalPoolHandle;

use crate::client::{Client, Run};
use crate::error::RunError;
use crate::outcome::Outcome;
use crate::plan::Plan;
use crate::progress::{Phase, Progress};
use crate::tally::Tally;
use crate::values::Pool;

/// Delay before a phase starts, so that the clients on all threads start together.
const BEGIN_AFTER: Duration = Duration::from_millis(5);
/// A run is aborted if it makes no progress for this long.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// Executes a plan, taking all times from `clock`.
///
/// # Errors
/// Fails if the plan is invalid, the preload fails, or the target is or becomes unreachable. Error
/// replies and incorrect replies do not fail the run; the result counts them.
pub async fn run(
    plan: &Plan,
    clock: SystemClock,
    progress: Arc<Progress>,
) -> Result<Outcome, RunError> {
    plan.validate()?;
    let mut crew = Crew::hire(plan, clock, progress).await?;
    let mut before = Tally::new(None);
    if plan.preload {
        before = crew.work(Phase::Preloading).await?.0;
        if let Some((kind, count)) = before.errors.kinds.first_key_value() {
            return Err(RunError::Target(format!(
                "failed to preload {count} keys ({kind}); check the target's log"
            )));
        }
    }
    if plan.warmup_seconds > Duration::ZERO {
        before.add(&crew.work(Phase::WarmingUp).await?.0);
    }
    let (mut tally, begin) = crew.work(Phase::Measuring).await?;
    // Violations during preload and warm-up count too.
    tally.violations.extend(&before.violations);
    Ok(Outcome::new(tally, begin))
}

/// Returns the number of CPUs available to this process.
pub fn cpus() -> u64 {
    std::thread::available_parallelism().map_or(1, |cpus| cpus.get() as u64)
}

/// The clients of a run and the threads that they run on.
struct Crew {
    run: Arc<Run>,
    threads: LocalPoolHandle,
    /// The clients of each thread. Empty while a phase is running.
    clients: Vec<Vec<Client>>,
}

impl Crew {
    /// Connects all clients and assigns them to threads round-robin.
    async fn hire(
        plan: &Plan,
        clock: SystemClock,
        progress: Arc<Progress>,
    ) -> Result<Self, RunError> {
        let password = plan.password_file.as_deref().map(Secret::read).transpose();
        let password =
            password.map_err(|error| RunError::Target(format!("--password-file: {error}")))?;
        let found = tokio::net::lookup_host(&plan.target).await;
        let addresses = found.map_err(|error| failure(plan, Phase::Connecting, &error))?;
        let run = Arc::new(Run {
            plan: plan.clone(),
            addresses: addresses.collect(),
            password,
            clock,
            progress,
            pool: Arc::new(Pool::new(plan.seed, plan.value_size as usize)),
            number: clock.unix_ms(),
        });
        let threads = LocalPoolHandle::new(plan.threads_used(cpus()) as usize);
        let mut crew = Self { run, threads, clients: Vec::new() };
        let n_threads = crew.threads.num_threads();
        let connecting = (0..n_threads).map(|thread| {
            let run = Arc::clone(&crew.run);
            let connect = move || async move {
                let mut clients = Vec::new();
                for client in (0..run.plan.clients).skip(thread).step_by(n_threads) {
                    clients.push(Client::connect(&run, client).await?);
                }
                Ok(clients)
            };
            crew.threads.spawn_pinned_by_idx(connect, thread)
        });
        crew.clients = crew.all(Phase::Connecting, connecting).await?;
        Ok(crew)
    }

    /// Runs a phase on every client. Returns the merged measurements and the phase's start time.
    async fn work(&mut self, phase: Phase) -> Result<(Tally, Duration), RunError> {
        self.run.progress.enter(phase);
        let begin = self.run.clock.monotonic() + BEGIN_AFTER;
        let interval = self.run.plan.interval.filter(|_| phase == Phase::Measuring);
        let clients = std::mem::take(&mut self.clients);
        let working = clients.into_iter().enumerate().map(|(thread, clients)| {
            let work = move || work(clients, phase, begin, Tally::new(interval));
            self.threads.spawn_pinned_by_idx(work, thread)
        });
        let mut all = Tally::new(interval);
        for (clients, tally) in self.all(phase, working).await? {
            self.clients.push(clients);
            all.add(&tally);
        }
        Ok((all, begin))
    }

    /// Collects the threads' results in order. Fails if a thread fails or progress stalls.
    async fn all<T>(
        &self,
        phase: Phase,
        threads: impl Iterator<Item = JoinHandle<io::Result<T>>>,
    ) -> Result<Vec<T>, RunError> {
        let answers = threads.map(|thread| async {
            let answer = thread.await.map_err(|_| RunError::Thread)?;
            answer.map_err(|error| failure(&self.run.plan, phase, &error))
        });
        let silence = async {
            loop {
                let before = self.run.progress.now();
                tokio::time::sleep(MAX_SILENCE).await;
                if self.run.progress.now() == before {
                    break;
                }
            }
        };
        tokio::select! {
            answers = try_join_all(answers) => answers,
            () = silence => Err(RunError::Target(format!(
                "no reply for {} s; check the target's log",
                MAX_SILENCE.as_secs()
            ))),
        }
    }
}

/// Runs a phase on the clients of one thread, and returns them with their measurements.
async fn work(
    clients: Vec<Client>,
    phase: Phase,
    begin: Duration,
    tally: Tally,
) -> io::Result<(Vec<Client>, Tally)> {
    let tally = Rc::new(RefCell::new(tally));
    let mut at_work = JoinSet::new();
    for mut client in clients {
        let tally = Rc::clone(&tally);
        at_work.spawn_local(async move {
            client.work(phase, begin, &tally).await?;
            io::Result::Ok(client)
        });
    }
    let mut clients = Vec::new();
    while let Some(joined) = at_work.join_next().await {
        clients.push(joined.map_err(io::Error::other)??);
    }
    Ok((clients, tally.replace(Tally::new(None))))
}

fn failure(plan: &Plan, phase: Phase, error: &io::Error) -> RunError {
    let target = &plan.target;
    RunError::Target(if error.kind() == io::ErrorKind::PermissionDenied {
        format!("{target} rejected the password: {error}; check --password-file")
    } else if phase == Phase::Connecting {
        format!(
            "cannot connect to {target}: {error}; start a cluster with `ringkv local`, or choose \
             another server with --target HOST:PORT"
        )
    } else {
        format!(
            "lost the connection to {target} and could not reconnect: {error}; raise \
             --connect-timeout to wait longer"
        )
    })
}
