//! Shell. Discovers the shards on Kubernetes by watching the KvCluster and the EndpointSlices of
//! its storage pods. The API server is never polled.

use std::sync::Arc;

use crd::api::{ClusterName, LazyClient, Request, api_resource, explain};
use crd::names::{Component, Names};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::core::DynamicObject;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client};
use shard_api::{Access, RingMembership};
use tokio::sync::watch;

mod advice;
mod conditions;
mod endpoints;
mod inspector;
mod leaders;
mod resource;
mod status;
mod watch_state;

pub(crate) use advice::advice;
pub(crate) use inspector::Inspector;
pub(crate) use watch_state::ObservedState;

use leaders::Leaders;
use watch_state::WatchState;

/// The Kubernetes watches, and the state observed through them.
pub(crate) struct KubernetesSource {
    cluster: ClusterName,
    client: LazyClient,
    watches: Option<Watches>,
    state: WatchState,
    leaders: Leaders,
    /// The last error about the KvCluster, kept so that it is reported only once.
    reported: Option<String>,
    observed: watch::Sender<Arc<ObservedState>>,
}

type Stream<K> = BoxStream<'static, watcher::Result<Event<K>>>;

struct Watches {
    clusters: Stream<DynamicObject>,
    slices: Stream<EndpointSlice>,
}

const CLUSTERS: &str = "kvclusters";
const SLICES: &str = "endpointslices";

impl KubernetesSource {
    /// Creates a source, and a receiver for its observed state. The watches start on first use.
    pub(crate) fn new(
        cluster: ClusterName,
        client: LazyClient,
        access: &Access,
    ) -> (Self, watch::Receiver<Arc<ObservedState>>) {
        let (observed, published) = watch::channel(Arc::default());
        let (state, leaders) = (WatchState::new(cluster.clone()), Leaders::new(access.clone()));
        (
            Self { cluster, client, watches: None, state, leaders, reported: None, observed },
            published,
        )
    }

    /// Whether the watches are running. They back off internally, so the caller need not sleep
    /// after an error. Sleeping would delay the news of a leader change.
    pub(crate) const fn backs_off(&self) -> bool {
        self.watches.is_some()
    }

    /// Waits for one watch event. Returns the membership if the event changed it.
    pub(crate) async fn next(&mut self) -> Result<Option<RingMembership>, String> {
        if self.watches.is_none() {
            let client = self.client.get().await.map_err(|error| self.explain(&error, CLUSTERS))?;
            self.watches = Some(Watches::start(client, &self.cluster));
        }
        let Some(Watches { clusters, slices }) = &mut self.watches else { return Ok(None) };
        let applied = tokio::select! {
            Some(event) = clusters.next() => {
                let event = event.map_err(|error| self.failed(error, CLUSTERS))?;
                Some(self.state.apply_cluster_event(event))
            }
            Some(event) = slices.next() => {
                self.state.apply_slice_event(&event.map_err(|error| self.failed(error, SLICES))?);
                None
            }
            Some(hosts) = self.leaders.next() => {
                self.state.set_hosts(hosts);
                None
            }
            else => {
                self.watches = None;
                return Err("the watches ended".to_owned());
            }
        };
        if let Some((cluster, hosts)) = self.state.hosts() {
            self.leaders.follow(cluster, &hosts);
        }
        self.observed.send_replace(self.state.observed());
        if let Some(applied) = applied {
            let error = applied.err();
            let is_new = error != self.reported;
            self.reported.clone_from(&error);
            if let (Some(why), true) = (error, is_new) {
                return Err(why);
            }
        }
        Ok(self.state.membership())
    }

    fn explain(&self, error: &kube::Error, resource: &'static str) -> String {
        let role = Names(&self.cluster.name).account(Component::Router);
        let request = Request { cluster: &self.cluster, verbs: "list and watch", resource, role };
        explain(error, &request)
    }

    fn failed(&self, error: watcher::Error, resource: &'static str) -> String {
        match error {
            watcher::Error::InitialListFailed(error)
            | watcher::Error::WatchStartFailed(error)
            | watcher::Error::WatchFailed(error) => self.explain(&error, resource),
            watcher::Error::WatchError(status) => self.explain(&kube::Error::Api(status), resource),
            error @ watcher::Error::NoResourceVersion => {
                format!("the API server sent an invalid response: {error}")
            }
        }
    }
}

impl Watches {
    fn start(client: &Client, cluster: &ClusterName) -> Self {
        let ClusterName { namespace, name } = cluster;
        let clusters: Api<DynamicObject> =
            Api::namespaced_with(client.clone(), namespace, &api_resource());
        let this_one = watcher::Config::default().fields(&format!("metadata.name={name}"));
        let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), namespace);
        let of_shards = watcher::Config::default().labels(&Names(name).slice_selector());
        Self {
            clusters: watcher(clusters, this_one).default_backoff().boxed(),
            slices: watcher(slices, of_shards).default_backoff().boxed(),
        }
    }
}
