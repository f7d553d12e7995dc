//! Pure. Accessors for the KvCluster resource, used by the operator, storage pods and routers.

use handoff::Incarnation;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;

use crate::names::Names;
use crate::{
    ACCEPT_DATA_LOSS, ConditionType, JobSettings, KvCluster, KvClusterSpec, KvClusterStatus,
    Restore, condition_reasons,
};

/// A lost volume for which the user has accepted data loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptedLoss {
    /// The name of the shard, which is also the name of its storage pod.
    pub shard: String,
    /// The incarnation of the lost volume.
    pub incarnation: Incarnation,
}

/// An entry of the [`ACCEPT_DATA_LOSS`] annotation is malformed or names a pod of another cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "annotation {ACCEPT_DATA_LOSS}: {part:?} is not a <pod>/<incarnation> pair of this cluster; \
     status.servers lists both values"
)]
pub struct InvalidDataLossAnnotation {
    /// The invalid entry.
    pub part: String,
}

impl KvClusterSpec {
    /// Gives a `restore` without a location the storage of `backup`. It also gets the labels and
    /// annotations that it does not set, because workload identity can depend on them.
    pub fn inherit_restore_storage(&mut self) {
        let restore = self.restore.as_mut().filter(|restore| restore.job.location.is_empty());
        let Some((Restore { job, .. }, backup)) = restore.zip(self.backup.as_ref()) else { return };
        let mut source = backup.job.clone();
        source.labels.append(&mut job.labels);
        source.annotations.append(&mut job.annotations);
        *job = JobSettings {
            location: source.location,
            credentials_secret: source.credentials_secret,
            service_account_name: source.service_account_name,
            encryption_key_secret: source.encryption_key_secret,
            ca_secret: source.ca_secret,
            volume_claim: source.volume_claim,
            labels: source.labels,
            annotations: source.annotations,
            ..job.clone()
        };
    }
}

impl KvClusterStatus {
    /// Whether a replication factor of 3 applied when the operator last wrote the status. That can
    /// differ from the spec while a change is delayed.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.copies.as_ref().is_some_and(|copies| copies.ends_with("/3"))
    }

    /// The reason of `Degraded`, if that is true for more than replicas that share a node.
    #[must_use]
    pub fn fault(&self) -> Option<&str> {
        let degraded = self.condition(ConditionType::Degraded).filter(|it| it.status == "True")?;
        (degraded.reason != condition_reasons::SHARED_MACHINE).then_some(&degraded.reason)
    }

    /// Returns the condition of the given type, if the status has one.
    #[must_use]
    pub fn condition(&self, condition: ConditionType) -> Option<&Condition> {
        self.conditions.iter().find(|existing| existing.type_ == condition.as_str())
    }
}

impl KvCluster {
    /// Parses the [`ACCEPT_DATA_LOSS`] annotation.
    ///
    /// # Errors
    /// Fails if any entry is not `<pod>/<incarnation>`. The valid entries are then ignored too,
    /// because the user's intent is unclear.
    pub fn accepted_losses(&self) -> Result<Vec<AcceptedLoss>, InvalidDataLossAnnotation> {
        let name = self.name_any();
        let text = self.annotations().get(ACCEPT_DATA_LOSS).map_or("", String::as_str);
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(|part| accepted_loss(Names(&name), part)).collect()
    }
}

fn accepted_loss(names: Names<'_>, part: &str) -> Result<AcceptedLoss, InvalidDataLossAnnotation> {
    let parse = || {
        let (shard, incarnation) = part.split_once('/')?;
        names.ordinal(shard)?;
        Some(AcceptedLoss { shard: shard.to_owned(), incarnation: incarnation.parse().ok()? })
    };
    parse().ok_or_else(|| InvalidDataLossAnnotation { part: part.to_owned() })
}
