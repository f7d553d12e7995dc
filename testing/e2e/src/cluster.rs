//! Shell. Starts `ringkv local` in a directory of its own, and kills it or parts of it.

use std::fs::{self, File, OpenOptions};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::Value;
use shard_api::Membership;
use tempfile::TempDir;

use crate::network::Party;
use crate::process::{Process, Signal, children_of, descendants_of, freeze, send, wait_gone};
use crate::resp::Client;
use crate::status::{Handoff, Status};
use crate::{http, wait};

mod options;

pub use options::Options;

/// How long a cluster may take to serve after its start.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How long a change of the ring may take when nothing slows it.
pub const SETTLED_WITHIN: Duration = Duration::from_secs(120);
/// How long a change may take to have moved something.
const HALF_WAY_WITHIN: Duration = Duration::from_secs(30);
/// Where the ports of clusters are taken from.
const PORTS: std::ops::Range<u16> = 7_100..9_900;
/// How much of the output is shown where something fails.
const OUTPUT_LINES_SHOWN: usize = 60;

/// A running cluster, or one that was killed and can be started again on its data.
pub struct LocalCluster {
    /// How it is started the next time.
    pub options: Options,
    /// Where the data is; inside of `directory` unless a test has put it elsewhere before the first
    /// start.
    pub data: PathBuf,
    /// Where clients speak RESP.
    pub resp: String,
    /// Where clients speak HTTP.
    pub http: String,
    /// Where the supervisor itself speaks HTTP.
    pub coordinator: String,
    directory: TempDir,
    supervisor: Option<Child>,
}

impl LocalCluster {
    /// Starts a cluster in a new directory and waits until all of it serves.
    ///
    /// # Errors
    /// It does not come up; the error shows what it printed.
    pub async fn start(options: Options) -> anyhow::Result<Self> {
        let mut cluster = Self::prepare(options)?;
        cluster.launch()?;
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Chooses a directory and ports, and starts nothing.
    ///
    /// # Errors
    /// No temporary directory.
    pub fn prepare(options: Options) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("ringkv-e2e-").tempdir()?;
        Ok(Self {
            options,
            data: directory.path().join("data"),
            resp: free_address()?,
            http: free_address()?,
            coordinator: free_address()?,
            directory,
            supervisor: None,
        })
    }

    /// A connection to the router.
    ///
    /// # Errors
    /// It takes none.
    pub async fn client(&self) -> anyhow::Result<Client> {
        Client::connect(&self.resp).await
    }

    /// Starts the processes and does not wait for anything.
    ///
    /// # Errors
    /// The binary cannot be started.
    pub fn launch(&mut self) -> anyhow::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
        let mut command = Command::new(binary()?);
        command
            .args(["local", "--nodes", &self.options.nodes.to_string(), "--data"])
            .arg(&self.data)
            .args(["--resp-port", &port(&self.resp), "--http-port", &port(&self.http)])
            .args(["--coordinator-port", &port(&self.coordinator)])
            .args(["--durability", self.options.durability])
            .args(self.options.apart.then_some("--apart"))
            .args(&self.options.more)
            .stdin(Stdio::null())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(Stdio::from(log));
        self.supervisor = Some(command.spawn().context("cannot start ringkv local")?);
        Ok(())
    }

    /// Waits until as many servers serve as the options say, and nothing moves.
    ///
    /// # Errors
    /// Not in time, or the process ended.
    pub async fn wait_ready(&mut self) -> anyhow::Result<Status> {
        let servers = usize::from(self.options.nodes);
        let ready = wait::until("the cluster is ready", READY_WITHIN, async || {
            if let Some(ended) = self.has_ended() {
                return Ok(Err(ended));
            }
            let status = self.status().await?;
            ensure!(status.is_settled(servers), "{status:?}");
            Ok(Ok(status))
        });
        let ready = ready.await.with_context(|| self.printed())?;
        ready.map_err(|ended| anyhow::anyhow!("it ended ({ended}); {}", self.printed()))
    }

    /// The state of the cluster.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn status(&self) -> anyhow::Result<Status> {
        http::get(&self.http, "/status").await
    }

    /// Where the first server speaks RESP.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn first_server(&self) -> anyhow::Result<String> {
        let status = self.status().await?;
        status.servers.into_iter().find_map(|server| server.address).context("there is no server")
    }

    /// Waits until a condition on the state holds, and returns that state.
    ///
    /// # Errors
    /// Not in time.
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
        waited.await.with_context(|| self.printed())
    }

    /// Waits until nothing moves and so many servers are left.
    ///
    /// # Errors
    /// Not in time.
    pub async fn wait_settled(&self, servers: usize) -> anyhow::Result<Status> {
        let what = format!("{servers} servers, and nothing moves");
        self.wait_status(&what, SETTLED_WITHIN, |status| status.is_settled(servers)).await
    }

    /// Waits until a handoff has moved a part of its data, and returns it.
    ///
    /// # Errors
    /// Not in time.
    pub async fn wait_half_way(&self) -> anyhow::Result<Handoff> {
        let is_so = |status: &Status| status.handoff_half_way().is_some();
        let status = self.wait_status("a handoff is half-way", HALF_WAY_WITHIN, is_so).await?;
        status.handoff_half_way().cloned().context("it was half-way")
    }

    /// Asks for a change of the ring, which goes on in the background; what the answer says of it.
    ///
    /// # Errors
    /// Refused.
    pub async fn change(&self, path: &str, body: Value) -> anyhow::Result<Value> {
        let answer = http::post(&self.http, path, &body).await?;
        ensure!(answer.status == 202, "POST {path}: {} {}", answer.status, answer.text());
        answer.json()
    }

    /// What routers know: the ring document and the addresses of the servers.
    ///
    /// # Errors
    /// The coordinator does not answer.
    pub async fn membership(&self) -> anyhow::Result<Membership> {
        http::get(&self.coordinator, "/membership").await
    }

    /// The names of the servers that have a process of their own, in order; of those that have
    /// several copies, of each copy.
    ///
    /// # Errors
    /// The cluster does not run.
    pub fn running_servers(&self) -> anyhow::Result<Vec<String>> {
        let processes = self.processes()?;
        let nodes = processes.iter().filter(|process| process.is("node", ""));
        let mut names: Vec<_> = nodes.filter_map(Process::server).collect();
        names.sort();
        Ok(names)
    }

    /// The router, the hosts and the replicas, as far as they are separate processes.
    ///
    /// # Errors
    /// The cluster does not run.
    pub fn processes(&self) -> anyhow::Result<Vec<Process>> {
        Ok(descendants_of(self.process_of(&Party::Coordinator)?))
    }

    /// The process of a part of the cluster, by its id.
    ///
    /// # Errors
    /// There is no such process.
    pub fn process_of(&self, party: &Party) -> anyhow::Result<u32> {
        let (role, name) = match party {
            Party::Server(name) => ("node", name.as_str()),
            Party::Host(name) => ("host", name.as_str()),
            Party::Router => ("router", ""),
            Party::Coordinator => {
                return Ok(self.supervisor.as_ref().context("it does not run")?.id());
            }
        };
        let found = self.processes()?.into_iter().find(|process| process.is(role, name));
        Ok(found.with_context(|| format!("no process: {role} {name}"))?.id)
    }

    /// Kills the supervisor without notice (SIGKILL), and waits until all its processes are gone.
    /// They notice by themselves.
    ///
    /// # Errors
    /// They do not go.
    pub async fn kill_supervisor(&mut self) -> anyhow::Result<()> {
        let children = self.processes()?;
        let mut supervisor = self.supervisor.take().context("it does not run")?;
        supervisor.kill()?;
        supervisor.wait()?;
        wait_gone(&children).await
    }

    /// Kills everything without notice, at the same time, and waits until it is gone.
    ///
    /// # Errors
    /// It does not go.
    pub async fn kill_all(&mut self) -> anyhow::Result<()> {
        wait_gone(&self.kill_at_once()).await
    }

    /// Kills whatever runs; the processes that the supervisor had started.
    fn kill_at_once(&mut self) -> Vec<Process> {
        let Some(mut supervisor) = self.supervisor.take() else { return Vec::new() };
        // It goes last, as the others end in order once it is gone. Meanwhile it starts nothing.
        // What takes no signal has ended already.
        let _ = freeze(supervisor.id());
        // The same holds for hosts and their replicas.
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

    /// Asks the supervisor to end (SIGTERM) and waits until it and its processes are gone.
    ///
    /// # Errors
    /// It does not end, or not well.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        let children = self.processes()?;
        send(self.process_of(&Party::Coordinator)?, Signal::TERM)?;
        self.wait_stopped(&children).await
    }

    /// Does what Ctrl-C does: every process of the cluster gets SIGINT at once. Waits as
    /// [`Self::stop`] does.
    ///
    /// # Errors
    /// It does not end, or not well.
    pub async fn interrupt(&mut self) -> anyhow::Result<()> {
        let children = self.processes()?;
        send(self.process_of(&Party::Coordinator)?, Signal::INT)?;
        for child in &children {
            // One that has ended already needs no signal.
            let _ = send(child.id, Signal::INT);
        }
        self.wait_stopped(&children).await
    }

    async fn wait_stopped(&mut self, children: &[Process]) -> anyhow::Result<()> {
        let status = self.wait_end().await?;
        ensure!(status.success(), "it ended with {status}; {}", self.printed());
        wait_gone(children).await
    }

    /// Waits until the supervisor has ended by itself.
    ///
    /// # Errors
    /// It does not end.
    pub async fn wait_end(&mut self) -> anyhow::Result<ExitStatus> {
        let ended = wait::until("ringkv local ends", READY_WITHIN, async || {
            self.has_ended().ok_or("it runs")
        });
        ended.await.with_context(|| self.printed())
    }

    /// How the supervisor ended, if it has by itself.
    fn has_ended(&mut self) -> Option<ExitStatus> {
        let ended = self.supervisor.as_mut()?.try_wait().ok().flatten();
        self.supervisor.take_if(|_| ended.is_some());
        ended
    }

    /// The end of what the processes printed since the first start, for a message.
    fn printed(&self) -> String {
        let text = self.output();
        let lines: Vec<&str> = text.lines().collect();
        let last = &lines[lines.len().saturating_sub(OUTPUT_LINES_SHOWN)..];
        format!("it printed:\n{}", last.join("\n"))
    }

    /// Everything that the processes printed since the first start.
    #[must_use]
    pub fn output(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("output")
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.kill_at_once();
    }
}

/// The release binary: `RINGKV_BIN`, or where cargo puts it.
///
/// # Errors
/// It is not there.
pub fn binary() -> anyhow::Result<PathBuf> {
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/release/ringkv");
    let path = std::env::var_os("RINGKV_BIN").map_or(built, PathBuf::from);
    File::open(&path).with_context(|| {
        format!("no {}; build it: cargo build --release -p ringkv", path.display())
    })?;
    Ok(path)
}

/// `127.0.0.1` with a port on which nobody listens now, below those that the system gives to
/// outgoing connections: one of these could be taken while its server is down.
///
/// # Errors
/// There is none.
pub fn free_address() -> anyhow::Result<String> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Far from the ports of other tests that have just begun, whose ids are near.
    let first = std::process::id().wrapping_mul(61);
    for _ in PORTS {
        let number = first.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let port = PORTS.start + u16::try_from(number % u32::from(PORTS.end - PORTS.start))?;
        let address = format!("127.0.0.1:{port}");
        if TcpListener::bind(&address).is_ok() {
            return Ok(address);
        }
    }
    bail!("no free port in {PORTS:?}")
}
