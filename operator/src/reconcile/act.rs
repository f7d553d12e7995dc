//! Shell. The third phase of a reconcile: acts on the ring, the objects, the hosts, and single pods
//! and PVCs.

use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use rebalance::Coordinator;
use ring::ClusterVersion;
use shell::clock::since_boot;

use super::Reconcile;
use super::context::Context;
use super::decide::Decisions;
use crate::build::{has_router_policy, objects};
use crate::error::ReconcileError;
use crate::events;
use crate::kubernetes::apply::apply;
use crate::kubernetes::steps;
use crate::observed::{ObservedJobs, ReplacementCause};
use crate::plan::{Plan, Step};
use crate::replicas::healing::Healer;
use crate::replicas::hosting::Hosting;
use crate::upgrade::stored_record;
use crate::validate::ValidCluster;
use crate::view::ClusterView;

/// The result of acting on the decisions.
pub(super) struct Outcome {
    /// Whether any command was sent to a host.
    pub(super) has_commands: bool,
    /// Whether the observed StatefulSet or Deployment may be older than the live one.
    pub(super) is_workload_stale: bool,
    /// Whether a write conflicted or a step was skipped, and must be planned again.
    pub(super) needs_retry: bool,
    /// The first failure.
    pub(super) error: Option<ReconcileError>,
}

/// Sends the desired state of the ring to the coordinator.
fn update_ring(
    coordinator: &Coordinator,
    view: &ClusterView<'_>,
    plan: &Plan<'_>,
    jobs: &ObservedJobs,
) {
    coordinator.set_sites(view.observed.sites().collect());
    coordinator.force_scale_in(view.cluster.is_scale_in_forced.then_some(plan.members.len()));
    if let Err(error) = coordinator.set_members(&plan.members) {
        tracing::debug!(%error, "cannot set the members of the ring yet");
    }
    coordinator.set_colocated(view.desired_colocation(jobs));
}

impl Reconcile<'_> {
    /// Carries out the decisions. A request that fails does not prevent the others.
    pub(super) async fn act(
        &mut self,
        decisions: &Decisions<'_>,
        coordinator: &Coordinator,
        hosting: &mut Hosting,
    ) -> Outcome {
        let Context { client, config, watched, .. } = self.context;
        let Decisions { view, plan, commands, valid_since } = decisions;
        let jobs = watched.jobs(&view.cluster.namespace, &view.cluster.name);
        update_ring(coordinator, view, plan, &jobs);

        let manifests = objects(view.cluster, view.observed, plan.n_pods, &config.own_namespace);
        let applied = apply(client, watched, &mut self.memory.written, manifests).await;
        // If the spec has just changed, the observed pods only seem to be rolled out.
        let upgrade = view.observed.upgrade.as_ref().filter(|_| applied.are_workloads_current());
        let stored = stored_record(&self.stored_status());
        let max_version = upgrade.map(|upgrade| upgrade.max_version(&stored));
        coordinator.set_max_version(max_version.unwrap_or_default());
        let has_commands = hosting.send(view.observed, commands, applied.lacks_access).await;
        let scaled = events::of_scaling(view.observed, plan, applied.is_stateful_set_written);
        self.publish(scaled).await;

        let allowed: Vec<_> = plan.steps.iter().filter(|step| applied.allows(step)).collect();
        let mut outcome = Outcome {
            has_commands,
            is_workload_stale: applied.is_workload_stale || applied.has_conflict,
            needs_retry: applied.has_conflict,
            error: applied.error,
        };
        let healer = &mut hosting.replicas.healer;
        for step in allowed {
            match self.execute_step(view.cluster, step, healer, *valid_since).await {
                Ok(is_executed) => outcome.needs_retry |= !is_executed,
                Err(error) => outcome.error = outcome.error.or(Some(error)),
            }
        }
        let deleted = self.delete_disabled_objects(view).await;
        Outcome { error: outcome.error.or(deleted.err()), ..outcome }
    }

    /// Deletes the objects that the spec has switched off, but not a user's own of the same names.
    async fn delete_disabled_objects(&self, view: &ClusterView<'_>) -> Result<(), ReconcileError> {
        let ClusterView { cluster, observed, .. } = view;
        let namespace = &cluster.namespace;
        let owned_uid = |kind: &str, name: &str| {
            let found = self.context.watched.metadata(kind, namespace, name)?;
            let is_owned = found.owner_references?.iter().any(|owner| owner.uid == cluster.uid);
            found.uid.filter(|_| is_owned)
        };
        let router = cluster.names().router();
        if cluster.spec.router.service.has_http()
            && let Some(uid) = owned_uid("Service", &router)
        {
            self.delete::<Service>(namespace, &router, &uid).await?;
        }
        for (name, is_wanted) in [
            (router, has_router_policy(cluster, observed)),
            (cluster.names().storage(), cluster.has_network_policies()),
        ] {
            if !is_wanted && let Some(uid) = owned_uid("NetworkPolicy", &name) {
                self.delete::<NetworkPolicy>(namespace, &name, &uid).await?;
            }
        }
        Ok(())
    }

    /// Maintains the ring and the replicas while a Secret is unusable. A new pod might not start,
    /// so no object is applied, and no pod or PVC is deleted.
    pub(super) async fn act_on_running_pods(
        &self,
        decisions: &Decisions<'_>,
        coordinator: &Coordinator,
        hosting: &mut Hosting,
        blocker: ReconcileError,
    ) -> Outcome {
        let Decisions { view, plan, commands, .. } = decisions;
        let jobs = self.context.watched.jobs(&view.cluster.namespace, &view.cluster.name);
        update_ring(coordinator, view, plan, &jobs);
        coordinator.set_max_version(ClusterVersion::default());
        let lacks_access = true;
        let has_commands = hosting.send(view.observed, commands, lacks_access).await;
        Outcome { has_commands, is_workload_stale: false, needs_retry: false, error: Some(blocker) }
    }

    /// Returns false if the step was skipped, and has to be planned again.
    async fn execute_step(
        &mut self,
        cluster: &ValidCluster,
        step: &Step<'_>,
        healer: &mut Healer,
        valid_since: Duration,
    ) -> Result<bool, ReconcileError> {
        if let Step::DiscardPvc { pod_name, pvc, cause } = step {
            // Only one volume is replaced at a time across all clusters.
            let holder = [&*cluster.uid, pod_name, &pvc.uid];
            if !self.context.infrastructure.turn().try_acquire(holder, valid_since, since_boot()) {
                return Ok(false);
            }
            // Without a record of this move, the next operator would delete another healthy volume.
            if matches!(cause, ReplacementCause::SharedNode(_) | ReplacementCause::SharedZone(_)) {
                healer.attempt(pvc, step.moves());
                if !self.store_moves(healer.attempted_moves()).await? {
                    return Ok(false);
                }
            }
        }
        let is_executed = steps::execute(&self.context.client, cluster, step).await?;
        if is_executed {
            healer.tried_moves.extend(step.moves());
            self.publish(events::of_step(step, cluster)).await;
        }
        Ok(is_executed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use kube::runtime::events::Recorder;
    use serde_json::json;

    use super::*;
    use crate::config::Config;
    use crate::kubernetes::watches::Watched;
    use crate::metrics::Metrics;
    use crate::reconcile::context::ClusterMemory;
    use crate::replicas::infrastructure::Infrastructure;
    use crate::tests::{client, error_response, replicated_cluster};

    fn context(client: kube::Client) -> Context {
        let (image, namespaces, identity, own_namespace) = Default::default();
        let http_address = ([127, 0, 0, 1], 0).into();
        Context {
            config: Config {
                image,
                namespaces,
                http_address,
                identity,
                own_namespace,
                max_concurrent_upgrades: 1,
            },
            watched: Watched::new(&client, None).0,
            infrastructure: Infrastructure::new(&client).0,
            metrics: Metrics::new(),
            recorder: Recorder::new(client.clone(), "test".into()),
            triggers: tokio::sync::mpsc::channel(1).0,
            memories: Mutex::default(),
            client,
        }
    }

    #[tokio::test]
    async fn a_healthy_volume_is_deleted_only_after_the_move_is_stored() {
        let case = replicated_cluster(3);
        let ValidCluster { name, namespace, uid, generation, .. } = &case.cluster;
        let resource = json!({
            "apiVersion": "ringkv.dev/v1alpha1", "kind": "KvCluster", "spec": { "replicas": 3 },
            "metadata": {
                "name": name, "namespace": namespace, "uid": uid, "generation": generation,
            },
        });
        let object = serde_json::from_value(resource.clone()).unwrap();
        let cause = ReplacementCause::SharedNode(vec!["spare".to_owned()]);
        let pvc = &case.observed.pvcs["demo-1"];
        let step = Step::DiscardPvc { pod_name: "demo-1", pvc, cause: &cause };
        let store = r#"PATCH {"attemptedMoves":["demo-1/spare"]}"#;
        for (code, expected) in [(200, &[store, "DELETE"][..]), (409, &[store]), (500, &[store])] {
            let writes = Arc::new(Mutex::new(Vec::new()));
            let (log, resource) = (Arc::clone(&writes), resource.clone());
            let context = context(client(move |method, _, sent| match method {
                "GET" => (200, resource.clone()),
                "PATCH" => {
                    log.lock().unwrap().push(format!("PATCH {}", sent["status"]));
                    if code == 200 { (200, resource.clone()) } else { error_response(code) }
                }
                _ => {
                    log.lock().unwrap().push(method.to_owned());
                    error_response(500)
                }
            }));
            let (mut memory, mut healer) = (ClusterMemory::default(), Healer::default());
            let mut reconcile =
                Reconcile { context: &context, object: &object, memory: &mut memory };
            let outcome =
                reconcile.execute_step(&case.cluster, &step, &mut healer, Duration::ZERO).await;
            assert_ne!(outcome, Ok(true));
            assert_eq!(*writes.lock().unwrap(), expected, "{code}");
        }
    }
}
