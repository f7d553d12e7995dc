//! Shell. Reads the ring document from the status of the KvCluster.

use crd::api::{ClusterName, LazyClient, Request, api_resource, committed_ring, explain};
use kube::Api;
use kube::core::DynamicObject;
use ring::RingDocument;

/// Fetches the KvCluster, bypassing any cache. The client is created on first use, so that a shard
/// can start and recover while the API server is unreachable.
pub(super) async fn read(
    cluster: &ClusterName,
    client: &LazyClient,
) -> Result<RingDocument, String> {
    let object = get(cluster, client).await.map_err(|error| {
        let names = crd::names::Names(&cluster.name);
        let role = names.account(crd::names::Component::Storage);
        explain(&error, &Request { cluster, verbs: "get", resource: "kvclusters", role })
    })?;
    committed_ring(cluster, &object).map_err(|error| error.to_string())
}

async fn get(cluster: &ClusterName, client: &LazyClient) -> Result<DynamicObject, kube::Error> {
    let client = client.get().await?.clone();
    let ClusterName { namespace, name } = cluster;
    Api::namespaced_with(client, namespace, &api_resource()).get(name).await
}

#[cfg(test)]
mod tests;
