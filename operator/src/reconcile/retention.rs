//! Shell. The step that lets the credentials outlive a KvCluster whenever its volumes do (ADR 75).

use crd::PvcRetention;

use super::Reconcile;
use crate::error::ReconcileError;
use crate::kubernetes::watches::api;
use crate::observed::ObservedState;
use crate::security::Kind;
use crate::security::secret_store::{FoundSecrets, RETAINED};
use crate::validate::ValidCluster;

impl Reconcile<'_> {
    /// Adds or removes the owner references of the Secrets that cannot be derived from others.
    pub(super) async fn retain_credentials(
        &self,
        cluster: &ValidCluster,
        observed: &ObservedState,
    ) -> Result<(), ReconcileError> {
        let Some(is_owned) = should_own(cluster, observed) else { return Ok(()) };
        let cached = FoundSecrets::cached(cluster, &RETAINED, &self.context.watched.secrets);
        let kinds: Vec<Kind> = cached.with_ownership(!is_owned).collect();
        let secrets = api(&self.context.client, Some(&cluster.namespace));
        let live = FoundSecrets::live(cluster, &kinds, &secrets).await?;
        for kind in Vec::from_iter(live.with_ownership(!is_owned)) {
            live.set_ownership(&secrets, kind, is_owned).await?;
        }
        Ok(())
    }
}

/// Whether the Secrets should be deleted with the KvCluster, or `None` to leave them as they are.
/// They are released before the PVCs and owned after them, so a deletion in between keeps them.
fn should_own(cluster: &ValidCluster, observed: &ObservedState) -> Option<bool> {
    let mut pvcs = observed.pvcs.values().filter(|pvc| !pvc.is_terminating);
    match cluster.spec.pvc_retention_policy.when_deleted {
        PvcRetention::Retain => Some(false),
        PvcRetention::Delete => pvcs.all(|pvc| pvc.owners.contains(&cluster.uid)).then_some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::stable_cluster;

    #[test]
    fn the_credentials_go_with_the_cluster_only_once_all_volumes_do() {
        let mut case = stable_cluster(2);
        let uid = case.cluster.uid.clone();
        case.cluster.spec.pvc_retention_policy.when_deleted = PvcRetention::Delete;
        for (pod, expected) in [("demo-0", None), ("demo-1", Some(true))] {
            case.pvc(pod).owners.push(uid.clone());
            assert_eq!(should_own(&case.cluster, &case.observed), expected);
        }
        case.cluster.spec.pvc_retention_policy.when_deleted = PvcRetention::Retain;
        assert_eq!(should_own(&case.cluster, &case.observed), Some(false));
    }
}
