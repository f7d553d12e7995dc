//! Shell. A volume provisioner that backs each PVC with a directory on this machine. The built-in
//! hostPath provisioner is not enough: only root can write to its directories, and it supports
//! neither `ReadWriteOncePod` nor volume expansion.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::{Value, json};

use crate::classes::{Class, LOCAL, Medium, PROVISIONER};
use crate::command::run;
use crate::layout::{Layout, Node};
use crate::up::{apply, kubectl};

/// The annotation that the scheduler sets on a PVC once it has chosen the pod's node.
const NODE: &str = "/metadata/annotations/volume.kubernetes.io~1selected-node";
/// The node or zone to which a volume is bound.
const BOUND_TO: &str =
    "/spec/nodeAffinity/required/nodeSelectorTerms/0/matchExpressions/0/values/0";
/// This annotation stops Kubernetes' own controllers from deleting the volume.
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Starts the watch from the API server's cache. With an older etcd, a consistent read may fail for
/// minutes.
const WATCH: &str = "watch=true&resourceVersion=0";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Provisions volumes until the process is killed.
pub(crate) fn run_provisioner(layout: &Layout) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        scope.spawn(|| keep_watching(layout, "persistentvolumeclaims", provision));
        scope.spawn(|| keep_watching(layout, "persistentvolumes", reclaim));
    });
    bail!("the watches have stopped")
}

/// Restarts the watch forever. Each watch replays all existing objects, which retries failures.
fn keep_watching(layout: &Layout, kind: &str, handle: fn(&Layout, &Value) -> anyhow::Result<()>) {
    loop {
        if let Err(error) = watch(layout, kind, handle) {
            eprintln!("{kind}: {error:#}");
        }
        std::thread::sleep(RETRY_DELAY);
    }
}

fn watch(
    layout: &Layout,
    kind: &str,
    handle: fn(&Layout, &Value) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut child = Command::new(layout.binary("kubectl"))
        .arg("--kubeconfig")
        .arg(layout.admin_kubeconfig())
        .args(["get", "--raw", &format!("/api/v1/{kind}?{WATCH}")])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start kubectl")?;
    let events = child.stdout.take().context("kubectl has no output")?;
    let result = BufReader::new(events).lines().try_for_each(|line| {
        let event: Value = serde_json::from_str(&line?)?;
        match event["type"].as_str() {
            Some("DELETED") => Ok(()),
            Some("ERROR") => bail!("{}", event["object"]),
            _ => handle(layout, &event["object"]),
        }
    });
    // kubectl may have exited already.
    let _ = child.kill();
    child.wait()?;
    result
}

/// Provisions a volume for a PVC, or expands a bound volume to the requested size.
fn provision(layout: &Layout, pvc: &Value) -> anyhow::Result<()> {
    let (metadata, spec, current) = (&pvc["metadata"], &pvc["spec"], &pvc["status"]["capacity"]);
    let class = spec["storageClassName"].as_str().and_then(Class::named);
    let Some(class) = class.filter(|_| metadata["deletionTimestamp"].is_null()) else {
        return Ok(());
    };
    let requested = &spec["resources"]["requests"]["storage"];
    if let Some(volume) = spec["volumeName"].as_str() {
        // A test stalls an expansion by setting one of the conditions that a driver would.
        let is_stalled = pvc["status"]["conditions"][0]["type"] == "FileSystemResizePending";
        if pvc["status"]["phase"] != "Bound" || current["storage"] == *requested || is_stalled {
            return Ok(());
        }
        if class.medium == Medium::SizedTmpfs {
            mount(&layout.volumes(class.name, None).join(volume), "remount", requested)?;
        }
        return report_capacity(layout, metadata, volume, requested);
    }
    let Some(node) = pvc.pointer(NODE).and_then(Value::as_str) else { return Ok(()) };
    let label = class.required_label(layout.node(node).map_err(anyhow::Error::msg)?);
    let affinity = label.map(|(key, value)| {
        let has_label = json!({ "key": key, "operator": "In", "values": [value] });
        json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": [has_label] }] } })
    });
    let name = format!("pvc-{}", text(&metadata["uid"])?);
    let directory = layout.volumes(class.name, (class == LOCAL).then_some(node)).join(&name);
    if class.medium == Medium::SizedTmpfs && !directory.exists() {
        mount(&directory, "rw", requested)?;
    }
    fs::create_dir_all(&directory)?;
    // Pods may run as non-root, and the kubelet does not apply `fsGroup` to hostPath volumes.
    fs::set_permissions(&directory, Permissions::from_mode(0o777))?;
    let volume = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": { "name": name, "annotations": { PROVISIONED_BY: PROVISIONER } },
        "spec": {
            "accessModes": spec["accessModes"],
            "capacity": { "storage": requested },
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": metadata["namespace"],
                "name": metadata["name"],
                "uid": metadata["uid"],
            },
            "hostPath": { "path": directory, "type": "Directory" },
            "nodeAffinity": affinity,
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": class.name,
            "volumeMode": spec["volumeMode"],
        },
    });
    let manifest = layout.path("volumes").join(format!("{name}.json"));
    fs::write(&manifest, volume.to_string())?;
    apply(layout, &manifest)
}

/// Sets the capacity of a volume, and of the PVC with this metadata.
fn report_capacity(
    layout: &Layout,
    metadata: &Value,
    volume: &str,
    size: &Value,
) -> anyhow::Result<()> {
    let capacity = json!({ "capacity": { "storage": size } });
    let spec = json!({ "spec": capacity }).to_string();
    kubectl(layout, &["patch", "persistentvolume", volume, "--patch", &spec])?;
    let status = json!({ "status": capacity }).to_string();
    let (namespace, name) = (text(&metadata["namespace"])?, text(&metadata["name"])?);
    let pvc = ["--namespace", namespace, "patch", "persistentvolumeclaim", name];
    let patch = ["--subresource", "status", "--patch", &status];
    kubectl(layout, &[&pvc[..], &patch].concat()).map(drop)
}

/// Mounts or resizes a tmpfs. Its unit `G` is the `Gi` of Kubernetes.
fn mount(directory: &Path, option: &str, size: &Value) -> anyhow::Result<()> {
    let options = format!("{option},size={}", text(size)?.trim_end_matches('i'));
    let directory = directory.display().to_string();
    run("mount", &["--mkdir", "-t", "tmpfs", "-o", &options, "tmpfs", &directory]).map(drop)
}

/// Deletes a volume whose PVC is gone.
fn reclaim(layout: &Layout, volume: &Value) -> anyhow::Result<()> {
    let metadata = &volume["metadata"];
    if metadata["annotations"][PROVISIONED_BY] != PROVISIONER
        || volume["status"]["phase"] != "Released"
        || volume["spec"]["persistentVolumeReclaimPolicy"] != "Delete"
        || metadata["deletionTimestamp"].is_string()
    {
        return Ok(());
    }
    let name = text(&metadata["name"])?;
    let class =
        Class::named(text(&volume["spec"]["storageClassName"])?).context("unknown class")?;
    let bound_to = volume.pointer(BOUND_TO).and_then(Value::as_str).filter(|_| class == LOCAL);
    let directory = layout.volumes(class.name, bound_to).join(name);
    if class.medium == Medium::SizedTmpfs && directory.exists() {
        run("umount", &[directory.to_string_lossy()])?;
    }
    remove(&directory)?;
    let delete = ["delete", "persistentvolume", name, "--ignore-not-found", "--wait=false"];
    kubectl(layout, &delete).map(drop)
}

/// Deletes the data of a node's node-bound volumes. Their PersistentVolumes stay, as in a cloud.
pub(crate) fn wipe(layout: &Layout, node: Node) -> anyhow::Result<()> {
    remove(&layout.volumes(LOCAL.name, Some(&node.name())))
}

fn remove(directory: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

fn text(value: &Value) -> anyhow::Result<&str> {
    value.as_str().with_context(|| format!("{value} is not a string"))
}
