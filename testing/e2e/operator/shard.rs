//! Shell. Runs the container of a storage pod as a local process, with a loopback address and local
//! directories in place of the pod's IP and volumes.

use std::fs::OpenOptions;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use e2e::http;
use e2e::process::send;
use rustix::process::Signal;
use serde_json::json;
use shard_api::ShardState;

use crate::api::{namespaced_path, text};
use crate::auditor::LastState;
use crate::lock;
use crate::mounts::Mounts;
use crate::pod::Pod;
use crate::process::Running;

/// Time allowed for a graceful shutdown. A real pod gets 60 s.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A small cache, because the test runs many shards with little data.
const CACHE_BYTES: &str = "1048576";
/// Disk space that each shard reserves for deletions.
const RESERVE_BYTES: &str = "1048576";
/// The HTTP port of a storage pod.
const HTTP_PORT: u16 = 6401;

/// Waits for the pod's Secrets, keeps its process running, reports its readiness, and stops the
/// process when the pod is deleted.
pub(crate) async fn run(pod: &mut Pod, pvc_uid: &str) -> anyhow::Result<()> {
    let kubelet = pod.kubelet.clone();
    let Some(mut mounts) = Mounts::wait(pod).await? else { return Ok(()) };
    let address = kubelet.new_address().to_string();
    let data = kubelet.volume(pvc_uid)?;
    let log = format!("{}-{}-{}.log", pod.namespace, pod.name, pod.uid);
    let log = kubelet.directory("logs")?.join(log);
    let log = OpenOptions::new().create(true).append(true).open(log)?;
    let mut command = Command::new(&kubelet.binary);
    command.args(arguments(pod, &address, &data, &mounts));
    command.envs(mounts.variables(pod)).envs(listen_variables(pod, &address)).env("NO_COLOR", "1");
    // The process exits when this pipe closes, so it cannot outlive the test.
    command.env("KUBECONFIG", &kubelet.kubeconfig).stdin(Stdio::piped());
    command.stdout(log.try_clone()?).stderr(log);
    let mut launch = || command.spawn().map(Running).context("cannot start a storage pod");
    let mut process = launch()?;
    let (key, http) = ((pod.namespace.clone(), pod.name.clone()), format!("{address}:{HTTP_PORT}"));
    lock(&kubelet.running).insert(key.clone(), address.clone());
    let slice = publish(pod, &address).await?;
    let (mut reported, mut restarts) = (None, 0);
    while pod.wait_is_live().await {
        if kubelet.is_node_lost(pvc_uid) {
            drop(process);
            lock(&kubelet.running).remove(&key);
            pod.report_running(&address, false, restarts).await?;
            pod.wait_until_gone().await;
            return kubelet.api.delete(&slice, &json!({})).await;
        }
        mounts.refresh(pod).await?;
        if !process.is_alive() {
            restarts += 1;
            println!("{}/{} exited unexpectedly; restarting it", pod.namespace, pod.name);
            process = launch()?;
        }
        let result = http::request(&http, "GET", "/readyz", "", b"").await;
        let now = (result.is_ok_and(|response| response.status == 200), restarts);
        if reported != Some(now) {
            pod.report_running(&address, now.0, restarts).await?;
            reported = Some(now);
        }
    }
    // Check that the deletion is safe while the process can still report its state.
    let last = last_state(&http, &mounts.token()?).await;
    kubelet.auditor.check_pod_deletion(&pod.latest(), pvc_uid, last).await?;
    lock(&kubelet.running).remove(&key);
    // Like a kubelet, signal first and kill after the grace period. The signal fails if the process
    // has already exited.
    let _ = send(process.0.id(), Signal::INT);
    let deadline = tokio::time::Instant::now() + GRACE_PERIOD;
    while process.is_alive() && tokio::time::Instant::now() < deadline {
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
    let slice = json!({
        "metadata": { "name": pod.uid, "labels": { "kubernetes.io/service-name": service } },
        "addressType": "FQDN",
        "endpoints": [{ "hostname": pod.name, "addresses": [address] }],
    });
    let slices = format!("/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices", pod.namespace);
    pod.kubelet.api.create(&slices, &slice).await?;
    Ok(format!("{slices}/{}", pod.uid))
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

/// Waits until the pod's PVC is bound and returns its UID, or `None` if the pod is deleted first.
pub(crate) async fn wait_for_pvc(pod: &mut Pod) -> anyhow::Result<Option<String>> {
    let volumes = pod.object["spec"]["volumes"].as_array().into_iter().flatten();
    let mut names = volumes.filter_map(|one| one["persistentVolumeClaim"]["claimName"].as_str());
    let name = names.next().context("the storage pod has no PVC")?;
    let path = namespaced_path(&pod.namespace, "persistentvolumeclaims", name);
    loop {
        let found = pod.kubelet.api.find(&path).await?;
        let found = found.filter(|pvc| pvc["metadata"]["deletionTimestamp"].is_null());
        if let Some(pvc) = found.filter(|pvc| pvc["status"]["phase"] == "Bound") {
            return Ok(Some(text(&pvc["metadata"]["uid"])));
        }
        if !pod.wait_is_live().await {
            return Ok(None);
        }
    }
}

/// The container's variables that hold a listen address, with the local address substituted.
fn listen_variables(pod: &Pod, address: &str) -> Vec<(String, String)> {
    let all = pod.object["spec"]["containers"][0]["env"].as_array().into_iter().flatten();
    let wildcards = all.filter(|one| text(&one["value"]).starts_with("[::]"));
    wildcards
        .map(|one| (text(&one["name"]), text(&one["value"]).replace("[::]", address)))
        .collect()
}

/// The container's arguments, with the pod name, local address and local paths substituted.
fn arguments(pod: &Pod, address: &str, data: &Path, mounts: &Mounts) -> Vec<String> {
    let given = pod.object["spec"]["containers"][0]["args"].as_array().into_iter().flatten();
    let is_given = given.clone().any(|argument| *argument == "--cache-bytes");
    let placed = given.map(|argument| match &*text(argument) {
        "/data" => data.display().to_string(),
        other => mounts.localize(other).replace("$(POD_NAME)", &pod.name).replace("[::]", address),
    });
    let own = ["--exit-with-stdin", "--disk-reserve-bytes", RESERVE_BYTES];
    let cache = ["--cache-bytes", CACHE_BYTES].into_iter().filter(|_| !is_given);
    placed.chain(own.into_iter().chain(cache).map(str::to_owned)).collect()
}
