//! Shell. The first phase of a reconcile: collects the state of Kubernetes, the hosts and the ring.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use crd::api::ClusterName;
use crd::{AcceptedLoss, BALANCE, KvCluster};
use handoff::{ClusterId, Shard};
use kube::ResourceExt as _;
use rebalance::{ChangeError, Coordinator};
use ring::RingDocument;
use shard_api::Secret;

use super::context::{ClusterMemory, Context, name_of};
use super::{Reconcile, now};
use crate::coordinator::RunningCoordinator;
use crate::error::ReconcileError;
use crate::events;
use crate::factor::FactorDelay;
use crate::kubernetes::watches::api;
use crate::kubernetes::{cluster_id, settings};
use crate::observed::ObservedState;
use crate::replicas::hosting::Hosting;
use crate::status::balance_request;
use crate::validate::{ValidCluster, validate};
use crate::view::ClusterView;

/// What is known without contacting a pod.
pub(super) struct Objects<'a> {
    pub(super) resource: &'a KvCluster,
    pub(super) cluster: ValidCluster,
    pub(super) observed: ObservedState,
    pub(super) token: Secret,
    /// Why the Secrets that pods mount may be unusable.
    pub(super) blocker: Option<ReconcileError>,
}

/// Everything that the decisions are based on.
pub(super) struct Observation {
    cluster: ValidCluster,
    pub(super) observed: ObservedState,
    document: Option<RingDocument>,
    ring: Arc<rebalance::Status>,
    pub(super) accepted_losses: Vec<AcceptedLoss>,
}

impl Observation {
    pub(super) fn view(&self) -> ClusterView<'_> {
        let Self { cluster, observed, document, ring, .. } = self;
        ClusterView { cluster, observed, document: document.as_ref(), ring }
    }
}

impl<'a> Reconcile<'a> {
    /// Observes the Kubernetes objects, maintains the Secrets, and decides on the image.
    pub(super) async fn observe_objects(&mut self) -> Result<Objects<'a>, ReconcileError> {
        let resource = self.active_resource();
        Box::pin(self.record_settings()).await?;
        let resource = resource?;
        let (id, mut observed) = self.observe_kubernetes(resource).await?;
        let mut cluster = self.validate(resource, id, &observed)?;
        let is_erased =
            self.memory.erased_settings.iter().any(|it| it.contains_key("allowAnonymous"));
        cluster.resolve_login(observed.access.is_left_open(is_erased));
        // An autoscaler adds and removes routers all day, which is no rollout.
        observed.are_routers_current |= cluster.are_routers_autoscaled()
            && observed.rollout.routers.as_ref().is_some_and(|routers| routers.is_updated);
        Box::pin(self.check_rollout(resource, cluster, observed)).await
    }

    /// Records the spec, also while it is paused or invalid, since a rollback may well follow then.
    async fn record_settings(&mut self) -> Result<(), ReconcileError> {
        let Ok(resource) = &self.object.0 else { return Ok(()) };
        let Context { client, watched, .. } = self.context;
        watched.synced.clone().await;
        self.memory.erased_settings = Some(settings::record(client, watched, resource).await?);
        Ok(())
    }

    /// Observes the hosts (storage pods) and the ring. Also returns the handles through which the
    /// later phases reach them.
    pub(super) async fn observe_processes(
        &mut self,
        objects: Objects<'_>,
    ) -> Result<(Observation, Coordinator, Hosting), ReconcileError> {
        let Objects { resource, mut cluster, mut observed, token, .. } = objects;
        let stored = || resource.status.as_ref()?.ring_document().ok()?;
        let known = self.memory.document().or_else(stored);
        let mut hosting = self.watch_hosts(&cluster, &observed, &token).await;
        hosting.observe(&observed, known.as_ref());
        observed.factor_delay =
            self.resolve_replication_factor(&mut cluster, known.as_ref(), &hosting);
        let coordinator =
            self.run_coordinator(resource, &cluster, &observed, &hosting, token).await?;
        let accepted_losses = self.accept_losses(resource, &cluster, &coordinator).await;
        self.request_balance(resource, &coordinator).await;
        let ring = coordinator.status();
        let document = self.memory.document();
        let observation = Observation { cluster, observed, document, ring, accepted_losses };
        Ok((observation, coordinator, hosting))
    }

    /// Returns the token, and the first failure. That failure ends the reconcile only if there are
    /// no pods to observe or no way to contact them, so that it does not hide an outage.
    pub(super) async fn maintain_secrets(
        &mut self,
        resource: &KvCluster,
        cluster: &ValidCluster,
    ) -> Result<(Secret, Option<ReconcileError>), ReconcileError> {
        let has_run = self.has_run();
        let blocker = match Box::pin(self.secure(resource, cluster)).await {
            Err(error) if !has_run || !self.memory.security.is_tls_known => return Err(error),
            result => result.err(),
        };
        match Box::pin(self.maintain_credentials(resource, cluster)).await {
            Ok(token) => Ok((token, blocker)),
            Err(error) => match &self.memory.security.credentials {
                Some(it) if has_run => Ok((it.tokens.primary.clone(), blocker.or(Some(error)))),
                _ => Err(error),
            },
        }
    }

    /// Returns the resource. If it is paused or unreadable, stops the cluster's background tasks.
    fn active_resource(&mut self) -> Result<&'a KvCluster, ReconcileError> {
        let error = match &self.object.0 {
            Ok(resource) if !resource.spec.paused => return Ok(resource),
            Ok(_) => ReconcileError::Paused,
            Err(invalid) => ReconcileError::InvalidSpec(format!(
                "cannot parse the KvCluster: {invalid}; correct it with kubectl edit"
            )),
        };
        self.stop_background_tasks();
        Err(error)
    }

    /// Stops the coordinator, the watches of the pods and the timers, and removes the metrics that
    /// would keep alerts firing.
    pub(super) fn stop_background_tasks(&mut self) {
        (self.memory.coordinator, self.memory.hosting) = (None, None);
        self.memory.rollback_window = None;
        self.context.metrics.status.forget(&name_of(self.object));
        self.context.metrics.replication.forget(&name_of(self.object));
    }

    /// Returns the cluster's ID, which is assigned on first use, and its objects from the caches.
    async fn observe_kubernetes(
        &self,
        resource: &KvCluster,
    ) -> Result<(ClusterId, ObservedState), ReconcileError> {
        self.context.infrastructure.wait_until_loaded().await;
        let id = cluster_id::assign(&self.context.client, resource).await?;
        let ClusterName { namespace, name } = name_of(self.object);
        let mut observed = self.context.watched.observed(&namespace, &name);
        observed.is_changing_class = self.stored_status().pending_storage_class.is_some();
        Ok((id, self.context.infrastructure.add_to_observed(observed)))
    }

    /// Validates the spec. While it is invalid, the coordinator still receives new pod addresses.
    fn validate(
        &mut self,
        resource: &KvCluster,
        id: ClusterId,
        observed: &ObservedState,
    ) -> Result<ValidCluster, ReconcileError> {
        validate(resource, id, &self.context.config.image).map_err(|why| {
            self.memory.update_addresses(observed);
            ReconcileError::InvalidSpec(why)
        })
    }

    /// Returns the watch of the hosts, which it starts if necessary.
    async fn watch_hosts(
        &mut self,
        cluster: &ValidCluster,
        observed: &ObservedState,
        token: &Secret,
    ) -> Hosting {
        match self.memory.hosting.take() {
            Some(hosting) if hosting.is_usable(cluster, token) => hosting,
            _ => {
                let (tls, triggers) = (&self.memory.security.tls, self.context.triggers.clone());
                Hosting::start(cluster, &self.stored_status(), observed, token, tls, triggers).await
            }
        }
    }

    /// Sets the replication factor that applies now, and returns why it is not the desired one.
    fn resolve_replication_factor(
        &self,
        cluster: &mut ValidCluster,
        document: Option<&RingDocument>,
        hosting: &Hosting,
    ) -> Option<FactorDelay> {
        let before = self.stored_status();
        let has_groups = hosting.replicas.groups.has_replicated_shards();
        let is_replicated = before.is_replicated() || has_groups;
        cluster.resolve_replication_factor(is_replicated);
        let volumes = document.and_then(|it| hosting.replicas.groups.volumes(it));
        let delay = FactorDelay::of(cluster, document, has_groups, volumes, &before, &now());
        cluster.replication_factor =
            delay.as_ref().map_or(cluster.replication_factor, FactorDelay::factor);
        delay
    }

    /// Starts the coordinator unless it already runs with these settings, and gives it the current
    /// addresses of the shards.
    async fn run_coordinator(
        &mut self,
        resource: &KvCluster,
        cluster: &ValidCluster,
        observed: &ObservedState,
        hosting: &Hosting,
        token: Secret,
    ) -> Result<Coordinator, ReconcileError> {
        let client = &self.context.client;
        let has_ring = |it: &KvCluster| it.status.as_ref().is_some_and(|it| it.ring.is_some());
        let knows_ring = |memory: &ClusterMemory| memory.document().is_some();
        if !has_ring(resource) && knows_ring(self.memory) {
            let live = api::<KvCluster>(client, Some(&cluster.namespace)).get(&cluster.name).await;
            if !has_ring(&live.map_err(ReconcileError::context("read the KvCluster"))?) {
                // The ring document was removed. A new coordinator rebuilds it from what the shards
                // have recorded.
                tracing::warn!(name = cluster.name, "status.ring was removed; rebuilding it");
                let (uid, security) = (cluster.uid.clone(), take(&mut self.memory.security));
                *self.memory = ClusterMemory { uid, security, ..ClusterMemory::default() };
            }
        }
        // Any volume may hold the latest ring document, so rebuilding it must wait for all of them.
        // Replica groups know which volumes they can do without.
        let groups = &hosting.replicas.groups;
        let may_contact_shards = has_ring(resource)
            || knows_ring(self.memory)
            || groups.has_replicated_shards()
            || observed.all_volumes_have_address();
        let addresses =
            if may_contact_shards { groups.addresses(cluster, observed) } else { BTreeMap::new() };
        let usable = self.memory.coordinator.take().filter(|it| it.is_usable(cluster, &token));
        let running = match usable {
            Some(running) => {
                running.set_addresses(addresses);
                running
            }
            None => {
                let triggers = self.context.triggers.clone();
                let tls = self.memory.security.tls.clone();
                RunningCoordinator::start(client.clone(), cluster, token, tls, addresses, triggers)
                    .await
                    .map_err(|error| ReconcileError::Failed(error.to_string()))?
            }
        };
        self.memory.last_valid = Some(cluster.clone());
        Ok(self.memory.coordinator.insert(running).coordinator.clone())
    }

    /// Passes on the balance that an annotation asks for, until the status shows it as completed.
    async fn request_balance(&self, resource: &KvCluster, coordinator: &Coordinator) {
        let Some(id) = balance_request(resource.annotations(), &self.stored_status()) else {
            return;
        };
        match coordinator.request_balance(id) {
            Ok(()) | Err(ChangeError::Starting) => {}
            Err(error) => {
                let note = format!("{error}; remove the annotation {BALANCE}");
                self.publish([events::warning("BalanceRefused", "Balance", &note)]).await;
            }
        }
    }

    /// Passes the data losses that a user has accepted to the coordinator, and returns them. An
    /// acceptance that matches no current loss has no effect.
    async fn accept_losses(
        &self,
        resource: &KvCluster,
        cluster: &ValidCluster,
        coordinator: &Coordinator,
    ) -> Vec<AcceptedLoss> {
        let accepted = match resource.accepted_losses() {
            Ok(accepted) => accepted,
            Err(invalid) => {
                self.publish([events::warning("NotAccepted", "Accept", &invalid.to_string())])
                    .await;
                Vec::new()
            }
        };
        let time = now();
        for loss in &accepted {
            let shard = Shard { name: loss.shard.clone(), incarnation: loss.incarnation };
            if coordinator.accept_data_loss(shard).is_ok() {
                self.publish([events::of_accepted_loss(cluster, loss, &time)]).await;
            }
        }
        accepted
    }
}
