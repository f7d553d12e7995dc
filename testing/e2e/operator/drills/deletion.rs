//! Shell. One case of the deletion sweep. The cluster must either repair itself, or name the cause
//! and a harmless remedy. The test knows only harmless remedies, and applies one only after the
//! status has asked for it.

use anyhow::{Context, ensure};
use e2e::canonical::{CanonicalForm, POKE, differences, form};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::access;
use super::discovery::{Target, find};
use super::installation::{Installation, condition, uid, until};
use crate::api::text;
use crate::auditor::VolumeFault;
use crate::bench::CLUSTER;
use crate::kubelet::node_of;
use crate::lock;

const ACTIVATE_CLIENT_CA: &str = "ringkv.dev/activate-client-ca";

/// What is restarted right after the deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restart {
    Nothing,
    /// One storage pod and the router.
    Pods,
}

/// Deletes the object with this `kind/name`, and waits for the recovery.
pub(super) async fn run(it: &Installation, name: &str, restart: Restart) -> anyhow::Result<()> {
    let target = find(&it.bench, name).await?;
    let before = configuration(it).await?;
    let mut restarted = Vec::new();
    if restart == Restart::Pods {
        restarted.extend(it.pods(&["node"]).await?.pop());
        restarted.extend(it.pods(&["router"]).await?);
    }
    let mut ending = dependent_pods(it, &target).await?;
    ending.extend(restarted.iter().map(uid));
    it.bench.kubelet.auditor.allow_pod_deletions(&ending);

    delete(it, &target).await?;
    for pod in &restarted {
        let path = it.path("pods", &text(&pod["metadata"]["name"]));
        it.bench.api.delete(&path, &json!({ "preconditions": { "uid": uid(pod) } })).await?;
    }
    until("the old pods are gone", async || {
        let pods = it.list("pods").await?;
        ensure!(!pods.iter().any(|pod| ending.contains(&uid(pod))), "some still exist");
        Ok(())
    })
    .await?;
    Box::pin(apply_remedy(it, &target)).await?;

    // A finished Job is only a record, and Kubernetes keeps a volume for as long as it is bound.
    let is_record = matches!(&*target.kind, "jobs" | "pods") && name.ends_with("-backup");
    let is_replaced = !is_record && target.kind != "persistentvolumes";
    until("the cluster is repaired", async || {
        it.require_healthy().await?;
        if is_replaced {
            let new = find(&it.bench, name).await?;
            ensure!(uid(&new.object) != uid(&target.object), "the object is still being deleted");
        }
        let changes = differences(&before, &configuration(it).await?);
        ensure!(changes.is_empty(), "{}", changes.join("; "));
        Ok(())
    })
    .await?;
    it.wait_serving().await?;
    // A status that reports this backup cannot be left over from before the deletion.
    it.back_up().await
}

/// Deletes the PVC of an unreplicated shard, and saves its data as the status advises.
pub(super) async fn only_volume(it: &Installation) -> anyhow::Result<()> {
    let pvc = format!("data-{CLUSTER}-1");
    let target = find(&it.bench, &format!("persistentvolumeclaims/{pvc}")).await?;
    delete(it, &target).await?;
    advice(it, &format!("PVC {pvc} is being deleted"), "set spec.copies to 3").await?;
    it.bench.patch_spec(json!({ "copies": 3 })).await?;
    until("the PVC is replaced", async || {
        let pvc = it.bench.api.get(&target.path).await?;
        ensure!(uid(&pvc) != uid(&target.object), "it is still being deleted");
        Ok(())
    })
    .await
}

/// The UIDs of the pods that Kubernetes deletes along with the object.
async fn dependent_pods(it: &Installation, target: &Target) -> anyhow::Result<Vec<String>> {
    match &*target.kind {
        "kvclusters" => it.pod_uids(&["node", "router"]).await,
        "statefulsets" => it.pod_uids(&["node"]).await,
        "deployments" => it.pod_uids(&["router"]).await,
        "pods" => Ok(vec![uid(&target.object)]),
        _ => Ok(Vec::new()),
    }
}

/// Deletes an object as kubectl does. The machine of a Node disappears with it.
async fn delete(it: &Installation, target: &Target) -> anyhow::Result<()> {
    let kubelet = &it.bench.kubelet;
    let name = text(&target.object["metadata"]["name"]);
    for pvc_uid in it.list("persistentvolumeclaims").await?.iter().map(uid) {
        if name == node_of(&pvc_uid) {
            kubelet.lose_node(&pvc_uid).await?;
        } else if pvc_uid == uid(&target.object) {
            lock(&kubelet.auditor.volume_faults).insert(pvc_uid, VolumeFault::Deleted);
        }
    }
    kubelet.api.delete(&target.path, &json!({ "propagationPolicy": "Background" })).await?;
    // This is the work of the pod garbage collector, which does not run here.
    for pod in it.list("pods").await?.iter().filter(|pod| pod["spec"]["nodeName"] == name) {
        let path = it.path("pods", &text(&pod["metadata"]["name"]));
        kubelet.api.delete(&path, &json!({ "gracePeriodSeconds": 0 })).await?;
    }
    Ok(())
}

/// Does the administrator's part, for the few objects that the operator cannot fully replace.
async fn apply_remedy(it: &Installation, target: &Target) -> anyhow::Result<()> {
    let name = text(&target.object["metadata"]["name"]);
    let is_issued = it.profile.spec()["tls"]["clients"]["secretName"].is_null();
    match &*target.kind {
        // No status is left to give advice. The clients keep their password and CAs.
        "kvclusters" => {
            it.bench.create(CLUSTER, &it.profile.spec()).await?;
            it.wait_healthy().await
        }
        "secrets" if it.supplied.contains_key(&*name) => {
            advice(it, &format!("Secret {name} "), "does not exist; create it").await?;
            it.supply(&name).await?;
            it.annotate(POKE, &name).await
        }
        "secrets" if is_issued && name == format!("{CLUSTER}-ca-keys") => {
            let remedy = format!("{ACTIVATE_CLIENT_CA}=");
            let token = advice(it, "the key of the client CA is lost", &remedy).await?;
            it.hand_out_credentials().await?;
            it.annotate(ACTIVATE_CLIENT_CA, &token).await
        }
        "serviceaccounts" => renew_tokens(it, &name).await,
        _ => Ok(()),
    }
}

/// Restarts the pods whose API tokens belong to the deleted ServiceAccount, if there are any.
async fn renew_tokens(it: &Installation, name: &str) -> anyhow::Result<()> {
    let path = it.path("serviceaccounts", name);
    let account = until("the ServiceAccount is back", || it.bench.api.get(&path)).await?;
    let created = |object: &Value| text(&object["metadata"]["creationTimestamp"]);
    let has_old_token =
        |pod: &Value| pod["spec"]["serviceAccountName"] == name && created(pod) < created(&account);
    if !it.list("pods").await?.iter().any(has_old_token) {
        return Ok(());
    }
    let cause = format!("ServiceAccount {name} was recreated");
    let workload = advice(it, &cause, "kubectl rollout restart ").await?;
    let (kind, workload) = workload.split_once('/').context("the advice names no workload")?;
    let annotations = json!({ "kubectl.kubernetes.io/restartedAt": Timestamp::now().to_string() });
    let patch = json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } });
    it.bench.api.merge(&it.path(&format!("{kind}s"), workload), &patch).await?;
    until("the pods have new tokens", async || {
        ensure!(!it.list("pods").await?.iter().any(has_old_token), "an old pod still runs");
        Ok(())
    })
    .await
}

/// Waits until a condition names both the cause and the remedy, and returns the word after the
/// remedy. The status must not offer to give up data, nor hide an outage.
async fn advice(it: &Installation, cause: &str, remedy: &str) -> anyhow::Result<String> {
    let message = until(&format!("the status says {cause:?} and {remedy:?}"), async || {
        let cluster = it.bench.resource().await?;
        let conditions = &cluster["status"]["conditions"];
        let mut messages =
            conditions.as_array().into_iter().flatten().map(|it| text(&it["message"]));
        let message = messages.find(|message| message.contains(cause) && message.contains(remedy));
        let message = message.with_context(|| format!("the conditions are {conditions}"))?;
        ensure!(!conditions.to_string().contains("accept-data-loss"), "harmful: {conditions}");
        if condition(&cluster, "Available")["status"] == "True" {
            it.clients.write_batch(&it.bench).await.context("Available is true")?;
        }
        Ok(message)
    })
    .await?;
    access::require_closed(&it.bench, &it.clients).await?;
    let argument = message.split(remedy).nth(1).and_then(|rest| rest.split(' ').next());
    let argument = argument.unwrap_or_default().to_owned();
    lock(&it.remedies).push(message);
    Ok(argument)
}

/// The objects that a repair must bring back unchanged. The others change with each backup or
/// remedy, or with the Service's address.
async fn configuration(it: &Installation) -> anyhow::Result<CanonicalForm> {
    let mut form = form(&it.bench.api.objects(&it.bench.namespace).await?);
    let changing = ["cronjobs/", "jobs/", "kvclusters/", "pods/"];
    form.retain(|name, _| !changing.iter().any(|kind| name.starts_with(kind)));
    for metadata in form.values_mut().filter_map(|it| it.pointer_mut("/spec/template/metadata")) {
        metadata["annotations"] = Value::Null;
    }
    Ok(form)
}
