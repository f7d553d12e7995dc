//! Shell. A test bench: one cluster in its own namespace, with its own operator and a fault proxy
//! between that operator and the API server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use e2e::canonical::{CanonicalForm, POKE, differences, form, settled_pods};
use e2e::fault::{Fault, Injector};
use e2e::resp::Access;
use e2e::{http, wait};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::api::{Api, namespaced_path, text};
use crate::auditor::VolumeFault;
use crate::data::{Data, retry_timeout};
use crate::kubelet::Kubelet;
use crate::lock;
use crate::process::Operator;
use crate::proxy::Proxy;
use crate::secrets::secret;
use crate::workflow::{Case, Change, ClusterState, REPLACE_AFTER};

/// The name of the cluster under test, in every namespace.
pub(crate) const CLUSTER: &str = "demo";
/// Time allowed for a change to settle, including the recovery from its fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Time allowed for any other condition to become true.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of reconciles triggered while checking that the operator is quiet.
const POKES: u32 = 20;
/// Interval between those triggers. It is longer than the operator's debounce delay.
const POKE_INTERVAL: Duration = Duration::from_millis(60);
/// Minimum time without writes. It is longer than the coordinator's poll interval.
const QUIET_PERIOD: Duration = Duration::from_millis(2_300);
/// Attempts to observe a quiet period, since the operator may still be making its last writes.
const QUIET_TRIES: u32 = 4;
/// Limits on the write requests and reconciles of a case, as `(factor, offset)`. The limit is
/// `count * factor + offset`, where `count` comes from a run without faults.
const WRITE_LIMIT: (u32, u32) = (3, 40);
const RECONCILE_LIMIT: (u32, u32) = (3, 100);
/// Number of log lines printed after a failure.
const LOG_LINES: usize = 25;
/// The port of the operator's health and metrics endpoints.
const METRICS_PORT: u16 = 8080;
/// Number of bystander clusters in workflows with three replicas.
const BYSTANDERS: usize = 2;

/// Which clusters an operator manages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Namespace,
    /// Includes the clusters of other benches, so no other bench may be running.
    All,
}

/// What was observed during one run of a workflow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    /// The normalized objects at the end of the run.
    pub(crate) form: CanonicalForm,
    /// The counts of requests and events, and what the fault hit.
    pub(crate) injector: Injector,
    /// Number of reconciles.
    pub(crate) reconciles: u32,
}

/// A namespace with its operator, its fault proxy and, once created, the cluster under test.
pub(crate) struct Bench {
    pub(crate) kubelet: Arc<Kubelet>,
    pub(crate) api: Api,
    pub(crate) namespace: String,
    pub(crate) operator: Arc<Operator>,
    pub(crate) proxy: Proxy,
    /// The address of the operator's health and metrics endpoints.
    pub(crate) metrics: String,
    pub(crate) state: ClusterState,
    /// Number of bystander clusters.
    pub(crate) bystanders: usize,
    /// Number of times that the bystanders' specs have been changed.
    pub(crate) bystander_changes: u32,
    data: Data,
    /// The most recently requested volume size, in MiB.
    mebibytes: u32,
}

impl Bench {
    /// Creates a namespace and starts an operator for it.
    pub(crate) async fn new(
        kubelet: &Arc<Kubelet>,
        namespace: &str,
        scope: Scope,
    ) -> anyhow::Result<Self> {
        let api = kubelet.api.clone();
        let object = json!({ "metadata": { "name": namespace } });
        api.create("/api/v1/namespaces", &object).await?;
        // A user-supplied Secret with a password and users.
        let data = json!({ "password": "a", "users": "app write a-long-password" });
        let secret = json!({ "metadata": { "name": "ours" }, "stringData": data });
        api.create(&namespaced_path(namespace, "secrets", ""), &secret).await?;
        let listener = TcpListener::bind("127.0.0.1:0").await.context("listen")?;
        let url = format!("http://{}", listener.local_addr()?);
        let metrics = format!("{}:{METRICS_PORT}", kubelet.new_address());
        let mut arguments =
            vec![format!("--own-namespace={namespace}"), format!("--http={metrics}")];
        arguments.extend(["--image=ringkv:a", "--identity=operator-0"].map(str::to_owned));
        arguments.extend((scope == Scope::Namespace).then(|| format!("--namespace={namespace}")));
        let directory = kubelet.directory(namespace)?;
        let operator = Operator::start(&kubelet.binary, &arguments, &url, &directory)?;
        Ok(Self {
            kubelet: Arc::clone(kubelet),
            proxy: Proxy::start(listener, api.0.clone(), &operator),
            api,
            namespace: namespace.to_owned(),
            operator,
            metrics,
            state: ClusterState::Absent,
            bystanders: 0,
            bystander_changes: 0,
            data: Data::default(),
            // An odd number, so that the API server does not normalize the quantity to Gi.
            mebibytes: 1025,
        })
    }

    /// Brings the cluster to the case's initial state without faults, makes the change with the
    /// fault armed, and checks the result against `expected`, the run without faults.
    pub(crate) async fn run(
        &mut self,
        case: Case,
        expected: Option<&Observed>,
    ) -> anyhow::Result<Observed> {
        let Case { workflow, fault } = case;
        if workflow.is_replicated() {
            self.add_bystanders(BYSTANDERS).await?;
        }
        self.transition_to(workflow.from).await.context("preparing the cluster")?;
        if self.state.size().is_some() {
            self.write().await?;
        }
        let reconciles = self.reconciles().await.unwrap_or(0);
        self.arm(fault).await?;
        self.change(workflow.change, workflow.to).await?;
        let form = self.settle(workflow.to, expected.map(|observed| &observed.form)).await?;
        self.state = workflow.to;
        // The counter restarts from 0 if the operator was killed.
        let reconciles_now =
            wait::until("the operator responds", WAIT_TIMEOUT, || self.reconciles()).await?;
        let reconciles = reconciles_now.saturating_sub(reconciles);
        let observed = Observed { form, injector: self.proxy.injector(), reconciles };
        self.change_bystanders(0..self.bystanders).await?;
        if workflow.from == ClusterState::Absent {
            self.write().await?;
        }
        self.require_intact().await?;
        if let Some(expected) = expected {
            let limit = |number: u32, (times, more): (u32, u32)| number * times + more;
            let (changes, reconciles) = (observed.injector.changes(), observed.reconciles);
            let max = limit(expected.injector.changes(), WRITE_LIMIT);
            ensure!(changes <= max, "{changes} write requests exceed the limit of {max}");
            let max = limit(expected.reconciles, RECONCILE_LIMIT);
            ensure!(reconciles <= max, "{reconciles} reconciles exceed the limit of {max}");
        }
        Ok(observed)
    }

    /// Prints the end of the operator's log and its last write requests, to diagnose a failure.
    pub(crate) fn diagnose(&self) {
        let log = std::fs::read_to_string(&self.operator.log).unwrap_or_default();
        let log = log.lines().map(str::to_owned).collect();
        for (what, lines) in [("operator", log), ("request", self.proxy.changes())] {
            for line in lines.iter().skip(lines.len().saturating_sub(LOG_LINES)) {
                println!("    {what}: {line}");
            }
        }
    }

    /// Stops the operator and deletes the namespace, without waiting for the deletion to finish.
    pub(crate) async fn tear_down(self) -> anyhow::Result<()> {
        let (api, path) = (self.api.clone(), format!("/api/v1/namespaces/{}", self.namespace));
        drop(self);
        api.delete(&path, &json!({})).await
    }

    pub(crate) async fn patch_spec(&self, spec: Value) -> anyhow::Result<()> {
        let exists = self.api.merge(&self.path(), &json!({ "spec": spec })).await?;
        ensure!(exists, "the cluster is gone");
        Ok(())
    }

    pub(crate) async fn resource(&self) -> anyhow::Result<Value> {
        self.api.get(&self.path()).await
    }

    pub(crate) fn path(&self) -> String {
        namespaced_path(&self.namespace, "kvclusters", CLUSTER)
    }

    /// Brings the cluster to the state `to`, injecting no faults. This may delete and recreate it.
    pub(crate) async fn transition_to(&mut self, to: ClusterState) -> anyhow::Result<()> {
        self.arm(None).await?;
        while self.state != to {
            ensure!(to != ClusterState::Absent, "this state requires a new namespace");
            let step = self.state.towards(to);
            let change = match (self.state.size(), step.size()) {
                (None, _) => Change::Create,
                (_, None) => Change::Delete,
                _ => Change::Resize,
            };
            self.change(change, step).await?;
            self.settle(step, None).await?;
            let is_new = self.state == ClusterState::Absent;
            self.state = step;
            if is_new {
                self.write().await?;
            }
        }
        Ok(())
    }

    async fn write(&mut self) -> anyhow::Result<()> {
        wait::until("the data is written", retry_timeout(self.state), async || {
            let (cluster, addresses) = (self.resource().await?, self.addresses());
            let access = self.access().await?;
            self.data.write(&cluster, &addresses, &access).await
        })
        .await
    }

    /// The token, which is the password of the shards.
    async fn access(&self) -> anyhow::Result<Access> {
        let name = format!("{CLUSTER}-internal");
        let [token] = secret(&self.api, &self.namespace, &name, ["token"]).await?;
        Ok(Access { tls: None, password: token.lines().next().map(str::to_owned) })
    }

    fn addresses(&self) -> BTreeMap<String, String> {
        self.kubelet.addresses(&self.namespace)
    }

    async fn arm(&self, fault: Option<Fault>) -> anyhow::Result<()> {
        let old_list = match fault {
            Some(Fault::Stale(kind, _)) => {
                Some(self.api.get(&namespaced_path(&self.namespace, kind, "")).await?.to_string())
            }
            _ => None,
        };
        self.proxy.arm(fault, old_list);
        Ok(())
    }

    async fn change(&mut self, change: Change, to: ClusterState) -> anyhow::Result<()> {
        let (replicas, copies) = to.size().unwrap_or_default();
        match change {
            Change::Create => {
                let spec = json!({
                    "replicas": replicas,
                    "copies": copies,
                    "replaceAfterSeconds": REPLACE_AFTER.as_secs(),
                    "image": "ringkv:a",
                    "storage": { "size": format!("{}Mi", self.mebibytes) },
                    "router": { "replicas": 1 },
                });
                self.create(CLUSTER, &spec).await
            }
            Change::Scale(numbers) => {
                for (index, replicas) in numbers.iter().enumerate() {
                    self.patch_spec(json!({ "replicas": replicas })).await?;
                    if index + 1 < numbers.len() {
                        // Ignore a timeout, because the fault may delay the rebalance. The next
                        // change then reverses this one before it has started.
                        let has_started = |cluster: &Value| {
                            let members = &cluster["status"]["ring"]["members"];
                            members.as_array().is_some_and(|members| members.len() > 3)
                        };
                        let _ =
                            self.wait_for("a change of the ring", &self.path(), has_started).await;
                    }
                }
                Ok(())
            }
            Change::Resize => {
                self.patch_spec(json!({ "replicas": replicas, "copies": copies })).await
            }
            Change::DeletePvc | Change::LoseNode => self.lose_volume(change).await,
            Change::Image => {
                let is_a = self.resource().await?["spec"]["image"] == "ringkv:a";
                self.patch_spec(json!({ "image": if is_a { "ringkv:b" } else { "ringkv:a" } }))
                    .await
            }
            Change::Storage => {
                self.mebibytes += 64;
                let size = format!("{}Mi", self.mebibytes);
                self.patch_spec(json!({ "storage": { "size": size } })).await
            }
            Change::Delete => self.api.delete(&self.path(), &json!({})).await,
        }
    }

    /// Deletes a storage pod's PVC or fails its node, and waits until the pod has a new PVC.
    async fn lose_volume(&self, how: Change) -> anyhow::Result<()> {
        let name = format!("data-{CLUSTER}-1");
        let path = namespaced_path(&self.namespace, "persistentvolumeclaims", &name);
        let uid = text(&self.api.get(&path).await?["metadata"]["uid"]);
        if matches!(how, Change::LoseNode) {
            self.kubelet.lose_node(&uid).await?;
            self.wait_for("the replacement is announced", &self.path(), |cluster| {
                cluster["status"]["volumeReplacements"][0]["claim"] == name
            })
            .await?;
        } else {
            lock(&self.kubelet.auditor.volume_faults).insert(uid.clone(), VolumeFault::Deleted);
            self.api.delete(&path, &json!({})).await?;
        }
        let is_new = |pvc: &Value| pvc["metadata"]["uid"].as_str().is_some_and(|it| it != uid);
        self.wait_for("a new PVC", &path, is_new).await
    }

    pub(crate) async fn create(&self, name: &str, spec: &Value) -> anyhow::Result<()> {
        let cluster = json!({
            "apiVersion": "ringkv.dev/v1alpha1",
            "kind": "KvCluster",
            "metadata": { "name": name },
            "spec": spec,
        });
        self.api.create(&namespaced_path(&self.namespace, "kvclusters", ""), &cluster).await
    }

    /// Waits until the object at `path` satisfies a predicate.
    pub(crate) async fn wait_for(
        &self,
        what: &str,
        path: &str,
        predicate: impl Fn(&Value) -> bool + Send + Sync,
    ) -> anyhow::Result<()> {
        let check = || async {
            let found = self.api.find(path).await.unwrap_or_default().unwrap_or_default();
            if predicate(&found) { Ok(()) } else { Err(found) }
        };
        wait::until(what, WAIT_TIMEOUT, check).await
    }

    /// Waits until one of the cluster's conditions has the given reason.
    pub(crate) async fn wait_reason(&self, reason: &str) -> anyhow::Result<()> {
        self.wait_for(&format!("the reason {reason}"), &self.path(), |resource| {
            let mut conditions = resource["status"]["conditions"].as_array().into_iter().flatten();
            conditions.any(|one| one["reason"] == reason)
        })
        .await
    }

    /// Waits until the cluster has settled in the given state, and returns its normalized objects.
    pub(crate) async fn settle(
        &self,
        state: ClusterState,
        expected: Option<&CanonicalForm>,
    ) -> anyhow::Result<CanonicalForm> {
        let check = || async {
            self.check_settled(state, expected).await.map_err(|error| format!("{error:#}"))
        };
        wait::until("the cluster settles", SETTLE_TIMEOUT, check).await
    }

    /// Returns the cluster's normalized objects, or an error if it has not settled.
    async fn check_settled(
        &self,
        state: ClusterState,
        expected: Option<&CanonicalForm>,
    ) -> anyhow::Result<CanonicalForm> {
        let found = self.api.find(&self.path()).await?;
        match (state.size(), &found) {
            (Some(size), Some(resource)) => require_settled(resource, size)?,
            (Some(_), None) => bail!("the KvCluster does not exist"),
            (None, found) => ensure!(found.is_none(), "the KvCluster still exists"),
        }
        let objects = self.api.objects(&self.namespace).await?;
        let mut form = form(&objects);
        // The status lags behind the pods, and may have changed since it was read above. A form
        // that is taken in between would become the reference for other runs.
        if let Some(size @ (shards, _)) = state.size() {
            let listed = objects.get("kvclusters").and_then(|clusters| clusters.first());
            require_settled(listed.context("the KvCluster does not exist")?, size)?;
            let pods = settled_pods(&form);
            ensure!(pods == usize::try_from(shards)?, "{pods} of {shards} pods have settled");
        }
        // These stay from the time that a field is set until the cluster is deleted.
        for suffix in ["ca", "ca-keys", "router-users"].into_iter().filter(|_| found.is_some()) {
            form.remove(&format!("secrets/{CLUSTER}-{suffix}"));
        }
        // The credentials are retained with the volumes.
        for suffix in ["auth", "internal", "ca", "ca-keys"].iter().filter(|_| found.is_none()) {
            form.remove(&format!("secrets/{CLUSTER}-{suffix}"));
        }
        let wrong = match (expected, state.size()) {
            (Some(expected), _) => differences(expected, &form),
            (None, Some(_)) => Vec::new(),
            (None, None) => {
                let stays = |one: &&String| one.starts_with("persistent") || *one == "secrets/ours";
                form.keys().filter(|one| !stays(one)).cloned().collect()
            }
        };
        ensure!(wrong.is_empty(), "{}", wrong.join("; "));
        Ok(form)
    }

    /// Checks that all written data is intact, that no pod or PVC was deleted while it was needed,
    /// and that further reconciles write nothing.
    pub(crate) async fn require_intact(&self) -> anyhow::Result<()> {
        if self.state != ClusterState::Deleted {
            let exists = async || {
                let (cluster, access) = (self.resource().await?, self.access().await?);
                self.data.require(&cluster, &self.addresses(), &access).await
            };
            wait::until("the data is intact", retry_timeout(self.state), exists).await?;
        }
        self.require_quiet().await?;
        let violations = self.kubelet.auditor.violations(&self.namespace);
        ensure!(violations.is_empty(), "safety violations: {}", violations.join("; "));
        Ok(())
    }

    pub(crate) async fn require_quiet(&self) -> anyhow::Result<()> {
        let mut written = Vec::new();
        for attempt in 0..QUIET_TRIES {
            let before = self.proxy.changes().len();
            let until = tokio::time::Instant::now() + QUIET_PERIOD;
            for poke in 0..POKES {
                let value = format!("{attempt}-{poke}");
                let patch = json!({ "metadata": { "annotations": { POKE: value } } });
                self.api.merge(&self.path(), &patch).await?;
                tokio::time::sleep(POKE_INTERVAL).await;
            }
            tokio::time::sleep_until(until).await;
            written = self.proxy.changes().split_off(before);
            if written.is_empty() {
                return Ok(());
            }
        }
        bail!("the operator keeps writing; last writes: {}", written.join(", "))
    }

    /// The number of reconciles since the operator started.
    async fn reconciles(&self) -> anyhow::Result<u32> {
        self.metric("ringkv_operator_reconciles_total").await
    }

    /// The sum of all series of one of the operator's metrics.
    pub(crate) async fn metric(&self, name: &str) -> anyhow::Result<u32> {
        let text = http::request(&self.metrics, "GET", "/metrics", "", b"").await?.text();
        let series = text.lines().filter(|line| line.starts_with(name));
        let counts = series.filter_map(|line| line.rsplit(' ').next());
        Ok(counts.filter_map(|count| count.parse::<u32>().ok()).sum())
    }
}

/// Checks that the status reports a healthy cluster with this shard count and replication factor.
pub(crate) fn require_settled(
    resource: &Value,
    (shards, copies): (u32, u32),
) -> anyhow::Result<()> {
    let status = &resource["status"];
    let holds = |kind: &str| {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.any(|one| one["type"] == kind && one["status"] == "True")
    };
    ensure!(
        status["observedGeneration"] == resource["metadata"]["generation"]
            && status["replicas"] == shards
            && status["readyReplicas"] == shards
            && status["copies"] == format!("{copies}/{copies}")
            && ["Ready", "Available"].into_iter().all(holds)
            && !["Progressing", "Degraded", "Rebalancing"].into_iter().any(holds),
        "expected {shards} shards with {copies} replicas each, but the status is {status}"
    );
    Ok(())
}
