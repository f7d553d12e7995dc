//! Shell. Discovers the other hosts from the EndpointSlices of their Service. The addresses are
//! cached on the volume, so that a host can start while the API server is unavailable.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use crd::api::{ClusterName, LazyClient, storage_pods};
use crd::names::{Names, STORAGE_HTTP_PORT};
use futures_util::StreamExt as _;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::runtime::{WatchStreamExt as _, reflector, watcher};
use shard_api::HostAddresses;
use shell::durable_file::replace;
use tokio::sync::watch;

const FILE: &str = "neighbours.json";

/// Keeps `hosts` supplied with the pods' addresses. Returns only if no API client can be created.
pub(super) async fn watch_endpoints(
    cluster: &ClusterName,
    dir: PathBuf,
    hosts: &watch::Sender<HostAddresses>,
) -> Result<(), kube::Error> {
    let json = std::fs::read(dir.join(FILE)).unwrap_or_default();
    let mut known: BTreeMap<String, SocketAddr> = serde_json::from_slice(&json).unwrap_or_default();
    hosts.send_replace(known.clone());
    let client = LazyClient::default().get().await?.clone();
    let api: Api<EndpointSlice> = Api::namespaced(client, &cluster.namespace);
    let watch_config = watcher::Config::default().labels(&Names(&cluster.name).slice_selector());
    let (slices, writer) = reflector::store();
    let mut events = watcher(api, watch_config).default_backoff().reflect(writer).boxed();
    while let Some(event) = events.next().await {
        if let Err(error) = event {
            tracing::warn!(%error, "keeping the last known addresses of the other pods");
        }
        let pods = storage_pods(&slices.state()).into_iter();
        let found: BTreeMap<String, SocketAddr> =
            pods.map(|(name, pod)| (name, (pod.address, STORAGE_HTTP_PORT).into())).collect();
        // The set is empty before the initial list completes, and if the Service has been deleted.
        if !found.is_empty() && found != known {
            hosts.send_replace(found.clone());
            known.clone_from(&found);
            let path = dir.join(FILE);
            let persist = move || replace(&path, &serde_json::to_vec(&found)?);
            if let Ok(Err(error)) = shell::blocking::run(persist).await {
                tracing::warn!(%error, "cannot persist the addresses of the other pods");
            }
        }
    }
    Ok(())
}
