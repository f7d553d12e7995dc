//! Shell. The step that maintains the TLS Secrets and the copy of the users. It needs only the API
//! server, and runs before anything contacts a pod, so it also repairs expired certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crd::names::CLUSTER_LABEL;
use crd::{KvCluster, KvClusterStatus, condition_reasons as reason};
use futures_util::FutureExt as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use kube::runtime::reflector::ObjectRef;
use kube::{Resource as _, ResourceExt};
use tls::Mode;

use super::context::name_of;
use super::credentials::random_secret;
use super::{BLOCKED_INTERVAL, Reconcile, now};
use crate::build::{PASSWORD, USERS};
use crate::condition::ConditionState;
use crate::error::ReconcileError;
use crate::events;
use crate::kubernetes::owner;
use crate::kubernetes::watches::api;
use crate::observed::Peer;
use crate::security::prober::{Prober, ask_for_tls, ask_for_users};
use crate::security::secret_store::{self, FoundSecrets};
use crate::security::users::FollowUp;
use crate::security::{
    Data, Decision, Input, Kind, Lag, Secrets, decide, supplied_names, with_security,
};
use crate::validate::ValidCluster;

/// The delay before the next reconcile while pods are loading a change.
const ROLLOUT_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before the next check of the certificates' age. The shortest is renewed after 7 hours.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// What a decision needs to know about the cluster's own objects.
struct Snapshot<'a> {
    secrets: FoundSecrets<'a>,
    peers: Vec<Peer>,
    stateful_set: Option<ObjectMeta>,
}

impl Reconcile<'_> {
    /// Takes the next step, and sets up the operator's own connections to the cluster.
    pub(super) async fn secure(
        &mut self,
        resource: &KvCluster,
        cluster: &ValidCluster,
    ) -> Result<(), ReconcileError> {
        let secrets = api(&self.context.client, Some(&cluster.namespace));
        let names = supplied_names(&cluster.spec).into_iter().cloned().collect();
        let supplied = secret_store::read_all(&secrets, names).await?;
        let cached = self.cached_snapshot(cluster);
        let memory = &mut self.memory.security;
        memory.prober.collect(&cached.peers);
        memory.user_prober.collect(&cached.peers);

        // The caches may be behind, so they are only trusted to say that there is nothing to write.
        let mut contents = cached.secrets.contents();
        if memory.record == Some(contents.remove(&Kind::Record))
            && memory.for_clients.get(&Kind::Users) == contents.get(&Kind::Users)
        {
            let decision = self.decide_secrets(resource, cluster, &cached, &supplied)?;
            if decision.secrets.iter().all(|(kind, data)| cached.secrets.is_current(*kind, data)) {
                return self.follow_up(cluster, &cached, decision, &[]).await;
            }
        }
        let live = self.live_snapshot(cluster).await?;
        let mut decision = self.decide_secrets(resource, cluster, &live, &supplied)?;
        let mut writes = Vec::new();
        for (kind, data) in &decision.secrets {
            match live.secrets.check_owner(*kind) {
                Ok(()) => writes.extend((!live.secrets.is_current(*kind, data)).then_some(*kind)),
                // No pod mounts this one, so the cluster can run without it.
                Err(ReconcileError::Failed(why)) if *kind == Kind::PublishedCas => {
                    decision.summary.tls = Some(ConditionState::no(reason::RECONCILE_FAILED, why));
                }
                Err(error) => return Err(error),
            }
        }
        self.memory.security.record = None;
        if writes.iter().any(|kind| matches!(kind, Kind::Internal | Kind::Clients)) {
            self.memory.security.prober = Prober::default();
        }
        let file = |all: &Secrets| all.get(&Kind::Users)?.get(USERS).cloned();
        let is_file_changed = file(&decision.secrets) != file(&live.secrets.contents());
        if is_file_changed && writes.contains(&Kind::Users) {
            self.memory.security.user_prober = Prober::default();
        }
        for (kind, data) in decision.secrets.iter().filter(|(kind, _)| writes.contains(kind)) {
            live.secrets.write(&secrets, *kind, data).await?;
        }
        // The routers mount nothing else of that Secret.
        writes.retain(|kind| *kind != Kind::Users || is_file_changed);
        self.memory.security.record = Some(decision.secrets.get(&Kind::Record).cloned());
        self.follow_up(cluster, &live, decision, &writes).await
    }

    /// Adds the outcome to the status and the metrics, and returns when to reconcile again.
    pub(super) fn report_security(
        &mut self,
        status: KvClusterStatus,
        before: &KvClusterStatus,
    ) -> (KvClusterStatus, Option<Duration>) {
        let (summary, requeue) = self.memory.security.outcome.take().unzip();
        if let Some(summary) = &summary {
            self.context.metrics.tls.set(&name_of(self.object), summary);
        }
        (with_security(status, summary, before, &now()), requeue.flatten())
    }

    fn cached_snapshot<'a>(&self, cluster: &'a ValidCluster) -> Snapshot<'a> {
        let (watched, ValidCluster { namespace, name, .. }) = (&self.context.watched, cluster);
        Snapshot {
            secrets: FoundSecrets::cached(cluster, &Kind::TLS_AND_USERS, &watched.secrets),
            peers: watched.peers(namespace, name),
            stateful_set: watched.metadata(&StatefulSet::kind(&()), namespace, name),
        }
    }

    async fn live_snapshot<'a>(
        &self,
        cluster: &'a ValidCluster,
    ) -> Result<Snapshot<'a>, ReconcileError> {
        let (client, namespace) = (&self.context.client, Some(&*cluster.namespace));
        let secrets =
            FoundSecrets::live(cluster, &Kind::TLS_AND_USERS, &api(client, namespace)).await?;
        let labeled = ListParams::default().labels(&format!("{CLUSTER_LABEL}={}", cluster.name));
        let pods = api::<Pod>(client, namespace).list(&labeled).await;
        let pods = pods.map_err(ReconcileError::context("list the pods"))?;
        let set = api::<StatefulSet>(client, namespace).get_metadata_opt(&cluster.name).await;
        let set = set.map_err(ReconcileError::context("read the StatefulSet"))?;
        let peers = pods.iter().filter_map(Peer::of).collect();
        Ok(Snapshot { secrets, peers, stateful_set: set.map(|it| it.metadata) })
    }

    fn decide_secrets(
        &self,
        resource: &KvCluster,
        cluster: &ValidCluster,
        snapshot: &Snapshot<'_>,
        supplied: &BTreeMap<String, Data>,
    ) -> Result<Decision, ReconcileError> {
        let status = self.stored_status();
        let owners = Some(vec![cluster.as_owner()]);
        let own = ObjectMeta { owner_references: owners, ..ObjectMeta::default() };
        let is_of_predecessor = |set: &ObjectMeta| {
            matches!(owner::check("", set, &own), Err(ReconcileError::Waiting(_)))
        };
        // Pods outlive a StatefulSet that is deleted with --cascade=orphan.
        let has_run = self.has_run();
        let secrets = self.context.watched.secrets_of(&cluster.namespace, &cluster.name);
        let login =
            secrets.iter().find(|it| it.name_any() == cluster.names().operator_login_secret());
        let published = login.and_then(|it| it.data.as_ref()?.get(PASSWORD));
        let input = Input {
            cluster,
            requests: resource.annotations(),
            stored: &snapshot.secrets.contents(),
            supplied,
            peers: &snapshot.peers,
            answers: &self.memory.security.prober.answers,
            user_answers: &self.memory.security.user_prober.answers,
            remembered_users: self.memory.security.for_clients.get(&Kind::Users),
            published_password: published.map(|it| it.0.as_slice()),
            random_password: &random_secret(),
            is_new: snapshot.stateful_set.as_ref().is_none_or(is_of_predecessor)
                && (!has_run || snapshot.peers.is_empty()),
            last_mode: status.tls.and_then(|it| it.mode.parse().ok()).unwrap_or(Mode::Off),
            now: now().0.as_second(),
        };
        decide(input).map_err(|error| ReconcileError::Failed(format!("cannot issue {error}")))
    }

    /// Acts on a decision whose Secrets are stored. `written` are those that had to be written.
    async fn follow_up(
        &mut self,
        cluster: &ValidCluster,
        snapshot: &Snapshot<'_>,
        decision: Decision,
        written: &[Kind],
    ) -> Result<(), ReconcileError> {
        let Decision { mut secrets, settings, blocker, started, progress, users, summary } =
            decision;
        let digest = summary.status.as_ref().map_or("", |it| &it.digest);
        let action = format!("Secure/{digest}/{}", now().0.as_second());
        self.publish(started.map(|note| events::normal("TlsChanged", action, &note))).await;
        let (context, memory) = (self.context, &mut self.memory.security);
        if let Some(settings) = settings {
            memory.use_settings(settings);
        }
        secrets.retain(|kind, _| matches!(kind, Kind::Users | Kind::PublishedCas));
        // Jobs keep their login while a decision leaves the users as they are.
        memory.for_clients.retain(|kind, _| *kind == Kind::Users && cluster.spec.auth.is_some());
        memory.for_clients.append(&mut secrets);

        let object = ObjectRef::new(&cluster.name).within(&cluster.namespace);
        for peer in &progress.to_ask {
            memory.prober.ask(peer, &object, &context.triggers, ask_for_tls);
        }
        let FollowUp { progress: of_users, next_password, is_active } = users;
        // The token is unknown only during the first reconcile.
        let token = memory.credentials.as_ref().map(|it| &it.tokens.primary);
        for (peer, token) in of_users.to_ask.iter().filter_map(|peer| Some((peer, token?))) {
            let (tls, token, password) = (memory.tls.clone(), token.clone(), next_password.clone());
            let question = |address| ask_for_users(address, tls, token, password).map(Some);
            memory.user_prober.ask(peer, &object, &context.triggers, question);
        }
        let is_asking_later = token.is_none() && !of_users.to_ask.is_empty();
        let names: Vec<String> = written.iter().map(|kind| kind.name(cluster.names())).collect();
        let changed = snapshot.peers.iter();
        let changed = changed.filter(|peer| peer.secrets.iter().any(|it| names.contains(it)));
        let recent = [&progress, &of_users].into_iter().filter(|it| it.is_recent);
        let stale = recent.flat_map(|it| &it.waiting).filter(|(_, lag)| *lag == Lag::Stale);
        let changed: BTreeSet<String> = changed.map(|peer| peer.name.clone()).collect();
        let stale: BTreeSet<String> = stale.map(|(peer, _)| peer.name.clone()).collect();
        let pods = api(&context.client, Some(&cluster.namespace));
        let is_refreshing = memory.refresher.refresh(&pods, changed, stale).await;

        let is_loading = progress.is_recent || of_users.is_recent;
        let is_polling = is_active || !supplied_names(&cluster.spec).is_empty();
        let requeue = if is_loading || is_refreshing || is_asking_later {
            Some(ROLLOUT_INTERVAL)
        } else if !progress.waiting.is_empty() || is_polling {
            Some(BLOCKED_INTERVAL)
        } else {
            summary.status.is_some().then_some(RENEWAL_INTERVAL)
        };
        memory.outcome = Some((summary, requeue));
        match blocker {
            None => Ok(()),
            Some(why) if snapshot.stateful_set.is_none() => Err(ReconcileError::Waiting(why)),
            Some(why) => Err(ReconcileError::Failed(why)),
        }
    }
}
