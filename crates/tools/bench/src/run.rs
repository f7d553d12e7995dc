//! Shell. Executes a run: spreads the clients over threads and takes them through the phases.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use net::ConnectError;
use shard_api::Secret;
use shell::clock::{Clock, SystemClock};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::task::LocalPoolHandle;

use crate::client::{Client, Run};
use crate::connection::LoginError;
use crate::error::RunError;
use crate::plan::Plan;
use crate::progress::{Phase, Progress};
use crate::result::RunResult;
use crate::tally::Tally;
use crate::values::ValuePool;

/// Delay before a phase starts, so that the clients on all threads start together.
const START_DELAY: Duration = Duration::from_millis(5);
/// A run is aborted if it makes no progress for this long.
const MAX_STALL: Duration = Duration::from_secs(60);

/// Executes a plan, taking all times from `clock`.
///
/// # Errors
/// Fails if the plan is invalid, the preload fails, or the target is or becomes unreachable. Error
/// replies and incorrect replies do not fail the run; the result counts them.
pub async fn run(
    plan: &Plan,
    clock: SystemClock,
    progress: Arc<Progress>,
) -> Result<RunResult, RunError> {
    plan.validate()?;
    let mut client_pool = ClientPool::connect(plan, clock, progress).await?;
    let mut before = Tally::new(None);
    if plan.preload {
        before = client_pool.run_phase(Phase::Preloading).await?.0;
        if let Some((kind, count)) = before.errors.kinds.first_key_value() {
            return Err(RunError::Target(format!(
                "failed to preload {count} keys ({kind}); check the target's log"
            )));
        }
    }
    if plan.warmup_seconds > Duration::ZERO {
        before.merge(&client_pool.run_phase(Phase::WarmingUp).await?.0);
    }
    let (mut tally, phase_start) = client_pool.run_phase(Phase::Measuring).await?;
    // Violations during preload and warm-up count too.
    tally.violations.extend(&before.violations);
    Ok(RunResult::new(tally, phase_start))
}

/// Returns the number of CPUs available to this process.
pub fn cpus() -> u64 {
    std::thread::available_parallelism().map_or(1, |cpus| cpus.get() as u64)
}

/// The clients of a run and the threads that they run on.
struct ClientPool {
    run: Arc<Run>,
    threads: LocalPoolHandle,
    /// The clients of each thread. Empty while a phase is running.
    clients: Vec<Vec<Client>>,
}

impl ClientPool {
    /// Connects all clients and assigns them to threads round-robin.
    async fn connect(
        plan: &Plan,
        clock: SystemClock,
        progress: Arc<Progress>,
    ) -> Result<Self, RunError> {
        let password = plan.password_file.as_deref().map(Secret::read).transpose();
        let password =
            password.map_err(|error| RunError::Target(format!("--password-file: {error}")))?;
        let found = tokio::net::lookup_host(plan.address()).await;
        let addresses = found.map_err(|error| failure(plan, Phase::Connecting, &error))?;
        let run = Arc::new(Run {
            plan: plan.clone(),
            addresses: addresses.collect(),
            password,
            clock,
            progress,
            pool: Arc::new(ValuePool::new(plan.seed, plan.value_size as usize)),
            id: clock.unix_ms(),
        });
        let threads = LocalPoolHandle::new(plan.threads_used(cpus()) as usize);
        let mut client_pool = Self { run, threads, clients: Vec::new() };
        let n_threads = client_pool.threads.num_threads();
        let connecting = (0..n_threads).map(|thread| {
            let run = Arc::clone(&client_pool.run);
            let connect = move || async move {
                let mut clients = Vec::new();
                for client in (0..run.plan.clients).skip(thread).step_by(n_threads) {
                    clients.push(Client::connect(&run, client).await?);
                }
                Ok(clients)
            };
            client_pool.threads.spawn_pinned_by_idx(connect, thread)
        });
        client_pool.clients = client_pool.join_threads(Phase::Connecting, connecting).await?;
        Ok(client_pool)
    }

    /// Runs a phase on every client. Returns the merged measurements and the phase's start time.
    async fn run_phase(&mut self, phase: Phase) -> Result<(Tally, Duration), RunError> {
        self.run.progress.enter(phase);
        let phase_start = self.run.clock.monotonic() + START_DELAY;
        let interval = self.run.plan.interval.filter(|_| phase == Phase::Measuring);
        let clients = std::mem::take(&mut self.clients);
        let working = clients.into_iter().enumerate().map(|(thread, clients)| {
            let run_thread = move || run_thread(clients, phase, phase_start, Tally::new(interval));
            self.threads.spawn_pinned_by_idx(run_thread, thread)
        });
        let mut all = Tally::new(interval);
        for (clients, tally) in self.join_threads(phase, working).await? {
            self.clients.push(clients);
            all.merge(&tally);
        }
        Ok((all, phase_start))
    }

    /// Collects the threads' results in order. Fails if a thread fails or progress stalls.
    async fn join_threads<T>(
        &self,
        phase: Phase,
        threads: impl Iterator<Item = JoinHandle<io::Result<T>>>,
    ) -> Result<Vec<T>, RunError> {
        let results = threads.map(|thread| async {
            let result = thread.await.map_err(|_| RunError::Thread)?;
            result.map_err(|error| failure(&self.run.plan, phase, &error))
        });
        let stalled = async {
            loop {
                let before = self.run.progress.snapshot();
                tokio::time::sleep(MAX_STALL).await;
                if self.run.progress.snapshot() == before {
                    break;
                }
            }
        };
        tokio::select! {
            results = try_join_all(results) => results,
            () = stalled => Err(RunError::Target(format!(
                "no reply for {} s; check the target's log",
                MAX_STALL.as_secs()
            ))),
        }
    }
}

/// Runs a phase on the clients of one thread, and returns them with their measurements.
async fn run_thread(
    clients: Vec<Client>,
    phase: Phase,
    phase_start: Duration,
    tally: Tally,
) -> io::Result<(Vec<Client>, Tally)> {
    let tally = Rc::new(RefCell::new(tally));
    let mut tasks = JoinSet::new();
    for mut client in clients {
        let tally = Rc::clone(&tally);
        tasks.spawn_local(async move {
            client.run_phase(phase, phase_start, &tally).await?;
            io::Result::Ok(client)
        });
    }
    let mut clients = Vec::new();
    while let Some(joined) = tasks.join_next().await {
        clients.push(joined.map_err(io::Error::other)??);
    }
    Ok((clients, tally.replace(Tally::new(None))))
}

fn failure(plan: &Plan, phase: Phase, error: &io::Error) -> RunError {
    use io::ErrorKind::{
        BrokenPipe, ConnectionReset, InvalidData, TimedOut, UnexpectedEof, Unsupported,
    };
    let target = &plan.target;
    if let Some(login) = error.get_ref().and_then(|cause| cause.downcast_ref::<LoginError>()) {
        return RunError::Target(match login {
            LoginError::Required(_) => format!(
                "{target} requires a login; pass --password-file, and --user for a named user"
            ),
            LoginError::Rejected(_) => {
                format!("{target} rejected the password: {error}; check --password-file and --user")
            }
        });
    }
    let remedy = match (error.kind(), plan.tls.is_some()) {
        _ if phase != Phase::Connecting => {
            return RunError::Target(format!(
                "lost the connection to {target} and could not reconnect: {error}; raise \
                 --connect-timeout to wait longer"
            ));
        }
        (Unsupported, _) => "is this the HTTP port? --target needs the Redis port, usually 6379",
        (InvalidData, true) => {
            return RunError::Tls { target: target.clone(), cause: ConnectError::of(error) };
        }
        (InvalidData | BrokenPipe | ConnectionReset | UnexpectedEof, false) => {
            "for a TLS port, use --target rediss://HOST:PORT and --ca-file"
        }
        (BrokenPipe | ConnectionReset | UnexpectedEof | TimedOut, true) => {
            "check that this is a TLS port, and whether it needs --client-cert-file"
        }
        (TimedOut, false) => "check whether the server is paused, overloaded or behind a firewall",
        _ => {
            "start a cluster with `ringkv local`, or choose another server with --target HOST:PORT"
        }
    };
    RunError::Target(format!("cannot connect to {target}: {error}; {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_server_gets_the_advice_to_start_one() {
        let plan = crate::plan::tests::plan("");
        let message =
            |kind: io::ErrorKind| failure(&plan, Phase::Connecting, &kind.into()).to_string();
        assert!(message(io::ErrorKind::ConnectionRefused).contains("start a cluster"));
        assert!(message(io::ErrorKind::TimedOut).contains("paused"));
    }
}
