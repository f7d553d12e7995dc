//! Shell. Runs `ringkv local` in a temporary directory, and stops or kills its processes.

use std::fs::{self, File, OpenOptions};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;
use shard_api::RingMembership;
use tempfile::TempDir;
use testkit::invariants;
use testkit::profile::{Router, Testbed};

use crate::network::Party;
use crate::process::{Process, Signal, children_of, descendants_of, freeze, send, wait_gone};
use crate::resp::Client;
use crate::status::{Handoff, Status};
use crate::transport::Tls;
use crate::{http, wait};

mod options;

pub use options::{Options, ROUTER_THREADS};

/// Timeout for a cluster to start or exit.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for an unthrottled rebalance.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for a rebalance to move its first keys.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);
/// Lines of the cluster's output to include in an error.
const OUTPUT_LINES_SHOWN: usize = 60;

/// A local cluster, which can be stopped or killed and then restarted on the same data.
pub struct LocalCluster {
    /// The options for the next start.
    pub options: Options,
    /// The data directory. It is inside a temporary directory unless the test overrides it before
    /// the first start, which a profile does not allow.
    pub data: PathBuf,
    /// The router's RESP address.
    pub resp: String,
    /// The router's HTTP address.
    pub http: String,
    /// The supervisor's HTTP address.
    pub coordinator: String,
    /// How to reach the router if it requires TLS.
    pub tls: Option<Tls>,
    /// The other routers of a profile. They start once the cluster is ready, and keep running while
    /// it is stopped or killed.
    pub extra_routers: Vec<Router>,
    testbed: Option<Testbed>,
    directory: TempDir,
    supervisor: Option<Child>,
    has_reported_violation: bool,
}

impl LocalCluster {
    /// Starts a cluster in a new directory and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the cluster does not become ready. The error includes its output.
    pub async fn start(options: Options) -> anyhow::Result<Self> {
        let mut cluster = Self::prepare(options)?;
        cluster.launch()?;
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Chooses a directory and ports without starting the cluster.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or no port is free.
    pub fn prepare(options: Options) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("ringkv-e2e-").tempdir()?;
        let coordinator = testkit::free_address()?;
        let start = |profile| Testbed::start(profile, directory.path(), coordinator.port());
        let testbed = options.profile.as_ref().map(start).transpose()?;
        Ok(Self {
            options,
            data: directory.path().join("data"),
            resp: free_address()?,
            http: free_address()?,
            coordinator: coordinator.to_string(),
            tls: None,
            extra_routers: Vec::new(),
            testbed,
            directory,
            supervisor: None,
            has_reported_violation: false,
        })
    }

    /// Returns the network, the volumes and the counters of the cluster's profile.
    ///
    /// # Errors
    /// Fails if the cluster has no profile.
    pub fn testbed(&self) -> anyhow::Result<&Testbed> {
        self.testbed.as_ref().context("the cluster has no profile")
    }

    /// Returns the RESP addresses of all routers.
    #[must_use]
    pub fn routers(&self) -> Vec<String> {
        let extra = self.extra_routers.iter().map(|router| format!("127.0.0.1:{}", router.resp));
        [self.resp.clone()].into_iter().chain(extra).collect()
    }

    /// Connects to the router.
    ///
    /// # Errors
    /// Fails if the router does not accept the connection.
    pub async fn client(&self) -> anyhow::Result<Client> {
        Client::connect_with(&self.resp, self.tls.as_ref()).await
    }

    /// Starts the cluster without waiting for it to become ready.
    ///
    /// # Errors
    /// Fails if the binary cannot be run.
    pub fn launch(&mut self) -> anyhow::Result<()> {
        self.launch_with(match &self.testbed {
            Some(testbed) => testbed.command(&binary()?),
            None => Command::new(binary()?),
        })
    }

    /// Starts the cluster with additional options for this one start, and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the cluster does not become ready.
    pub async fn start_with(&mut self, options: &[&str]) -> anyhow::Result<()> {
        let n_permanent = self.options.extra_args.len();
        self.options.extra_args.extend(options.iter().map(|option| (*option).to_owned()));
        self.launch()?;
        self.options.extra_args.truncate(n_permanent);
        self.wait_ready().await.map(drop)
    }

    /// Like [`Self::launch`], with a command that runs `ringkv`.
    ///
    /// # Errors
    /// Fails if the command cannot be run.
    pub fn launch_with(&mut self, mut command: Command) -> anyhow::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
        invariants::enable(&mut command)
            // Earlier releases ignore the variables, but would reject the options.
            .env("RINGKV_ROUTER_THREADS", self.options.router_threads.to_string())
            .env("RINGKV_THREAD_USE", self.options.thread_use)
            .args(["local", "--shards", &self.options.shards.to_string(), "--data"])
            .arg(&self.data)
            .args(["--resp-port", &port(&self.resp), "--http-port", &port(&self.http)])
            .args(["--coordinator-port", &port(&self.coordinator)])
            .args(["--durability", self.options.durability])
            .args(self.options.apart.then_some("--apart"))
            .args(&self.options.extra_args)
            .stdin(Stdio::null())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(Stdio::from(log));
        self.supervisor = Some(command.spawn().context("cannot start ringkv local")?);
        Ok(())
    }

    /// Waits until the configured number of shards is ready and no rebalance is in progress.
    ///
    /// # Errors
    /// Fails on a timeout or if the supervisor exits.
    pub async fn wait_ready(&mut self) -> anyhow::Result<Status> {
        let shards = usize::from(self.options.shards);
        let ready = wait::until("the cluster is ready", READY_TIMEOUT, async || {
            if let Some(exit) = self.exit_status() {
                return Ok(Err(exit));
            }
            let status = self.status().await?;
            ensure!(status.is_settled(shards), "{status:?}");
            Ok(Ok(status))
        });
        let ready = ready.await.with_context(|| self.output_tail())?;
        let status = ready
            .map_err(|exit| anyhow::anyhow!("ringkv exited ({exit}); {}", self.output_tail()))?;
        if let Some(profile) = self.options.profile
            && self.extra_routers.is_empty()
        {
            let supervisor = self.process_of(&Party::Coordinator)?;
            let count = profile.routers.saturating_sub(1);
            self.extra_routers = self.testbed()?.start_routers(
                supervisor,
                count,
                self.options.router_threads,
                "",
            )?;
        }
        Ok(status)
    }

    /// Fetches the cluster's status.
    ///
    /// # Errors
    /// Fails if the request fails.
    pub async fn status(&self) -> anyhow::Result<Status> {
        http::request_with(&self.http, self.tls.as_ref(), "GET", "/status", "", b"").await?.json()
    }

    /// Returns the RESP address of the first shard that has one.
    ///
    /// # Errors
    /// Fails if the status request fails or no shard has an address.
    pub async fn first_shard(&self) -> anyhow::Result<String> {
        let status = self.status().await?;
        status.shards.into_iter().find_map(|shard| shard.address).context("no shard has an address")
    }

    /// Waits until the status satisfies `condition`, and returns that status.
    ///
    /// # Errors
    /// Fails after `limit`.
    pub async fn wait_status(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn(&Status) -> bool,
    ) -> anyhow::Result<Status> {
        let waited = wait::until(what, limit, async || {
            let status = self.status().await?;
            ensure!(condition(&status), "{status:?}");
            Ok(status)
        });
        waited.await.with_context(|| self.output_tail())
    }

    /// Waits until exactly the given number of shards is ready and no rebalance is in progress.
    ///
    /// # Errors
    /// Fails after [`SETTLE_TIMEOUT`].
    pub async fn wait_settled(&self, shards: usize) -> anyhow::Result<Status> {
        let what = format!("{shards} shards are ready and no rebalance is in progress");
        self.wait_status(&what, SETTLE_TIMEOUT, |status| status.is_settled(shards)).await
    }

    /// Waits until the status shows this cluster version, and this stage of an upgrade.
    ///
    /// # Errors
    /// Fails on a timeout.
    pub async fn wait_version(&self, current: &str, stage: &str) -> anyhow::Result<()> {
        let is_reached = |status: &Status| {
            status.version["current"] == current && status.version["stage"] == stage
        };
        self.wait_status(&format!("{current} is {stage}"), READY_TIMEOUT, is_reached)
            .await
            .map(drop)
    }

    /// Waits until a handoff has moved part of its data, and returns that handoff.
    ///
    /// # Errors
    /// Fails on a timeout.
    pub async fn wait_handoff_in_progress(&self) -> anyhow::Result<Handoff> {
        let condition = |status: &Status| status.handoff_in_progress().is_some();
        let status =
            self.wait_status("a handoff is in progress", PROGRESS_TIMEOUT, condition).await?;
        status.handoff_in_progress().cloned().context("no handoff is in progress")
    }

    /// Requests a ring change, which runs in the background. Returns the response body.
    ///
    /// # Errors
    /// Fails unless the response is 202 Accepted.
    pub async fn change(&self, path: &str, body: Value) -> anyhow::Result<Value> {
        let response = http::post(&self.http, path, &body).await?;
        ensure!(response.status == 202, "POST {path}: {} {}", response.status, response.text());
        response.json()
    }

    /// Fetches the routers' view of the cluster: the ring document and the shards' addresses.
    ///
    /// # Errors
    /// Fails if the request to the coordinator fails.
    pub async fn membership(&self) -> anyhow::Result<RingMembership> {
        http::get(&self.coordinator, "/membership").await
    }

    /// Returns the sorted names of the shards and replicas that run as separate processes.
    ///
    /// # Errors
    /// Fails if the cluster is not running.
    pub fn running_shards(&self) -> anyhow::Result<Vec<String>> {
        let processes = self.processes()?;
        let nodes = processes.iter().filter(|process| process.is("node", ""));
        let mut names: Vec<_> = nodes.filter_map(Process::shard).collect();
        names.sort();
        Ok(names)
    }

    /// Returns the router, host and replica processes under the supervisor.
    ///
    /// # Errors
    /// Fails if the cluster is not running.
    pub fn processes(&self) -> anyhow::Result<Vec<Process>> {
        Ok(descendants_of(self.process_of(&Party::Coordinator)?))
    }

    /// Returns the process ID of a cluster component.
    ///
    /// # Errors
    /// Fails if the component is not running as a separate process.
    pub fn process_of(&self, party: &Party) -> anyhow::Result<u32> {
        let (role, name) = match party {
            Party::Shard(name) => ("node", name.as_str()),
            Party::Host(name) => ("host", name.as_str()),
            Party::Router => ("router", ""),
            Party::Coordinator => {
                return Ok(self.supervisor.as_ref().context("ringkv is not running")?.id());
            }
        };
        let found = self.processes()?.into_iter().find(|process| process.is(role, name));
        Ok(found.with_context(|| format!("no process: {role} {name}"))?.id)
    }

    /// Sends SIGKILL to the supervisor and waits for its descendants to notice and exit.
    ///
    /// # Errors
    /// Fails if the cluster is not running or a process does not exit in time.
    pub async fn kill_supervisor(&mut self) -> anyhow::Result<()> {
        let children = self.processes()?;
        let mut supervisor = self.supervisor.take().context("ringkv is not running")?;
        supervisor.kill()?;
        supervisor.wait()?;
        wait_gone(&children).await
    }

    /// Sends SIGKILL to all processes at once and waits until they are gone.
    ///
    /// # Errors
    /// Fails if a process does not exit in time.
    pub async fn kill_all(&mut self) -> anyhow::Result<()> {
        wait_gone(&self.kill_processes()).await
    }

    /// Kills all processes and returns the supervisor's descendants.
    fn kill_processes(&mut self) -> Vec<Process> {
        let Some(mut supervisor) = self.supervisor.take() else { return Vec::new() };
        // The supervisor dies last, or its children would shut down cleanly. Freezing it keeps it
        // from restarting them. A signal only fails if the process has already exited.
        let _ = freeze(supervisor.id());
        // Likewise, freeze the hosts and kill them after their replicas.
        for host in children_of(supervisor.id()) {
            let _ = freeze(host.id);
        }
        let mut children = descendants_of(supervisor.id());
        children.sort_by_key(|child| child.option("--group").is_none());
        for child in &children {
            let _ = send(child.id, Signal::KILL);
        }
        let _ = supervisor.kill();
        let _ = supervisor.wait();
        children
    }

    /// Sends SIGTERM to the supervisor and waits until all processes have exited.
    ///
    /// # Errors
    /// Fails on a timeout or an unsuccessful exit status.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        let children = self.processes()?;
        send(self.process_of(&Party::Coordinator)?, Signal::TERM)?;
        self.wait_stopped(&children).await
    }

    /// Sends SIGINT to every process, as Ctrl-C does, and waits until all have exited.
    ///
    /// # Errors
    /// Fails on a timeout or an unsuccessful exit status.
    pub async fn interrupt(&mut self) -> anyhow::Result<()> {
        let children = self.processes()?;
        send(self.process_of(&Party::Coordinator)?, Signal::INT)?;
        for child in &children {
            // The process may have exited already.
            let _ = send(child.id, Signal::INT);
        }
        self.wait_stopped(&children).await
    }

    async fn wait_stopped(&mut self, children: &[Process]) -> anyhow::Result<()> {
        let status = self.wait_exit().await?;
        ensure!(status.success(), "ringkv exited with {status}; {}", self.output_tail());
        wait_gone(children).await?;
        self.check_invariants()
    }

    /// Waits for the supervisor to exit, without signalling it.
    ///
    /// # Errors
    /// Fails on a timeout.
    pub async fn wait_exit(&mut self) -> anyhow::Result<ExitStatus> {
        let exit = wait::until("ringkv local exits", READY_TIMEOUT, async || {
            self.exit_status().ok_or("still running")
        });
        exit.await.with_context(|| self.output_tail())
    }

    /// Reaps the supervisor and returns its exit status, if it has exited.
    fn exit_status(&mut self) -> Option<ExitStatus> {
        let exit = self.supervisor.as_mut()?.try_wait().ok().flatten();
        self.supervisor.take_if(|_| exit.is_some());
        exit
    }

    /// The last lines of the cluster's output, for an error message.
    fn output_tail(&self) -> String {
        let text = self.output();
        let lines: Vec<&str> = text.lines().collect();
        let last = &lines[lines.len().saturating_sub(OUTPUT_LINES_SHOWN)..];
        format!("output:\n{}", last.join("\n"))
    }

    /// Returns everything that the processes have printed since the first start.
    #[must_use]
    pub fn output(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Fails if a process has violated an internal invariant since the first start. Dropping the
    /// cluster panics on a violation that has not been reported.
    pub(crate) fn check_invariants(&mut self) -> anyhow::Result<()> {
        let result = invariants::check(&self.logs());
        self.has_reported_violation = result.is_err();
        result
    }

    fn logs(&self) -> [PathBuf; 2] {
        [self.log_path(), self.data.join("logs")]
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("output")
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.kill_processes();
        if !self.has_reported_violation {
            invariants::assert_held(&self.logs());
        }
    }
}

/// Returns the binary under test: `RINGKV_BIN` if set, or else the one that Cargo has built for the
/// running test.
///
/// # Errors
/// Fails if there is neither, or the file cannot be opened.
pub fn binary() -> anyhow::Result<PathBuf> {
    let path = ["RINGKV_BIN", "CARGO_BIN_EXE_ringkv"].into_iter().find_map(std::env::var_os);
    let path = PathBuf::from(path.context("set RINGKV_BIN to the path of the binary to test")?);
    File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
    Ok(path)
}

/// Whether the [`binary`] is optimized, as any outside the test build is taken to be.
#[must_use]
pub fn is_optimized() -> bool {
    let unoptimized = stages::Build::Test.program("ringkv");
    std::env::var_os("RINGKV_BIN").map_or(!cfg!(debug_assertions), |path| path != unoptimized)
}

/// Returns a [`testkit::free_address`] as text.
///
/// # Errors
/// Fails if no port is free.
pub fn free_address() -> anyhow::Result<String> {
    Ok(testkit::free_address()?.to_string())
}
