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
use shard_api::{Membership, Secret};
use tokio::sync::watch;

mod advice;
mod known;
mod leaders;
mod servers;
mod status;

pub(crate) use advice::advice;
pub(crate) use known::Facts;
pub(crate) use status::status;

use known::Known;
use leaders::Leaders;

/// The Kubernetes watches, and the state observed through them.
pub(crate) struct KubernetesSource {
    cluster: ClusterName,
    client: LazyClient,
    watches: Option<Watches>,
    known: Known,
    leaders: Leaders,
    /// The last error about the KvCluster, kept so that it is reported only once.
    told: Option<String>,
    facts: watch::Sender<Arc<Facts>>,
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
        token: Option<Secret>,
    ) -> (Self, watch::Receiver<Arc<Facts>>) {
        let (facts, published) = watch::channel(Arc::default());
        let (known, leaders) = (Known::new(cluster.clone()), Leaders::new(token));
        (Self { cluster, client, watches: None, known, leaders, told: None, facts }, published)
    }

    /// Whether the watches are running. They back off internally, so the caller need not sleep
    /// after an error and miss a leader change.
    pub(crate) const fn backs_off(&self) -> bool {
        self.watches.is_some()
    }

    /// Waits for one watch event. Returns the membership if the event changed it.
    pub(crate) async fn next(&mut self) -> Result<Option<Membership>, String> {
        if self.watches.is_none() {
            let client = self.client.get().await.map_err(|error| self.explain(&error, CLUSTERS))?;
            self.watches = Some(Watches::start(client, &self.cluster));
        }
        let Some(Watches { clusters, slices }) = &mut self.watches else { return Ok(None) };
        let taken = tokio::select! {
            Some(event) = clusters.next() => {
                let event = event.map_err(|error| self.failed(error, CLUSTERS))?;
                Some(self.known.take_cluster(event))
            }
            Some(event) = slices.next() => {
                self.known.take_slice(&event.map_err(|error| self.failed(error, SLICES))?);
                None
            }
            Some(hosts) = self.leaders.next() => {
                self.known.take_hosts(hosts);
                None
            }
            else => {
                self.watches = None;
                return Err("the watches ended".to_owned());
            }
        };
        if let Some((cluster, hosts)) = self.known.hosts() {
            self.leaders.follow(cluster, &hosts);
        }
        self.facts.send_replace(self.known.facts());
        if let Some(taken) = taken {
            let trouble = taken.err();
            let is_news = trouble != self.told;
            self.told.clone_from(&trouble);
            if let (Some(why), true) = (trouble, is_news) {
                return Err(why);
            }
        }
        Ok(self.known.membership())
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
        let of_nodes = watcher::Config::default().labels(&Names(name).slice_selector());
        Self {
            clusters: watcher(clusters, this_one).default_backoff().boxed(),
            slices: watcher(slices, of_nodes).default_backoff().boxed(),
        }
    }
}
