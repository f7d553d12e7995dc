//! Shell. Runs a storage pod, and publishes its address.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use e2e::http;
use e2e::process::send;
use rustix::process::Signal;
use serde_json::json;
use shard_api::ShardState;

use crate::api::{namespaced_path, text};
use crate::auditor::LastState;
use crate::container::{self, Server, WILDCARD};
use crate::lock;
use crate::mounts::Mounts;
use crate::pod::Pod;

/// Time allowed for a graceful shutdown. A real pod gets 60 s.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Interval between checks that a pod's EndpointSlice still exists.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(2);
/// A small cache, because the test runs many shards with little data.
const CACHE_BYTES: &str = "1048576";
/// Disk space that each shard reserves for deletions.
const RESERVE_BYTES: &str = "1048576";
/// The HTTP port of a storage pod.
pub(crate) const HTTP_PORT: u16 = 6401;

/// Waits for the pod's Secrets, keeps its process running, reports its readiness, and stops the
/// process when the pod is deleted.
pub(crate) async fn run(pod: &mut Pod, pvc_uid: &str) -> anyhow::Result<()> {
    let kubelet = pod.kubelet.clone();
    let Some(mut mounts) = Mounts::wait(pod).await? else { return Ok(()) };
    let address = kubelet.new_address().to_string();
    let data = kubelet.volume(pvc_uid)?;
    let mut server = Server::start(pod, command(pod, &address, &data, &mounts)?)?;
    let (key, http) = ((pod.namespace.clone(), pod.name.clone()), format!("{address}:{HTTP_PORT}"));
    lock(&kubelet.running).insert(key.clone(), address.clone());
    let slice = publish(pod, &address).await?;
    let mut published = Instant::now();
    while pod.wait_is_live().await {
        if kubelet.is_node_lost(pvc_uid) {
            drop(server.process);
            lock(&kubelet.running).remove(&key);
            pod.report_running(&address, false, server.restarts).await?;
            pod.wait_until_gone().await;
            return kubelet.api.delete(&slice, &json!({})).await;
        }
        mounts.refresh(pod).await?;
        server.probe(pod, &address, HTTP_PORT).await?;
        if pod.is_in_drill() && published.elapsed() >= PUBLISH_INTERVAL {
            publish(pod, &address).await?;
            published = Instant::now();
        }
    }
    // Check that the deletion is safe while the process can still report its state.
    let last = last_state(&http, &mounts.token()?).await;
    kubelet.auditor.check_pod_deletion(&pod.latest(), pvc_uid, last).await?;
    lock(&kubelet.running).remove(&key);
    // Like a kubelet, signal first and kill after the grace period. The signal fails if the process
    // has already exited.
    let _ = send(server.process.0.id(), Signal::INT);
    let deadline = Instant::now() + GRACE_PERIOD;
    while server.process.is_alive() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    kubelet.api.delete(&slice, &json!({})).await
}

/// Publishes a pod's address in its own EndpointSlice, and returns the slice's path.
///
/// IPv4 slices cannot hold loopback addresses, so Kubernetes' controller is of no use here. This
/// slice has the type `FQDN` instead: a dotted address is also a valid domain name, and shards
/// ignore the address type.
async fn publish(pod: &Pod, address: &str) -> anyhow::Result<String> {
    let service = &pod.object["spec"]["subdomain"];
    let mut slice = json!({
        "metadata": { "name": pod.uid, "labels": { "kubernetes.io/service-name": service } },
        "addressType": "FQDN",
        "endpoints": [{ "hostname": pod.name, "addresses": [address] }],
    });
    let slices = format!("/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices", pod.namespace);
    let path = format!("{slices}/{}", pod.uid);
    let api = &pod.kubelet.api;
    // In a drill, the slice is deleted with its Service, and returns only after the Service has.
    if pod.is_in_drill() {
        if api.find(&path).await?.is_some() {
            return Ok(path);
        }
        let owner = api.find(&namespaced_path(&pod.namespace, "services", &text(service))).await?;
        let Some(owner) = owner else { return Ok(path) };
        slice["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "v1", "kind": "Service", "name": service, "uid": owner["metadata"]["uid"],
        }]);
    }
    api.create(&slices, &slice).await?;
    Ok(path)
}

/// Fetches a shard's state. Returns `None` if the shard does not respond with one.
async fn last_state(address: &str, token: &str) -> Option<LastState> {
    let header = format!("authorization: Bearer {token}\r\n");
    let result = http::request(address, "GET", "/admin/v1/state", &header, b"").await;
    let state: ShardState = result.ok()?.json().ok()?;
    Some(LastState {
        owns: !state.owned.is_empty(),
        ever_granted: state.granted || state.highest_epoch > 0,
        is_retired: state.retired.is_some(),
    })
}

/// Waits until the pod's PVC is usable and returns its UID, or `None` if the pod is deleted first.
pub(crate) async fn wait_for_pvc(pod: &mut Pod) -> anyhow::Result<Option<String>> {
    let volumes = pod.object["spec"]["volumes"].as_array().into_iter().flatten();
    let mut names = volumes.filter_map(|one| one["persistentVolumeClaim"]["claimName"].as_str());
    let name = names.next().context("the storage pod has no PVC")?;
    let path = namespaced_path(&pod.namespace, "persistentvolumeclaims", name);
    loop {
        let found = pod.kubelet.api.find(&path).await?;
        let found = found.filter(|pvc| pvc["metadata"]["deletionTimestamp"].is_null());
        let found = found.filter(|pvc| !pod.kubelet.is_node_lost(&text(&pvc["metadata"]["uid"])));
        if let Some(pvc) = found.filter(|pvc| pvc["status"]["phase"] == "Bound") {
            return Ok(Some(text(&pvc["metadata"]["uid"])));
        }
        if !pod.wait_is_live().await {
            return Ok(None);
        }
    }
}

/// The container's command, with the pod name, local address and local paths substituted.
fn command(pod: &Pod, address: &str, data: &Path, mounts: &Mounts) -> anyhow::Result<Command> {
    let mut command = container::command(pod, mounts, |value| match value {
        "/data" => data.display().to_string(),
        other => other.replace("$(POD_NAME)", &pod.name).replace(WILDCARD, address),
    })?;
    command.args(["--disk-reserve-bytes", RESERVE_BYTES]);
    if !command.get_args().any(|argument| argument == "--cache-bytes") {
        command.args(["--cache-bytes", CACHE_BYTES]);
    }
    Ok(command)
}
