//! Pure. Every pod of a cluster, seen as a process that has to load the cluster's Secrets.

use std::net::SocketAddr;

use crd::names::{COMPONENT_LABEL, Component, ROUTER_HTTP_PORT, STORAGE_HTTP_PORT};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::ResourceExt;

use super::pod_failure;

/// A storage pod, a router, the archiver, or the pod of a Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) component: Component,
    pub(crate) activity: Activity,
    /// For a terminating pod, the end of its grace period in Unix seconds.
    pub(crate) deadline: Option<i64>,
    /// The names of the Secrets that it mounts.
    pub(crate) secrets: Vec<String>,
}

/// Whether a pod has a process, and whether that process can be asked what it has loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// It serves `GET /tls` at this address.
    Serving(SocketAddr),
    /// It is about to start, or is a running Job. It may have mounted an earlier version.
    Opaque,
    /// It cannot run.
    Failing,
}

impl Peer {
    /// Returns `None` for a pod that has ended, or that is not one of the operator's.
    pub(crate) fn of(pod: &Pod) -> Option<Self> {
        let label = pod.labels().get(COMPONENT_LABEL)?;
        let all = [
            Component::Storage,
            Component::Router,
            Component::Backup,
            Component::Restore,
            Component::Archiver,
        ];
        let component = all.into_iter().find(|it| it.as_str() == label)?;
        let none = PodStatus::default();
        let status = pod.status.as_ref().unwrap_or(&none);
        if matches!(status.phase.as_deref(), Some("Failed" | "Succeeded")) {
            return None;
        }
        let mut containers = status.container_statuses.iter().flatten();
        let is_running = containers.any(|it| {
            it.name == *label && it.state.as_ref().is_some_and(|state| state.running.is_some())
        });
        let port = match component {
            Component::Storage => Some(STORAGE_HTTP_PORT),
            Component::Router => Some(ROUTER_HTTP_PORT),
            Component::Backup
            | Component::Restore
            | Component::Archiver
            | Component::Placeholder => None,
        };
        let activity = match status.pod_ip.as_ref().and_then(|ip| ip.parse().ok()).zip(port) {
            Some((ip, port)) if is_running => Activity::Serving(SocketAddr::new(ip, port)),
            _ if is_running || pod_failure(status).is_none() => Activity::Opaque,
            _ => Activity::Failing,
        };
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        Some(Self {
            name: pod.name_any(),
            uid: pod.uid().unwrap_or_default(),
            component,
            activity,
            deadline: pod.metadata.deletion_timestamp.as_ref().map(|time| time.0.as_second()),
            secrets: volumes.filter_map(|it| it.secret.as_ref()?.secret_name.clone()).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_running_storage_pods_and_routers_can_be_asked() {
        let waiting = |reason: &str| json!({ "waiting": { "reason": reason } });
        let serving = |address: &str| Some(Activity::Serving(address.parse().unwrap()));
        for (component, phase, state, expected) in [
            ("node", "Running", json!({ "running": {} }), serving("[::1]:6401")),
            ("router", "Running", json!({ "running": {} }), serving("[::1]:5000")),
            ("backup", "Running", json!({ "running": {} }), Some(Activity::Opaque)),
            ("node", "Pending", waiting("ContainerCreating"), Some(Activity::Opaque)),
            ("node", "Pending", waiting("ErrImagePull"), Some(Activity::Failing)),
            ("backup", "Succeeded", json!({}), None),
            ("client", "Running", json!({ "running": {} }), None),
        ] {
            let containers = json!([{ "name": component, "state": state }]);
            let pod = json!({
                "metadata": { "labels": { COMPONENT_LABEL: component } },
                "status": { "phase": phase, "podIP": "::1", "containerStatuses": containers },
            });
            let peer = Peer::of(&serde_json::from_value(pod).unwrap());
            assert_eq!(peer.map(|it| it.activity), expected, "{component} {state}");
        }
    }
}
