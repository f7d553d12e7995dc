//! Pure. Finds the addresses of the storage pods in the EndpointSlices of their Service.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};

/// Limit on tracked storage pods: a full ring, plus as many pods that are joining or leaving.
pub const MAX_STORAGE_PODS: usize = 2 * ring::MAX_MEMBERS;

/// The address and readiness of a storage pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoragePod {
    /// The pod's IP address.
    pub address: IpAddr,
    /// Whether Kubernetes reports the endpoint as serving.
    pub is_serving: bool,
}

/// Chooses among endpoints with the same hostname, which occur while a pod moves. The highest rank
/// wins: not terminating, then serving, then ready, then IPv4, then the lowest address.
type Rank = (bool, bool, bool, bool, Reverse<IpAddr>);

/// Returns the storage pods by name, at most [`MAX_STORAGE_PODS`] of them.
#[must_use]
pub fn storage_pods(slices: &[Arc<EndpointSlice>]) -> BTreeMap<String, StoragePod> {
    let mut best: BTreeMap<&str, (Rank, StoragePod)> = BTreeMap::new();
    for (name, rank, pod) in slices.iter().flat_map(|slice| &slice.endpoints).filter_map(read) {
        if best.get(name).map_or(best.len() < MAX_STORAGE_PODS, |(known, _)| *known < rank) {
            best.insert(name, (rank, pod));
        }
    }
    best.into_iter().map(|(name, (_, pod))| (name.to_owned(), pod)).collect()
}

fn read(endpoint: &Endpoint) -> Option<(&str, Rank, StoragePod)> {
    let name = endpoint.hostname.as_deref()?;
    let address: IpAddr = endpoint.addresses.first()?.parse().ok()?;
    let conditions = endpoint.conditions.clone().unwrap_or_default();
    let is_ready = conditions.ready.unwrap_or(true);
    let is_serving = conditions.serving.unwrap_or(is_ready);
    let is_terminating = conditions.terminating.unwrap_or(false);
    let rank = (!is_terminating, is_serving, is_ready, address.is_ipv4(), Reverse(address));
    Some((name, rank, StoragePod { address, is_serving }))
}
