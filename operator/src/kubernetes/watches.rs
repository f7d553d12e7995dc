//! Shell. Watches and caches every object that has a cluster's label. A change to any of them
//! triggers a reconcile of that cluster.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use crd::KvCluster;
use crd::names::{CLUSTER_LABEL, COMPONENT_LABEL, Component, Names};
use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::{BoxStream, SelectAll};
use futures_util::{FutureExt, StreamExt, future, stream};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;

use crate::build::jobs::check_name;
use crate::observed::{
    ObservedAccess, ObservedArchiver, ObservedCronJob, ObservedJob, ObservedJobs, ObservedPod,
    ObservedPvc, ObservedRollout, ObservedState, ObservedStatefulSet, Peer, has_revoked_token,
    http_address, is_rolled_out, serving_router,
};

/// A KvCluster, guarded so that one that fails to parse does not break the watch for the others.
pub(crate) type Cluster = DeserializeGuard<KvCluster>;

/// The streams of clusters to reconcile.
pub(crate) type Triggers = SelectAll<BoxStream<'static, ObjectRef<Cluster>>>;

/// The cached objects of all clusters in one namespace, or in all namespaces.
pub(crate) struct Watched {
    stateful_sets: Store<StatefulSet>,
    deployments: Store<Deployment>,
    pods: Store<Pod>,
    pvcs: Store<PersistentVolumeClaim>,
    pub(crate) secrets: Store<Secret>,
    services: Store<Service>,
    jobs: Store<Job>,
    cron_jobs: Store<CronJob>,
    /// All NetworkPolicies, also those without a cluster's label.
    policies: Store<NetworkPolicy>,
    kinds: MetadataLookups,
    /// Completes when all stores are filled.
    /// [`Store::wait_until_ready`] wakes only the last task that polled it, so each store has one
    /// waiter, which all reconciles share.
    pub(crate) synced: Shared<BoxFuture<'static, ()>>,
}

/// Maps each kind to a function that looks up an object's metadata by namespace and name.
type MetadataLookups =
    BTreeMap<String, Box<dyn Fn(&str, &str) -> Option<ObjectMeta> + Send + Sync>>;

impl Watched {
    /// Starts watching one namespace or all. The caches fill only while the triggers are polled.
    pub(crate) fn new(client: &Client, namespace: Option<&str>) -> (Self, Triggers) {
        let (triggers, kinds, waiters) = (Triggers::new(), MetadataLookups::new(), Vec::new());
        let mut watches = WatchBuilder { client, namespace, triggers, kinds, waiters };
        watches.watch::<ServiceAccount>();
        watches.watch::<Role>();
        watches.watch::<RoleBinding>();
        watches.watch::<PodDisruptionBudget>();
        watches.watch::<NetworkPolicy>();
        let stateful_sets = watches.watch();
        let watched = Self {
            policies: watches.watch_policies(stateful_sets.clone()),
            stateful_sets,
            deployments: watches.watch(),
            pods: watches.watch(),
            pvcs: watches.watch(),
            secrets: watches.watch(),
            services: watches.watch(),
            jobs: watches.watch(),
            cron_jobs: watches.watch(),
            kinds: watches.kinds,
            synced: future::join_all(watches.waiters).map(drop).boxed().shared(),
        };
        (watched, watches.triggers)
    }

    /// The cached metadata of an object.
    pub(crate) fn metadata(&self, kind: &str, namespace: &str, name: &str) -> Option<ObjectMeta> {
        self.kinds.get(kind)?(namespace, name)
    }

    /// The observed state of one cluster, from the caches.
    pub(crate) fn observed(&self, namespace: &str, cluster: &str) -> ObservedState {
        let names = Names(cluster);
        let set = self.stateful_sets.get(&ObjectRef::new(cluster).within(namespace));
        let routers = self.deployments.get(&ObjectRef::new(&names.router()).within(namespace));
        let is_rolled_out = routers.as_deref().is_some_and(is_rolled_out);
        let pods = of_cluster(&self.pods, namespace, cluster);
        let now = Timestamp::now().as_second();
        let rollout = ObservedRollout::of(routers.as_deref(), pods.iter().map(Arc::as_ref), now);
        let of_routers =
            routers.as_ref().and_then(|it| Some((it.meta(), &it.spec.as_ref()?.template)));
        let of_set = set.as_ref().and_then(|it| Some((it.meta(), &it.spec.as_ref()?.template)));
        let policies =
            self.policies.state_filter(|it| it.meta().namespace.as_deref() == Some(namespace));
        let access =
            ObservedAccess::of(names, of_routers.or(of_set), policies.iter().map(Arc::as_ref));
        let routers = routers.and_then(|routers| routers.status.as_ref()?.available_replicas);
        // A Deployment that is only scaled keeps reporting that its rollout has finished.
        let is_router_pending = pods.iter().any(|pod| {
            pod.labels().get(COMPONENT_LABEL).is_some_and(|it| it == Component::Router.as_str())
                && pod.metadata.deletion_timestamp.is_none()
                && pod.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Pending")
        });
        let mut revoked_tokens = vec![Component::Storage, Component::Router];
        revoked_tokens.retain(|component| {
            let account = self.metadata("ServiceAccount", namespace, &names.account(*component));
            account.is_some_and(|it| pods.iter().any(|pod| has_revoked_token(pod, &it, now)))
        });
        let serving = pods.iter().filter_map(|pod| serving_router(pod)).collect();
        let running = pods.iter().filter(|pod| ObservedPod::of(pod).address.is_some());
        let containers = running.flat_map(|pod| pod.spec.iter().flat_map(|spec| &spec.containers));
        let ours = [Component::Storage, Component::Router].map(Component::as_str);
        let ours = containers.filter(|container| ours.contains(&&*container.name));
        let images = ours.filter_map(|container| container.image.clone()).collect();
        let pods = pods.into_iter().filter(|pod| {
            let component = pod.labels().get(COMPONENT_LABEL);
            component.is_some_and(|component| component == Component::Storage.as_str())
                && names.ordinal(&pod.name_any()).is_some()
        });
        let pvcs = of_cluster(&self.pvcs, namespace, cluster).into_iter().filter_map(|pvc| {
            let name = pvc.name_any();
            Some((names.shard_of_pvc(&name)?.to_owned(), ObservedPvc::of(&pvc)))
        });
        let placeholders = ObjectRef::new(&names.account(Component::Placeholder)).within(namespace);
        ObservedState {
            stateful_set: set.map(|set| ObservedStatefulSet::of(&set)),
            pods: pods.map(|pod| (pod.name_any(), ObservedPod::of(&pod))).collect(),
            pvcs: pvcs.collect(),
            routers_available: routers.unwrap_or(0),
            routers: serving,
            are_routers_current: is_rolled_out && !is_router_pending,
            placeholders: self.deployments.get(&placeholders).map(|it| {
                let is_scaled_up = it.spec.as_ref().and_then(|spec| spec.replicas) > Some(0);
                let status = it.status.as_ref().filter(|_| is_scaled_up);
                status.and_then(|status| status.available_replicas).unwrap_or(0)
            }),
            images,
            rollout,
            access,
            revoked_tokens,
            ..ObservedState::default()
        }
    }

    /// The pods of one cluster that have not ended, of every component.
    pub(crate) fn peers(&self, namespace: &str, cluster: &str) -> Vec<Peer> {
        of_cluster(&self.pods, namespace, cluster).iter().filter_map(|pod| Peer::of(pod)).collect()
    }

    /// The Secrets that have a cluster's label.
    pub(crate) fn secrets_of(&self, namespace: &str, cluster: &str) -> Vec<Arc<Secret>> {
        of_cluster(&self.secrets, namespace, cluster)
    }

    /// The Jobs and the archiver of one cluster. The caches must be [synced](Self::synced).
    pub(crate) fn jobs(&self, namespace: &str, cluster: &str) -> ObservedJobs {
        let (names, pods) = (Names(cluster), of_cluster(&self.pods, namespace, cluster));
        let mut jobs = of_cluster(&self.jobs, namespace, cluster);
        jobs.sort_by_key(|job| job.name_any());
        let of_component = |component: Component| {
            let is_it = move |label: &String| label == component.as_str();
            let jobs =
                jobs.iter().filter(move |it| it.labels().get(COMPONENT_LABEL).is_some_and(is_it));
            jobs.map(|job| ObservedJob::of(job, pods.iter().map(Arc::as_ref)))
        };
        let routers = [cluster, &names.router()].into_iter().find_map(|name| {
            http_address(self.services.get(&ObjectRef::new(name).within(namespace))?.as_ref())
        });
        let cron_jobs = of_cluster(&self.cron_jobs, namespace, cluster);
        let now = Timestamp::now().as_second();
        ObservedJobs {
            routers,
            cron_job: cron_jobs
                .iter()
                .find(|it| it.name_any() == names.backup())
                .map(|it| ObservedCronJob::of(it)),
            backups: of_component(Component::Backup).collect(),
            restore: of_component(Component::Restore).find(|it| it.name == names.restore()),
            check: of_component(Component::Restore).find(|it| it.name == check_name(names)),
            archiver: of_cluster(&self.deployments, namespace, cluster)
                .iter()
                .find(|it| it.name_any() == names.archiver())
                .map(|it| ObservedArchiver::of(it, pods.iter().map(Arc::as_ref), now)),
        }
    }
}

fn of_cluster<K>(store: &Store<K>, namespace: &str, cluster: &str) -> Vec<Arc<K>>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    store.state_filter(|object| {
        object.namespace().as_deref() == Some(namespace)
            && object.labels().get(CLUSTER_LABEL).is_some_and(|label| label == cluster)
    })
}

/// The API of a kind, for one namespace or for all.
pub(crate) fn api<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// Collects the triggers, lookups and waiters of the watches as they are started.
struct WatchBuilder<'a> {
    client: &'a Client,
    namespace: Option<&'a str>,
    triggers: Triggers,
    kinds: MetadataLookups,
    waiters: Vec<BoxFuture<'static, ()>>,
}

/// A namespaced kind that can be watched and cached.
trait Watchable:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
}

impl<K> Watchable for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + Sync
        + 'static
{
}

impl WatchBuilder<'_> {
    /// Watches the objects that have a cluster's label.
    fn watch<K: Watchable>(&mut self) -> Store<K> {
        let config = watcher::Config::default().labels(CLUSTER_LABEL);
        let store = self.reflect(config, |object: &K| Vec::from_iter(cluster_of(object)));
        let cached = store.clone();
        let metadata = move |namespace: &str, name: &str| {
            Some(cached.get(&ObjectRef::new(name).within(namespace))?.meta().clone())
        };
        self.kinds.insert(K::kind(&()).into_owned(), Box::new(metadata));
        store
    }

    /// Watches all NetworkPolicies. Each may concern any cluster in its namespace.
    fn watch_policies(&mut self, sets: Store<StatefulSet>) -> Store<NetworkPolicy> {
        self.reflect(watcher::Config::default(), move |policy: &NetworkPolicy| {
            let sets = sets.state_filter(|set| set.meta().namespace == policy.meta().namespace);
            sets.iter().filter_map(|set| cluster_of(set.as_ref())).collect()
        })
    }

    /// Caches the objects, and reconciles the clusters that each change concerns.
    fn reflect<K: Watchable>(
        &mut self,
        config: watcher::Config,
        concerned: impl Fn(&K) -> Vec<ObjectRef<Cluster>> + Send + 'static,
    ) -> Store<K> {
        let (store, writer) = reflector::store();
        let stream = watcher(api::<K>(self.client, self.namespace), config)
            .default_backoff()
            .modify(|object| object.managed_fields_mut().clear())
            .reflect(writer)
            .touched_objects()
            .flat_map(move |object| {
                let object =
                    object.inspect_err(|error| tracing::warn!(%error, "a watch failed; retrying"));
                stream::iter(object.as_ref().map(&concerned).unwrap_or_default())
            });
        self.triggers.push(stream.boxed());
        let synced = store.clone();
        let waiter = async move { synced.wait_until_ready().await.unwrap_or_default() };
        self.waiters.push(waiter.boxed());
        store
    }
}

fn cluster_of<K: Resource>(object: &K) -> Option<ObjectRef<Cluster>> {
    let cluster = object.labels().get(CLUSTER_LABEL)?;
    Some(ObjectRef::new(cluster).within(&object.namespace()?))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn every_reconcile_that_waits_for_the_caches_is_woken() {
        let empty = json!({ "metadata": { "resourceVersion": "1" }, "items": [] });
        let client = crate::tests::client(move |_, _, _| (200, empty.clone()));
        let (watched, triggers) = Watched::new(&client, None);
        let waiting: Vec<_> = (0..10).map(|_| tokio::spawn(watched.synced.clone())).collect();
        tokio::task::yield_now().await;
        assert!(!waiting.iter().any(tokio::task::JoinHandle::is_finished));
        tokio::spawn(triggers.count());
        let woken = tokio::time::timeout(Duration::from_secs(60), future::try_join_all(waiting));
        assert_eq!(woken.await.unwrap().unwrap().len(), 10);
    }
}
