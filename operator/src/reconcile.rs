//! Shell. One look at one cluster, in steps: observe, validate, coordinate, plan, apply, act, tell.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crd::api::ClusterName;
use crd::{AcceptedLoss, KvCluster, KvClusterStatus};
use handoff::Server;
use kube::Resource as _;
use kube::runtime::controller::Action;
use rebalance::{Coordinator, Rebalance};
use shard_api::{Secret, ServerAddresses};
use shell::clock::since_boot;

use crate::apply::apply;
use crate::build::objects;
use crate::context::{Context, Memory, name_of, revision_of};
use crate::coordinator::RunningCoordinator;
use crate::facts::{CopyFacts, Facts};
use crate::hosting::{Hosting, draw_group};
use crate::obstacle::Obstacle;
use crate::plan::Step;
use crate::status::{Pending, without_announcements};
use crate::validate::{ValidCluster, validate};
use crate::view::View;
use crate::watches::{Cluster, api};
use crate::write_status::{Told, now, write_status};
use crate::{cluster_id, events, secrets, steps};

/// Pause before another look where what was seen has changed meanwhile.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// The same while copies are not where they shall be.
const LOOK_AFTER_COPIES: Duration = Duration::from_secs(2);
/// The deadline of a reconcile. Writing the status afterwards has as long again, so that it can
/// report a reconcile that ran out of time.
const MAX_RECONCILE: Duration = Duration::from_secs(60);

/// Brings a cluster one step nearer to its specification, and tells how it stands.
///
/// # Errors
/// What was in the way, if it is to be tried again.
pub(crate) async fn reconcile(
    object: Arc<Cluster>,
    context: Arc<Context>,
) -> Result<Action, Obstacle> {
    let mut memory = context.recall(&object);
    if object.meta().deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let look = Look { context: &context, object: &object, memory: &mut memory };
    let result = look.run().await;
    memory.failures = if result.is_ok() { 0 } else { memory.failures.saturating_add(1) };
    let later = memory.is_waiting.then_some(LOOK_AFTER_COPIES);
    context.memories().insert(name_of(&object), memory);
    // The next look comes with a change; or soon, where this one was not to its end.
    let next = if result? { later } else { Some(LOOK_AGAIN) };
    Ok(next.map_or_else(Action::await_change, Action::requeue))
}

/// Abandons work that misses its deadline. That is as safe as a crash of the operator.
async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Obstacle>>,
) -> Result<T, Obstacle> {
    tokio::time::timeout(limit, work).await.unwrap_or(Err(Obstacle::TimedOut(limit.as_secs())))
}

/// One look at one cluster.
struct Look<'a> {
    context: &'a Context,
    object: &'a Cluster,
    memory: &'a mut Memory,
}

/// What came of a look that got as far as to know how the cluster stands.
struct Seen {
    status: KvClusterStatus,
    /// The change of the ring that ended last.
    ended: Option<Rebalance>,
    /// False where something has changed meanwhile, so that it has to be looked again.
    is_done: bool,
    /// What was refused; it has kept nothing else from being done.
    refused: Option<Obstacle>,
}

impl Look<'_> {
    /// False where it has to be looked again.
    async fn run(mut self) -> Result<bool, Obstacle> {
        let seen = within(MAX_RECONCILE, Box::pin(self.bring())).await;
        let before = self.before();
        let is_whole = seen.is_ok();
        let Seen { status, ended, is_done, refused } = seen.unwrap_or_else(|obstacle| Seen {
            status: without_announcements(before.clone()),
            ended: None,
            is_done: true,
            refused: Some(obstacle),
        });
        let generation = self.object.meta().generation;
        let next = match &refused {
            Some(obstacle) => obstacle.in_status(&status, &before, generation, &now()),
            None => status,
        };
        let is_current = next.observed_generation == generation
            && !matches!(refused, Some(Obstacle::TimedOut(_)));
        let told = Told { before, next, is_whole, ended };
        let writing = write_status(self.context, self.object, self.memory, told);
        let is_told = within(MAX_RECONCILE, writing).await?;
        if is_told && is_current {
            self.context
                .metrics
                .backlog()
                .reconciled(name_of(self.object), revision_of(self.object));
        }
        match refused {
            None | Some(Obstacle::Paused | Obstacle::Invalid(_)) => Ok(is_done && is_told),
            Some(obstacle) => Err(obstacle),
        }
    }

    /// The status as it was, without the ring document.
    fn before(&self) -> KvClusterStatus {
        let watched = || self.object.0.as_ref().ok()?.status.clone();
        let before = self.memory.told.clone().or_else(watched).unwrap_or_default();
        KvClusterStatus { ring: None, ..before }
    }

    async fn bring(&mut self) -> Result<Seen, Obstacle> {
        let Context { client, config, watched, .. } = self.context;
        let cluster = match &self.object.0 {
            Ok(cluster) if !cluster.spec.paused => Ok(cluster),
            Ok(_) => Err(Obstacle::Paused),
            Err(invalid) => {
                Err(Obstacle::Invalid(format!("it cannot be read: {invalid}; change or delete it")))
            }
        };
        let cluster = cluster.inspect_err(|_| {
            (self.memory.coordinator, self.memory.hosting) = (None, None);
            self.context.metrics.copies.forget(&name_of(self.object));
        })?;
        watched.synced.clone().await;
        let id = cluster_id::settle(client, cluster).await?;
        let ClusterName { namespace, name } = name_of(self.object);
        let mut facts = watched.facts(&namespace, &name);
        let mut valid = validate(cluster, id, &config.image).map_err(|why| {
            // Servers that come back elsewhere are found all the same.
            if let Some(coordinator) = &self.memory.coordinator {
                coordinator.relocate(facts.addresses());
            }
            Obstacle::Invalid(why)
        })?;
        let token = secrets::provide(client, watched, &valid).await?;
        let before = self.before();
        self.context.infrastructure.describe(&mut facts);
        let mut hosting = match self.memory.hosting.take() {
            Some(hosting) if hosting.is_usable(&valid, &token) => hosting,
            _ => Hosting::start(&valid, &before, &facts, &token, self.context.news.clone()).await,
        };
        let document = self.memory.coordinator.as_ref().and_then(RunningCoordinator::document);
        let document = document.or_else(|| cluster.status.as_ref()?.ring_document().ok()?);
        hosting.look(&facts, document.as_ref());
        let is_replicated = before.is_replicated() || hosting.groups.are_replicated();
        valid.keep_copies(is_replicated).map_err(Obstacle::Invalid)?;
        if let Some(event) = events::of_copies(&valid, &before) {
            self.context.publish(self.object, event).await;
        }
        let addresses = hosting.groups.addresses(&valid, &facts);
        let coordinator = self.coordinator(cluster, &valid, &facts, addresses, token).await?;
        let accepted = self.accept_losses(cluster, &coordinator).await;
        let seen = self.carry_out(&valid, facts, &coordinator, &mut hosting, &accepted).await;
        self.memory.hosting = Some(hosting);
        Ok(seen)
    }

    /// The coordinator, started if it does not run with this specification, told where the servers
    /// are.
    async fn coordinator(
        &mut self,
        cluster: &KvCluster,
        valid: &ValidCluster,
        facts: &Facts,
        addresses: BTreeMap<String, ServerAddresses>,
        token: Secret,
    ) -> Result<Coordinator, Obstacle> {
        let client = &self.context.client;
        let has_ring = |cluster: &KvCluster| {
            cluster.status.as_ref().is_some_and(|status| status.ring.is_some())
        };
        let knows_ring =
            |memory: &Memory| memory.coordinator.as_ref().is_some_and(RunningCoordinator::has_ring);
        if !has_ring(cluster) && knows_ring(self.memory) {
            let live = api::<KvCluster>(client, Some(&valid.namespace)).get(&valid.name).await;
            if !has_ring(&live.map_err(Obstacle::to("read the KvCluster"))?) {
                // Somebody has removed the ring document. It is made anew from what the servers
                // recorded, by a coordinator that does not know it.
                tracing::warn!(name = valid.name, "status.ring is gone; it is made anew");
                *self.memory = Memory { uid: valid.uid.clone(), ..Memory::default() };
            }
        }
        // Without a ring document it begins only once every volume that there is can be asked for
        // its past.
        let is_ready = has_ring(cluster) || knows_ring(self.memory) || facts.all_volumes_answer();
        let addresses = if is_ready { addresses } else { BTreeMap::new() };
        let usable = self.memory.coordinator.take().filter(|one| one.is_usable(valid, &token));
        let running = match usable {
            Some(running) => {
                running.relocate(addresses);
                running
            }
            None => {
                let news = self.context.news.clone();
                let started =
                    RunningCoordinator::start(client.clone(), valid, token, addresses, news).await;
                started.map_err(|error| Obstacle::Failed(error.to_string()))?
            }
        };
        Ok(self.memory.coordinator.insert(running).coordinator.clone())
    }

    /// Losses that a person has accepted, by name and incarnation. An acceptance that fits none is
    /// of no effect: the loss has been made good, or was never reported.
    async fn accept_losses(
        &self,
        cluster: &KvCluster,
        coordinator: &Coordinator,
    ) -> Vec<AcceptedLoss> {
        let accepted = match cluster.accepted_losses() {
            Ok(accepted) => accepted,
            Err(invalid) => {
                let event = events::warning("NotAccepted", "Accept", &invalid.to_string());
                self.context.publish(self.object, event).await;
                Vec::new()
            }
        };
        for AcceptedLoss { server, incarnation } in accepted.clone() {
            let note = format!("the loss of the volume {incarnation} of {server} is accepted");
            if coordinator.accept_data_loss(Server { name: server, incarnation }).is_ok() {
                let event = events::normal("LossAccepted", "Accept", &note);
                self.context.publish(self.object, event).await;
            }
        }
        accepted
    }

    /// Plans, and does what is planned.
    async fn carry_out(
        &mut self,
        cluster: &ValidCluster,
        mut facts: Facts,
        coordinator: &Coordinator,
        hosting: &mut Hosting,
        accepted: &[AcceptedLoss],
    ) -> Seen {
        let Context { client, config, watched, infrastructure, .. } = self.context;
        let ring = coordinator.status();
        let membership = coordinator.watch_membership().borrow().clone();
        let document = membership.as_ref().map(|membership| &membership.document);
        let view = View { cluster, facts: &facts, document, ring: &ring };
        let mut orders = hosting.groups.orders(&view, accepted, draw_group);
        let (moved, refusals) = (hosting.healer.moved.clone(), hosting.refusals.clone());
        facts.copies = CopyFacts { moved, refusals, ..hosting.groups.facts(cluster) };
        self.report_accepted(&facts, accepted).await;
        let view = View { cluster, facts: &facts, document, ring: &ring };
        let turn = infrastructure.turn().observe(&cluster.uid, &facts, since_boot());
        facts.nodes_with_room = hosting.capacity.measure(client, &view, turn).await;
        let (view, before) =
            (View { cluster, facts: &facts, document, ring: &ring }, self.before());
        let announced = &before.volume_replacements;
        facts.copies.volumes = hosting.healer.observe(&view, announced, since_boot(), &now());
        let facts = &facts;
        let view = View { cluster, facts, document, ring: &ring };
        let plan = view.plan();
        if let Err(error) = coordinator.set_members(&plan.members) {
            tracing::debug!(%error, "the servers cannot be asked for yet");
        }
        // Routers of another release may not understand a ring on the way to hash tags.
        if cluster.spec.hash_tags && plan.outdated_pods == 0 {
            coordinator.add_hash_tags();
        }
        let manifests = objects(cluster, facts, plan.pods, &config.own_namespace);
        let applied = apply(client, watched, &mut self.memory.written, manifests).await;
        // A server that becomes a host needs the role and the network policy for that.
        orders.retain(|order| !applied.lacks_access || !matches!(order.seen, Some((_, None))));
        hosting.order(facts, &orders).await;
        let is_unsettled = hosting.healer.is_unsettled();
        self.memory.is_waiting = is_unsettled || !orders.is_empty() || facts.wait_for_copies();
        self.context.metrics.copies.set(&name_of(self.object), &view);
        let set = facts.stateful_set.as_ref().filter(|_| applied.is_set_written);
        if let Some(from) = set.map(|set| set.replicas).filter(|from| *from != plan.pods) {
            let note = format!("{from} to {} server pods", plan.pods);
            let event = events::normal("PodsScaled", format!("Pods{from}To{}", plan.pods), &note);
            self.context.publish(self.object, event).await;
        }
        let (mut is_done, mut refused) = (!applied.has_changed, applied.refused);
        for step in &plan.steps {
            match self.take(cluster, step, hosting, turn).await {
                Ok(is_taken) => is_done &= is_taken,
                Err(obstacle) => refused = refused.or(Some(obstacle)),
            }
        }
        let growing = plan.steps.iter().filter(|step| matches!(step, Step::GrowClaim { .. }));
        let pending = Pending {
            outdated_pods: plan.outdated_pods,
            growing_volumes: growing.count(),
            is_workload_stale: applied.is_workload_stale || applied.has_changed,
        };
        // Neither a leader election nor a restart of the operator makes the conditions flicker.
        let status = if is_unsettled { before } else { view.status(pending, &before, &now()) };
        Seen { status, ended: ring.last_rebalance.clone(), is_done, refused }
    }

    /// Publishes an event for each shard that is about to go on from its last replica.
    async fn report_accepted(&self, facts: &Facts, accepted: &[AcceptedLoss]) {
        for AcceptedLoss { server, incarnation } in accepted {
            let loss = facts.copies.groups.get(server).and_then(|group| group.loss.as_ref());
            if let Some((last, _)) = loss.filter(|(_, loss)| loss == incarnation) {
                let note = format!("{server} goes on from its last replica, on {last}");
                let event = events::warning("LossAccepted", "Accept", &note);
                self.context.publish(self.object, event).await;
            }
        }
    }

    /// As [`steps::take`], and tells of it.
    async fn take(
        &self,
        cluster: &ValidCluster,
        step: &Step<'_>,
        hosting: &mut Hosting,
        turn: Duration,
    ) -> Result<bool, Obstacle> {
        if let Step::GiveUpClaim { server, claim, .. } = step {
            let holder = [&*cluster.uid, server, &claim.uid];
            if !self.context.infrastructure.turn().take(holder, turn, since_boot()) {
                return Ok(false);
            }
        }
        if !steps::take(&self.context.client, cluster, step).await? {
            return Ok(false);
        }
        hosting.healer.moved.extend(step.moves());
        if let Some(event) = events::of_step(step, cluster) {
            self.context.publish(self.object, event).await;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reconcile_that_hangs_fails() {
        let result: Result<(), _> = within(Duration::ZERO, std::future::pending()).await;
        assert_eq!(result, Err(Obstacle::TimedOut(0)));
    }
}
