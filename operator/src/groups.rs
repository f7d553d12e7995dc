//! Pure. Translates a KvCluster, its pods and its PVCs into the inputs of [`placement`].

use std::collections::BTreeMap;
use std::time::Duration;

use crd::AcceptedLoss;
use handoff::Server;
use placement::{Desired, Infrastructure};
use ring::RingDocument;
use shard_api::{HostOrder, Hosts, ServerAddresses};

use crate::facts::{CopyFacts, Facts};
use crate::validate::ValidCluster;
use crate::view::View;

/// The replica groups of one KvCluster.
#[derive(Default)]
pub(crate) struct Groups {
    placement: placement::Groups,
    /// The pod whose replicas should move to other pods before it gets a new volume.
    pub(crate) vacating: Option<String>,
}

impl Groups {
    /// Records the pods' reports. `now` is from a monotonic clock.
    pub(crate) fn learn(
        &mut self,
        hosts: Hosts,
        facts: &Facts,
        document: Option<&RingDocument>,
        now: Duration,
    ) {
        let sites = facts.pods.keys().filter_map(|pod| Some((pod.clone(), facts.site(pod)?)));
        self.placement.learn(hosts, sites, document, now);
    }

    /// Whether any shard that may hold data is replicated.
    pub(crate) fn are_replicated(&self) -> bool {
        self.placement.are_replicated()
    }

    /// The addresses at which the coordinator reaches each shard.
    pub(crate) fn addresses(
        &self,
        cluster: &ValidCluster,
        facts: &Facts,
    ) -> BTreeMap<String, ServerAddresses> {
        self.placement.addresses(&self.desired(cluster), &infrastructure(cluster, facts))
    }

    /// The observed state of the replicas.
    pub(crate) fn facts(&self, cluster: &ValidCluster) -> CopyFacts {
        let desired = self.desired(cluster);
        let answering = self.placement.hosts().0.iter().filter(|(_, host)| host.answers);
        CopyFacts {
            are_in_use: self.placement.are_in_use(&desired),
            groups: self.placement.facts(&desired),
            answering: answering.map(|(name, host)| (name.clone(), host.copies.len())).collect(),
            ..CopyFacts::default()
        }
    }

    /// Plans the commands to send to the pods. The closure generates the ID of a new group.
    pub(crate) fn orders(
        &mut self,
        view: &View<'_>,
        accepted: &[AcceptedLoss],
        draw: impl Fn() -> u64,
    ) -> Vec<HostOrder> {
        let terminating = view.facts.claims.keys().filter(|pod| view.is_claim_ending(pod));
        let view = placement::View {
            desired: &self.desired(view.cluster),
            infrastructure: &Infrastructure {
                terminating_volumes: terminating.cloned().collect(),
                ..infrastructure(view.cluster, view.facts)
            },
            document: view.document,
            ring: view.ring,
            is_ring_current: view.is_heard(),
        };
        let shard =
            |it: &AcceptedLoss| Server { name: it.server.clone(), incarnation: it.incarnation };
        self.placement.orders(&view, &accepted.iter().map(shard).collect::<Vec<_>>(), draw)
    }

    fn desired(&self, cluster: &ValidCluster) -> Desired {
        Desired {
            shards: cluster.servers(),
            replication_factor: cluster.copies,
            replace_after: cluster.replace_after(),
            max_bytes_per_second: cluster
                .spec
                .rebalance
                .max_bytes_per_second
                .map(i64::unsigned_abs),
            vacating: self.vacating.clone(),
        }
    }
}

fn infrastructure(cluster: &ValidCluster, facts: &Facts) -> Infrastructure {
    let n_pods = facts.stateful_set.as_ref().map_or(0, |set| set.replicas);
    let is_retained =
        |pod: &&String| cluster.names().ordinal(pod) >= Some(n_pods.max(cluster.spec.replicas));
    Infrastructure {
        hosts: facts.pods.keys().cloned().collect(),
        addresses: facts.addresses(),
        volumes: facts.with_volume().cloned().collect(),
        retained_volumes: facts.with_volume().filter(is_retained).cloned().collect(),
        has_mixed_releases: facts.images.len() > 1,
        ..Infrastructure::default()
    }
}
