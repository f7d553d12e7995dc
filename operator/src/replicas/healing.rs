//! Pure. Decides when to delete a PVC whose data can be rebuilt from the other replicas.
//!
//! [`Healer::decide`] is the only place that makes this decision. ADR 22 gives the reasons.

mod evidence;
#[cfg(test)]
mod tests;
mod turn;
mod zone_outage;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crd::condition_reasons::{SHARED_MACHINE, SHARED_ZONE};
use crd::{KvClusterStatus, PvcRetention, VolumeReplacement};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rebalance::ClusterState;

pub(crate) use self::turn::Turn;
use self::zone_outage::Zones;
use crate::observed::{
    KeepReason, ObservedPvc, ObservedVolume, ReplacementCause, VolumeDecision, ZONE,
};
use crate::view::ClusterView;

/// An election that takes longer counts as a loss of quorum.
const MAX_FAILOVER: Duration = Duration::from_secs(10);
/// Lag that lasts less than this is not reported: every leader or membership change causes some.
const MAX_BRIEF_LAG: Duration = Duration::from_secs(5);
/// If two observations are further apart than this, the replacement timers restart, since anything
/// may have happened in between.
const MAX_GAP: Duration = Duration::from_secs(30);

/// The replacement timers of one cluster. They live in memory, so an operator restart resets them.
#[derive(Debug, Default)]
pub(crate) struct Healer {
    quorum: Quorum,
    /// While a replica is out of sync: the time until which that is not reported.
    lag_hidden_until: Option<Duration>,
    /// The running timers, by pod name.
    countdowns: BTreeMap<String, Countdown>,
    /// The time of the last observation, by a monotonic clock.
    now: Duration,
    /// The moves already tried: pairs of a restarted pod and a node or zone that was free at the
    /// time. If the scheduler chose none of those places, trying again would not help.
    pub(crate) tried_moves: BTreeSet<(String, String)>,
    attempt: Option<AttemptedMove>,
    zones: Zones,
    /// The pods whose volume is kept for the sake of its zone, as of the last observation.
    awaiting_zone: BTreeMap<String, KeepReason>,
}

/// A move that deletes a PVC, and whose deletion has not been observed yet. It is persisted like a
/// completed move, but does not prevent a retry for the same PVC.
#[derive(Debug)]
struct AttemptedMove {
    pvc_uid: String,
    moves: Vec<(String, String)>,
}

/// Whether every shard of the ring has a serving leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Quorum {
    #[default]
    Present,
    /// A brief interruption that started at this time: a leader is being elected, or a new
    /// coordinator has not polled the shards yet.
    Unsettled(Duration),
    Lost,
}

#[derive(Clone, Debug)]
struct Countdown {
    /// The timer restarts if its subject changes.
    subject: CountdownSubject,
    started: Duration,
    /// The wall-clock deadline, as announced to users.
    announced: Time,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct CountdownSubject {
    pvc_uid: String,
    /// If the volume is healthy, the reason for which it is replaced all the same.
    purpose: Option<&'static str>,
    delay: Duration,
}

impl Healer {
    /// Starts without timers, and with the moves that the status has recorded.
    pub(crate) fn new(status: &KvClusterStatus) -> Self {
        let moves = status.attempted_moves.iter().filter_map(|it| it.split_once('/'));
        let tried_moves = moves.map(|(pod, place)| (pod.to_owned(), place.to_owned())).collect();
        Self { tried_moves, ..Self::default() }
    }

    /// Records the moves for which this PVC is about to be deleted.
    pub(crate) fn attempt(&mut self, pvc: &ObservedPvc, moves: Vec<(String, String)>) {
        self.attempt = Some(AttemptedMove { pvc_uid: pvc.uid.clone(), moves });
    }

    /// The value of `status.attemptedMoves`.
    pub(crate) fn attempted_moves(&self) -> Vec<String> {
        let pending = self.attempt.iter().flat_map(|it| &it.moves);
        let moves: BTreeSet<_> = self.tried_moves.iter().chain(pending).collect();
        moves.into_iter().map(|(pod, place)| format!("{pod}/{place}")).collect()
    }

    /// Advances the timers, and decides about each volume that has a cause for replacement.
    /// `announced` comes from the stored status; `now` is monotonic time and `wall` wall-clock
    /// time.
    pub(crate) fn observe(
        &mut self,
        view: &ClusterView<'_>,
        announced: &[VolumeReplacement],
        now: Duration,
        wall: &Time,
    ) -> BTreeMap<String, VolumeDecision> {
        if now.saturating_sub(self.now) > MAX_GAP {
            self.countdowns.clear();
        }
        (self.quorum, self.now) = (self.quorum.next(view, now), now);
        let observed = view.observed;
        let is_only_lag = self.quorum != Quorum::Lost
            && !observed.pods.keys().any(|it| observed.is_unreachable(it));
        // A replica that gives up its leadership restarts, and reports that as a health issue.
        let is_healthy = observed.replication.is_in_sync()
            && observed.replication.groups.values().all(|group| group.health_issues.is_empty());
        self.lag_hidden_until = match (is_healthy, is_only_lag) {
            (true, _) => None,
            (false, true) => self.lag_hidden_until.or(Some(now + MAX_BRIEF_LAG)),
            (false, false) => Some(now),
        };
        self.settle_attempt(view);
        self.forget_moves(view);
        self.awaiting_zone = self.zones.observe(view, now);
        let pvcs = observed.pvcs.iter();
        let pvcs = pvcs.filter(|(pod_name, pvc)| view.is_desired(pod_name) && !pvc.is_terminating);
        // At most one healthy volume is replaced at a time.
        let healthy = view.class_change().or_else(|| view.separation(self.pod_to_separate()));
        let (mut decisions, mut countdowns) = (BTreeMap::new(), BTreeMap::new());
        for (pod_name, pvc) in pvcs.filter(|_| !view.observed.replication.groups.is_empty()) {
            let planned = healthy.clone().filter(|(pod, _)| pod == pod_name).map(|(_, it)| it);
            let cause = match pvc.is_bound {
                true => view.volume_loss(pod_name).or(planned),
                false => view.awaits_earlier_class(pvc).then_some(ReplacementCause::NeverBound),
            };
            let Some(cause) = cause else { continue };
            let countdown = self.countdown(view, pod_name, pvc, &cause, wall);
            let is_announced =
                announced.iter().any(|it| it.claim == pvc.name && it.time == countdown.announced);
            let decision = self.decide(view, pod_name, cause, &countdown, is_announced);
            if !matches!(decision, VolumeDecision::Keep(..)) {
                countdowns.insert(pod_name.clone(), countdown);
            }
            decisions.insert(pod_name.clone(), decision);
        }
        self.countdowns = countdowns;
        decisions
    }

    /// Decides whether to delete a storage pod's PVC, given a `cause` to replace its volume.
    ///
    /// A `Keep` decision discards the PVC's timer. So when a PVC is deleted, every condition that
    /// is checked before the timer has held for the whole of `replaceAfterSeconds`.
    fn decide(
        &self,
        view: &ClusterView<'_>,
        pod_name: &str,
        cause: ReplacementCause,
        countdown: &Countdown,
        is_announced: bool,
    ) -> VolumeDecision {
        if view.document.is_none() {
            return VolumeDecision::Keep(cause, KeepReason::NoRing);
        }
        let has_quorum = match self.quorum {
            Quorum::Present => true,
            // A brief interruption keeps a running timer, but must not start a new one.
            Quorum::Unsettled(since) => countdown.started < since,
            Quorum::Lost => false,
        };
        if !has_quorum {
            return VolumeDecision::Keep(cause, KeepReason::NoQuorum);
        }
        // This reason advises deleting the PVC by hand, which is safe only with a quorum.
        if view.cluster.spec.pvc_retention_policy.when_replaced == PvcRetention::Retain {
            return VolumeDecision::Keep(cause, KeepReason::Policy);
        }
        let needs_destination = match cause {
            // No data is left to keep, and no autoscaler would add a node for the old PVC.
            ReplacementCause::VolumeLost | ReplacementCause::NeverBound => false,
            ReplacementCause::ClassChanged(_) => !view.may_return_to_node(pod_name),
            ReplacementCause::NodeGone => {
                !view.observed.volumes.get(pod_name).is_some_and(ObservedVolume::is_node_bound)
            }
            ReplacementCause::NodeUnreachable(_)
            | ReplacementCause::AttachFailed(_)
            | ReplacementCause::SharedNode(_)
            | ReplacementCause::SharedZone(_) => true,
        };
        if needs_destination && view.destinations(pod_name).is_empty() {
            return VolumeDecision::Keep(cause, KeepReason::NoDestination);
        }
        if let Some(reason) = self.awaiting_zone.get(pod_name) {
            return VolumeDecision::Keep(cause, *reason);
        }
        let is_due = is_announced && self.now >= countdown.started + countdown.subject.delay;
        // A healthy volume is replaced only while the whole cluster is stable.
        let is_safe = self.quorum == Quorum::Present
            && view.has_quorum_without(pod_name)
            && (!cause.is_healthy() || view.observed.replication.is_settled() && view.is_stable());
        match is_due && is_safe {
            true => VolumeDecision::Delete(cause, countdown.announced.clone()),
            false => VolumeDecision::Schedule(cause, countdown.announced.clone()),
        }
    }

    /// The pod whose healthy volume is about to be replaced. Its replicas move elsewhere meanwhile.
    pub(crate) fn pod_to_vacate(&self) -> Option<&str> {
        let mut countdowns = self.countdowns.iter();
        countdowns.find(|(_, it)| it.subject.purpose.is_some()).map(|(pod, _)| pod.as_str())
    }

    /// That pod, if its volume is replaced to move it off a shared node or zone.
    fn pod_to_separate(&self) -> Option<&str> {
        let purpose = |pod: &str| self.countdowns.get(pod)?.subject.purpose;
        self.pod_to_vacate()
            .filter(|pod| matches!(purpose(pod), Some(SHARED_MACHINE | SHARED_ZONE)))
    }

    /// Whether the shards are in a transient state that is not worth reporting.
    pub(crate) fn is_unsettled(&self) -> bool {
        matches!(self.quorum, Quorum::Unsettled(_)) || self.lag_hidden_until > Some(self.now)
    }

    /// Returns the running timer of a PVC, or a new one.
    fn countdown(
        &self,
        view: &ClusterView<'_>,
        pod_name: &str,
        pvc: &ObservedPvc,
        cause: &ReplacementCause,
        wall: &Time,
    ) -> Countdown {
        let delay = view.cluster.replace_after();
        let purpose = cause.is_healthy().then(|| cause.reason());
        let subject = CountdownSubject { pvc_uid: pvc.uid.clone(), purpose, delay };
        let running = self.countdowns.get(pod_name).filter(|it| it.subject == subject).cloned();
        let announced = Time(wall.0.checked_add(delay).unwrap_or(wall.0));
        running.unwrap_or(Countdown { subject, started: self.now, announced })
    }

    /// Adds the pending attempt to `tried_moves` once its PVC is terminating or gone. Drops the
    /// attempt if the replacement was canceled.
    fn settle_attempt(&mut self, view: &ClusterView<'_>) {
        let Some(attempt) = self.attempt.take() else { return };
        let mut pvcs = view.observed.pvcs.values();
        if !pvcs.any(|it| it.uid == attempt.pvc_uid && !it.is_terminating) {
            self.tried_moves.extend(attempt.moves);
        } else if self.pod_to_separate().is_some() {
            self.attempt = Some(attempt);
        }
    }

    /// Forgets moves that have succeeded, and moves to nodes or zones that no longer exist.
    fn forget_moves(&mut self, view: &ClusterView<'_>) {
        let observed = view.observed;
        let is_spread = observed.are_all_placed()
            && !observed.are_zones_lopsided()
            && observed.crowded_pods().is_empty();
        let has_arrived = |(pod, place): &&(String, String)| {
            observed.site(pod).is_some_and(|it| [it.node, it.zone].contains(&Some(place.clone())))
        };
        let arrived: BTreeSet<String> =
            self.tried_moves.iter().filter(has_arrived).map(|(pod, _)| pod.clone()).collect();
        self.tried_moves.retain(|(pod, place)| {
            let is_zone = || observed.nodes.values().any(|it| it.labels.get(ZONE) == Some(place));
            let may_exist =
                observed.lacks_infrastructure() || observed.nodes.contains_key(place) || is_zone();
            // While the moving pod holds no replicas, they look spread although the move has not
            // succeeded yet, so the move must be remembered.
            let is_vacated = view.cluster.replication_factor > 1
                && view.is_desired(pod)
                && !observed
                    .replication
                    .groups
                    .values()
                    .any(|group| group.desired_hosts.contains(pod));
            (!is_spread || is_vacated) && !arrived.contains(pod) && may_exist
        });
    }
}

impl Quorum {
    fn next(self, view: &ClusterView<'_>, now: Duration) -> Self {
        let document =
            view.document.filter(|_| view.is_bootstrapped() && view.ring.lost.is_empty());
        let Some(document) = document else { return Self::Lost };
        let shards =
            document.listed().map(|it| (&it.name, view.observed.replication.groups.get(&it.name)));
        let failing = shards.filter(|(name, group)| {
            !view.shard(name).is_some_and(|shard| shard.ready)
                || group.is_some_and(|group| group.status.leader.is_none())
        });
        // One entry per failing shard: whether enough of its replicas remain to elect a leader.
        let can_elect: Vec<bool> =
            failing.map(|(_, it)| it.is_some_and(|it| it.n_present > 1)).collect();
        let is_brief = view.ring.state == ClusterState::Starting || !can_elect.contains(&false);
        match self {
            _ if can_elect.is_empty() => Self::Present,
            Self::Present if is_brief => Self::Unsettled(now),
            Self::Unsettled(since) if is_brief && now < since + MAX_FAILOVER => self,
            _ => Self::Lost,
        }
    }
}
