//! Pure. Derives the shard addresses from the EndpointSlices of the storage pods' Service.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use capacity::{Site, Sites};
use crd::api::{StoragePod, storage_pods};
use crd::names;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use ring::RingDocument;
use shard_api::ShardAddresses;

/// The endpoint of one storage pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShardLocation {
    pub(crate) addresses: ShardAddresses,
    /// Whether Kubernetes reports the pod as serving.
    pub(crate) is_serving: bool,
}

/// Returns each shard's endpoint. A ring member without one keeps its previous address. That is
/// safe, because the handshake fails if another pod reuses the address.
pub(super) fn shards(
    slices: &[Arc<EndpointSlice>],
    document: &RingDocument,
    before: &BTreeMap<String, ShardLocation>,
) -> BTreeMap<String, ShardLocation> {
    let pods = storage_pods(slices).into_iter();
    let mut found: BTreeMap<String, ShardLocation> =
        pods.map(|(name, pod)| (name, location(pod))).collect();
    for member in document.listed() {
        if let (false, Some(location)) =
            (found.contains_key(&member.name), before.get(&member.name))
        {
            found.insert(
                member.name.clone(),
                ShardLocation { is_serving: false, ..location.clone() },
            );
        }
    }
    found
}

/// Returns the node and zone of each pod that has an endpoint.
pub(super) fn sites(slices: &[Arc<EndpointSlice>]) -> Sites {
    let sites = slices.iter().flat_map(|slice| &slice.endpoints).filter_map(|endpoint| {
        let site = Site { node: endpoint.node_name.clone(), zone: endpoint.zone.clone() };
        Some((endpoint.hostname.clone()?, site))
    });
    sites.collect()
}

fn location(StoragePod { address, is_serving }: StoragePod) -> ShardLocation {
    let at = |port| SocketAddr::new(address, port).to_string();
    let addresses = ShardAddresses {
        resp: at(names::STORAGE_RESP_PORT),
        http: at(names::STORAGE_HTTP_PORT),
        peer: at(names::STORAGE_PEER_PORT),
    };
    ShardLocation { addresses, is_serving }
}

#[cfg(test)]
mod tests {
    use crd::api::MAX_STORAGE_PODS;
    use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions};

    use super::*;

    /// Builds an endpoint. `conditions` has a letter for each of ready, serving and terminating.
    fn endpoint(name: &str, address: &str, conditions: &str) -> Endpoint {
        let is = |letter| Some(conditions.contains(letter));
        Endpoint {
            hostname: (!name.is_empty()).then(|| name.to_owned()),
            addresses: vec![address.to_owned()],
            conditions: Some(EndpointConditions {
                ready: is('r'),
                serving: is('s'),
                terminating: is('t'),
            }),
            ..Endpoint::default()
        }
    }

    fn slice(endpoints: Vec<Endpoint>) -> Arc<EndpointSlice> {
        Arc::new(EndpointSlice { endpoints, ..EndpointSlice::default() })
    }

    fn document(names: &[&str]) -> RingDocument {
        let incarnation = "f".repeat(32);
        let members = names.iter().map(|name| (*name, incarnation.as_str()));
        RingDocument::bootstrap(&incarnation, ring::Placement::Classic, 4, members).expect("a ring")
    }

    fn check(slices: &[Arc<EndpointSlice>], expected: &[(&str, &str, bool)]) {
        let found = shards(slices, &document(&["kv-0"]), &BTreeMap::new());
        let found: Vec<(&str, &str, bool)> = (found.iter())
            .map(|(name, location)| (&**name, &*location.addresses.resp, location.is_serving))
            .collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn slices_are_merged() {
        let slices = [
            slice(vec![endpoint("kv-1", "10.0.0.2", "rs"), endpoint("kv-0", "10.0.0.1", "r")]),
            slice(vec![endpoint("kv-2", "fd00::3", "rs"), endpoint("", "10.0.0.9", "rs")]),
            slice(vec![endpoint("kv-3", "kv-3.example", "rs")]),
        ];
        check(
            &slices,
            &[
                ("kv-0", "10.0.0.1:6400", false),
                ("kv-1", "10.0.0.2:6400", true),
                ("kv-2", "[fd00::3]:6400", true),
            ],
        );
        let no_conditions = Endpoint { conditions: None, ..endpoint("kv-0", "10.0.0.1", "") };
        check(&[slice(vec![no_conditions])], &[("kv-0", "10.0.0.1:6400", true)]);
    }

    #[test]
    fn the_healthier_of_two_endpoints_for_a_pod_wins() {
        for (worse, better) in [("rst", ""), ("", "s"), ("s", "rs"), ("t", "st")] {
            let (old, new) =
                (endpoint("kv-0", "10.0.0.1", worse), endpoint("kv-0", "10.0.0.2", better));
            let is_serving = better.contains('s');
            let expected = [("kv-0", "10.0.0.2:6400", is_serving)];
            check(&[slice(vec![old.clone(), new.clone()])], &expected);
            check(&[slice(vec![new]), slice(vec![old])], &expected);
        }
        let both = [endpoint("kv-0", "fd00::1", "rs"), endpoint("kv-0", "10.0.0.1", "rs")];
        check(&[slice(both.to_vec())], &[("kv-0", "10.0.0.1:6400", true)]);
    }

    #[test]
    fn a_ring_member_without_an_endpoint_keeps_its_address() {
        let all = ["kv-0", "kv-1"].map(|name| endpoint(name, "10.0.0.1", "rs"));
        let ring = document(&["kv-0"]);
        let before = shards(&[slice(all.to_vec())], &ring, &BTreeMap::new());
        let after = shards(&[], &ring, &before);
        assert_eq!(after.len(), 1);
        let location = &after["kv-0"];
        assert_eq!((&*location.addresses.peer, location.is_serving), ("10.0.0.1:6402", false));
    }

    #[test]
    fn the_number_of_shards_is_bounded() {
        let endpoints = |n: usize| {
            let names = (0..n).map(|n| format!("kv-{n}"));
            slice(names.map(|name| endpoint(&name, "10.0.0.1", "rs")).collect())
        };
        for n in [MAX_STORAGE_PODS, MAX_STORAGE_PODS + 1] {
            let found = shards(&[endpoints(n)], &document(&["kv-0"]), &BTreeMap::new());
            assert_eq!(found.len(), MAX_STORAGE_PODS);
        }
    }
}
