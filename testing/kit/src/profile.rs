//! Shell. Runs a local cluster under the conditions of a real deployment, and counts its costs.
//!
//! A proxy delays the traffic between the processes, and strace delays their fsyncs. Both work with
//! a static binary and without root. Clients reach the routers directly. Bandwidth and IOPS are
//! unlimited, and no data is really synced, so a profile does not suit tests of power loss.

mod fsyncs;
mod router;

use std::collections::BTreeMap;
use std::fs;
use std::ops::Sub;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Context as _;

use crate::disk::Disk;
use crate::network::{Network, REACHED_AT};
use fsyncs::Fsyncs;
pub use router::Router;

/// The shape and the delays of a deployment.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    /// The number of routers.
    pub routers: u16,
    /// The number of worker threads in each router.
    pub router_threads: u16,
    /// The replication factor.
    pub replicas: u16,
    /// The round-trip time between any two processes.
    pub round_trip: Duration,
    /// The duration of an fsync.
    pub fsync: Duration,
    /// Without volumes, all hosts share the file system of the data directory.
    pub volumes: Option<Volumes>,
}

/// A separate file system in memory for each host. Mounting them requires root.
#[derive(Clone, Copy, Debug)]
pub struct Volumes {
    /// How many hosts get one, starting with `kv-0`. Include those that scaling will add.
    pub hosts: u16,
    /// The size of each.
    pub bytes: u64,
}

impl Profile {
    /// `examples/production.yaml` on nodes with eight cores, in three zones, with network disks.
    pub const PRODUCTION: Self = Self {
        routers: 3,
        router_threads: 8,
        replicas: 3,
        round_trip: Duration::from_millis(1),
        fsync: Duration::from_micros(1_500),
        volumes: None,
    };

    /// Multiplies both delays, so that they limit throughput before a small machine's CPUs do.
    /// ringkv's own timeouts stay as they are.
    #[must_use]
    pub fn stretched(self, factor: u32) -> Self {
        Self { round_trip: self.round_trip * factor, fsync: self.fsync * factor, ..self }
    }

    /// Whether this machine can run the profile. If not, records that the current test is skipped.
    #[must_use]
    pub fn is_available(&self) -> bool {
        let can_mount =
            || tempfile::tempdir().is_ok_and(|dir| Disk::mount(dir.path(), "4K").is_some());
        if let Err(error) = fsyncs::check_tracing() {
            stages::skips::record(format!("{error:#}"));
            return false;
        }
        if self.volumes.is_some() && !can_mount() {
            stages::skips::record("mounting volumes requires root");
            return false;
        }
        true
    }

    /// The options that `ringkv local --separate-processes` needs on a [`Testbed`].
    pub fn options(&self) -> [String; 2] {
        [format!("--replication-factor={}", self.replicas), format!("--reached-at={REACHED_AT}")]
    }
}

/// The work of a cluster since its first start. Subtract two values for the work in between.
///
/// Background work and scheduling can only add to a count, so the cost of a request is the minimum
/// over its repetitions. With internal TLS, only `fsyncs` and `network_bytes` are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Costs {
    /// Sequential round trips from routers to shards, which is meaningful for one client at a time.
    /// Parallel requests count once. Handshakes, long polls and feeds do not count.
    pub round_trips: u64,
    /// The size of those requests and of their replies.
    pub request_bytes: u64,
    /// All traffic between the processes, including replication and polling.
    pub network_bytes: u64,
    /// The calls of `fsync` and `fdatasync` that have started, in all processes.
    pub fsyncs: u64,
}

impl Sub for Costs {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            round_trips: self.round_trips - earlier.round_trips,
            request_bytes: self.request_bytes - earlier.request_bytes,
            network_bytes: self.network_bytes - earlier.network_bytes,
            fsyncs: self.fsyncs - earlier.fsyncs,
        }
    }
}

/// The network and the disks of one cluster, which outlast its restarts.
pub struct Testbed {
    /// The proxy, which can also inject faults.
    pub network: Arc<Network>,
    /// The volumes, by the name of their host.
    pub volumes: BTreeMap<String, Disk>,
    fsyncs: Fsyncs,
    logs: PathBuf,
}

impl Testbed {
    /// Prepares for a cluster with its data in `dir/data`, and its coordinator on this port.
    ///
    /// # Errors
    /// Fails unless the profile [is available](Profile::is_available) and `dir` is writable.
    pub fn start(profile: &Profile, dir: &Path, coordinator: u16) -> anyhow::Result<Self> {
        let data = dir.join("data");
        let mut volumes = BTreeMap::new();
        if let Some(Volumes { hosts, bytes }) = profile.volumes {
            for host in (0..hosts).map(|number| format!("kv-{number}")) {
                fs::create_dir_all(data.join(&host))?;
                let disk = Disk::mount(&data.join(&host), &bytes.to_string());
                volumes.insert(host, disk.context("mounting volumes requires root")?);
            }
        }
        Ok(Self {
            network: Arc::new(Network::start(&data, coordinator, profile.round_trip)?),
            volumes,
            fsyncs: Fsyncs::new(profile.fsync)?,
            logs: data.join("logs"),
        })
    }

    /// Returns a command whose process becomes `program`, with delayed fsyncs in all descendants.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = self.fsyncs.tracer();
        // A nice value keeps `ringkv local` from choosing batch scheduling, which pods do not have.
        command.args(["nice", "-n1"]).arg(program);
        command
    }

    /// Starts routers like the one under this `ringkv local` process, and waits until they serve.
    /// See [`Router::spawn_beside`] for the `options`.
    ///
    /// # Errors
    /// Fails if the cluster is not running, or a router does not become ready.
    pub fn start_routers(
        &self,
        supervisor: u32,
        count: u16,
        threads: u16,
        options: &str,
    ) -> anyhow::Result<Vec<Router>> {
        let start = |_| {
            let mut router = Router::spawn_beside(supervisor, threads, options, &self.logs)?;
            self.network.add_router(router.id());
            router.wait_until_ready()?;
            Ok(router)
        };
        (0..count).map(start).collect()
    }

    /// Returns the totals so far.
    ///
    /// # Errors
    /// Fails if the trace of the fsyncs cannot be read.
    pub fn costs(&self) -> anyhow::Result<Costs> {
        let totals = self.network.totals();
        Ok(Costs {
            round_trips: totals.round_trips.load(SeqCst),
            request_bytes: totals.request_bytes.load(SeqCst),
            network_bytes: totals.network_bytes.load(SeqCst),
            fsyncs: self.fsyncs.count()?,
        })
    }
}
