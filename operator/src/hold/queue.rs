//! Pure. Limits how many clusters roll at a time after an upgrade of the operator (ADR 75).
//!
//! Nothing is stored: a cluster's pods show whether it is rolling. After a restart, the queue
//! therefore admits no cluster until it has heard from all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crd::ConditionType::{Progressing, UpgradeHeld};
use crd::KvClusterStatus;
use crd::api::ClusterName;
use crd::condition_reasons::{PAUSED, UPGRADE_QUEUED};

use super::Check;
use crate::validate::ValidCluster;
use crate::verdict::Verdict;

/// A rollout that has replaced no pod for this long no longer keeps others waiting.
const MAX_STALL: Duration = Duration::from_secs(600);
/// How long to wait for the first reconcile of every cluster.
const MAX_ROLL_CALL: Duration = Duration::from_secs(120);

/// It names no other cluster, since those may belong to other teams.
const MESSAGE: &str = "the cluster gets the operator's new image once it is its turn (see the \
    chart value maxConcurrentUpgrades). To upgrade it now, set spec.image to that image";

/// How far a cluster is from running the operator's image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It runs that image, or has no use for a turn.
    Idle,
    /// It is ready to get the image. `is_spec_new` if its owner has just changed the spec.
    Due { is_spec_new: bool },
    /// It has been given an image, which this many storage pods, and perhaps routers, still lack.
    Rolling { n_outdated: usize },
    /// All its pods have the image, but some are not ready.
    Starting,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Outside,
    Waiting,
    /// It has a turn, and has been at this stage since this time.
    Admitted(Stage, Duration),
}

/// The turns of all clusters of one operator. Times come from a monotonic clock.
#[derive(Debug)]
pub(crate) struct Queue {
    places: BTreeMap<ClusterName, Place>,
    /// The clusters that existed at the start and have no place yet. `None` until they are listed.
    unheard: Option<BTreeSet<ClusterName>>,
    started: Duration,
}

impl Queue {
    pub(crate) const fn new(now: Duration) -> Self {
        Self { places: BTreeMap::new(), unheard: None, started: now }
    }

    /// Names the clusters that may have been rolling before this operator started.
    pub(crate) fn expect(&mut self, mut clusters: BTreeSet<ClusterName>) {
        clusters.retain(|name| !self.places.contains_key(name));
        self.unheard = Some(clusters);
    }

    /// Ends the turn of a cluster that is not being rolled, such as a paused one.
    pub(crate) fn release(&mut self, name: &ClusterName) {
        self.set(name, Place::Outside);
    }

    /// Forgets a deleted cluster.
    pub(crate) fn forget(&mut self, name: &ClusterName) {
        self.release(name);
        self.places.remove(name);
    }

    /// Records a cluster's stage. Returns whether it must wait, since `limit` others are rolling.
    pub(crate) fn must_wait(
        &mut self,
        name: &ClusterName,
        stage: Stage,
        limit: usize,
        now: Duration,
    ) -> bool {
        let admitted = Place::Admitted(stage, now);
        let place = match (stage, self.places.get(name).copied()) {
            (Stage::Idle, _) | (Stage::Starting, Some(Place::Outside | Place::Waiting)) => {
                Place::Outside
            }
            (_, Some(place @ Place::Admitted(known, _))) if known == stage => place,
            // A stage that flickers between these two is no progress.
            (Stage::Starting, Some(Place::Admitted(Stage::Rolling { n_outdated: 0 }, since)))
            | (Stage::Rolling { n_outdated: 0 }, Some(Place::Admitted(Stage::Starting, since))) => {
                Place::Admitted(stage, since)
            }
            // The image changes together with the spec, as when its owner removes `spec.image`.
            (Stage::Due { is_spec_new: true }, None | Some(Place::Outside))
            | (Stage::Rolling { .. } | Stage::Starting, _)
            | (_, Some(Place::Admitted(..))) => admitted,
            (Stage::Due { .. }, _) => {
                self.set(name, Place::Waiting);
                if self.has_free_turn(limit, now) { admitted } else { Place::Waiting }
            }
        };
        self.set(name, place);
        place == Place::Waiting
    }

    fn set(&mut self, name: &ClusterName, place: Place) {
        self.places.insert(name.clone(), place);
        if let Some(unheard) = &mut self.unheard {
            unheard.remove(name);
        }
    }

    fn has_free_turn(&self, limit: usize, now: Duration) -> bool {
        let is_complete = self.unheard.as_ref().is_some_and(BTreeSet::is_empty)
            || now >= self.started + MAX_ROLL_CALL;
        let is_rolling =
            |place: &&Place| matches!(place, Place::Admitted(_, since) if now < *since + MAX_STALL);
        is_complete && self.places.values().filter(is_rolling).count() < limit
    }
}

impl Check<'_> {
    /// The cluster's stage, given the verdict of [`Self::decide`].
    pub(crate) fn stage(&self, verdict: &Verdict) -> Stage {
        let Self { cluster, observed, stored, .. } = self;
        let is_following = !cluster.is_image_specified && !cluster.is_hibernated();
        let set = observed.stateful_set.as_ref().filter(|_| is_following);
        let (Some(set), Some(present), Verdict::Proceed) = (set, self.present(), verdict) else {
            return Stage::Idle;
        };
        // An admission webhook may rewrite the images of pods, so the revision counts as well.
        let outdated = observed.pods.values().filter(|pod| {
            pod.image != set.image && set.update_revision.as_ref() != Some(&pod.revision)
        });
        let n_outdated = outdated.count();
        let n_ready = observed.pods.values().filter(|it| it.is_ready && !it.is_terminating).count();
        if n_outdated > 0 || observed.images.len() > 1 {
            Stage::Rolling { n_outdated }
        } else if !self.is_change(&present) {
            let is_ready = i32::try_from(n_ready).is_ok_and(|n_ready| n_ready >= set.replicas);
            if is_ready { Stage::Idle } else { Stage::Starting }
        } else if n_ready == 0 {
            // It serves nobody, and the new image may be the remedy.
            Stage::Idle
        } else {
            // Many clusters may get their decisions, or be resumed, at once.
            let was_paused = stored.conditions.iter().any(|it| it.reason == PAUSED);
            let is_spec_new = stored.observed_generation != cluster.generation
                && stored.condition(UpgradeHeld).is_none()
                && !was_paused;
            Stage::Due { is_spec_new }
        }
    }

    /// Lets the cluster that [`Self::decide`] has returned keep its present image.
    pub(crate) fn postpone(&self, cluster: &mut ValidCluster) -> Verdict {
        if let Some(present) = self.present() {
            cluster.spec.image = Some(present.image);
            cluster.supported_version = present.supported_version;
        }
        Verdict::Queued
    }
}

/// Says in `Progressing` that the cluster waits. It stays ready, because it matches its spec.
pub(super) fn report(mut status: KvClusterStatus) -> KvClusterStatus {
    match status.conditions.iter_mut().find(|it| it.type_ == Progressing.as_str()) {
        Some(idle) if idle.status == "False" => {
            (idle.reason, idle.message) = (UPGRADE_QUEUED.to_owned(), MESSAGE.to_owned());
        }
        // During an election, the stored status is reported again.
        Some(busy) if !busy.message.ends_with(MESSAGE) => {
            busy.message = format!("{}; {MESSAGE}", busy.message);
        }
        _ => {}
    }
    status
}

#[cfg(test)]
mod tests;
