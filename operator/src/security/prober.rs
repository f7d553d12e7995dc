//! Shell. Asks pods which Secrets they have loaded, and prompts their kubelets to refresh them.
//! Questions about TLS and users run in the background, so an unreachable pod delays no reconcile.

mod previous;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use http::{Method, StatusCode};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::reflector::ObjectRef;
use net::Tls;
use net::http::HttpClient;
use serde_json::json;
use shard_api::{ClientError, LoadedUsers, Secret, ShardClient, Token, TokenRole, Tokens};
use shell::clock::since_boot;
use tls::Reports;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::Lag;
use super::users::Answer;
use crate::error::api::is_conflict_or_gone;
use crate::kubernetes::watches::Cluster;
use crate::observed::{Activity, Peer};

/// Any change to a pod makes its kubelet refresh the pod's volumes, which otherwise takes a minute.
const REFRESHED: &str = "ringkv.dev/secrets-refreshed";
/// The interval at which a refresh is repeated. A kubelet may see the pod change before the Secret.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const MAX_CONCURRENT_REFRESHES: usize = 16;
/// How long a pod has to answer.
const MAX_WAIT: Duration = Duration::from_secs(2);
const MAX_ANSWER_BYTES: usize = 16 << 10;

/// The answers of one cluster's pods, and the questions in flight. Dropping it cancels those.
pub(crate) struct Prober<A> {
    /// The latest answer of each pod, by UID.
    pub(crate) answers: BTreeMap<String, A>,
    /// The UIDs of the pods that are being asked.
    asked: BTreeSet<String>,
    questions: JoinSet<(String, Option<A>)>,
}

impl<A> Default for Prober<A> {
    fn default() -> Self {
        Self { answers: BTreeMap::new(), asked: BTreeSet::new(), questions: JoinSet::new() }
    }
}

impl<A: Clone + PartialEq + Send + 'static> Prober<A> {
    /// Takes in the answers that have arrived, and forgets the pods that are gone.
    pub(crate) fn collect(&mut self, peers: &[Peer]) {
        while let Some(Ok((uid, answer))) = self.questions.try_join_next() {
            self.asked.remove(&uid);
            match answer {
                Some(answer) => self.answers.insert(uid, answer),
                None => self.answers.remove(&uid),
            };
        }
        self.answers.retain(|uid, _| peers.iter().any(|peer| peer.uid == *uid));
    }

    /// Asks a pod, unless it is being asked. An answer that differs triggers a reconcile.
    pub(crate) fn ask<F: Future<Output = Option<A>> + Send + 'static>(
        &mut self,
        peer: &Peer,
        cluster: &ObjectRef<Cluster>,
        triggers: &mpsc::Sender<ObjectRef<Cluster>>,
        question: impl FnOnce(SocketAddr) -> F,
    ) {
        let Activity::Serving(address) = peer.activity else { return };
        if !self.asked.insert(peer.uid.clone()) {
            return;
        }
        let (uid, known) = (peer.uid.clone(), self.answers.get(&peer.uid).cloned());
        let (cluster, triggers) = (cluster.clone(), triggers.clone());
        let answer = question(address);
        self.questions.spawn(async move {
            let answer = answer.await;
            if answer != known {
                // If the queue is full, the next periodic reconcile collects the answer.
                drop(triggers.try_send(cluster));
            }
            (uid, answer)
        });
    }
}

/// Asks in plaintext, which works whatever certificates the pod has.
pub(crate) async fn ask_for_tls(address: SocketAddr) -> Option<Reports> {
    let client = HttpClient::new(MAX_WAIT).with_max_response_bytes(MAX_ANSWER_BYTES);
    let url = format!("http://{address}/tls");
    let response = client.send(Method::GET, &url, Vec::new().into(), MAX_WAIT).await.ok()?;
    let body = response.status().is_success().then(|| response.body())?;
    serde_json::from_slice(body).ok()
}

/// Asks a router which users it has loaded. `next_password` is that of the operator's user.
pub(crate) async fn ask_for_users(
    address: SocketAddr,
    tls: Tls,
    token: Secret,
    next_password: Option<Secret>,
) -> Answer {
    let client = HttpClient::new(MAX_WAIT).with_max_response_bytes(MAX_ANSWER_BYTES);
    let client = client.with_internal_tls(tls);
    let authorized = client.clone().with_authorization(token.bearer());
    let url = format!("http://{address}/admin/v1/users");
    match authorized.send(Method::GET, &url, Vec::new().into(), MAX_WAIT).await {
        Ok(response) if response.status() == StatusCode::NOT_FOUND => {
            let accepts_login = match next_password {
                Some(password) => previous::accepts_login(client, address, &password).await,
                None => false,
            };
            Answer::Previous { accepts_login }
        }
        Ok(response) if response.status().is_success() => serde_json::from_slice(response.body())
            .map_or(Answer::Unreachable, |LoadedUsers { digest }| Answer::Loaded(digest)),
        Ok(_) | Err(_) => Answer::Unreachable,
    }
}

/// Returns the pods that do not confirm that they have loaded `tokens`. This takes up to
/// [`MAX_WAIT`], and is needed only during a rotation.
pub(crate) async fn check_tokens<'a>(
    peers: &'a [Peer],
    tokens: &Tokens,
    tls: &Tls,
) -> Vec<(&'a Peer, Lag)> {
    // This token has this role in no other step of a rotation.
    let (token, expected) = match &tokens.secondary {
        Some(secondary) => (secondary, TokenRole::Secondary),
        None => (&tokens.primary, TokenRole::Only),
    };
    let token = Token::from(token.clone());
    let client = &ShardClient::new(MAX_WAIT).with_token(Some(&token)).with_tls(tls.clone());
    let answers = peers.iter().map(|peer| async move {
        let lag = match peer.activity {
            Activity::Failing => return None,
            Activity::Opaque => Lag::Opaque,
            Activity::Serving(address) => match client.token_role(&address.to_string()).await {
                Ok(role) if role == expected => return None,
                Ok(_) => Lag::Stale,
                Err(ClientError::Refused(it)) if it.status == 401 => Lag::Stale,
                Err(_) => Lag::Silent,
            },
        };
        Some((peer, lag))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

/// Prompts kubelets to refresh the volumes of pods.
#[derive(Default)]
pub(crate) struct Refresher {
    /// The names of the pods whose refresh is still to be repeated.
    repeated: BTreeSet<String>,
    /// When the next repetition is due, by a monotonic clock.
    due: Duration,
}

impl Refresher {
    /// Refreshes the pods in `changed` now and once more later, and those in `stale` at intervals.
    /// Returns whether a repetition is outstanding.
    pub(crate) async fn refresh(
        &mut self,
        api: &Api<Pod>,
        changed: BTreeSet<String>,
        stale: BTreeSet<String>,
    ) -> bool {
        let mut pods = changed.clone();
        if since_boot() >= self.due {
            pods.append(&mut self.repeated);
            pods.extend(stale);
        }
        if !pods.is_empty() {
            self.due = since_boot() + REFRESH_INTERVAL;
        }
        self.repeated.extend(changed);
        let annotations = json!({ REFRESHED: Timestamp::now().to_string() });
        let patch = &Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
        let annotate = |pod: String| async move {
            match api.patch_metadata(&pod, &PatchParams::default(), patch).await {
                Err(error) if !is_conflict_or_gone(&error) => {
                    tracing::warn!(%error, pod, "cannot annotate a pod; its Secrets will be late");
                }
                _ => {}
            }
        };
        stream::iter(pods).for_each_concurrent(MAX_CONCURRENT_REFRESHES, annotate).await;
        !self.repeated.is_empty()
    }
}
