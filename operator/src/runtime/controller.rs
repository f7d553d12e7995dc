//! Shell. Runs the controllers, which reconcile a cluster whenever one of its objects changes.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crd::KvCluster;
use crd::api::ClusterName;
use futures_util::{StreamExt, future, stream};
use kube::api::ListParams;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher;
use kube::{Client, Resource as _, ResourceExt as _};
use shell::backoff::Backoff;
use shell::clock::since_boot;
use shell::drain::DrainToken;
use tokio::sync::mpsc;

use crate::config::Config;
use crate::error::ReconcileError;
use crate::kubernetes::apply::FIELD_MANAGER;
use crate::kubernetes::watches::{Cluster, Watched, api};
use crate::metrics::{Metrics, OutcomeLabels};
use crate::reconcile::context::{Context, name_of, revision_of};
use crate::reconcile::reconcile;
use crate::replicas::infrastructure::Infrastructure;

/// Capacity of the queue of reconciles that coordinators and hosts have triggered.
const MAX_QUEUED_TRIGGERS: usize = 1_024;
/// Changes within this window are handled by a single reconcile.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Maximum number of concurrent reconciles per controller.
const CONCURRENCY: u16 = 16;
/// The delays after consecutive failed reconciles.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));
/// How often the backlog is compared with the clusters that exist.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(1);

/// Reconciles the clusters of all watched namespaces until shutdown.
pub(crate) async fn run(
    client: &Client,
    config: &Config,
    metrics: &Arc<Metrics>,
    drain: &DrainToken,
) {
    let (infrastructure, maintain) = Infrastructure::new(client);
    let namespaces = config.namespaces.iter().map(|namespace| Some(&**namespace));
    let all = config.namespaces.is_empty().then_some(None);
    let scopes: Vec<Option<&str>> = namespaces.chain(all).collect();
    let (clusters, controllers): (Vec<_>, Vec<_>) = scopes
        .iter()
        .map(|scope| controller(client, config, metrics, drain, *scope, infrastructure.clone()))
        .unzip();
    let listing = expect_clusters(client, &scopes, &infrastructure);
    tokio::select! {
        _ = future::join_all(controllers) => {}
        _ = future::join3(maintain, listing, track_backlog(&clusters, metrics)) => {}
    }
}

/// Tells the queue of upgrades which clusters exist. The controllers' caches cannot, because an
/// empty one may still be loading.
async fn expect_clusters(client: &Client, scopes: &[Option<&str>], shared: &Infrastructure) {
    let mut names = BTreeSet::new();
    for scope in scopes {
        match api::<KvCluster>(client, *scope).list_metadata(&ListParams::default()).await {
            Ok(found) => names.extend(found.iter().map(|it| ClusterName {
                namespace: it.namespace().unwrap_or_default(),
                name: it.name_any(),
            })),
            Err(error) => {
                tracing::warn!(%error, "cannot list the clusters, so their upgrades start later");
                return;
            }
        }
    }
    shared.upgrades().expect(names);
}

/// Keeps the backlog, the list of clusters that await a reconcile, up to date. Never returns.
async fn track_backlog(clusters: &[Store<Cluster>], metrics: &Metrics) {
    loop {
        let all = clusters.iter().flat_map(Store::state);
        let live = all.filter(|cluster| cluster.meta().deletion_timestamp.is_none());
        metrics.backlog().observe(live.map(|it| (name_of(&it), revision_of(&it))), since_boot());
        tokio::time::sleep(BACKLOG_INTERVAL).await;
    }
}

/// Returns the cluster cache and the controller for one namespace, or for all namespaces.
fn controller(
    client: &Client,
    config: &Config,
    metrics: &Arc<Metrics>,
    drain: &DrainToken,
    namespace: Option<&str>,
    infrastructure: Infrastructure,
) -> (Store<Cluster>, impl Future<Output = ()> + use<>) {
    let (watched, triggers) = Watched::new(client, namespace);
    let (sender, mut receiver) = mpsc::channel(MAX_QUEUED_TRIGGERS);
    let reporter =
        Reporter { controller: FIELD_MANAGER.to_owned(), instance: Some(config.identity.clone()) };
    let context = Arc::new(Context {
        client: client.clone(),
        config: config.clone(),
        watched,
        infrastructure,
        metrics: Arc::clone(metrics),
        recorder: Recorder::new(client.clone(), reporter),
        triggers: sender,
        memories: Mutex::default(),
    });
    let receiver = stream::poll_fn(move |task| receiver.poll_recv(task));
    let drain = drain.clone();
    let controller = Controller::new(api::<Cluster>(client, namespace), watcher::Config::default());
    let clusters = controller.store();
    let running = controller
        .reconcile_on(stream::select(triggers, receiver))
        .with_config(controller::Config::default().debounce(DEBOUNCE).concurrency(CONCURRENCY))
        .graceful_shutdown_on(async move { drain.signaled().await })
        .run(reconcile, error_policy, Arc::clone(&context))
        .for_each(move |result| {
            record_outcome(&context, result);
            future::ready(())
        });
    (clusters, running)
}

#[expect(clippy::needless_pass_by_value, reason = "the controller requires this signature")]
fn error_policy(cluster: Arc<Cluster>, _: &ReconcileError, context: Arc<Context>) -> Action {
    let failures = context.memories().get(&name_of(&cluster)).map_or(1, |memory| memory.failures);
    Action::requeue(BACKOFF.delay(failures.saturating_sub(1)))
}

type ControllerResult<E> =
    Result<(ObjectRef<Cluster>, Action), controller::Error<ReconcileError, E>>;

fn record_outcome<E: Display>(context: &Context, outcome: ControllerResult<E>) {
    let outcome = match outcome {
        Ok((ObjectRef { namespace, name, .. }, _)) => {
            let cluster = ClusterName { namespace: namespace.unwrap_or_default(), name };
            let own = &context.config.own_namespace;
            let is_foreign = context.memories().get(&cluster).is_some_and(|it| it.is_foreign(own));
            if is_foreign { "declined" } else { "done" }
        }
        Err(controller::Error::ObjectNotFound(cluster)) => {
            let (namespace, name) = (cluster.namespace.unwrap_or_default(), cluster.name);
            let gone = ClusterName { namespace, name };
            context.memories().remove(&gone);
            context.infrastructure.upgrades().forget(&gone);
            context.metrics.status.forget(&gone);
            context.metrics.replication.forget(&gone);
            context.metrics.backup.forget(&gone);
            context.metrics.tls.forget(&gone);
            "gone"
        }
        Err(controller::Error::ReconcilerFailed(error, cluster)) => {
            tracing::warn!(%cluster, %error, "reconcile failed");
            "failed"
        }
        Err(error) => {
            tracing::warn!(%error, "the controller was interrupted");
            "interrupted"
        }
    };
    context.metrics.reconciles.get_or_create(&OutcomeLabels { outcome }).inc();
}
