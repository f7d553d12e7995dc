//! Pure. The evidence on whether new pods can be created, and whether they will run.

use std::collections::{BTreeMap, BTreeSet};

use crd::PodSettings;
use crd::names::Component;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::ResourceExt as _;

use super::ObservedPod;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedRollout {
    pub(crate) routers: Option<ObservedDeployment>,
    /// The images with which a storage pod or a router is ready.
    pub(crate) proven_images: BTreeSet<String>,
    /// Why a router cannot run, by its image.
    pub(crate) router_failures: BTreeMap<String, String>,
    /// Why the routers' Deployment cannot create a pod, or that it has missed its deadline.
    pub(crate) deployment_failure: Option<String>,
    /// Why the StatefulSet cannot create a pod.
    pub(crate) failed_create: Option<String>,
    /// Whether a router is terminating, and its grace period has not ended.
    pub(crate) is_router_draining: bool,
    /// Why the next storage pod must not be restarted.
    pub(crate) restart_refusal: Option<String>,
}

/// The routers' Deployment, as an autoscaler may have left it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObservedDeployment {
    pub(crate) resource_version: Option<String>,
    pub(crate) replicas: i32,
    /// The image in its template.
    pub(crate) image: Option<String>,
    /// Whether its template has been rolled out, however many pods it has at the moment.
    pub(crate) is_updated: bool,
    is_paused: bool,
}

impl ObservedDeployment {
    fn of(deployment: &Deployment) -> Self {
        let template = deployment.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
        Self {
            image: template.and_then(|spec| image(spec, Component::Router)),
            resource_version: deployment.resource_version(),
            replicas: deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0),
            is_updated: is_updated(deployment),
            is_paused: deployment.spec.as_ref().is_some_and(|spec| spec.paused == Some(true)),
        }
    }
}

/// Whether all pods of the Deployment's current template have become available. This stays true if
/// one of them fails later.
pub(crate) fn is_rolled_out(deployment: &Deployment) -> bool {
    let (Some(spec), Some(status)) = (&deployment.spec, &deployment.status) else { return false };
    is_updated(deployment) && status.replicas == spec.replicas
}

fn is_updated(deployment: &Deployment) -> bool {
    let Some(status) = &deployment.status else { return false };
    let mut conditions = status.conditions.iter().flatten();
    status.observed_generation == deployment.metadata.generation
        && status.updated_replicas == status.replicas
        && conditions.any(|one| one.reason.as_deref() == Some("NewReplicaSetAvailable"))
}

impl ObservedRollout {
    /// Whether routers are being replaced. One that drains retries too briefly to outlast a
    /// failover, so no storage pod is restarted meanwhile. Stuck routers hold nothing back.
    pub(crate) fn are_routers_rolling(&self) -> bool {
        let is_stuck = self.deployment_failure.is_some() || !self.router_failures.is_empty();
        self.is_router_draining
            || !is_stuck && self.routers.as_ref().is_some_and(|it| !it.is_updated && !it.is_paused)
    }

    /// Collects what the routers' Deployment and the cluster's pods tell. `now` is in Unix seconds.
    pub(crate) fn of<'a>(
        routers: Option<&Deployment>,
        pods: impl IntoIterator<Item = &'a Pod>,
        now: i64,
    ) -> Self {
        let mut rollout = Self {
            routers: routers.map(ObservedDeployment::of),
            deployment_failure: routers.and_then(failure),
            ..Self::default()
        };
        for pod in pods {
            let Some(spec) = &pod.spec else { continue };
            let observed = ObservedPod::of(pod);
            let router = image(spec, Component::Router);
            let deadline = pod.metadata.deletion_timestamp.as_ref().filter(|_| router.is_some());
            rollout.is_router_draining |= deadline.is_some_and(|time| now < time.0.as_second());
            if observed.is_ready {
                rollout.proven_images.extend(router.or_else(|| image(spec, Component::Storage)));
            } else {
                rollout.router_failures.extend(router.zip(observed.failure));
            }
        }
        // An admission webhook may rewrite the images of pods, for example to those of a mirror.
        let finished = routers.filter(|it| is_rolled_out(it));
        let template = finished.and_then(|it| it.spec.as_ref()?.template.spec.as_ref());
        rollout.proven_images.extend(template.and_then(|spec| image(spec, Component::Router)));
        rollout
    }
}

pub(super) fn image(pod: &PodSpec, component: Component) -> Option<String> {
    pod.containers.iter().find(|it| it.name == component.as_str())?.image.clone()
}

/// Whether a storage pod's arguments name a KvCluster outside its own namespace.
pub(super) fn is_foreign(pod: &Pod) -> bool {
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let storage = containers.find(|it| it.name == Component::Storage.as_str());
    let args = storage.into_iter().flat_map(|it| it.args.iter().flatten());
    let watched = args.skip_while(|arg| *arg != "--kubernetes").nth(1);
    let namespace = watched.and_then(|name| name.split_once('/')).map(|(namespace, _)| namespace);
    namespace.is_some_and(|it| Some(it) != pod.metadata.namespace.as_deref())
}

pub(super) fn scheduling(pod: &PodSpec) -> PodSettings {
    PodSettings {
        node_selector: pod.node_selector.clone().unwrap_or_default(),
        affinity: pod.affinity.clone(),
        tolerations: pod.tolerations.clone().unwrap_or_default(),
        ..PodSettings::default()
    }
}

fn failure(deployment: &Deployment) -> Option<String> {
    let status = deployment.status.as_ref();
    let status = status.filter(|it| it.observed_generation == deployment.metadata.generation)?;
    let message = ["FailedCreate", "ProgressDeadlineExceeded"].into_iter().find_map(|reason| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.find(|it| it.reason.as_deref() == Some(reason))?.message.as_ref()
    })?;
    Some(format!("Deployment {} is stuck: {message}", deployment.name_any()))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn deployment(reason: &str) -> Deployment {
        let template = json!({ "spec": { "containers": [{ "name": "router", "image": "new" }] } });
        let status = json!({ "conditions": [{ "reason": reason, "message": "exceeded quota" }] });
        let spec = json!({ "template": template });
        from_value(json!({ "metadata": { "name": "r" }, "spec": spec, "status": status })).unwrap()
    }

    #[test]
    fn a_pod_is_foreign_if_it_watches_another_namespace() {
        let found = ["shop", "staging"].map(|namespace| {
            let args = ["node", "--kubernetes", "shop/demo"];
            let spec = json!({ "containers": [{ "name": "node", "args": args }] });
            let pod = json!({ "metadata": { "namespace": namespace }, "spec": spec });
            is_foreign(&from_value(pod).unwrap())
        });
        assert_eq!(found, [false, true]);
    }

    #[test]
    fn an_image_is_proven_by_a_ready_pod_or_a_finished_rollout() {
        let pods = [("router", "a", "True"), ("router", "b", "False"), ("backup", "c", "True")];
        let pods: [Pod; 3] = pods.map(|(name, image, ready)| {
            let spec = json!({ "containers": [{ "name": name, "image": image }] });
            let status = json!({ "conditions": [{ "type": "Ready", "status": ready }] });
            from_value(json!({ "spec": spec, "status": status })).unwrap()
        });
        let stuck = ObservedRollout::of(Some(&deployment("FailedCreate")), &pods, 0);
        assert_eq!(Vec::from_iter(stuck.proven_images), ["a"]);
        assert_eq!(stuck.deployment_failure.unwrap(), "Deployment r is stuck: exceeded quota");
        let finished = ObservedRollout::of(Some(&deployment("NewReplicaSetAvailable")), &pods, 0);
        assert_eq!(Vec::from_iter(finished.proven_images), ["a", "new"]);
        assert_eq!(finished.deployment_failure, None);
    }

    #[test]
    fn routers_roll_until_the_last_has_drained_unless_they_are_stuck() {
        let metadata = json!({ "deletionTimestamp": "1970-01-01T00:00:30Z" });
        let spec = json!({ "containers": [{ "name": "router", "image": "old" }] });
        let draining: Pod = from_value(json!({ "metadata": metadata, "spec": spec })).unwrap();
        for (reason, now, expected) in [
            ("ReplicaSetUpdated", 30, true),
            ("ProgressDeadlineExceeded", 30, false),
            ("NewReplicaSetAvailable", 29, true),
            ("NewReplicaSetAvailable", 30, false),
        ] {
            let rollout = ObservedRollout::of(Some(&deployment(reason)), [&draining], now);
            assert_eq!(rollout.are_routers_rolling(), expected, "{reason} {now}");
        }
    }
}
