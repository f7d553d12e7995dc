//! Shell. The step that maintains the Secrets, and then decides which image the cluster runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crd::KvCluster;
use shell::clock::since_boot;

use super::context::name_of;
use super::observe::Objects;
use super::{BLOCKED_INTERVAL, POLL_INTERVAL, Reconcile};
use crate::error::ReconcileError;
use crate::hold::{Check, secrets};
use crate::kubernetes::watches::api;
use crate::observed::ObservedState;
use crate::security::secret_store;
use crate::validate::ValidCluster;
use crate::verdict::Verdict;

/// The delay before a cluster asks again whether it is its turn to be upgraded.
const QUEUE_INTERVAL: Duration = Duration::from_secs(5);

impl<'a> Reconcile<'a> {
    /// Returns the objects with the image that all later phases use.
    pub(super) async fn check_rollout(
        &mut self,
        resource: &'a KvCluster,
        mut cluster: ValidCluster,
        mut observed: ObservedState,
    ) -> Result<Objects<'a>, ReconcileError> {
        // The cache may not show the coordinator's last write yet.
        let committed = self.memory.document().map(|document| document.version());
        cluster.stored_version = cluster.stored_version.max(committed);
        let running = self.memory.coordinator.as_ref();
        let ring = running.map_or_else(Arc::default, |it| it.coordinator.status());
        let stored = self.stored_status();
        let check = Check { cluster: &cluster, observed: &observed, ring: &ring, stored: &stored };
        if let Some(why) = check.refusal() {
            return Err(ReconcileError::InvalidSpec(why));
        }

        // The Secrets are written this early because no pod can be contacted without them. They
        // must suit the pods that run now.
        let supported_version =
            check.present().map_or(cluster.supported_version, |it| it.supported_version);
        let present = Box::new(ValidCluster { supported_version, ..cluster.clone() });
        let (token, blocker) = self.maintain_secrets(resource, &present).await?;
        let blocker = blocker.or(self.retain_credentials(&cluster, &observed).await.err());

        let mut found = BTreeMap::new();
        if check.is_upgrade() {
            let api = api(&self.context.client, Some(&cluster.namespace));
            found = secret_store::read_all(&api, secrets::names(&cluster).collect()).await?;
        }
        let (mut verdict, mut cluster) = check.decide(&found);
        let (name, stage) = (name_of(self.object), check.stage(&verdict));
        let limit = self.context.config.max_concurrent_upgrades;
        if self.context.infrastructure.upgrades().must_wait(&name, stage, limit, since_boot()) {
            verdict = check.postpone(&mut cluster);
        }
        match verdict {
            Verdict::Queued => self.memory.security.requeue_within(QUEUE_INTERVAL),
            Verdict::Proceed | Verdict::AwaitingStart | Verdict::NeedsConsent(_) => {}
            // A user's Secrets are not watched.
            Verdict::Held(_) => self.memory.security.requeue_within(BLOCKED_INTERVAL),
            Verdict::Finalizing
            | Verdict::AwaitingHealth
            | Verdict::Stopping
            | Verdict::Migrating => {
                self.memory.security.requeue_within(POLL_INTERVAL);
            }
        }
        observed.verdict = verdict;
        cluster.has_operator_login = self.has_operator_login(&cluster);
        Ok(Objects { resource, cluster, observed, token, blocker })
    }
}
