//! Shell. A pod's Secret volumes, as local directories that are refreshed when the pod changes.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;

use crate::api::{namespaced_path, text};
use crate::pod::Pod;

/// Where a container finds its Secrets.
const MOUNT_ROOT: &str = "/etc/ringkv";

/// The mounted Secrets of one pod.
pub(crate) struct Mounts {
    directory: PathBuf,
    /// The pod's annotations at the last refresh.
    annotations: Value,
    /// Number of directories that have been written.
    n_versions: u32,
}

impl Mounts {
    /// Waits for the pod's Secrets and mounts them. Returns `None` if the pod is deleted first.
    pub(crate) async fn wait(pod: &mut Pod) -> anyhow::Result<Option<Self>> {
        let directory = pod.directory()?;
        let mut mounts = Self { directory, annotations: Value::Null, n_versions: 0 };
        while !mounts.write(pod).await? {
            pod.report_waiting("CreateContainerConfigError", "no such secret").await?;
            if !pod.wait_is_live().await {
                return Ok(None);
            }
        }
        Ok(Some(mounts))
    }

    /// Refreshes the volumes if the pod was annotated. A real kubelet also does that once a minute,
    /// which the operator must not depend on.
    pub(crate) async fn refresh(&mut self, pod: &Pod) -> anyhow::Result<()> {
        if pod.latest()["metadata"]["annotations"] != self.annotations {
            self.write(pod).await?;
        }
        Ok(())
    }

    /// Replaces the container's paths in an argument or a variable with the local ones.
    pub(crate) fn localize(&self, value: &str) -> String {
        value.replace(MOUNT_ROOT, &self.directory.display().to_string())
    }

    /// The container's environment variables that name a mounted Secret.
    pub(crate) fn variables(&self, pod: &Pod) -> BTreeMap<String, String> {
        let all = pod.object["spec"]["containers"][0]["env"].as_array().into_iter().flatten();
        let paths = all.filter(|one| text(&one["value"]).starts_with(MOUNT_ROOT));
        paths.map(|one| (text(&one["name"]), self.localize(&text(&one["value"])))).collect()
    }

    pub(crate) fn token(&self) -> anyhow::Result<String> {
        fs::read_to_string(self.directory.join("internal/token")).context("read the token")
    }

    /// Replaces each volume atomically. Returns `false` if a Secret is missing, whose volume then
    /// keeps its contents.
    async fn write(&mut self, pod: &Pod) -> anyhow::Result<bool> {
        self.annotations = pod.latest()["metadata"]["annotations"].take();
        let volumes = pod.object["spec"]["volumes"].as_array().into_iter().flatten();
        let mut is_complete = true;
        for volume in volumes.filter(|volume| volume["secret"].is_object()) {
            let secret = &volume["secret"];
            let path = namespaced_path(&pod.namespace, "secrets", &text(&secret["secretName"]));
            let Some(found) = pod.kubelet.api.find(&path).await? else {
                is_complete = false;
                continue;
            };
            self.n_versions += 1;
            let version = self.directory.join(self.n_versions.to_string());
            fs::create_dir(&version)?;
            let items = secret["items"].as_array();
            for (key, value) in found["data"].as_object().into_iter().flatten() {
                if items.is_none_or(|items| items.iter().any(|item| item["key"] == **key)) {
                    let value = BASE64.decode(text(value)).context("invalid base64")?;
                    fs::write(version.join(key), value)?;
                }
            }
            let link = self.directory.join("next");
            symlink(&version, &link)?;
            fs::rename(link, self.directory.join(text(&volume["name"])))?;
        }
        Ok(is_complete)
    }
}
