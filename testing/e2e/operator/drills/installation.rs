//! Shell. A cluster with its clients, and what an administrator does with it in a drill.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::canonical::{Objects, form, settled_pods};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::access;
use super::clients::{Clients, Credentials};
use super::profile::{self, Profile};
use crate::api::{namespaced_path, text};
use crate::bench::{Bench, CLUSTER, Scope, require_settled};
use crate::kubelet::Kubelet;
use crate::lock;
use crate::pod::component;

/// Time allowed for each step of a drill, the longest of which is a rolling update.
const STEP_TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(400);

pub(super) struct Installation {
    pub(super) bench: Bench,
    pub(super) profile: Profile,
    pub(super) clients: Clients,
    /// The contents of the administrator's Secrets, by name.
    pub(super) supplied: BTreeMap<&'static str, Value>,
    /// The messages whose advice the current drill has followed.
    pub(super) remedies: Mutex<Vec<String>>,
    n_backups: AtomicU32,
}

impl Installation {
    /// Creates a healthy cluster with some data in a new namespace.
    pub(super) async fn create(
        kubelet: &Arc<Kubelet>,
        namespace: &str,
        profile: Profile,
    ) -> anyhow::Result<Self> {
        let this = Self {
            bench: Bench::new(kubelet, namespace, Scope::Namespace).await?,
            profile,
            clients: Clients::default(),
            supplied: profile::secrets(namespace)?,
            remedies: Mutex::default(),
            n_backups: AtomicU32::new(0),
        };
        for name in this.supplied.keys() {
            this.supply(name).await?;
        }
        this.bench.create(CLUSTER, &profile.spec()).await?;
        this.wait_healthy().await.inspect_err(|_| this.bench.diagnose())?;
        this.wait_condition("BackedUp", "True", "").await?;
        // Drills must not find it among the cluster's objects.
        until("the check for earlier backups is gone", async || {
            ensure!(this.pods(&["restore"]).await?.is_empty(), "it still has a pod");
            Ok(())
        })
        .await?;
        this.hand_out_credentials().await?;
        this.wait_serving().await?;
        Ok(this)
    }

    /// Runs a drill while one client writes and others must be refused. Then checks the data.
    pub(super) async fn while_in_use(
        &self,
        drill: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let bench = &self.bench;
        let drill = async {
            drill.await?;
            self.wait_healthy().await?;
            self.wait_serving().await
        };
        tokio::select! {
            result = drill => result?,
            result = self.clients.keep_writing(bench) => result?,
            result = access::keep_checking(bench, &self.clients) => result?,
        }
        let lost = until("all keys are read", || self.clients.lost_writes(bench)).await?;
        ensure!(lost.is_empty(), "{} acknowledged writes are lost: {lost:?}", lost.len());
        access::require_reasons(&access::require_closed(bench, &self.clients).await?)?;
        let violations = bench.kubelet.auditor.violations(&bench.namespace);
        ensure!(violations.is_empty(), "safety violations: {}", violations.join("; "));
        Ok(())
    }

    /// Creates one of the administrator's Secrets.
    pub(super) async fn supply(&self, name: &str) -> anyhow::Result<()> {
        let secret = json!({ "metadata": { "name": name }, "stringData": self.supplied[name] });
        self.bench.api.create(&self.path("secrets", ""), &secret).await
    }

    /// Gives the clients the current password and CAs.
    pub(super) async fn hand_out_credentials(&self) -> anyhow::Result<()> {
        let credentials = Credentials::read(&self.bench, self.profile).await?;
        *lock(&self.clients.credentials) = Some(Arc::new(credentials));
        Ok(())
    }

    pub(super) async fn annotate(&self, key: &str, value: &str) -> anyhow::Result<()> {
        let patch = json!({ "metadata": { "annotations": { key: value } } });
        self.bench.api.merge(&self.bench.path(), &patch).await.map(drop)
    }

    /// Starts a backup as `kubectl create job --from` does, and returns the name of its Job.
    pub(super) async fn start_backup(&self) -> anyhow::Result<String> {
        let api = &self.bench.api;
        let mut job = until("the CronJob addresses the Service", async || {
            let service = api.get(&self.path("services", CLUSTER)).await?;
            let address = format!("//{}:", text(&service["spec"]["clusterIP"]));
            let cron_job = api.get(&self.path("cronjobs", &format!("{CLUSTER}-backup"))).await?;
            let template = &cron_job["spec"]["jobTemplate"];
            ensure!(template.to_string().contains(&address), "it has another address");
            Ok(template.clone())
        })
        .await?;
        // The CronJob controller, which would remove old Jobs, does not run here.
        api.delete(&self.path("jobs", ""), &json!({ "propagationPolicy": "Background" })).await?;
        let name = format!("{CLUSTER}-backup-{}", self.n_backups.fetch_add(1, Ordering::Relaxed));
        job["metadata"]["name"] = json!(name);
        api.create(&self.path("jobs", ""), &job).await?;
        Ok(name)
    }

    /// Takes a backup, and waits until the status reports it.
    pub(super) async fn back_up(&self) -> anyhow::Result<()> {
        // The first backup of a recreated cluster could otherwise finish after this one.
        until("the first backup has ended", async || {
            let cluster = self.bench.resource().await?;
            let found = condition(&cluster, "BackedUp");
            ensure!(found.is_object() && found["reason"] != "NoBackupYet", "it is {found}");
            Ok(())
        })
        .await?;
        // The status orders backups by their time, in whole seconds.
        let status = self.bench.resource().await?["status"].take();
        let last = text(&status["backup"]["lastSuccess"]["time"]).parse::<Timestamp>();
        while last.as_ref().is_ok_and(|last| last.as_second() == Timestamp::now().as_second()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let job = self.start_backup().await?;
        self.wait_condition("BackedUp", "True", &format!("Job {job} finished backup")).await?;
        Ok(())
    }

    /// Waits until a condition has this status and mentions `needle`. Returns its message.
    pub(super) async fn wait_condition(
        &self,
        kind: &str,
        status: &str,
        needle: &str,
    ) -> anyhow::Result<String> {
        until(&format!("{kind} is {status} and says {needle:?}"), async || {
            let cluster = self.bench.resource().await?;
            let found = condition(&cluster, kind);
            let message = text(&found["message"]);
            ensure!(found["status"] == status && message.contains(needle), "it is {found}");
            Ok(message)
        })
        .await
    }

    pub(super) async fn wait_serving(&self) -> anyhow::Result<()> {
        until("writes succeed", || self.clients.write_batch(&self.bench)).await
    }

    pub(super) async fn wait_healthy(&self) -> anyhow::Result<()> {
        until("the cluster is healthy", || self.require_healthy()).await
    }

    /// Checks that the status reports no problem, and that all pods are ready and up to date.
    pub(super) async fn require_healthy(&self) -> anyhow::Result<()> {
        let cluster = self.bench.resource().await?;
        let shards: u32 = serde_json::from_value(cluster["spec"]["replicas"].clone())?;
        let copies = serde_json::from_value(cluster["spec"]["copies"].clone())?;
        for kind in ["Ready", "Tls", "Users"] {
            let found = condition(&cluster, kind);
            ensure!(found["status"] == "True", "{kind} is {found}");
        }
        require_settled(&cluster, (shards, copies))?;
        let pods = self.list("pods").await?;
        let routers = pods.iter().filter(|pod| component(pod) == "router").count();
        ensure!(cluster["spec"]["router"]["replicas"] == routers, "there are {routers} routers");
        let sets = self.list("statefulsets").await?;
        let set = sets.first().context("there is no StatefulSet")?;
        let is_observed = set["status"]["observedGeneration"] == set["metadata"]["generation"];
        ensure!(is_observed, "the StatefulSet has just changed");
        let objects = Objects::from([("pods".to_owned(), pods), ("statefulsets".to_owned(), sets)]);
        let settled = settled_pods(&form(&objects));
        ensure!(settled == usize::try_from(shards)?, "{settled} of {shards} pods have settled");
        Ok(())
    }

    /// The pods of these components, such as `node` and `router`, in the order of their names.
    pub(super) async fn pods(&self, components: &[&str]) -> anyhow::Result<Vec<Value>> {
        let mut pods = self.list("pods").await?;
        pods.retain(|pod| components.contains(&component(pod)));
        Ok(pods)
    }

    pub(super) async fn pod_uids(&self, components: &[&str]) -> anyhow::Result<Vec<String>> {
        Ok(self.pods(components).await?.iter().map(uid).collect())
    }

    pub(super) async fn list(&self, kind: &str) -> anyhow::Result<Vec<Value>> {
        let mut list = self.bench.api.get(&self.path(kind, "")).await?;
        Ok(serde_json::from_value(list["items"].take())?)
    }

    pub(super) fn path(&self, kind: &str, name: &str) -> String {
        namespaced_path(&self.bench.namespace, kind, name)
    }
}

/// Polls until `check` succeeds. Checks take many requests, so the interval is long.
pub(super) async fn until<T>(
    what: &str,
    check: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    Box::pin(e2e::wait::poll(what, STEP_TIMEOUT, POLL_INTERVAL, check)).await
}

/// A cluster's condition of this type, or null.
pub(super) fn condition<'a>(cluster: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = cluster["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

pub(super) fn uid(object: &Value) -> String {
    text(&object["metadata"]["uid"])
}
