//! Shell. A stand-in for the kubelet and the volume provisioner: it provisions volumes for PVCs,
//! and starts a task for each pod.
//!
//! Each volume is bound to its own node. Replicas therefore never share a node, and a test can lose
//! a node without affecting the clusters of other tests.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, future};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::api::{Api, namespaced_path, text};
use crate::auditor::{Auditor, VolumeFault};
use crate::lock;

/// The node of all routers. It never runs a storage pod, so it is free for any replacement.
pub(crate) const ROUTER_NODE: &str = "bench";
/// The storage class for which volumes are provisioned.
const CLASS: &str = "bench";
const NODES: &str = "/api/v1/nodes";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const HOSTNAME: &str = "kubernetes.io/hostname";
/// A label that has the value `fast` on every node.
pub(crate) const DISK_LABEL: &str = "example.com/disk";
/// The label that selects the pods and PVCs to manage.
pub(crate) const LABEL: &str = "ringkv.dev/cluster";
/// A PVC gets no volume while it has this annotation.
pub(crate) const UNPROVISIONED: &str = "ringkv.test/unprovisioned";

/// Starts the task that runs a pod, given a channel with the latest version of the pod object.
type StartPod = fn(Arc<Kubelet>, watch::Receiver<Value>);

/// Runs the pods and provisions the volumes of all test clusters.
pub(crate) struct Kubelet {
    pub(crate) api: Api,
    pub(crate) binary: PathBuf,
    /// The kubeconfig with which shards read the ring document. It bypasses the fault proxy.
    pub(crate) kubeconfig: PathBuf,
    directory: TempDir,
    pub(crate) auditor: Auditor,
    addresses: AtomicU32,
    /// The managed pods, by UID.
    pods: Mutex<BTreeMap<String, watch::Sender<Value>>>,
    /// The addresses of the running storage pods, by namespace and name.
    pub(crate) running: Mutex<BTreeMap<(String, String), String>>,
    /// The namespace and address of each running router, oldest first. Only drills have any.
    pub(crate) routers: Mutex<Vec<(String, String)>>,
}

impl Kubelet {
    pub(crate) fn new(
        client: Client,
        binary: PathBuf,
        kubeconfig: PathBuf,
    ) -> anyhow::Result<Arc<Self>> {
        let api = Api(client);
        Ok(Arc::new(Self {
            auditor: Auditor::new(api.clone()),
            api,
            binary,
            kubeconfig,
            directory: tempfile::Builder::new().prefix("ringkv-operator-").tempdir()?,
            addresses: AtomicU32::new(0),
            pods: Mutex::default(),
            running: Mutex::default(),
            routers: Mutex::default(),
        }))
    }

    /// Manages the pods and PVCs of all clusters until the task is aborted.
    pub(crate) async fn run(self: Arc<Self>, start: StartPod) -> anyhow::Result<()> {
        let pods =
            self.watch::<Pod>(|kubelet, pod, is_gone| kubelet.pod_event(pod, is_gone, start));
        let pvcs = self.watch::<PersistentVolumeClaim>(|kubelet, pvc, is_gone| {
            tokio::spawn(Arc::clone(kubelet).pvc_event(pvc, is_gone));
        });
        tokio::try_join!(pods, pvcs).context("the kubelet's watches failed")?;
        Ok(())
    }

    /// Passes every version of every object to a callback, along with whether it has been deleted.
    async fn watch<K>(
        self: &Arc<Self>,
        on_event: impl Fn(&Arc<Self>, Value, bool),
    ) -> Result<(), watcher::Error>
    where
        K: Resource<DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned
            + Serialize
            + Send
            + 'static,
    {
        let config = watcher::Config::default().labels(LABEL);
        let events = watcher(kube::Api::<K>::all(self.api.0.clone()), config).boxed();
        let events = events.try_for_each(|event| {
            match event {
                Event::Apply(object) | Event::InitApply(object) => {
                    on_event(self, json!(object), false);
                }
                Event::Delete(object) => on_event(self, json!(object), true),
                Event::Init | Event::InitDone => {}
            }
            future::ok(())
        });
        events.await
    }

    fn pod_event(self: &Arc<Self>, pod: Value, is_gone: bool, start: StartPod) {
        let uid = text(&pod["metadata"]["uid"]);
        let mut pods = lock(&self.pods);
        if is_gone {
            pods.remove(&uid);
        } else if let Some(known) = pods.get(&uid) {
            known.send_replace(pod);
        } else {
            let (sender, changes) = watch::channel(pod);
            pods.insert(uid, sender);
            start(Arc::clone(self), changes);
        }
    }

    async fn pvc_event(self: Arc<Self>, pvc: Value, is_gone: bool) {
        let is_deleted = is_gone || pvc["metadata"]["deletionTimestamp"].is_string();
        let result = if is_deleted {
            self.auditor.check_pvc_deletion(&pvc).await
        } else {
            self.provision(&pvc).await
        };
        let result = if is_gone { result.and(self.reclaim(&pvc).await) } else { result };
        if let Err(error) = result {
            self.auditor.record_violation(&pvc, &format!("the kubelet failed: {error:#}"));
        }
    }

    /// Provisions a volume for an unbound PVC, or expands the volume of a bound one.
    async fn provision(&self, pvc: &Value) -> anyhow::Result<()> {
        let metadata = &pvc["metadata"];
        let (namespace, name) = (text(&metadata["namespace"]), text(&metadata["name"]));
        let uid = text(&metadata["uid"]);
        let requested = &pvc["spec"]["resources"]["requests"]["storage"];
        if pvc["status"]["phase"] == "Bound" {
            let path =
                format!("{}/status", namespaced_path(&namespace, "persistentvolumeclaims", &name));
            let patch = json!({ "status": { "capacity": { "storage": requested } } });
            return self.api.merge(&path, &patch).await.map(drop);
        }
        if pvc["spec"]["volumeName"].is_string()
            || pvc["spec"]["storageClassName"] != CLASS
            || metadata["annotations"][UNPROVISIONED].is_string()
        {
            return Ok(());
        }
        let node = node_of(&uid);
        self.add_node(&node).await?;
        let term = json!({
            "matchExpressions": [{ "key": HOSTNAME, "operator": "In", "values": [node] }],
        });
        let volume = json!({
            "metadata": { "name": format!("pv-{uid}") },
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "capacity": { "storage": requested },
                "claimRef": { "namespace": namespace, "name": name, "uid": uid },
                "hostPath": { "path": format!("/nowhere/{uid}") },
                "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } },
                "persistentVolumeReclaimPolicy": "Retain",
                "storageClassName": CLASS,
            },
        });
        self.api.create(VOLUMES, &volume).await
    }

    /// Removes a deleted PVC's volume, along with its data and its node.
    async fn reclaim(&self, pvc: &Value) -> anyhow::Result<()> {
        let uid = text(&pvc["metadata"]["uid"]);
        self.api.delete(&format!("{VOLUMES}/pv-{uid}"), &json!({})).await?;
        self.api.delete(&format!("{NODES}/{}", node_of(&uid)), &json!({})).await?;
        let path = self.volume(&uid)?;
        std::fs::remove_dir_all(&path).with_context(|| format!("remove {}", path.display()))
    }

    /// Registers a ready node with enough capacity for any pod of the tests.
    pub(crate) async fn add_node(&self, name: &str) -> anyhow::Result<()> {
        let capacity = json!({ "cpu": "64", "memory": "64Gi", "pods": "1000" });
        let node = json!({
            "metadata": { "name": name, "labels": { HOSTNAME: name, DISK_LABEL: "fast" } },
            "status": { "capacity": capacity, "allocatable": capacity },
        });
        self.api.create(NODES, &node).await?;
        // A new node is tainted as not ready.
        self.set_node(name, "True", &Value::Null).await
    }

    /// Fails the node of a PVC permanently. The storage pod's process is killed, and the pod object
    /// remains until it is force-deleted.
    pub(crate) async fn lose_node(&self, pvc_uid: &str) -> anyhow::Result<()> {
        lock(&self.auditor.volume_faults)
            .insert(pvc_uid.to_owned(), VolumeFault::NodeLost(Instant::now()));
        let taints = json!([{ "key": "node.kubernetes.io/unreachable", "effect": "NoSchedule" }]);
        self.set_node(&node_of(pvc_uid), "Unknown", &taints).await
    }

    pub(crate) fn is_node_lost(&self, pvc_uid: &str) -> bool {
        matches!(lock(&self.auditor.volume_faults).get(pvc_uid), Some(VolumeFault::NodeLost(_)))
    }

    /// Does the work of the node lifecycle controller, which does not run here.
    async fn set_node(&self, name: &str, ready: &str, taints: &Value) -> anyhow::Result<()> {
        let status = json!({ "status": { "conditions": [{ "type": "Ready", "status": ready }] } });
        self.api.merge(&format!("{NODES}/{name}/status"), &status).await?;
        let spec = json!({ "spec": { "taints": taints } });
        self.api.merge(&format!("{NODES}/{name}"), &spec).await.map(drop)
    }

    /// The directory that holds a PVC's data.
    pub(crate) fn volume(&self, pvc_uid: &str) -> anyhow::Result<PathBuf> {
        self.directory(&format!("volumes/{pvc_uid}"))
    }

    /// The addresses of the running storage pods in a namespace, by name.
    pub(crate) fn addresses(&self, namespace: &str) -> BTreeMap<String, String> {
        let running = lock(&self.running);
        let here = running.iter().filter(|((of, _), _)| of == namespace);
        here.map(|((_, name), address)| (name.clone(), address.clone())).collect()
    }

    /// The address of the oldest running router in a namespace.
    pub(crate) fn router(&self, namespace: &str) -> Option<String> {
        lock(&self.routers).iter().find(|(of, _)| of == namespace).map(|(_, ip)| ip.clone())
    }

    /// Allocates an unused loopback address.
    pub(crate) fn new_address(&self) -> Ipv4Addr {
        let number = self.addresses.fetch_add(1, Ordering::Relaxed);
        let [_, high, middle, low] = (number / 250 * 256 + number % 250 + 1).to_be_bytes();
        Ipv4Addr::new(127, 64 | high & 63, middle, low)
    }

    /// Creates a directory under the test's temporary directory, and returns its path.
    pub(crate) fn directory(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(&path).with_context(|| format!("create {}", path.display()))?;
        Ok(path)
    }
}

/// The name of the node that holds a PVC's volume.
pub(crate) fn node_of(pvc_uid: &str) -> String {
    format!("node-{pvc_uid}")
}
