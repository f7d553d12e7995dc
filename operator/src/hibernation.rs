//! Pure. Decides when the pods of a hibernated cluster may stop, and reports how they stop and
//! start again.
//!
//! A rebalance does not delay hibernation. It survives the loss of every process, and continues
//! when the cluster wakes up.

use crd::ConditionType::{
    Available, BackedUp, Degraded, Hibernated, Progressing, Rebalancing, Restored, StartedEmpty,
};
use crd::{ConditionType, KvClusterStatus, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::condition::{ConditionState, summarize};
use crate::observed::{ObservedJobs, ObservedState};
use crate::replicas::scheduling::selects;
use crate::validate::REPLICATED;
use crate::view::ClusterView;

/// For how many seconds missing pods count as waking, instead of as a fault.
const MAX_WAKING: i64 = 300;
/// The reasons that are normal while the pods are starting.
const STARTING: [&str; 6] = [
    reason::HIBERNATING,
    reason::HIBERNATED,
    reason::WAKING,
    reason::SERVERS_UNAVAILABLE,
    reason::ROUTERS_UNAVAILABLE,
    reason::COPIES_MISSING,
];
const NO_PROBLEMS: &str = "no problems detected";
const IDLE_NODES: &str = "the volumes are on their nodes' own disks, so a node autoscaler that \
    removes those nodes deletes the data; placeholder pods prevent drains and scale-downs, but not \
    a forced removal";
const UNPROTECTED_NODES: &str = "a node that has a volume has no running placeholder pod, so a \
    node autoscaler may remove it with its data; see the events of the placeholder Deployment, or \
    unset spec.hibernated";

/// Why the pods must not stop yet. Once they have been told to, nothing starts them again.
pub(crate) fn obstacle(observed: &ObservedState, jobs: &ObservedJobs) -> Option<String> {
    if observed.stateful_set.as_ref().is_some_and(|set| set.replicas == 0) {
        return None;
    }
    let mut pvcs = observed.pvcs.iter();
    let ending = pvcs.find(|(pod, pvc)| pvc.is_terminating && observed.pods.contains_key(*pod));
    if let Some((pod, pvc)) = ending {
        let name = &pvc.name;
        return Some(format!("PVC {name} is being deleted, and is lost as soon as {pod} stops"));
    }
    let mut all = jobs.backups.iter().chain(&jobs.restore).chain(&jobs.check);
    let job =
        all.find(|job| job.is_active() && job.pod.as_ref().is_none_or(|it| !it.cannot_run))?;
    Some(format!("waiting for Job {} to finish", job.name))
}

/// Whether the status describes a cluster whose pods have been told to stop.
pub(crate) fn is_stopped(status: &KvClusterStatus) -> bool {
    let reasons = [reason::HIBERNATING, reason::HIBERNATED];
    status.condition(Available).is_some_and(|it| reasons.contains(&&*it.reason))
}

/// The status once the pods have been told to stop. `n_running` counts routers too.
pub(crate) fn stopped_status(
    view: ClusterView<'_>,
    n_running: usize,
    before: &KvClusterStatus,
    now: &Time,
) -> KvClusterStatus {
    let ClusterView { cluster, observed, .. } = view;
    let mut status = KvClusterStatus {
        observed_generation: cluster.generation,
        cluster_id: Some(cluster.id.to_string()),
        replicas: i32::try_from(observed.pods.len()).unwrap_or(i32::MAX),
        ready_replicas: 0,
        ready: Some(format!("0/{}", cluster.spec.replicas)),
        // The replication factor is kept here while the spec omits it.
        copies: Some(format!("0/{}", if before.is_replicated() { REPLICATED } else { 1 })),
        in_sync_copies: Some(0),
        // Only an empty selector also stops an autoscaler whose metrics do not come from pods.
        selector: Some(String::new()),
        autoscaler_resume_time: None,
        servers: Vec::new(),
        operation: None,
        volume_replacements: Vec::new(),
        replica_removal: None,
        ..before.clone()
    };
    let kept = [Restored, StartedEmpty, BackedUp].map(ConditionType::as_str);
    status.conditions.retain(|it| kept.contains(&&*it.type_));
    let (reason, message) = match n_running {
        0 => (reason::HIBERNATED, "all pods have stopped; unset spec.hibernated to start them"),
        _ => (reason::HIBERNATING, "the pods are stopping"),
    };
    let state = |is_true| ConditionState { is_true, reason, message: message.to_owned() };
    for (of, state) in [
        (Available, state(false)),
        (Progressing, state(n_running > 0)),
        (Degraded, volume_condition(view, n_running)),
        (Rebalancing, ConditionState::no(reason::AT_REST, "no data moves without pods")),
        (Hibernated, state(n_running == 0)),
    ] {
        state.set(of, &mut status, before, now);
    }
    summarize(status, before, now)
}

/// Builds `Degraded`. Without pods, nothing keeps a node in use, or rebuilds a replica.
fn volume_condition(
    ClusterView { observed, document, .. }: ClusterView<'_>,
    n_running: usize,
) -> ConditionState {
    let has_vanished = |pod: &&str| {
        let is_node_gone = observed.volumes.get(*pod).is_some_and(|volume| {
            let mut nodes = observed.nodes.iter();
            volume.is_node_bound()
                && !observed.lacks_infrastructure()
                && !nodes.any(|(name, node)| selects(volume.affinity.as_ref(), name, node))
        });
        is_node_gone || observed.pvcs.get(*pod).is_none_or(|pvc| pvc.is_lost)
    };
    let members = document.iter().flat_map(|document| &document.members);
    let vanished: Vec<&str> =
        members.map(|member| member.name.as_str()).filter(has_vanished).collect();
    if !vanished.is_empty() {
        let message = format!(
            "the volumes of {} have disappeared; unset spec.hibernated before more do, so that \
             their data is rebuilt from any remaining replicas",
            vanished.join(", ")
        );
        return ConditionState::yes(reason::VOLUME_UNREACHABLE, message);
    }
    if observed.nodes_with_volumes().is_empty() {
        ConditionState::no(reason::AS_SPECIFIED, NO_PROBLEMS)
    } else if n_running > 0 || observed.are_nodes_held() {
        ConditionState::no(reason::AS_SPECIFIED, IDLE_NODES)
    } else {
        ConditionState::yes(reason::NODES_UNPROTECTED, UNPROTECTED_NODES)
    }
}

/// Adds to the status of a running cluster that it is waking up, or that an `obstacle` keeps it
/// from hibernating.
pub(crate) fn with_transition(
    mut status: KvClusterStatus,
    obstacle: Option<&str>,
    before: &KvClusterStatus,
    now: &Time,
) -> KvClusterStatus {
    status.conditions.retain(|it| it.type_ != Hibernated.as_str());
    let has_reason = |of, reasons: &[&str]| {
        status.condition(of).is_some_and(|it| reasons.contains(&&*it.reason))
    };
    let is_recent = before.condition(Hibernated).is_some_and(|it| {
        it.status == "True"
            || now.0.as_second() < it.last_transition_time.0.as_second() + MAX_WAKING
    });
    let mut changes = Vec::new();
    let (reason, message) = obstacle
        .map_or((reason::WAKING, "the pods are starting"), |why| (reason::HIBERNATING, why));
    if obstacle.is_none() {
        if has_reason(Available, &STARTING) {
            changes.push((Available, ConditionState::no(reason, message)));
        }
        if has_reason(Degraded, &STARTING) {
            changes.push((Degraded, ConditionState::no(reason::AS_SPECIFIED, NO_PROBLEMS)));
        }
        let needs_attention =
            has_reason(Progressing, &[reason::BLOCKED]) || !status.volume_replacements.is_empty();
        if !is_recent || needs_attention || changes.is_empty() {
            return status;
        }
    }
    changes.push((Progressing, ConditionState::yes(reason, message)));
    changes.push((Hibernated, ConditionState::no(reason, message)));
    for (of, state) in changes {
        state.set(of, &mut status, before, now);
    }
    status.phase = Some(reason.to_owned());
    summarize(status, before, now)
}

#[cfg(test)]
mod tests {
    use crd::ConditionType::{Ready, Reconciling};
    use crd::PvcRetention;

    use super::*;
    use crate::observed::JobState;
    use crate::status::Pending;
    use crate::tests::{
        Case, HOSTNAME, at, job, replicated_cluster, stable_cluster, succeeded_job, volume_on,
    };

    fn running(case: &Case, before: &KvClusterStatus, now: i64) -> KvClusterStatus {
        let status = case.view(|view| view.status(Pending::default(), before, &at(now)));
        with_transition(status, None, before, &at(now))
    }

    fn stop(case: &mut Case) {
        case.observed.stateful_set.as_mut().unwrap().replicas = 0;
        case.observed.pods.clear();
        case.observed.routers_available = 0;
    }

    #[test]
    fn the_pods_wait_for_a_backup_and_for_a_volume_that_is_being_deleted() {
        let mut case = stable_cluster(2);
        let backups = vec![succeeded_job(1, None)];
        let mut jobs = ObservedJobs { backups, ..ObservedJobs::default() };
        assert_eq!(obstacle(&case.observed, &jobs), None);
        jobs.backups.push(job(JobState::Running { trouble: None }));
        assert_eq!(obstacle(&case.observed, &jobs).unwrap(), "waiting for Job job to finish");
        case.pvc("demo-1").is_terminating = true;
        assert!(obstacle(&case.observed, &jobs).unwrap().starts_with("PVC data-demo-1"));
        stop(&mut case);
        assert_eq!(obstacle(&case.observed, &jobs), None, "a Job does not wake the cluster");
    }

    #[test]
    fn node_bound_volumes_get_a_warning_and_vanished_ones_are_a_fault() {
        let mut case = replicated_cluster(3);
        stop(&mut case);
        case.observed.volumes.insert("demo-1".to_owned(), volume_on(HOSTNAME, "m1"));
        let volume_condition = |view: ClusterView<'_>| volume_condition(view, 0);
        assert_eq!(case.view(volume_condition).message, UNPROTECTED_NODES);
        case.observed.placeholders = case.observed.nodes_with_volumes().len().try_into().ok();
        assert_eq!(case.view(volume_condition).message, IDLE_NODES);
        case.nodes().remove("m1");
        case.observed.pvcs.remove("demo-2");
        let degraded = case.view(volume_condition);
        assert!(degraded.is_true && degraded.message.contains("of demo-1, demo-2 have"));
    }

    #[test]
    fn neither_sleeping_nor_waking_is_a_fault_unless_waking_takes_too_long() {
        let mut case = replicated_cluster(3);
        let awake = running(&case, &KvClusterStatus::default(), 0);
        stop(&mut case);
        let asleep = case.view(|view| stopped_status(view, 0, &awake, &at(1)));
        assert!(is_stopped(&asleep) && asleep.is_replicated());
        assert_eq!(asleep.condition(Ready).unwrap().reason, "Hibernated");
        assert_eq!(asleep.condition(Reconciling), None);
        assert_eq!(case.view(|view| stopped_status(view, 0, &asleep, &at(2))), asleep);
        let events = crate::events::between(&awake, &asleep, None);
        assert_eq!(Vec::from_iter(events.iter().map(|it| &*it.reason)), ["Hibernated"]);

        let waking = running(&case, &asleep, 1_000);
        assert_eq!(waking.phase.as_deref(), Some("Waking"));
        assert_eq!(waking.condition(Degraded).unwrap().status, "False");
        let late = running(&case, &waking, 1_000 + MAX_WAKING);
        assert_eq!(late.phase.as_deref(), Some("RoutersUnavailable"));
        let woken = running(&replicated_cluster(3), &waking, 1_001);
        assert_eq!(woken.condition(Hibernated), None);
        assert_eq!(woken.condition(Ready).unwrap().status, "True");
    }

    #[test]
    fn every_pod_that_may_hold_a_replica_wakes_up() {
        let mut case = replicated_cluster(5);
        case.cluster.spec.replicas = 3;
        case.document.as_mut().unwrap().members.truncate(3);
        case.pvc("demo-4").retired_annotation = Some("4".to_owned());
        stop(&mut case);
        assert_eq!(case.view(|view| view.plan().n_pods), 4);
    }

    #[test]
    fn the_retention_policy_applies_while_the_cluster_sleeps() {
        let mut case = stable_cluster(1);
        stop(&mut case);
        assert_eq!(case.view(|view| view.hibernated_steps().len()), 0);
        case.cluster.spec.pvc_retention_policy.when_deleted = PvcRetention::Delete;
        assert_eq!(case.view(|view| view.hibernated_steps().len()), 1);
    }
}
