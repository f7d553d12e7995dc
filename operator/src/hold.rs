//! Pure. The one check before a cluster of an earlier release gets a new image (ADR 73).
//!
//! A cluster that needs its owner's decision keeps its present image, and is otherwise reconciled
//! as usual. The check has no state of its own: the StatefulSet has the present image, and what is
//! known about its release.

pub(crate) mod queue;
pub(crate) mod secrets;
mod status;

use crd::KvClusterStatus;
use ring::ClusterVersion;

use crate::observed::ObservedState;
use crate::validate::ValidCluster;
use crate::verdict::{Case, UnreadableSecret, Verdict};

/// The image in a cluster's pod templates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Release {
    image: String,
    /// The newest cluster version that it supports. `None` stands for an earlier release whose pods
    /// have not told yet.
    pub(crate) supported_version: Option<ClusterVersion>,
}

impl Release {
    fn is_earlier(&self) -> bool {
        self.supported_version < Some(ClusterVersion::NEWEST)
    }
}

/// What the check depends on, apart from the Secrets.
#[derive(Clone, Copy)]
pub(crate) struct Check<'a> {
    /// The cluster, with the image that its spec asks for.
    pub(crate) cluster: &'a ValidCluster,
    pub(crate) observed: &'a ObservedState,
    /// The coordinator's status, which is empty until it has polled the shards.
    pub(crate) ring: &'a rebalance::Status,
    /// The status as it was last written.
    pub(crate) stored: &'a KvClusterStatus,
}

impl Check<'_> {
    /// The release that the cluster has been given, unless it is new.
    pub(crate) fn present(&self) -> Option<Release> {
        let set = self.observed.stateful_set.as_ref();
        let of_routers = self.observed.rollout.routers.as_ref().and_then(|it| it.image.as_ref());
        let of_status = self.stored.version.as_ref().map(|version| &version.image);
        let image = set.and_then(|set| set.image.as_ref()).or(of_routers).or(of_status)?;
        let reported = self.ring.shard_versions.filter(|_| self.observed.has_one_image());
        let finalized = self.cluster.stored_version.filter(|it| *it >= ClusterVersion::NEWEST);
        let supported_version = finalized
            .or_else(|| reported.map(|versions| versions.supported))
            .or_else(|| set?.supported_version);
        Some(Release { image: image.clone(), supported_version })
    }

    /// Whether the Secrets matter, because the cluster is about to leave an earlier release.
    pub(crate) fn is_upgrade(&self) -> bool {
        self.present().is_some_and(|present| present.is_earlier() && self.is_change(&present))
    }

    /// Returning to an image that a storage pod still runs changes nothing for that pod.
    fn is_change(&self, present: &Release) -> bool {
        let desired = &self.cluster.spec.image;
        let is_running = self.observed.pods.values().any(|pod| pod.image == *desired);
        desired.as_ref() != Some(&present.image) && !(is_running && present.is_earlier())
    }

    /// Why no pod may be created: this release would start at a version that it cannot serve.
    pub(crate) fn refusal(&self) -> Option<String> {
        let cluster = self.cluster;
        let is_new = self.present().is_none() && cluster.stored_version.is_none();
        let pin = cluster.pinned_version.filter(|pin| *pin < ClusterVersion::BASELINE)?;
        (is_new && !cluster.is_image_specified).then(|| status::refusal(cluster, pin))
    }

    /// Decides, and returns the cluster with the image that it is to run now.
    pub(crate) fn decide(&self, unreadable: Vec<UnreadableSecret>) -> (Verdict, ValidCluster) {
        let mut cluster = self.cluster.clone();
        let present = self.present();
        let verdict = match &present {
            Some(present) if self.is_change(present) => self.before_change(present, unreadable),
            Some(present) => {
                cluster.supported_version = present.supported_version;
                Verdict::Proceed
            }
            None => Verdict::Proceed,
        };
        if let Some(present) = present.filter(|_| verdict.keeps_image()) {
            cluster.spec.image = Some(present.image);
            cluster.supported_version = present.supported_version;
        }
        if verdict == Verdict::Stopping {
            cluster.spec.hibernated = Some(true);
        }
        let verdict = match (verdict, self.old_version()) {
            (Verdict::Proceed, Some(version)) if !cluster.runs_earlier_release() => {
                if self.has_consent() { Verdict::Migrating } else { Verdict::NeedsConsent(version) }
            }
            (verdict, _) => verdict,
        };
        (verdict, cluster)
    }

    /// Everything that the owner has yet to decide.
    fn cases(&self, unreadable: Vec<UnreadableSecret>) -> Vec<Case> {
        let version = self.old_version().filter(|_| !self.has_consent());
        let version = version.map(Case::OldClusterVersion);
        version.into_iter().chain(unreadable.into_iter().map(Case::UnreadableSecret)).collect()
    }

    fn before_change(&self, present: &Release, unreadable: Vec<UnreadableSecret>) -> Verdict {
        let Self { cluster, observed, ring, .. } = self;
        let pods = &observed.pods;
        // Such pods report nothing, and serve nobody.
        let is_broken = !pods.is_empty() && pods.values().all(|pod| pod.failure.is_some());
        if present.is_earlier() {
            let cases = self.cases(unreadable);
            if !cases.is_empty() {
                return Verdict::Held(cases);
            }
            if cluster.stored_version.is_none() && !is_broken {
                return Verdict::AwaitingStart;
            }
        }
        if self.old_version().is_none() {
            return Verdict::Proceed;
        }
        // Until the cluster wakes up, its owner can take the consent back.
        if cluster.is_hibernated() {
            return Verdict::AwaitingStart;
        }
        if observed.stateful_set.as_ref().is_none_or(|set| set.replicas == 0) {
            if pods.is_empty() && observed.images.is_empty() {
                return Verdict::Proceed;
            }
            if observed.stateful_set.is_some() {
                return Verdict::Stopping;
            }
        }
        let is_healthy = !ring.shards.is_empty()
            && ring.shards.iter().all(|shard| shard.ready)
            && ring.rebalance.is_none()
            && pods.values().all(|pod| pod.is_ready && !pod.is_terminating);
        match present.supported_version {
            _ if is_broken || !present.is_earlier() => Verdict::Stopping,
            Some(version) if version >= ClusterVersion::BASELINE => Verdict::Finalizing,
            Some(_) if is_healthy => Verdict::Stopping,
            Some(_) | None => Verdict::AwaitingHealth,
        }
    }

    /// The cluster version, if this release does not serve it.
    fn old_version(&self) -> Option<ClusterVersion> {
        self.cluster.stored_version.filter(|version| *version < ClusterVersion::BASELINE)
    }

    fn has_consent(&self) -> bool {
        self.cluster.pinned_version >= Some(ClusterVersion::BASELINE)
    }
}

#[cfg(test)]
mod tests;
