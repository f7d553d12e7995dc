//! Shell. The reconcile of a hibernated cluster. It contacts no pod and runs no timer, so nothing
//! can take a stopped pod for a lost one.

use std::collections::BTreeMap;

use crd::names::Component;

use super::context::Context;
use super::observe::Objects;
use super::{BLOCKED_INTERVAL, RETRY_DELAY, Reconcile, Report, now};
use crate::build::{hold_nodes, workloads};
use crate::hibernation::stopped_status;
use crate::kubernetes::apply::apply;
use crate::kubernetes::steps;
use crate::view::ClusterView;

impl Reconcile<'_> {
    /// Scales the storage pods and the routers to zero, and suspends the backups.
    pub(super) async fn hibernate(&mut self, objects: Objects<'_>) -> Report {
        let Context { client, watched, .. } = self.context;
        let Objects { resource, cluster, observed, blocker, .. } = objects;
        self.stop_background_tasks();
        let document = resource.status.as_ref().and_then(|it| it.ring_document().ok()?);
        let ring = &rebalance::Status::default();
        let view = ClusterView {
            cluster: &cluster,
            observed: &observed,
            document: document.as_ref(),
            ring,
        };

        let jobs = watched.jobs(&cluster.namespace, &cluster.name);
        let scheduled = self.schedule_backups(view, &jobs).await;
        self.memory.backup_problem = scheduled.as_ref().err().map(ToString::to_string);
        let mut manifests = hold_nodes(&cluster, &observed);
        manifests.extend(workloads(&cluster, &observed, 0, 0));
        let applied = apply(client, watched, &mut self.memory.written, manifests).await;
        let mut needs_retry = applied.has_conflict;
        let mut error = applied.error;
        for step in view.hibernated_steps() {
            match steps::execute(client, &cluster, &step).await {
                Ok(is_executed) => needs_retry |= !is_executed,
                Err(failure) => error = error.or(Some(failure)),
            }
        }
        if blocker.is_none() {
            self.maintain_connection_secrets(&cluster).await;
        }

        let peers = watched.peers(&cluster.namespace, &cluster.name);
        let routers = peers.iter().filter(|peer| peer.component == Component::Router);
        let n_running = observed.pods.len() + routers.count();
        let retry = needs_retry.then_some(RETRY_DELAY);
        let before = self.stored_status();
        let status = stopped_status(view, n_running, &before, &now());
        Report {
            status: observed.verdict.report(status, &cluster, &before, &now()),
            leader_change_causes: BTreeMap::new(),
            last_rebalance: None,
            requeue: retry.or((scheduled.is_err() || !observed.nodes_with_volumes().is_empty())
                .then_some(BLOCKED_INTERVAL)),
            error: error.or(blocker),
        }
    }
}
