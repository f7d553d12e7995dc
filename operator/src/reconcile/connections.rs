//! Shell. The step that maintains the Secret of each user. No storage pod or router depends on
//! these Secrets, so a failure causes a warning and does not fail the reconcile.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use super::context::Context;
use super::{BLOCKED_INTERVAL, Reconcile};
use crate::error::ReconcileError;
use crate::events;
use crate::kubernetes::apply::apply;
use crate::security::connections::{
    MAX_CONNECTION_SECRETS, are_logins_known, desired, is_adoptable, is_original, of_operator,
};
use crate::security::users::operator_password;
use crate::validate::ValidCluster;

impl Reconcile<'_> {
    /// Whether Jobs are to log in as the operator's user. They start to once its Secret exists, and
    /// do not switch back while that is being restored.
    pub(super) fn has_operator_login(&mut self, cluster: &ValidCluster) -> bool {
        let name = cluster.names().operator_login_secret();
        let exists = || {
            let mut all = self.context.watched.secrets_of(&cluster.namespace, &cluster.name);
            all.retain(|it| it.name_any() == name && is_original(&it.metadata));
            !all.is_empty()
        };
        let memory = &self.memory.security;
        let has_login = cluster.spec.auth.is_some()
            && operator_password(&memory.for_clients).is_some()
            && (memory.has_operator_login || exists());
        self.memory.security.has_operator_login = has_login;
        has_login
    }

    /// Writes and deletes the Secrets. The routers' Secrets must have been maintained first.
    pub(super) async fn maintain_connection_secrets(&mut self, cluster: &ValidCluster) {
        let error = self.write_connection_secrets(cluster).await.err();
        let memory = &mut self.memory.security;
        let previous = std::mem::replace(&mut memory.connection_error, error.clone());
        let Some(error) = error else { return };
        memory.requeue_within(BLOCKED_INTERVAL);
        if previous.as_ref() != Some(&error) && !matches!(error, ReconcileError::Waiting(_)) {
            self.publish([events::warning("UserSecretFailed", "Secure", &error.to_string())]).await;
        }
    }

    /// Returns the first failure, which does not prevent the other Secrets from being written.
    async fn write_connection_secrets(
        &mut self,
        cluster: &ValidCluster,
    ) -> Result<(), ReconcileError> {
        let Context { client, watched, .. } = self.context;
        let memory = &self.memory.security;
        let generated = memory.credentials.as_ref().and_then(|it| it.password.as_ref());
        let password = generated.or(memory.supplied_password.as_ref());
        if !are_logins_known(cluster, password, &memory.for_clients) {
            return Ok(());
        }
        let mut manifests = desired(cluster, password, &memory.for_clients);
        let mut error = (manifests.len() > MAX_CONNECTION_SECRETS).then(|| {
            let why = format!("only the first {MAX_CONNECTION_SECRETS} users get a Secret");
            ReconcileError::Failed(why)
        });
        manifests.truncate(MAX_CONNECTION_SECRETS);
        // It comes first, in case a quota does not allow them all.
        manifests.splice(..0, of_operator(cluster, &memory.for_clients));

        let names: BTreeSet<String> = manifests.iter().map(|it| it.object.name_any()).collect();
        for secret in watched.secrets_of(&cluster.namespace, &cluster.name) {
            let name = secret.name_any();
            match (names.contains(&name), is_original(&secret.metadata)) {
                (true, false) if !is_adoptable(&secret.metadata) => {
                    manifests.retain(|it| it.object.name_any() != name);
                    error.get_or_insert(ReconcileError::Failed(format!(
                        "Secret {name} was not written by this cluster; rename or delete it"
                    )));
                }
                (false, true) => {
                    let uid = secret.uid().unwrap_or_default();
                    let deleted = self.delete::<Secret>(&cluster.namespace, &name, &uid).await;
                    error = error.or(deleted.err());
                }
                (true, _) | (false, false) => {}
            }
        }
        let applied = apply(client, watched, &mut self.memory.written, manifests).await;
        error.or(applied.error).map_or(Ok(()), Err)
    }
}
