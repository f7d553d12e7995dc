//! Shell. The second phase of a reconcile: places replicas, reviews volumes, and plans. Those
//! decisions are pure. Between them, this module measures the nodes that replicas might move to,
//! and finds out whether new pods are admitted.

use std::time::Duration;

use shard_api::HostCommand;
use shell::clock::since_boot;

use super::context::Context;
use super::observe::Observation;
use super::{Reconcile, now};
use crate::events;
use crate::kubernetes::refusals;
use crate::plan::Plan;
use crate::replicas::hosting::{Hosting, new_group_id};
use crate::upgrade::stored_window;
use crate::view::ClusterView;

/// What a reconcile is going to do.
pub(super) struct Decisions<'a> {
    /// The state that the plan was made for.
    pub(super) view: ClusterView<'a>,
    pub(super) plan: Plan<'a>,
    /// The commands that move replicas to their places.
    pub(super) commands: Vec<HostCommand>,
    /// When the last [`Turn`](crate::replicas::healing::Turn) started or ended. The capacity that
    /// the plan relies on is valid until the next one.
    pub(super) valid_since: Duration,
}

impl Reconcile<'_> {
    /// Adds the decisions on replicas, volumes and the cluster version to `observation`, and plans.
    pub(super) async fn decide<'a>(
        &mut self,
        observation: &'a mut Observation,
        hosting: &mut Hosting,
        may_apply_spec: bool,
    ) -> Decisions<'a> {
        let Context { client, infrastructure, .. } = self.context;
        let Hosting { replicas, capacity, health, .. } = hosting;
        observation.observed.findings = health.findings();
        let view = observation.view();
        let accepted = &observation.accepted_losses;
        let (placed, commands) = replicas.place_replicas(view, accepted, new_group_id);
        self.publish(events::of_last_replicas(&placed, accepted)).await;

        let view = view.with(&placed);
        let valid_since = infrastructure.turn().observe(&view.cluster.uid, &placed, since_boot());
        let room = capacity.measure(client, &view, valid_since).await;
        let stored = self.stored_status();
        observation.observed = replicas.review_volumes(view, room, &stored, since_boot(), &now());

        if replicas.is_pod_overdue(observation.view(), since_boot()) {
            observation.observed.rollout.failed_create =
                Box::pin(refusals::of_missing_pod(client, observation.view())).await;
        }
        observation.observed.rollout.restart_refusal =
            Box::pin(refusals::of_restart(client, observation.view())).await;

        let window = self.memory.rollback_window.get_or_insert_with(|| stored_window(&stored));
        observation.observed.upgrade = observation.view().upgrade_input().map(|mut input| {
            input.is_rolled_out &= may_apply_spec;
            window.observe(&input, since_boot())
        });

        let view = observation.view();
        Decisions { view, plan: view.plan(), commands, valid_since }
    }
}
