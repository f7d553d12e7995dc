//! Pure. Accumulates watch events and derives the membership from them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use capacity::Sites;
use crd::api::{ClusterName, committed_ring};
use handoff::{ClusterId, Shard};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::core::DynamicObject;
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::Event;
use ring::RingDocument;
use shard_api::{HostedReplica, Hosts, RingMembership, ShardAddresses};

use super::endpoints::{ShardLocation, shards, sites};

/// The observed state that the admin routes need in addition to the routing table.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedState {
    /// The KvCluster, or `None` if it has not been seen yet or was deleted.
    pub(crate) object: Option<Arc<DynamicObject>>,
    /// The ring document in use.
    pub(crate) document: Option<Arc<RingDocument>>,
    /// The storage pod endpoints, by shard name.
    pub(crate) shards: BTreeMap<String, ShardLocation>,
    /// The nodes and zones of those pods.
    pub(crate) sites: Sites,
    /// The hosts' reports. `None` until the cluster is seen to use replication.
    pub(crate) hosts: Option<Arc<Hosts>>,
}

impl ObservedState {
    /// The epoch of the ring document, or 0 if there is none.
    pub(super) fn ring_epoch(&self) -> u64 {
        self.document.as_ref().map_or(0, |document| document.epoch)
    }
}

/// The latest state from the watches. The ring and the addresses of its shards are kept until they
/// are replaced, even if the KvCluster or an endpoint disappears.
pub(super) struct WatchState {
    cluster: ClusterName,
    observed: ObservedState,
    /// Whether the LIST request in progress has returned the KvCluster.
    list_has_cluster: bool,
    slices: Writer<EndpointSlice>,
    /// Whether a list of EndpointSlices has completed.
    has_slices: bool,
    /// Each shard's last known leader, with its group and term. The entry stays while the shard has
    /// no leader, because its commands would have to wait without the entry too.
    leaders: BTreeMap<String, (Option<(u64, u64)>, ShardAddresses)>,
    /// The highest group and term that any replica of each shard has reported.
    terms: BTreeMap<String, (u64, u64)>,
    published: Option<RingMembership>,
}

impl WatchState {
    pub(super) fn new(cluster: ClusterName) -> Self {
        Self {
            cluster,
            observed: ObservedState::default(),
            list_has_cluster: false,
            slices: Writer::default(),
            has_slices: false,
            leaders: BTreeMap::new(),
            terms: BTreeMap::new(),
            published: None,
        }
    }

    pub(super) fn observed(&self) -> Arc<ObservedState> {
        Arc::new(self.observed.clone())
    }

    /// Applies a KvCluster event. An error explains why it yielded no usable ring document.
    pub(super) fn apply_cluster_event(
        &mut self,
        event: Event<DynamicObject>,
    ) -> Result<(), String> {
        match event {
            Event::Init => self.list_has_cluster = false,
            Event::Apply(object) | Event::InitApply(object) => {
                self.list_has_cluster = true;
                let ring = committed_ring(&self.cluster, &object);
                self.observed.object = Some(Arc::new(object));
                self.apply_ring(ring.map_err(|error| error.to_string())?)?;
            }
            Event::InitDone if self.list_has_cluster => {}
            Event::InitDone | Event::Delete(_) => {
                self.observed.object = None;
                return Err(format!("there is no KvCluster {}", self.cluster));
            }
        }
        Ok(())
    }

    fn apply_ring(&mut self, document: RingDocument) -> Result<(), String> {
        if let Some(known) = &self.observed.document {
            if known.cluster != document.cluster {
                return Err(format!(
                    "KvCluster {} is now another cluster; restart the router to serve it",
                    self.cluster
                ));
            }
            if known.epoch > document.epoch {
                return Err(format!(
                    "the ring of KvCluster {} went from epoch {} to {}; ignoring the older ring",
                    self.cluster, known.epoch, document.epoch
                ));
            }
        }
        self.observed.document = Some(Arc::new(document));
        self.update_locations();
        Ok(())
    }

    /// Applies an EndpointSlice event. A new list takes effect only when it is complete.
    pub(super) fn apply_slice_event(&mut self, event: &Event<EndpointSlice>) {
        self.has_slices |= matches!(event, Event::InitDone);
        self.slices.apply_watcher_event(event);
        self.observed.sites = sites(&self.slices.as_reader().state());
        self.update_locations();
    }

    /// The storage pods to long-poll for leaders, or `None` if the cluster never used replication.
    pub(super) fn hosts(&mut self) -> Option<(ClusterId, BTreeMap<String, SocketAddr>)> {
        if self.is_replicated() {
            self.observed.hosts.get_or_insert_default();
        }
        let document = self.observed.document.as_ref().filter(|_| self.observed.hosts.is_some())?;
        let pods = self.observed.shards.iter();
        let pods =
            pods.filter_map(|(name, it)| Some((name.clone(), it.addresses.http.parse().ok()?)));
        Some((document.cluster.parse().ok()?, pods.collect()))
    }

    pub(super) fn set_hosts(&mut self, hosts: Hosts) {
        self.observed.hosts = Some(Arc::new(hosts));
    }

    /// Whether any shard is replicated, or the spec requests replication.
    fn is_replicated(&self) -> bool {
        self.observed.object.as_ref().is_some_and(|object| {
            let mut shards = object.data["status"]["servers"].as_array().into_iter().flatten();
            object.data["spec"]["copies"].as_i64() > Some(1)
                || shards.any(|shard| shard["copies"].is_object())
        })
    }

    fn update_leaders(&mut self) {
        let (Some(document), Some(hosts)) = (&self.observed.document, &self.observed.hosts) else {
            return;
        };
        let listed = document.listed().filter_map(Shard::of);
        let listed: BTreeMap<_, _> = listed.map(|it| (it.name, it.incarnation)).collect();
        let is_replicated = self.is_replicated();
        self.leaders.retain(|shard, _| is_replicated && listed.contains_key(shard));
        self.terms.retain(|shard, _| is_replicated && listed.contains_key(shard));
        let is_listed =
            |shard: &str, it: &HostedReplica| listed.get(shard) == Some(&it.incarnation);
        hosts.raise_terms(&mut self.terms, is_listed);
        for (shard, (host, replica)) in hosts.leaders(is_listed) {
            // Ignore older groups and terms: replicas that were given up as lost may return, and a
            // replica with a hung disk keeps reporting itself as leader.
            let known = self.leaders.get(shard).and_then(|(group_and_term, _)| *group_and_term);
            let group_and_term = replica.group_and_term();
            if group_and_term.is_none() || group_and_term >= known {
                self.leaders
                    .insert(shard.clone(), (group_and_term.or(known), host.addresses(replica)));
            }
        }
    }

    fn update_locations(&mut self) {
        if let Some(document) = &self.observed.document {
            let slices = self.slices.as_reader().state();
            self.observed.shards = shards(&slices, document, &self.observed.shards);
        }
    }

    /// Returns the membership if it has changed since the last call.
    pub(super) fn membership(&mut self) -> Option<RingMembership> {
        self.update_leaders();
        let document = self.observed.document.as_ref().filter(|_| self.has_slices)?;
        let locations = self.observed.shards.iter();
        let mut shards: BTreeMap<_, _> =
            locations.map(|(name, location)| (name.clone(), location.addresses.clone())).collect();
        shards.extend(self.leaders.iter().map(|(name, (_, at))| (name.clone(), at.clone())));
        let terms = self.terms.iter().map(|(name, (_, term))| (name.clone(), *term)).collect();
        if let Some(last) = &self.published
            && last.document == **document
            && last.shards == shards
            && last.terms == terms
        {
            return None;
        }
        let generation = self.published.as_ref().map_or(0, |last| last.generation) + 1;
        let membership =
            RingMembership { generation, document: RingDocument::clone(document), shards, terms };
        self.published = Some(membership.clone());
        Some(membership)
    }
}

#[cfg(test)]
mod tests;
