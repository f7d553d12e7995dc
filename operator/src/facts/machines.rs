//! Pure. The machines of Kubernetes, and which server pods are too close together on them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use rebalance::Site;

use super::Facts;

/// The label with the zone of a machine or pod.
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// A node of Kubernetes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct MachineFacts {
    pub(crate) labels: BTreeMap<String, String>,
    /// Their keys. One that is not ready has a taint, too.
    pub(crate) taints: BTreeSet<String>,
    /// As at the beginning of a drain.
    pub(crate) is_cordoned: bool,
}

impl MachineFacts {
    pub(crate) fn of(node: &Node) -> Self {
        let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        Self {
            labels: node.labels().clone(),
            taints: taints.map(|taint| taint.key.clone()).collect(),
            is_cordoned: node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true),
        }
    }

    fn is_unreachable(&self) -> bool {
        self.taints.contains(UNREACHABLE)
    }
}

impl Facts {
    /// That of a server pod.
    pub(crate) fn machine(&self, pod: &str) -> Option<&MachineFacts> {
        self.machines.get(self.pods.get(pod)?.machine.as_ref()?)
    }

    /// The name of a server pod's machine, if Kubernetes has stopped hearing from that.
    pub(crate) fn unreachable_machine(&self, pod: &str) -> Option<&String> {
        self.machine(pod).filter(|it| it.is_unreachable())?;
        self.pods.get(pod)?.machine.as_ref()
    }

    /// Where a server pod is, once it is scheduled.
    pub(crate) fn site(&self, name: &str) -> Option<Site> {
        let pod = self.pods.get(name).filter(|pod| pod.machine.is_some())?;
        let zone = pod.zone.as_ref().or_else(|| self.machine(name)?.labels.get(ZONE));
        Some(Site { machine: pod.machine.clone(), zone: zone.cloned() })
    }

    /// Whether a pod without a machine only waits for the one of its volume, where it ran `last`:
    /// that lives, and is cordoned or full.
    pub(crate) fn waits_for_room(&self, name: &str, last: Option<&Site>) -> bool {
        let Some(pod) = self.pods.get(name).filter(|pod| pod.machine.is_none()) else {
            return false;
        };
        let last = last.and_then(|site| site.machine.as_ref());
        let home = last.or_else(|| self.claims.get(name)?.machine.as_ref());
        match home.filter(|_| !self.machines.is_empty()) {
            Some(home) => self.machines.get(home).is_some_and(|it| !it.is_unreachable()),
            // The scheduler does not say which machines it means.
            None => {
                let why = pod.trouble.as_deref().unwrap_or_default();
                why.contains("unschedulable") || why.contains("Insufficient")
            }
        }
    }

    /// Whether a machine or zone of this name is there, and has no server pod of this cluster.
    pub(crate) fn is_free(&self, place: &str) -> bool {
        let is_it = |name: Option<&String>| name.is_some_and(|name| name == place);
        let mut sites = self.pods.keys().filter_map(|pod| self.site(pod));
        let is_zone = || self.machines.values().any(|it| is_it(it.labels.get(ZONE)));
        (self.machines.contains_key(place) || is_zone())
            && !sites.any(|site| is_it(site.machine.as_ref()) || is_it(site.zone.as_ref()))
    }

    /// The pods that share a zone or a machine with another copy of some server, each with whether
    /// it is the machine.
    pub(crate) fn crowded(&self) -> BTreeMap<&str, bool> {
        let mut crowded = BTreeMap::new();
        for hosts in self.copies.groups.values().map(|group| &group.wanted) {
            let sites = || hosts.iter().filter_map(|host| Some((host, self.site(host)?)));
            for (host, site) in sites() {
                let others = sites().filter(|(other, _)| *other != host);
                let shared = others.map(|(_, other)| site.shares(&other)).max();
                if let Some((machine, _)) = shared.filter(|shared| *shared != (false, false)) {
                    *crowded.entry(host.as_str()).or_default() |= machine;
                }
            }
        }
        crowded
    }
}
