//! Shell. The step that maintains the cluster token and the password.

use std::collections::BTreeSet;

use crd::names::Component;
use crd::{KvCluster, ROTATE_TOKEN};
use kube::ResourceExt;
use kube::runtime::events::Event;
use shard_api::Secret;
use shell::rng::{OsRng, Rng as _};

use super::{BLOCKED_INTERVAL, POLL_INTERVAL, Reconcile, now};
use crate::build::PASSWORD;
use crate::error::ReconcileError;
use crate::events;
use crate::kubernetes::watches::api;
use crate::observed::Peer;
use crate::security::generated::{Credentials, Sources};
use crate::security::secret_store::FoundSecrets;
use crate::security::{Kind, Secrets, check_text, credentials, prober};
use crate::validate::ValidCluster;

impl Reconcile<'_> {
    /// Creates, restores or rotates the credentials, and returns the token to present.
    pub(super) async fn maintain_credentials(
        &mut self,
        resource: &KvCluster,
        cluster: &ValidCluster,
    ) -> Result<Secret, ReconcileError> {
        let watched = &self.context.watched;
        let mut peers = watched.peers(&cluster.namespace, &cluster.name);
        peers.retain(|peer| matches!(peer.component, Component::Storage | Component::Router));
        self.publish(events::of_auth(cluster, &peers, &self.stored_status())).await;

        // The cache may be behind, so it is only trusted to say that nothing has changed.
        let request = resource.annotations().get(ROTATE_TOKEN).map_or("", String::as_str);
        let cached = FoundSecrets::cached(cluster, &Kind::CREDENTIALS, &watched.secrets);
        let settled = self.recover(cluster, &cached).ok().filter(|(credentials, _)| {
            self.memory.security.credentials.as_ref() == Some(credentials)
                && !credentials.rotation.is_pending(request)
                && writes(&cached, credentials).is_empty()
        });
        let token = match settled {
            Some((credentials, _)) => credentials.tokens.primary,
            None => Box::pin(self.update_credentials(cluster, request, &peers)).await?,
        };
        self.check_supplied_password(cluster, &peers).await?;
        Ok(token)
    }

    fn recover(
        &self,
        cluster: &ValidCluster,
        found: &FoundSecrets<'_>,
    ) -> Result<(Credentials, Vec<Event>), ReconcileError> {
        found.check_predecessor()?;
        let sources = Sources {
            cluster,
            stored: &found.all_contents(),
            remembered: self.memory.security.credentials.as_ref(),
            has_run: self.has_run(),
        };
        Ok(sources.recover(random_secret))
    }

    async fn update_credentials(
        &mut self,
        cluster: &ValidCluster,
        request: &str,
        peers: &[Peer],
    ) -> Result<Secret, ReconcileError> {
        let client = &self.context.client;
        let secrets = api(client, Some(&cluster.namespace));
        let live = FoundSecrets::live(cluster, &Kind::CREDENTIALS, &secrets).await?;
        let (mut credentials, mut changes) = self.recover(cluster, &live)?;
        let mut stale = BTreeSet::new();
        // Waiting for the copy keeps it within one step of the tokens that the pods have.
        if credentials.rotation.is_pending(request) && writes(&live, &credentials).is_empty() {
            let (lagging, event) = self.rotate_token(&mut credentials, request, peers).await;
            stale = lagging;
            changes.extend(event);
        }

        let mut pending = writes(&live, &credentials);
        let copy = pending.remove(&Kind::Saved);
        for (kind, data) in &pending {
            live.check_owner(*kind)?;
            live.write(&secrets, *kind, data).await?;
        }
        self.publish(changes).await;
        let memory = &mut self.memory.security;
        let is_changed =
            !pending.is_empty() || memory.credentials.as_ref().is_some_and(|it| *it != credentials);
        let token = memory.credentials.insert(credentials).tokens.primary.clone();
        let changed = peers.iter().filter(|_| is_changed).map(|peer| peer.name.clone()).collect();
        let pods = api(client, Some(&cluster.namespace));
        if memory.refresher.refresh(&pods, changed, stale).await {
            memory.requeue_within(POLL_INTERVAL);
        }

        // The copy comes last, so that the pods can be observed even if it cannot be written.
        if let Some(copy) = copy {
            live.check_owner(Kind::Saved)?;
            live.write(&secrets, Kind::Saved, &copy).await?;
        }
        Ok(token)
    }

    /// Advances a rotation. Returns the pods to refresh, and an event if it has finished.
    async fn rotate_token(
        &mut self,
        credentials: &mut Credentials,
        request: &str,
        peers: &[Peer],
    ) -> (BTreeSet<String>, Option<Event>) {
        let memory = &mut self.memory.security;
        let Credentials { tokens, rotation, .. } = credentials;
        let lagging = prober::check_tokens(peers, tokens, &memory.tls).await;
        let now = now().0.as_second();
        let progress = rotation.advance(tokens, request, &lagging, random_secret(), now);
        let note = "every running pod uses the new cluster token, and refuses the old one";
        let event = progress
            .is_none()
            .then(|| events::normal("TokenRotated", format!("Secure/{now}"), note));
        if let Some((summary, _)) = &mut memory.outcome {
            summary.rotation = progress;
        }
        let is_recent = rotation.is_recent(now);
        memory.requeue_within(if is_recent { POLL_INTERVAL } else { BLOCKED_INTERVAL });
        let stale = lagging.iter().filter(|_| is_recent).map(|(peer, _)| peer.name.clone());
        (stale.collect(), event)
    }

    /// Checks `auth.existingSecret`. Pods mount it, so none can start while it is unusable.
    async fn check_supplied_password(
        &mut self,
        cluster: &ValidCluster,
        peers: &[Peer],
    ) -> Result<(), ReconcileError> {
        const FIELD: &str = "auth.existingSecret";
        let name = cluster.spec.auth.as_ref().and_then(|auth| auth.existing_secret.as_ref());
        let Some(name) = name else { return Ok(()) };
        let memory = &mut self.memory.security;
        memory.requeue_within(BLOCKED_INTERVAL);
        let secrets = api(&self.context.client, Some(&cluster.namespace));
        let secret = credentials::require(&secrets, FIELD, name, Some(PASSWORD)).await?;
        let password = credentials::value(&secret, PASSWORD).unwrap_or_default();
        let error = match Secret::decode(password) {
            Ok(password) => {
                memory.supplied_password = Some(password);
                return Ok(());
            }
            // The routers of an earlier release read other encodings too.
            Err(_) if cluster.runs_earlier_release() && check_text(password).is_err() => {
                memory.supplied_password = None;
                return Ok(());
            }
            Err(error) => error,
        };
        let why = format!(
            "nobody can log in with the `{PASSWORD}` in Secret {name} (spec.{FIELD}), because \
             {error}; correct it"
        );
        if let Some((summary, _)) = &mut memory.outcome {
            summary.lockout = peers.iter().any(|it| it.secrets.contains(name)).then(|| why.clone());
        }
        Err(ReconcileError::Failed(why))
    }
}

/// The Secrets that have to be written. A valid token or password is used whoever has created it.
fn writes(found: &FoundSecrets<'_>, credentials: &Credentials) -> Secrets {
    let stored = found.all_contents();
    let mut secrets = credentials.secrets(&stored);
    secrets.retain(|kind, data| match found.check_owner(*kind) {
        Ok(()) => !found.is_current(*kind, data),
        Err(_) => stored.get(kind) != Some(&*data),
    });
    secrets
}

pub(super) fn random_secret() -> Secret {
    let digits = format!("{:032x}{:032x}", OsRng.next_u128(), OsRng.next_u128());
    Secret::new(digits.as_bytes()).unwrap_or_else(|_| unreachable!("digits are a valid secret"))
}
