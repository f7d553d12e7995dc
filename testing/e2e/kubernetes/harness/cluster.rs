//! Shell. A handle to a KvCluster under test.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ring::{RangeMap, Ring, RingDocument};
use serde_json::{Value, json};

use super::kubectl::Kubectl;
use super::namespace::{CRD_NAME, Namespace};
use super::pod::{self, has_condition, is_ready};
use super::settings::Settings;
use super::wait;

/// Time for a new cluster to become available, as the README promises.
pub(crate) const AVAILABLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for a change to complete, including the delays that scenarios inject.
pub(crate) const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Time for an event to be recorded.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// A KvCluster under test.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) settings: &'static Settings,
    pub(crate) kubectl: Kubectl,
    pub(crate) name: String,
}

impl Cluster {
    /// Creates a cluster and waits until it is available and settled.
    pub(crate) fn start(namespace: &Namespace, name: &str, spec: &Value) -> anyhow::Result<Self> {
        let cluster = Self::apply(namespace, name, spec)?;
        cluster.wait_condition("Available", "True", AVAILABLE_TIMEOUT)?;
        let shards = spec["replicas"].as_u64().unwrap_or(3);
        cluster.wait_settled(usize::try_from(shards)?)?;
        Ok(cluster)
    }

    /// Applies a KvCluster without waiting. Without `auth`, it needs no login, which an earlier
    /// release's CRD has no field for.
    pub(crate) fn apply(namespace: &Namespace, name: &str, spec: &Value) -> anyhow::Result<Self> {
        let field = "--output=jsonpath={..properties.allowAnonymous.type}";
        let mut spec = spec.clone();
        if spec["auth"].is_null()
            && !namespace.kubectl.run(&["get", "crd", CRD_NAME, field])?.is_empty()
        {
            spec["allowAnonymous"] = json!(true);
        }
        Self::apply_verbatim(namespace, name, &spec)
    }

    /// Applies a KvCluster with exactly this spec, without waiting.
    pub(crate) fn apply_verbatim(
        namespace: &Namespace,
        name: &str,
        spec: &Value,
    ) -> anyhow::Result<Self> {
        namespace.kubectl.apply(&json!({
            "apiVersion": "ringkv.dev/v1alpha1",
            "kind": "KvCluster",
            "metadata": { "name": name },
            "spec": spec,
        }))?;
        Ok(Self::existing(namespace, name))
    }

    /// Returns a handle to a KvCluster that is created by other means.
    pub(crate) fn existing(namespace: &Namespace, name: &str) -> Self {
        Self {
            settings: namespace.settings,
            kubectl: namespace.kubectl.clone(),
            name: name.to_owned(),
        }
    }

    /// Fetches the KvCluster resource.
    pub(crate) fn get(&self) -> anyhow::Result<Value> {
        self.kubectl.get(&["kvcluster", &self.name])
    }

    /// Runs `kubectl scale`.
    pub(crate) fn scale(&self, replicas: usize) -> anyhow::Result<()> {
        let replicas = format!("--replicas={replicas}");
        self.kubectl.run(&["scale", &format!("kvcluster/{}", self.name), &replicas]).map(drop)
    }

    /// Applies a merge patch to the spec.
    pub(crate) fn patch_spec(&self, spec: &Value) -> anyhow::Result<()> {
        self.kubectl.patch(&["kvcluster", &self.name], &json!({ "spec": spec }))
    }

    /// Waits until the resource satisfies `condition`, and returns the resource.
    pub(crate) fn wait(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        wait::until(what, limit, || {
            let resource = self.get()?;
            let Value::Object(mut status) = resource["status"].clone() else { bail!("no status") };
            status.remove("ring");
            ensure!(condition(&resource), "{}", Value::Object(status));
            Ok(resource)
        })
    }

    /// Waits until the condition of type `kind` has the given status.
    pub(crate) fn wait_condition(
        &self,
        kind: &str,
        status: &str,
        limit: Duration,
    ) -> anyhow::Result<Value> {
        let is_met = |resource: &Value| has_condition(resource, kind, status);
        self.wait(&format!("condition {kind} is {status}"), limit, is_met)
    }

    /// Waits until the cluster matches its spec, has the given number of ready storage pods, and is
    /// not rebalancing. Replicas may share a node, which the `Spread` condition reports.
    pub(crate) fn wait_settled(&self, shards: usize) -> anyhow::Result<Value> {
        let what = format!("the cluster settles with {shards} shards");
        self.wait(&what, SETTLE_TIMEOUT, |resource| {
            let status = &resource["status"];
            status["observedGeneration"] == resource["metadata"]["generation"]
                && status["replicas"] == shards
                && status["readyReplicas"] == shards
                && has_condition(resource, "Available", "True")
                && has_condition(resource, "Progressing", "False")
                && has_condition(resource, "Rebalancing", "False")
                && (has_condition(resource, "Degraded", "False")
                    || has_reason(resource, "Degraded", "SharedMachine"))
        })
    }

    /// Waits until a rebalance has moved some keys.
    pub(crate) fn wait_rebalancing(&self) -> anyhow::Result<Value> {
        self.wait("keys are moving", SETTLE_TIMEOUT, |resource| {
            resource["status"]["rebalance"]["keysMoved"].as_u64() > Some(0)
        })
    }

    /// Waits until the cluster refuses to serve because its PVCs are empty. Returns the arguments
    /// of the kubectl command that the status suggests for accepting the loss.
    pub(crate) fn wait_data_lost(&self) -> anyhow::Result<String> {
        let is_closed = |resource: &Value| has_reason(resource, "Available", "DataLost");
        let closed = self.wait("the cluster reports the loss", SETTLE_TIMEOUT, is_closed)?;
        let message = condition(&closed, "Available").and_then(|it| it["message"].as_str());
        let advice = message.and_then(|it| it.split_once("run: kubectl "));
        Ok(advice.with_context(|| format!("no command in {message:?}"))?.1.to_owned())
    }

    /// Returns the owner of each range in the committed ring.
    pub(crate) fn owners(&self) -> anyhow::Result<RangeMap<String>> {
        let ring = self.get()?["status"]["ring"].to_string();
        let document = RingDocument::from_json(ring.as_bytes()).with_context(|| ring.clone())?;
        Ok(Ring::from_document(&document)?.assignment())
    }

    /// Returns the storage pods (`node`) or the router pods (`router`), by name.
    pub(crate) fn pods(&self, component: &str) -> anyhow::Result<BTreeMap<String, Value>> {
        let selector =
            format!("ringkv.dev/cluster={},app.kubernetes.io/component={component}", self.name);
        let pods = self.kubectl.list(&["pods", "--selector", &selector])?;
        Ok(pods.into_iter().map(|found| (pod::name(&found).to_owned(), found)).collect())
    }

    /// Fetches a pod.
    pub(crate) fn pod(&self, name: &str) -> anyhow::Result<Value> {
        self.kubectl.get(&["pod", name])
    }

    /// Returns the name of the shard, and of its storage pod, with this ordinal.
    pub(crate) fn shard(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// Waits until a pod has been replaced by a ready pod of the same name.
    pub(crate) fn wait_replaced(&self, before: &Value) -> anyhow::Result<Value> {
        let name = pod::name(before);
        wait::until(&format!("pod {name} is replaced"), SETTLE_TIMEOUT, || {
            let found = self.pod(name)?;
            let is_replaced = found["metadata"]["uid"] != before["metadata"]["uid"];
            ensure!(is_replaced && is_ready(&found), "{}", found["status"]);
            Ok(found)
        })
    }

    /// Waits until all routers are ready.
    pub(crate) fn wait_routers(&self) -> anyhow::Result<()> {
        let name = format!("{}-router", self.name);
        wait::until("the routers are ready", SETTLE_TIMEOUT, || {
            let found = self.kubectl.get(&["deployment", &name])?;
            let (desired, status) = (&found["spec"]["replicas"], &found["status"]);
            let is_rolled_out = status["readyReplicas"] == *desired
                && status["replicas"] == *desired
                && status["updatedReplicas"] == *desired
                && status["observedGeneration"] == found["metadata"]["generation"];
            ensure!(is_rolled_out, "{status}");
            Ok(())
        })
    }

    /// Returns the kubectl flag that selects the cluster's objects.
    pub(crate) fn selector(&self) -> String {
        format!("--selector=ringkv.dev/cluster={}", self.name)
    }

    /// Returns the UIDs of the cluster's PVCs by name, excluding those being deleted.
    pub(crate) fn pvcs(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let pvcs = self.kubectl.list(&["persistentvolumeclaims", &self.selector()])?;
        let live = pvcs.iter().filter(|pvc| pvc["metadata"]["deletionTimestamp"].is_null());
        Ok(live.map(|pvc| (pod::name(pvc).to_owned(), pod::uid(pvc).to_owned())).collect())
    }

    /// Waits until the cluster's PVCs are exactly those of the pods with these ordinals.
    pub(crate) fn wait_pvcs(&self, ordinals: Range<usize>) -> anyhow::Result<()> {
        let pvc = |ordinal| format!("data-{}", self.shard(ordinal));
        let desired: BTreeSet<String> = ordinals.map(pvc).collect();
        wait::until(&format!("the PVCs are {desired:?}"), SETTLE_TIMEOUT, || {
            let pvcs = self.kubectl.list(&["persistentvolumeclaims"])?;
            let names = pvcs.iter().map(|pvc| pod::name(pvc).to_owned());
            let own = names.filter(|name| name.starts_with(&format!("data-{}-", self.name)));
            let found: BTreeSet<String> = own.collect();
            ensure!(found == desired, "{found:?}");
            Ok(())
        })
    }

    /// Publishes the routers with a Service of the test's own, because the cluster's would need
    /// TLS. Returns the node ports for Redis and HTTP clients.
    pub(crate) fn publish(&self) -> anyhow::Result<[u16; 2]> {
        let name = format!("{}-outside", self.name);
        let selector = self.kubectl.get(&["service", &self.name])?["spec"]["selector"].take();
        let ports = json!([{ "name": "resp", "port": 6379 }, { "name": "http", "port": 5000 }]);
        self.kubectl.apply(&json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": { "name": name },
            "spec": { "type": "NodePort", "selector": selector, "ports": ports },
        }))?;
        let service = self.kubectl.get(&["service", &name])?;
        let port = |index: usize| service["spec"]["ports"][index]["nodePort"].to_string().parse();
        Ok([port(0)?, port(1)?])
    }

    /// Returns the router Service's cluster IP and port, as `address:port`.
    pub(crate) fn router_address(&self) -> anyhow::Result<String> {
        let service = self.kubectl.get(&["service", &self.name])?;
        let address = service["spec"]["clusterIP"].as_str().context("no cluster IP")?;
        Ok(format!("{address}:6379"))
    }

    /// Deletes the cluster and waits until it is gone.
    pub(crate) fn delete(&self) -> anyhow::Result<()> {
        self.kubectl.run(&["delete", "kvcluster", &self.name, "--timeout=3m"]).map(drop)
    }

    /// Waits for a `Warning` event about the cluster with this reason.
    pub(crate) fn wait_warning(&self, reason: &str) -> anyhow::Result<()> {
        let selector = format!("involvedObject.name={},type=Warning,reason={reason}", self.name);
        wait::until(&format!("a {reason} warning is recorded"), EVENT_TIMEOUT, || {
            let found = self.kubectl.list(&["events", "--field-selector", &selector])?;
            ensure!(!found.is_empty(), "{:#?}", self.events()?);
            Ok(())
        })
    }

    /// Returns the events about the cluster, as `reason: message`.
    pub(crate) fn events(&self) -> anyhow::Result<Vec<String>> {
        let selector = format!("involvedObject.name={}", self.name);
        let events = self.kubectl.list(&["events", "--field-selector", &selector])?;
        let text = |event: &Value, field: &str| event[field].as_str().unwrap_or("").to_owned();
        Ok(events.iter().map(|e| text(e, "reason") + ": " + &text(e, "message")).collect())
    }
}

/// Finds a resource's condition by type.
pub(crate) fn condition<'a>(resource: &'a Value, kind: &str) -> Option<&'a Value> {
    let conditions = resource["status"]["conditions"].as_array()?;
    conditions.iter().find(|condition| condition["type"] == kind)
}

/// Whether the condition of type `kind` has this reason.
pub(crate) fn has_reason(resource: &Value, kind: &str, reason: &str) -> bool {
    condition(resource, kind).is_some_and(|condition| condition["reason"] == reason)
}
