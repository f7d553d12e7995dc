//! Shell. Scales and inspects a `ringkv local` cluster for a measurement.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use serde::Deserialize;
use testkit::profile::{Profile, Router, Testbed};

use crate::processes::{bound_to_parent, children_of, command, output_of};

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const SCALE_TIMEOUT: Duration = Duration::from_secs(1_800);

/// A running cluster, which is stopped on drop.
pub(crate) struct LocalCluster {
    /// The RESP port.
    pub(crate) port: u16,
    /// Base URL of the HTTP API.
    pub(crate) url: String,
    program: PathBuf,
    process: testkit::LocalCluster,
    testbed: Option<Testbed>,
}

/// The fields of `ringkv status --json` that the measurements use.
#[derive(Debug, Deserialize)]
pub(crate) struct Status {
    #[serde(rename = "servers")]
    pub(crate) shards: Vec<ShardStatus>,
    last_rebalance: Option<Rebalance>,
    router: RouterStatus,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ShardStatus {
    pub(crate) name: String,
    pub(crate) keys: u64,
    #[serde(default)]
    usage: serde_json::Value,
    #[serde(default, rename = "copies")]
    replicas: serde_json::Value,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Rebalance {
    pub(crate) keys_moved: u64,
    pub(crate) bytes_moved: u64,
    pub(crate) duration_ms: u64,
}

#[derive(Debug, Deserialize)]
struct RouterStatus {
    write_pause: WritePause,
}

/// How long handoffs paused writes.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct WritePause {
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
}

impl LocalCluster {
    /// Starts a cluster in `parent/name` with the given extra flags, reusing any data there.
    pub(crate) fn start(
        program: &Path,
        parent: &Path,
        name: &str,
        shards: usize,
        extra_flags: &str,
    ) -> anyhow::Result<Self> {
        let options = format!("--shards {shards} {extra_flags}");
        let command = bound_to_parent(program);
        let process = testkit::LocalCluster::start_with(command, &parent.join(name), &options)?;
        Ok(Self::new(program, process, None))
    }

    /// Starts a cluster in `dir` without batch scheduling, which pods do not have. A nice value
    /// keeps `ringkv local` from choosing it.
    pub(crate) fn start_like_pods(program: &Path, dir: &Path, flags: &str) -> anyhow::Result<Self> {
        let mut command = bound_to_parent("nice");
        command.arg("-n1").arg(program);
        Ok(Self::new(program, testkit::LocalCluster::start_with(command, dir, flags)?, None))
    }

    /// Starts a cluster with a profile's replicas and delays. [`Self::start_routers`] adds its
    /// routers.
    pub(crate) fn start_in(
        profile: &Profile,
        program: &Path,
        dir: &Path,
        flags: &str,
    ) -> anyhow::Result<Self> {
        let coordinator = testkit::free_port()?;
        let testbed = Testbed::start(profile, dir, coordinator)?;
        let bound = bound_to_parent(program);
        let mut command = testbed.command(bound.get_program().as_ref());
        command.args(bound.get_args());
        let options = format!("--apart {} {flags}", profile.options().join(" "));
        let process = testkit::LocalCluster::start_on(coordinator, command, dir, &options)?;
        Ok(Self::new(program, process, Some(testbed)))
    }

    fn new(program: &Path, process: testkit::LocalCluster, testbed: Option<Testbed>) -> Self {
        Self {
            port: process.resp,
            url: process.url(),
            program: program.to_owned(),
            process,
            testbed,
        }
    }

    pub(crate) fn http_port(&self) -> u16 {
        self.process.http
    }

    pub(crate) fn testbed(&self) -> anyhow::Result<&Testbed> {
        self.testbed.as_ref().context("the cluster has no profile")
    }

    pub(crate) fn start_routers(
        &self,
        count: u16,
        threads: u16,
        options: &str,
    ) -> anyhow::Result<Vec<Router>> {
        self.testbed()?.start_routers(self.supervisor(), count, threads, options)
    }

    /// Changes the shard count and waits for the rebalance to finish.
    pub(crate) fn scale(&self, shards: usize) -> anyhow::Result<()> {
        let mut command = command(&self.program, SCALE_TIMEOUT);
        output_of(command.args(["scale", &shards.to_string(), "--url", &self.url])).map(drop)
    }

    pub(crate) fn status(&self) -> anyhow::Result<Status> {
        let mut command = command(&self.program, REPLY_TIMEOUT);
        let status = output_of(command.args(["status", "--json", "--url", &self.url]))?;
        serde_json::from_str(&status).with_context(|| format!("invalid status: {status}"))
    }

    pub(crate) fn wait_until_in_sync(&self) -> anyhow::Result<()> {
        testkit::try_until("all replicas are in sync", SCALE_TIMEOUT, || {
            std::thread::sleep(Duration::from_secs(2));
            Ok(self.status().is_ok_and(|status| status.is_in_sync()))
        })
    }

    /// Returns the router PIDs. Empty unless the cluster runs with `--apart`.
    pub(crate) fn routers(&self) -> Vec<u32> {
        children_of(self.process.id(), "router")
    }

    /// Returns the shard PIDs. Empty unless the cluster runs with `--apart`.
    pub(crate) fn shards(&self) -> Vec<u32> {
        children_of(self.process.id(), "node")
    }

    /// Returns the PID of `ringkv local` itself.
    pub(crate) fn supervisor(&self) -> u32 {
        self.process.id()
    }
}

impl Status {
    /// Whether every shard has all its replicas, and none of them lags by a second.
    fn is_in_sync(&self) -> bool {
        self.shards.iter().all(|ShardStatus { replicas, .. }| {
            let mut lags = replicas["lag_ms"].as_object().into_iter().flat_map(|it| it.values());
            replicas["complete"] == replicas["wanted"]
                && lags.all(|lag_ms| lag_ms.as_u64().is_some_and(|lag_ms| lag_ms < 1_000))
        })
    }

    /// Returns a figure of the first shard's storage, which is 0 in releases without it.
    pub(crate) fn storage(&self, field: &str) -> anyhow::Result<f64> {
        let usage = &self.shards.first().context("the cluster has no shard")?.usage;
        Ok(usage["storage"][field].as_f64().unwrap_or(0.0))
    }

    /// Returns the last completed rebalance and the write pause statistics.
    pub(crate) fn rebalance(&self) -> anyhow::Result<(Rebalance, WritePause)> {
        let last = self.last_rebalance.context("ringkv reports no completed rebalance")?;
        Ok((last, self.router.write_pause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_last_rebalance_from_the_status() {
        let text = r#"{"epoch":3,"servers":[{"name":"kv-0","keys":7,"bytes":70}],
            "last_rebalance":{"bytes_moved":88293,"duration_ms":337,"keys_moved":4647,"to":4},
            "router":{"write_pause":{"count":2,"max_ms":9.5,"p50_ms":1.0,"p99_ms":7.5}}}"#;
        let status: Status = serde_json::from_str(text).unwrap();
        assert_eq!((status.shards[0].name.as_str(), status.shards[0].keys), ("kv-0", 7));
        let (last, pause) = status.rebalance().unwrap();
        assert_eq!((last.keys_moved, last.bytes_moved, last.duration_ms), (4_647, 88_293, 337));
        assert_eq!((pause.p99_ms, pause.max_ms), (7.5, 9.5));
        let none = text.replace("last_rebalance", "no_rebalance");
        assert!(serde_json::from_str::<Status>(&none).unwrap().rebalance().is_err());
    }
}
