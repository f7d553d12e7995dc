//! Pure. The one check before a cluster of an earlier release gets a new image (ADR 54).
//!
//! A cluster that needs its owner's decision keeps its present image, and is otherwise reconciled
//! as usual. The check has no state of its own: the StatefulSet has the present image, and what is
//! known about its release.

mod choices;
pub(crate) mod queue;
pub(crate) mod secrets;
mod status;

use std::collections::BTreeMap;

use crd::KvClusterStatus;
use ring::ClusterVersion;

use crate::observed::ObservedState;
use crate::security::Data;
use crate::validate::ValidCluster;
use crate::verdict::{Case, Choice, Verdict};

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

    /// Why no pod may be created: this release would start at a version that it cannot serve, or
    /// at one from which a rollback of the operator would remove the password.
    pub(crate) fn refusal(&self) -> Option<String> {
        let cluster = self.cluster;
        let is_new = self.present().is_none() && cluster.stored_version.is_none();
        let pin = cluster.pinned_version.filter(|pin| is_new && *pin < ClusterVersion::NEWEST)?;
        if pin < ClusterVersion::BASELINE && !cluster.is_image_specified {
            return Some(status::refusal(cluster, pin));
        }
        (!cluster.is_login_stated).then(|| status::unstated_login(cluster, pin))
    }

    /// Decides, and returns the cluster with the image that it is to run now. `secrets` has
    /// those that [`secrets::names`] lists if this [is an upgrade](Self::is_upgrade).
    pub(crate) fn decide(&self, secrets: &BTreeMap<String, Data>) -> (Verdict, ValidCluster) {
        let mut cluster = self.cluster.clone();
        let present = self.present();
        let verdict = match &present {
            Some(present) if self.is_change(present) => self.before_change(present, secrets),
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
            (Verdict::Proceed, None) => match self.unstated_login(&cluster) {
                Some(choice) => Verdict::Held(vec![Case::Unstated(vec![choice])]),
                None => Verdict::Proceed,
            },
            (verdict, _) => verdict,
        };
        (verdict, cluster)
    }

    /// Everything that the owner has yet to decide.
    fn cases(&self, secrets: &BTreeMap<String, Data>) -> Vec<Case> {
        let Self { cluster, observed, stored, .. } = *self;
        let version = self.old_version().filter(|_| !self.has_consent());
        let unreadable = secrets::unreadable(cluster, secrets);
        let unstated = choices::unstated(cluster, observed, stored);
        let unstated = Vec::from_iter(unstated.chain(choices::channels(cluster, secrets)));
        let cases = version.map(Case::OldClusterVersion).into_iter();
        let cases = cases.chain(unreadable.into_iter().map(Case::UnreadableSecret));
        cases.chain((!unstated.is_empty()).then_some(Case::Unstated(unstated))).collect()
    }

    /// The login that a cluster has to state although its image stays: it runs this release and is
    /// still open, or an earlier operator could take it over and open it.
    fn unstated_login(&self, cluster: &ValidCluster) -> Option<Choice> {
        choices::login(cluster).filter(|choice| match choice {
            Choice::Anonymous => !cluster.runs_earlier_release(),
            _ => cluster.stored_version.is_some_and(|it| it < ClusterVersion::NEWEST),
        })
    }

    fn before_change(&self, present: &Release, secrets: &BTreeMap<String, Data>) -> Verdict {
        let Self { cluster, observed, ring, .. } = self;
        let pods = &observed.pods;
        // Such pods report nothing, and serve nobody.
        let is_broken = !pods.is_empty() && pods.values().all(|pod| pod.failure.is_some());
        if present.is_earlier() {
            let cases = self.cases(secrets);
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
