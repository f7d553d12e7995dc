//! Shell. Runs the pod of a backup Job, or of the check for earlier backups, to completion.

use std::fs;

use serde_json::Value;

use crate::api::{namespaced_path, text};
use crate::container;
use crate::kubelet::LABEL;
use crate::mounts::Mounts;
use crate::pod::Pod;
use crate::router::HTTP_PORT;

/// Where the container mounts the volume for backups.
const VOLUME: &str = "/backups";
const TERMINATION_LOG: &str = "/dev/termination-log";

/// Runs the command and reports its result. Returns when the pod is deleted.
pub(crate) async fn run(pod: &mut Pod) -> anyhow::Result<()> {
    let Some(mounts) = Mounts::wait(pod).await? else { return Ok(()) };
    match route(pod).await? {
        Some(url) => execute(pod, &mounts, &url).await?,
        None => pod.report_exit(1, "no router is behind the address in --url").await?,
    }
    while pod.wait_is_live().await {}
    Ok(())
}

/// Does the work of kube-proxy: if the command addresses the client Service, returns the argument
/// that addresses its router instead.
async fn route(pod: &Pod) -> anyhow::Result<Option<String>> {
    let argument = |ip: &str| format!("--url=http://{ip}:{HTTP_PORT}");
    let cluster = text(&pod.object["metadata"]["labels"][LABEL]);
    let path = namespaced_path(&pod.namespace, "services", &cluster);
    let service = pod.kubelet.api.find(&path).await?.unwrap_or_default();
    let expected = Value::from(argument(&text(&service["spec"]["clusterIP"])));
    let arguments = pod.object["spec"]["containers"][0]["args"].as_array();
    let is_routed = arguments.is_some_and(|arguments| arguments.contains(&expected));
    Ok(pod.kubelet.router(&pod.namespace).filter(|_| is_routed).map(|ip| argument(&ip)))
}

async fn execute(pod: &mut Pod, mounts: &Mounts, url: &str) -> anyhow::Result<()> {
    let volume = pod.kubelet.directory(&format!("{}{VOLUME}", pod.namespace))?;
    let result = pod.directory()?.join("result");
    let mut command = container::command(pod, mounts, |value| match value.strip_prefix(VOLUME) {
        Some(location) => format!("{}{location}", volume.display()),
        None if value.starts_with("--url=") => url.to_owned(),
        None => value.replace(TERMINATION_LOG, &result.to_string_lossy()),
    })?;
    let mut process = container::spawn(&mut command)?;
    pod.report_running(&pod.kubelet.new_address().to_string(), true, 0).await?;
    while pod.wait_is_live().await {
        if let Some(status) = process.0.try_wait()? {
            let message = fs::read_to_string(&result).unwrap_or_default();
            return pod.report_exit(status.code().unwrap_or(1), &message).await;
        }
    }
    drop(process);
    pod.report_exit(1, "the pod was deleted").await
}
