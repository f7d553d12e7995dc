//! Shell. Replicated clusters under failures and planned maintenance. Sample applications measure
//! what users would notice, while a load generator verifies every read.

mod colocation;
mod healing;
mod held;
mod hibernation;
mod maintenance;
mod node_failures;
mod pods;
mod production;
mod pvcs;
mod rollback;
mod storage;
mod volumes;
mod zones;

use std::time::Duration;

use anyhow::ensure;
use e2e::history::unix_ms;
use e2e::outage::Victim;
use serde_json::{Value, json};

pub(super) use self::held::keep_behavior;
pub(super) use self::maintenance::install_release;
use super::drain::node_of;
use crate::harness::applications::{Applications, Lap};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::load::{self, Load};
use crate::harness::namespace::Namespace;
use crate::harness::{nodes, operator};

/// The smallest `replaceAfterSeconds` that the CRD allows.
const REPLACE_AFTER_SECONDS: u64 = 10;
/// The load's operations per second.
const RATE: u32 = 300;
/// The rate for scenarios in which all keys may be unavailable for a minute. It keeps the number of
/// errors within what the load's report can hold.
const LOW_RATE: u32 = 100;

/// How a volume behaves when its pod is rescheduled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Volumes {
    /// The volume stays on its node, as on kind or with local disks.
    NodeBound,
    /// The volume follows the pod, as a network disk does.
    Networked,
}

/// A cluster under test, with its clients.
struct Fixture {
    cluster: Cluster,
    applications: Applications,
    load: Load,
    /// The operator's node, through which all clients connect.
    client_node: String,
    /// The routers' NodePort on that node, as `address:port`.
    address: String,
    shards: usize,
    /// When [`Self::lap`] last ran. The next outage is recorded from this time.
    since_ms: u64,
    /// Pauses that exceeded their goal. Recorded only in long runs.
    missed: Vec<String>,
}

/// Returns the spec of three shards with three replicas each.
pub(super) fn spec(namespace: &Namespace) -> Value {
    let mut storage = json!({ "size": "20Gi" });
    if namespace.settings.own_cluster && !namespace.settings.is_long {
        storage["class"] = json!("memory");
    }
    let router = json!({ "replicas": 3 });
    json!({ "replicas": 3, "copies": 3, "storage": storage, "router": router })
}

/// Like [`spec`], with the shortest `replaceAfterSeconds` and the given kind of volumes. Returns
/// `None` if the Kubernetes cluster has no such volumes. The only router runs on the operator's
/// node, which stays up.
pub(super) fn healing_spec(
    namespace: &Namespace,
    volumes: Volumes,
) -> anyhow::Result<Option<Value>> {
    let settings = namespace.settings;
    let class = match volumes {
        Volumes::NodeBound if settings.kind.is_some() => "standard",
        _ if !settings.can_break_nodes("volumes of this kind") => return Ok(None),
        Volumes::NodeBound => "local",
        Volumes::Networked => "memory",
    };
    let (mut spec, operator) = (spec(namespace), operator::wait_ready(settings)?);
    spec["storage"]["class"] = json!(class);
    spec["replaceAfterSeconds"] = json!(REPLACE_AFTER_SECONDS);
    spec["router"]["replicas"] = json!(1);
    spec["router"]["nodeSelector"] = json!({ "kubernetes.io/hostname": node_of(&operator) });
    Ok(Some(spec))
}

impl Fixture {
    fn start(namespace: &Namespace, spec: &Value) -> anyhow::Result<Self> {
        Self::with_rate(namespace, spec, RATE)
    }

    fn with_rate(namespace: &Namespace, spec: &Value, rate: u32) -> anyhow::Result<Self> {
        let shards = usize::try_from(spec["replicas"].as_u64().unwrap_or(3))?;
        let (settings, cluster) = (namespace.settings, Cluster::start(namespace, "demo", spec)?);
        cluster.wait_routers()?;
        let client_node = node_of(&operator::wait_ready(settings)?).to_owned();
        let [port, _] = cluster.publish()?;
        let address = nodes::node_port(settings, &client_node, port)?;
        let pace = load::Settings { keys: 3_000, rate, ..load::Settings::default() };
        let load = Load::start(&cluster, pace, Some(&client_node))?;
        let applications = Applications::start(settings, address)?;
        Ok(Self {
            cluster,
            applications,
            load,
            client_node,
            address: address.to_string(),
            shards,
            since_ms: unix_ms(),
            missed: Vec::new(),
        })
    }

    /// Scales from three shards to four, or back.
    fn rescale(&mut self) -> anyhow::Result<()> {
        self.shards = if self.shards == 3 { 4 } else { 3 };
        self.cluster.scale(self.shards)
    }

    /// Waits until the cluster and its routers match the spec.
    fn settle(&self) -> anyhow::Result<Value> {
        self.cluster.wait_routers()?;
        self.cluster.wait_settled(self.shards)
    }

    /// Like [`Self::settle`], but also waits until each shard's replicas are on three nodes.
    fn settle_spread(&self) -> anyhow::Result<Value> {
        self.cluster.wait_condition("Spread", "True", SETTLE_TIMEOUT)?;
        self.settle()
    }

    /// Checks that all shards serve again after a fault that may have failed requests.
    fn require_recovery(&mut self, what: &str, goal: Duration) -> anyhow::Result<()> {
        self.lap(what, Victim::Everything, goal).map(drop)
    }

    /// Checks that no application has seen an error. The load may see connection errors, because it
    /// does not retry when a router stops.
    fn require_no_errors(&mut self, what: &str, goal: Duration) -> anyhow::Result<()> {
        let errors = self.lap(what, Victim::Router, goal)?;
        ensure!(errors.is_empty(), "{what}: {errors:#?}");
        Ok(())
    }

    fn lap(&mut self, what: &str, victim: Victim, goal: Duration) -> anyhow::Result<Vec<String>> {
        let Lap { pauses, errors } = self.applications.lap()?;
        self.load.record_outage(victim, std::mem::replace(&mut self.since_ms, unix_ms()));
        let message = format!("{what}: longest pauses {pauses:.2?}, {} errors", errors.len());
        println!("    {message}");
        if self.cluster.settings.is_long && pauses.iter().any(|pause| *pause > goal) {
            self.missed.push(format!("{message}; the goal is {goal:?}"));
        }
        Ok(errors)
    }

    fn require_event(&self, reason: &str) -> anyhow::Result<()> {
        let events = self.cluster.events()?;
        ensure!(events.iter().any(|event| event.starts_with(reason)), "no {reason}: {events:#?}");
        Ok(())
    }

    /// Checks that no write was lost, no read was stale, and no pause exceeded its goal.
    fn finish(self) -> anyhow::Result<()> {
        self.applications.finish()?;
        self.load.finish()?;
        ensure!(self.missed.is_empty(), "{:#?}", self.missed);
        Ok(())
    }
}
