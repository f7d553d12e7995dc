//! Pure. What the watches have shown so far, and the membership that follows.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use crd::api::{ClusterName, committed_ring};
use handoff::{ClusterId, Server};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::core::DynamicObject;
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::Event;
use ring::RingDocument;
use shard_api::{Hosts, Membership, ServerAddresses};

use super::servers::{Place, servers};

/// What there is to tell beside the table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// The KvCluster, once it was seen and unless it was deleted.
    pub(crate) object: Option<Arc<DynamicObject>>,
    /// The ring document that the router goes by.
    pub(crate) document: Option<Arc<RingDocument>>,
    /// Where the servers are.
    pub(crate) servers: BTreeMap<String, Place>,
}

/// See the module. Once something is known it is kept until something newer takes its place: an
/// object or an endpoint that is away is no reason to forget where servers were.
pub(super) struct Known {
    cluster: ClusterName,
    facts: Facts,
    /// Whether the list that is under way has shown the KvCluster.
    is_listed: bool,
    slices: Writer<EndpointSlice>,
    /// Whether a list of slices has been seen whole.
    has_slices: bool,
    /// What the pods say, from when the cluster was seen to have several copies.
    hosts: Option<Hosts>,
    /// With their groups and terms. While no copy of a server leads, commands may as well wait for
    /// the last.
    leaders: BTreeMap<String, (Option<(u64, u64)>, ServerAddresses)>,
    published: Option<Membership>,
}

impl Known {
    pub(super) fn new(cluster: ClusterName) -> Self {
        Self {
            cluster,
            facts: Facts::default(),
            is_listed: false,
            slices: Writer::default(),
            has_slices: false,
            hosts: None,
            leaders: BTreeMap::new(),
            published: None,
        }
    }

    pub(super) fn facts(&self) -> Arc<Facts> {
        Arc::new(self.facts.clone())
    }

    /// Takes news of the KvCluster. An error says why there is no newer ring document in it.
    pub(super) fn take_cluster(&mut self, event: Event<DynamicObject>) -> Result<(), String> {
        match event {
            Event::Init => self.is_listed = false,
            Event::Apply(object) | Event::InitApply(object) => {
                self.is_listed = true;
                let ring = committed_ring(&self.cluster, &object);
                self.facts.object = Some(Arc::new(object));
                self.take_ring(ring.map_err(|error| error.to_string())?)?;
            }
            Event::InitDone if self.is_listed => {}
            Event::InitDone | Event::Delete(_) => {
                self.facts.object = None;
                return Err(format!("there is no KvCluster {}", self.cluster));
            }
        }
        Ok(())
    }

    fn take_ring(&mut self, document: RingDocument) -> Result<(), String> {
        if let Some(known) = &self.facts.document {
            if known.cluster != document.cluster {
                return Err(format!(
                    "KvCluster {} has become another cluster; a router of it has to be started",
                    self.cluster
                ));
            }
            if known.epoch > document.epoch {
                return Err(format!(
                    "the ring of KvCluster {} fell from epoch {} to {}; the older one is ignored",
                    self.cluster, known.epoch, document.epoch
                ));
            }
        }
        self.facts.document = Some(Arc::new(document));
        self.place_servers();
        Ok(())
    }

    /// Takes news of the endpoints. A list counts when it is whole.
    pub(super) fn take_slice(&mut self, event: &Event<EndpointSlice>) {
        self.has_slices |= matches!(event, Event::InitDone);
        self.slices.apply_watcher_event(event);
        self.place_servers();
    }

    /// The pods that are to be asked who leads.
    pub(super) fn hosts(&mut self) -> Option<(ClusterId, BTreeMap<String, SocketAddr>)> {
        if self.has_copies() {
            self.hosts.get_or_insert_default();
        }
        let document = self.facts.document.as_ref().filter(|_| self.hosts.is_some())?;
        let pods = self.facts.servers.iter();
        let pods =
            pods.filter_map(|(name, it)| Some((name.clone(), it.addresses.http.parse().ok()?)));
        Some((document.cluster.parse().ok()?, pods.collect()))
    }

    /// Takes their news.
    pub(super) fn take_hosts(&mut self, hosts: Hosts) {
        self.hosts = Some(hosts);
    }

    /// Whether any server has several copies, or is to have them.
    fn has_copies(&self) -> bool {
        self.facts.object.as_ref().is_some_and(|object| {
            let mut servers = object.data["status"]["servers"].as_array().into_iter().flatten();
            object.data["spec"]["copies"].as_i64() > Some(1)
                || servers.any(|server| server["copies"].is_object())
        })
    }

    fn place_leaders(&mut self) {
        let (Some(document), Some(hosts)) = (&self.facts.document, &self.hosts) else { return };
        let listed = document.listed().filter_map(Server::of);
        let listed: BTreeMap<_, _> = listed.map(|it| (it.name, it.incarnation)).collect();
        let has_copies = self.has_copies();
        self.leaders.retain(|server, _| has_copies && listed.contains_key(server));
        let acting = hosts.leaders(|server, copy| listed.get(server) == Some(&copy.incarnation));
        for (server, (host, copy)) in acting {
            // Copies that a person has given up may come back, and one whose disk hangs goes on
            // saying that it leads.
            let known = self.leaders.get(server).and_then(|(reign, _)| *reign);
            let reign = copy.reign();
            if reign.is_none() || reign >= known {
                self.leaders.insert(server.clone(), (reign.or(known), host.addresses(copy)));
            }
        }
    }

    fn place_servers(&mut self) {
        if let Some(document) = &self.facts.document {
            let slices = self.slices.as_reader().state();
            self.facts.servers = servers(&slices, document, &self.facts.servers);
        }
    }

    /// The membership, if it is another than the last one.
    pub(super) fn membership(&mut self) -> Option<Membership> {
        self.place_leaders();
        let document = self.facts.document.as_ref().filter(|_| self.has_slices)?;
        let places = self.facts.servers.iter();
        let mut servers: BTreeMap<_, _> =
            places.map(|(name, place)| (name.clone(), place.addresses.clone())).collect();
        servers.extend(self.leaders.iter().map(|(name, (_, at))| (name.clone(), at.clone())));
        if let Some(last) = &self.published
            && last.document == **document
            && last.servers == servers
        {
            return None;
        }
        let generation = self.published.as_ref().map_or(0, |last| last.generation) + 1;
        let membership =
            Membership { generation, document: RingDocument::clone(document), servers };
        self.published = Some(membership.clone());
        Some(membership)
    }
}

#[cfg(test)]
mod tests;
