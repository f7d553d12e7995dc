//! Shell. A local cluster in which each host, and one router, has a memory limit of its own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use testkit::cgroup::Cgroup;
use tokio::process::{Child, Command};

use crate::cli::Ringkv;
use crate::cluster::{self, LocalCluster, SETTLE_TIMEOUT, binary, free_address};
use crate::network::Party;
use crate::process::{children_of, descendants_of};
use crate::resp::Client;
use crate::wait;

const ROUTER_MIB: u64 = 128;
const SHARD_MIB: u64 = 256;
const REPLICATED_HOST_MIB: u64 = 1_024;
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Pods {
    /// The limited router's RESP port.
    pub(super) port: u16,
    /// Its HTTP address.
    pub(super) http: String,
    router: Child,
    cluster: LocalCluster,
    host_mib: u64,
    /// The supervisor divides the limit of its own cgroup among the hosts that it starts.
    supervisor: Cgroup,
    by_name: RefCell<BTreeMap<String, Pod>>,
}

struct Pod {
    cgroup: Cgroup,
    process: Option<u32>,
    peak_mib: u64,
}

impl Pod {
    fn create(name: &str, limit_mib: u64) -> anyhow::Result<Self> {
        Ok(Self { cgroup: Cgroup::create(name, limit_mib)?, process: None, peak_mib: 0 })
    }
}

impl Pods {
    pub(super) async fn start(is_replicated: bool) -> anyhow::Result<Self> {
        let n_hosts = if is_replicated { 3 } else { 2 };
        let host_mib = if is_replicated { REPLICATED_HOST_MIB } else { SHARD_MIB };
        let mut options = cluster::Options::shards(n_hosts).apart();
        options.durability = "always";
        options.extra_args.extend(is_replicated.then(|| "--replication-factor=3".to_owned()));
        let supervisor = Cgroup::create("supervisor", host_mib * u64::from(n_hosts))?;
        let mut cluster = LocalCluster::prepare(options)?;
        cluster.launch_with(supervisor.command(&binary()?))?;
        cluster.wait_ready().await?;

        let resp = free_address()?;
        let http = free_address()?;
        let pod = Pod::create("router", ROUTER_MIB)?;
        let mut command = pod.cgroup.command(&binary()?);
        testkit::invariants::enable(&mut command);
        let router = Command::from(command)
            .args(["router", "--resp", &resp, "--http", &http])
            .args(["--coordinator", &format!("http://{}", cluster.coordinator)])
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(cluster.data.join("logs/limited-router.log"))?)
            .kill_on_drop(true)
            .spawn()?;
        let serves = async || Client::connect(&resp).await?.require("DBSIZE", "0").await;
        wait::until("the router serves", SETTLE_TIMEOUT, serves).await?;
        let port = resp.parse::<SocketAddr>()?.port();
        let by_name = RefCell::new(BTreeMap::from([("router".to_owned(), pod)]));
        Ok(Self { port, http, router, cluster, host_mib, supervisor, by_name })
    }

    /// Scales to `n_extra` more hosts than at the start, and waits for the rebalance.
    pub(super) async fn scale(&self, n_extra: u16) -> anyhow::Result<()> {
        let n_hosts = self.cluster.options.shards + n_extra;
        self.supervisor.set_limit(self.host_mib * u64::from(n_hosts))?;
        Ringkv::new(["scale", &n_hosts.to_string()]).url(&self.cluster).json().await.map(drop)
    }

    /// Limits each host as it starts. Returns only with an error, such as a kill.
    pub(super) async fn watch(&self) -> anyhow::Result<()> {
        loop {
            self.limit_new_hosts()?;
            self.sample()?;
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    fn limit_new_hosts(&self) -> anyhow::Result<()> {
        let mut pods = self.by_name.borrow_mut();
        for host in children_of(self.cluster.process_of(&Party::Coordinator)?) {
            let Some(name) = host.option("--name") else { continue };
            let mut pod = pods.remove(name).map_or_else(|| Pod::create(name, self.host_mib), Ok)?;
            if pod.process.replace(host.id) != Some(host.id) {
                pod.cgroup.adopt(host.id)?;
                for replica in descendants_of(host.id) {
                    pod.cgroup.adopt(replica.id)?;
                }
            }
            pods.insert(name.to_owned(), pod);
        }
        Ok(())
    }

    fn sample(&self) -> anyhow::Result<()> {
        for (name, pod) in self.by_name.borrow_mut().iter_mut() {
            pod.peak_mib = pod.peak_mib.max(pod.cgroup.anonymous_mib()?);
            ensure!(pod.cgroup.n_kills()? == 0, "{name} was killed for its memory");
        }
        Ok(())
    }

    /// Stops all processes, and returns the test's `outcome`. The logs of a failed test are kept.
    pub(super) async fn stop(&mut self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        let outcome = self.sample().and(outcome);
        self.router.kill().await?;
        self.cluster.kill_all().await?;
        if outcome.is_ok() {
            return outcome;
        }
        let kept = tempfile::Builder::new().prefix("ringkv-soak-").tempdir()?.keep();
        std::fs::rename(self.cluster.data.join("logs"), &kept)?;
        std::fs::write(kept.join("supervisor.log"), self.cluster.output())?;
        outcome.with_context(|| format!("the logs are in {}", kept.display()))
    }
}

impl fmt::Display for Pods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("peak MiB of anonymous memory:")?;
        self.by_name
            .borrow()
            .iter()
            .try_for_each(|(name, pod)| write!(f, " {name} {}", pod.peak_mib))
    }
}
