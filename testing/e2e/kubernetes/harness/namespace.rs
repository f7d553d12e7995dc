//! Shell. Runs each scenario in its own namespace, which is deleted however the scenario ends.

use std::sync::{PoisonError, RwLock};
use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::history::unix_ms;
use serde_json::{Value, json};

use super::diagnosis;
use super::kubectl::Kubectl;
use super::nodes;
use super::operator;
use super::pod;
use super::settings::{Settings, settings};
use super::{wait, watchdog};

/// Time for everything in a namespace to be deleted.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);

/// The name of the KvCluster CRD.
pub(crate) const CRD_NAME: &str = "kvclusters.ringkv.dev";

/// Scenarios confined to their namespace share this lock and run concurrently. Scenarios that
/// change cluster-wide state hold it exclusively.
static CLUSTER: RwLock<()> = RwLock::new(());

/// A namespace that enforces the `restricted` Pod Security Standard.
pub(crate) struct Namespace {
    pub(crate) settings: &'static Settings,
    pub(crate) name: String,
    pub(crate) kubectl: Kubectl,
    is_gone: bool,
}

/// Runs a scenario in a new namespace, with the operator installed, and prints diagnostics if it
/// fails. Other scenarios may run concurrently.
pub(crate) fn scenario(
    name: &str,
    body: impl FnOnce(&Namespace) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let _shared = CLUSTER.read().unwrap_or_else(PoisonError::into_inner);
    watchdog::within(watchdog::default_limit(), || run_scenario(name, body))
}

/// Like [`scenario`], but runs exclusively. Use it for scenarios that change shared state (the
/// operator, nodes, CRDs, policies) or that count the operator's requests.
pub(crate) fn exclusive_scenario(
    name: &str,
    body: impl FnOnce(&Namespace) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    exclusive_scenario_within(name, watchdog::default_limit(), body)
}

/// Like [`exclusive_scenario`], with its own time limit.
pub(crate) fn exclusive_scenario_within(
    name: &str,
    limit: Duration,
    body: impl FnOnce(&Namespace) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let _exclusive = CLUSTER.write().unwrap_or_else(PoisonError::into_inner);
    watchdog::within(limit, || run_scenario(name, body))
}

/// Runs a scenario that needs the tools, but neither a namespace nor the operator.
pub(crate) fn offline_scenario(
    body: impl FnOnce(&'static Settings) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    watchdog::within(watchdog::default_limit(), || settings()?.map_or(Ok(()), body))
}

fn run_scenario(
    name: &str,
    body: impl FnOnce(&Namespace) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let Some(settings) = settings()? else { return Ok(()) };
    nodes::wait_all_ready(settings)?;
    operator::ensure(settings)?;
    let mut namespace = Namespace::create(settings, name)?;
    let started_at = Instant::now();
    let result = body(&namespace);
    let took = started_at.elapsed();
    if result.is_err() {
        diagnosis::print(settings, &namespace.name);
    }
    // Finalizing a namespace takes at least five seconds, and its name is never used again.
    let deleted = namespace.remove();
    println!("    {name}: {took:.1?}, plus {:.1?} of cleanup", started_at.elapsed() - took);
    result.and(deleted)
}

impl Namespace {
    /// Creates a namespace named after the scenario.
    pub(crate) fn create(settings: &'static Settings, scenario: &str) -> anyhow::Result<Self> {
        let name = format!("ringkv-e2e-{scenario}-{:x}", unix_ms() & 0xff_ffff);
        Kubectl::cluster(settings).apply(&json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {
                "name": name,
                "labels": { "pod-security.kubernetes.io/enforce": "restricted" },
            },
        }))?;
        let kubectl = Kubectl::of(settings, &name);
        Ok(Self { settings, name, kubectl, is_gone: false })
    }

    /// Deletes the namespace and waits until everything in it is gone.
    pub(crate) fn delete(mut self) -> anyhow::Result<()> {
        self.remove()?;
        wait::until("the namespace is gone", DELETION_TIMEOUT, || {
            let found = Kubectl::cluster(self.settings).find(&["namespace", &self.name])?;
            ensure!(found.is_none(), "{found:?}");
            Ok(())
        })
    }

    /// Deletes the KvClusters first, while the operator can still see them, and then the pods. The
    /// namespace controller backs off for a long time if it finds pods. Does not wait for it.
    fn remove(&mut self) -> anyhow::Result<()> {
        self.is_gone = true;
        let timeout = format!("--timeout={}s", DELETION_TIMEOUT.as_secs());
        let kubectl = &self.kubectl;
        let definition = ["customresourcedefinition", CRD_NAME];
        if Kubectl::cluster(self.settings).find(&definition)?.is_some() {
            kubectl.run(&["delete", "kvclusters", "--all", &timeout])?;
        }
        kubectl.run(&["delete", "pods", "--selector=app=load", "--grace-period=1"])?;
        wait::until("the pods are deleted", DELETION_TIMEOUT, || {
            let pods = kubectl.list(&["pods"])?;
            // No clients are left, so skip the routers' grace period.
            let is_lingering =
                |pod: &&Value| pod["metadata"]["deletionGracePeriodSeconds"].as_u64() > Some(1);
            let lingering: Vec<&str> = pods.iter().filter(is_lingering).map(pod::name).collect();
            if !lingering.is_empty() {
                let delete = ["delete", "pods", "--now", "--wait=false", "--ignore-not-found"];
                kubectl.run(&[&delete[..], &lingering].concat())?;
            }
            let owned = pods.iter().filter(|pod| pod["metadata"]["ownerReferences"].is_array());
            let names: Vec<&str> = owned.map(pod::name).collect();
            ensure!(names.is_empty(), "{names:?}");
            Ok(())
        })?;
        let kubectl = Kubectl::cluster(self.settings);
        kubectl
            .run(&["delete", "namespace", &self.name, "--ignore-not-found", "--wait=false"])
            .map(drop)
    }
}

impl Drop for Namespace {
    /// Cleans up after a panic or an early return.
    fn drop(&mut self) {
        if self.is_gone {
            return;
        }
        if std::thread::panicking() {
            diagnosis::print(self.settings, &self.name);
        }
        if let Err(error) = self.remove() {
            println!("    {error:#}");
        }
    }
}
