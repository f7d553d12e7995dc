//! Pure. Reads what the admin routes need from a KvCluster. Each field is parsed separately, so
//! that one that this release cannot parse does not hide the others.

use std::collections::BTreeMap;

use crd::api::ClusterName;
use crd::names::Names;
use crd::{ConditionType, KvClusterStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use placement::{Desired, Groups, Infrastructure};
use rebalance::VersionStatus;
use serde::de::DeserializeOwned;
use shard_api::{LastBackup, ShardAddresses};

use super::watch_state::ObservedState;

/// A KvCluster and its storage pods at one moment.
pub(crate) struct Resource<'a> {
    pub(super) cluster: &'a ClusterName,
    pub(super) observed: &'a ObservedState,
    /// The status that the operator last wrote. It is out of date while the operator is down.
    pub(super) reported: KvClusterStatus,
    /// The shards and the replication factor that the spec asks for.
    pub(super) desired: Desired,
    /// Whether `spec.copies` is 3, so that the API server refuses fewer pods.
    pub(super) requires_replicas: bool,
}

impl<'a> Resource<'a> {
    pub(crate) fn new(cluster: &'a ClusterName, observed: &'a ObservedState) -> Self {
        let reported = KvClusterStatus {
            observed_generation: field(observed, "/status/observedGeneration"),
            copies: field(observed, "/status/copies"),
            rebalance: field(observed, "/status/rebalance"),
            servers: field(observed, "/status/servers"),
            balance: field(observed, "/status/balance"),
            backup: field(observed, "/status/backup"),
            conditions: field(observed, "/status/conditions"),
            ..KvClusterStatus::default()
        };
        let members = observed.document.iter().flat_map(|document| &document.members);
        let shards = match field(observed, "/spec/replicas") {
            n_shards @ 1..=ring::MAX_MEMBERS => shard_names(cluster, n_shards),
            _ => members.map(|member| member.name.clone()).collect(),
        };
        let copies: Option<usize> = field(observed, "/spec/copies");
        let replication_factor = if reported.is_replicated() { 3 } else { copies.unwrap_or(1) };
        let desired = Desired { shards, replication_factor, ..Desired::default() };
        Self { cluster, observed, reported, desired, requires_replicas: copies == Some(3) }
    }

    /// The condition of this type, if it has the given truth value.
    pub(super) fn condition(&self, of: ConditionType, is_true: bool) -> Option<&Condition> {
        self.reported.condition(of).filter(|condition| (condition.status == "True") == is_true)
    }

    /// Whether the spec has changed since the operator last wrote the status.
    pub(super) fn is_unreconciled(&self) -> bool {
        let generation = self.observed.object.as_ref().and_then(|it| it.metadata.generation);
        self.reported.observed_generation < generation
    }

    /// The replica groups that the hosts report.
    pub(super) fn groups(&self) -> Groups {
        let hosts = self.observed.hosts.as_deref().cloned().unwrap_or_default();
        let document = self.observed.document.as_deref();
        document.map(|document| Groups::from_reports(hosts, document)).unwrap_or_default()
    }

    /// The addresses at which the coordinator would reach the shards.
    pub(super) fn addresses(&self) -> BTreeMap<String, ShardAddresses> {
        let pods = self.observed.shards.iter();
        let addresses = pods.map(|(name, pod)| (name.clone(), pod.addresses.clone())).collect();
        let infrastructure = Infrastructure { addresses, ..Infrastructure::default() };
        self.groups().addresses(&self.desired, &infrastructure)
    }

    /// The cluster version, as the operator last reported it.
    pub(super) fn version(&self) -> Option<VersionStatus> {
        field(self.observed, "/status/version")
    }

    /// The last backup that a Job has completed.
    pub(crate) fn last_backup(&self) -> Option<LastBackup> {
        let job = self.reported.backup.as_ref()?.last_success.as_ref()?;
        let finished_ms = job.time.0.as_millisecond().try_into().ok()?;
        Some(LastBackup { finished_ms, bytes: job.bytes.and_then(|bytes| bytes.try_into().ok()) })
    }
}

/// The members of a cluster with this many shards.
pub(super) fn shard_names(cluster: &ClusterName, n_shards: usize) -> Vec<String> {
    (0..).take(n_shards).map(|ordinal| Names(&cluster.name).shard(ordinal)).collect()
}

fn field<T: DeserializeOwned + Default>(observed: &ObservedState, path: &str) -> T {
    let value = observed.object.as_ref().and_then(|object| object.data.pointer(path));
    value.and_then(|value| T::deserialize(value).ok()).unwrap_or_default()
}
