//! Shell. The state that all reconciles share, and the state kept per cluster between reconciles.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crd::KvClusterStatus;
use crd::api::ClusterName;
use kube::runtime::events::Recorder;
use kube::runtime::reflector::ObjectRef;
use kube::{Client, Resource as _, ResourceExt};
use net::Tls;
use rebalance::RollbackWindow;
use ring::RingDocument;
use shard_api::Secret;
use tls::{Reports, Scope, Settings};
use tokio::sync::mpsc;

use crate::config::Config;
use crate::coordinator::RunningCoordinator;
use crate::error::ReconcileError;
use crate::jobs::storage::Storage;
use crate::kubernetes::apply::WrittenObjects;
use crate::kubernetes::watches::{Cluster, Watched};
use crate::metrics::Metrics;
use crate::metrics::backlog::Revision;
use crate::observed::{ObservedJob, ObservedState};
use crate::replicas::hosting::Hosting;
use crate::replicas::infrastructure::Infrastructure;
use crate::security::generated::Credentials;
use crate::security::prober::{Prober, Refresher};
use crate::security::users::Answer;
use crate::security::{Data, Secrets, Summary};
use crate::upgrade::settings::ErasedSettings;
use crate::validate::ValidCluster;

/// The clients, caches and metrics that all reconciles of one controller share.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) config: Config,
    pub(crate) watched: Watched,
    pub(crate) infrastructure: Infrastructure,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) recorder: Recorder,
    /// Queues a reconcile when a cluster's coordinator or hosts report a change.
    pub(crate) triggers: mpsc::Sender<ObjectRef<Cluster>>,
    pub(crate) memories: Mutex<BTreeMap<ClusterName, ClusterMemory>>,
}

/// The in-memory state of one KvCluster, identified by its UID.
#[derive(Default)]
pub(crate) struct ClusterMemory {
    pub(crate) uid: String,
    /// The status that was last written. The cache may lag behind it.
    pub(crate) last_status: Option<KvClusterStatus>,
    /// The epoch and duration of the last rebalance whose completion was published as an event.
    pub(crate) last_rebalance_end: Option<(u64, u64)>,
    pub(crate) written: WrittenObjects,
    /// `None` while the cluster is paused or hibernated.
    pub(crate) coordinator: Option<RunningCoordinator>,
    pub(crate) hosting: Option<Hosting>,
    pub(crate) rollback_window: Option<RollbackWindow>,
    /// What the current reconcile has found to be erased, once it has looked.
    pub(crate) erased_settings: Option<ErasedSettings>,
    /// The last valid spec that the coordinator was given.
    pub(crate) last_valid: Option<ValidCluster>,
    /// Why the backup CronJob could not run as specified when it was last reconciled.
    pub(crate) backup_problem: Option<String>,
    /// The storage settings of the backups, if the current reconcile has read them.
    pub(crate) backup_storage: Option<Result<Storage, ReconcileError>>,
    /// The last backup Job that the operator deleted. It counts as a failure.
    pub(crate) abandoned_backup: Option<ObservedJob>,
    /// The number of consecutive failed reconciles.
    pub(crate) failures: u32,
    pub(crate) security: SecurityMemory,
}

/// The in-memory state of one cluster's Secrets. Losing it only causes a few more requests.
pub(crate) struct SecurityMemory {
    /// The settings of all connections that the operator makes to the cluster.
    pub(crate) tls: Tls,
    /// Whether `tls` has been set from the cluster's Secrets.
    pub(crate) is_tls_known: bool,
    /// The credentials as they were last read from or written to the API server.
    pub(crate) credentials: Option<Credentials>,
    /// The record as it was last read from or written to the API server, or its absence.
    pub(crate) record: Option<Option<Data>>,
    /// The password in `auth.existingSecret`, as it was last read.
    pub(crate) supplied_password: Option<Secret>,
    /// The users and the CAs for clients, as they were last written.
    pub(crate) for_clients: Secrets,
    /// Why a user's Secret could not be written in the last reconcile.
    pub(crate) connection_error: Option<ReconcileError>,
    /// Whether Jobs are given the Secret of the operator's user.
    pub(crate) has_operator_login: bool,
    pub(crate) prober: Prober<Reports>,
    pub(crate) user_prober: Prober<Answer>,
    pub(crate) refresher: Refresher,
    /// What the current reconcile has to report, and when it wants the next one.
    pub(crate) outcome: Option<(Summary, Option<Duration>)>,
}

impl Default for SecurityMemory {
    fn default() -> Self {
        let (record, prober, user_prober, refresher, outcome) = Default::default();
        Self {
            tls: Tls::new(Settings::off(Scope::Internal)),
            is_tls_known: false,
            credentials: None,
            supplied_password: None,
            for_clients: Secrets::new(),
            connection_error: None,
            has_operator_login: false,
            record,
            prober,
            user_prober,
            refresher,
            outcome,
        }
    }
}

impl SecurityMemory {
    /// Asks for the next reconcile no later than after `delay`.
    pub(crate) fn requeue_within(&mut self, delay: Duration) {
        if let Some((_, requeue)) = &mut self.outcome {
            *requeue = Some(requeue.map_or(delay, |it| it.min(delay)));
        }
    }

    /// Makes new connections use these settings, unless they already do.
    pub(crate) fn use_settings(&mut self, settings: Settings) {
        self.is_tls_known = true;
        if self.tls.report().is_none_or(|report| report.digest != settings.digest()) {
            self.tls.replace(settings);
        }
    }
}

impl ClusterMemory {
    /// Returns the committed ring document, if a coordinator is running and has one.
    pub(crate) fn document(&self) -> Option<RingDocument> {
        let membership = self.coordinator.as_ref()?.coordinator.watch_membership();
        Some(membership.borrow().as_ref()?.document.clone())
    }

    /// Gives the coordinator the addresses for the last valid spec. The address of a replicated
    /// shard is that of its leader, which only the hosts know.
    pub(crate) fn update_addresses(&mut self, observed: &ObservedState) {
        if let Some(document) = self.document()
            && let (Some(coordinator), Some(cluster)) = (&self.coordinator, &self.last_valid)
            && let Some(hosting) = &mut self.hosting
        {
            hosting.observe(observed, Some(&document));
            coordinator.set_addresses(hosting.replicas.groups.addresses(cluster, observed));
        }
    }
}

impl Context {
    /// Takes the cluster's state, discarding any left by an earlier KvCluster of the same name. The
    /// controller never reconciles one cluster concurrently.
    pub(crate) fn take_memory(&self, cluster: &Cluster) -> ClusterMemory {
        let uid = cluster.uid().unwrap_or_default();
        let known = self.memories().remove(&name_of(cluster)).filter(|known| known.uid == uid);
        known.unwrap_or_else(|| ClusterMemory { uid, ..ClusterMemory::default() })
    }

    pub(crate) fn memories(&self) -> MutexGuard<'_, BTreeMap<ClusterName, ClusterMemory>> {
        self.memories.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn name_of(cluster: &Cluster) -> ClusterName {
    ClusterName { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() }
}

pub(crate) fn revision_of(cluster: &Cluster) -> Revision {
    (cluster.uid(), cluster.meta().generation)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::{api_with_ring, replicated_cluster};

    #[tokio::test]
    async fn an_invalid_spec_does_not_bypass_the_placement_of_replicas() {
        let mut case = replicated_cluster(4);
        let mut document = replicated_cluster(3).document.unwrap();
        document.cluster = case.cluster.id.to_string();
        let (cluster, token) = (case.cluster.clone(), Secret::new(b"token").unwrap());
        let (triggers, _receiver) = mpsc::channel(1);
        let (status, nothing) = (KvClusterStatus::default(), ObservedState::default());
        let tls = Tls::default();
        let hosting =
            Hosting::start(&cluster, &status, &nothing, &token, &tls, triggers.clone()).await;
        let client = api_with_ring(json!(document));
        let coordinator =
            RunningCoordinator::start(client, &cluster, token, tls, BTreeMap::new(), triggers)
                .await;
        let mut memory = ClusterMemory {
            coordinator: Some(coordinator.unwrap()),
            hosting: Some(hosting),
            last_valid: Some(cluster),
            ..ClusterMemory::default()
        };

        // The test no longer yields, so no background task runs and no pod is contacted.
        case.observed.pods.values_mut().for_each(|pod| pod.address = Some("::1".to_owned()));
        memory.update_addresses(&case.observed);
        let mut expected = case.observed.addresses();
        // A new shard must not join the ring before it has several voters.
        expected.remove("demo-3").unwrap();
        assert_eq!(memory.coordinator.unwrap().addresses(), expected);
    }
}
