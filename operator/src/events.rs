//! Pure. Builds the Kubernetes events that the operator publishes on a KvCluster.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use crd::{
    AcceptedLoss, ConditionType, KvClusterStatus, RebalanceStatus, VolumeReplacement,
    condition_reasons as reason,
};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::runtime::events::{Event, EventType};
use rebalance::UpgradeStage;
use shard_api::LeaderChangeCause;

use crate::factor;
use crate::observed::{ObservedState, Peer};
use crate::plan::{Plan, PodReplacement, Step};
use crate::quantity::from_bytes;
use crate::upgrade::stage_of;
use crate::validate::ValidCluster;

/// Maximum length of an event's note, in characters.
const MAX_NOTE: usize = 1_000;
/// The reasons of `Progressing` with which a notice may end although the spec still asks for it.
const INTERRUPTIONS: [&str; 7] = [
    reason::PAUSED,
    reason::HIBERNATING,
    reason::HIBERNATED,
    reason::INVALID_SPEC,
    reason::RECONCILE_FAILED,
    reason::BOOTSTRAPPING,
    reason::BLOCKED,
];

/// Builds a Normal event. Events with the same reason and action are aggregated into a series.
pub(crate) fn normal(reason: &str, action: impl Into<String>, note: &str) -> Event {
    Event {
        type_: EventType::Normal,
        reason: reason.to_owned(),
        note: Some(note.chars().take(MAX_NOTE).collect()),
        action: action.into(),
        secondary: None,
    }
}

/// Builds a Warning event. The action includes a hash of the note, so that different notes form
/// different series. A series shows only its first note, which could name the wrong pod.
pub(crate) fn warning(reason: &str, action: &str, note: &str) -> Event {
    let of_note = BuildHasherDefault::<DefaultHasher>::new().hash_one(note) as u32;
    let action = format!("{action}/{of_note:08x}");
    Event { type_: EventType::Warning, ..normal(reason, action, note) }
}

/// Returns the event for a completed step, if it has one.
pub(crate) fn of_step(step: &Step<'_>, cluster: &ValidCluster) -> Option<Event> {
    let (pod_name, reason, action, note) = match step {
        Step::Unmark { .. } | Step::SetPvcOwner { .. } | Step::SetPvcMetadata { .. } => {
            return None;
        }
        Step::MarkRetired { pod_name, .. } => {
            let note = format!("shard {pod_name} holds no data and is being removed");
            (pod_name, "ServerRetired", "ScaleDown", note)
        }
        Step::RecreateSet { .. } => {
            let note = "recreating the StatefulSet with a new PVC template; its pods keep running";
            return Some(normal("StatefulSetRecreated", "Recreate", note));
        }
        Step::ExpandPvc { pod_name, size, .. } => {
            let note = format!("expanding the volume of {pod_name} to {}", from_bytes(*size));
            (pod_name, "VolumeGrows", "GrowVolume", note)
        }
        Step::DeletePvc { pod_name, .. } => {
            let note = format!("deleted the PVC of removed shard {pod_name}, which holds no data");
            (pod_name, "VolumeDeleted", "ScaleDown", note)
        }
        Step::DiscardPvc { pvc, cause, .. } => {
            let note = format!(
                "deleted PVC {} because {cause}; its replicas will be rebuilt on a new volume",
                pvc.name
            );
            return Some(warning("VolumeGivenUp", "Heal", &note));
        }
        Step::ReplacePod { pod_name, why, .. } => {
            let present = "to apply the current spec";
            let (action, note) = match why {
                PodReplacement::Outdated => {
                    ("Roll", format!("restarting pod {pod_name} {present}"))
                }
                PodReplacement::Broken => {
                    ("Roll", format!("restarting failing pod {pod_name} {present}"))
                }
                PodReplacement::PvcTerminating
                | PodReplacement::PvcMissing
                | PodReplacement::Stranded => {
                    ("Heal", format!("recreating pod {pod_name} with a new volume"))
                }
                PodReplacement::Colocated(_) => {
                    ("Spread", format!("restarting pod {pod_name} to move it to a better node"))
                }
            };
            (pod_name, "PodReplaced", action, note)
        }
    };
    // Referencing the pod keeps the events of different pods from being aggregated.
    let pod = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        namespace: Some(cluster.namespace.clone()),
        name: Some((*pod_name).to_owned()),
        ..ObjectReference::default()
    };
    Some(Event { secondary: Some(pod), ..normal(reason, action, &note) })
}

/// Returns an event if the replication factor has changed, or that is announced or called off.
fn of_replication_factor(before: &KvClusterStatus, after: &KvClusterStatus) -> Option<Event> {
    let action = "Replicate";
    if let Some(removal) = &after.replica_removal {
        let is_new = before.replica_removal != after.replica_removal;
        return is_new.then(|| warning("ReplicaRemovalScheduled", action, &removal.to_string()));
    }
    let progressing = after.condition(ConditionType::Progressing);
    let is_interrupted = progressing.is_some_and(|it| INTERRUPTIONS.contains(&&*it.reason));
    match (before.is_replicated(), after.is_replicated()) {
        _ if factor::is_new(before) => None,
        (true, false) => {
            let note = "the replication factor is now 1: two of the three replicas of each shard \
                        are being deleted, and the loss of a volume then loses data";
            Some(warning("ReplicationFactorLowered", action, note))
        }
        (false, true) => {
            let note = "the replication factor is now 3: each shard gets two more replicas, as \
                        soon as the volumes have room for them";
            Some(normal("ReplicationFactorRaised", action, note))
        }
        _ if is_interrupted => None,
        _ => before.replica_removal.as_ref().map(|_| {
            normal(
                "ReplicationFactorKept",
                action,
                "the announced deletion of replicas is canceled",
            )
        }),
    }
}

/// Returns the events for the start and the end of a pod's orderly replacement.
fn of_operation(before: &KvClusterStatus, after: &KvClusterStatus) -> Vec<Event> {
    let [old, new] = [before, after].map(|status| {
        let operation = status.operation.as_ref()?;
        Some((operation.kind, operation.pod.as_ref()?))
    });
    let event = |reason, (kind, pod)| {
        normal(reason, format!("{kind:?}/{pod}"), &format!("{kind:?} of pod {pod}"))
    };
    // A replacement that turns into a fault ends with the event of that fault.
    let ended = old.filter(|_| after.fault().is_none()).map(|it| event("OperationFinished", it));
    let started = new.map(|it| event("OperationStarted", it));
    ended.into_iter().chain(started).filter(|_| old != new).collect()
}

/// Returns a warning if a new spec has no `auth`, although the routers still require a login.
pub(crate) fn of_auth(
    cluster: &ValidCluster,
    peers: &[Peer],
    before: &KvClusterStatus,
) -> Option<Event> {
    let users = cluster.names().router_users_secret();
    let is_removed = cluster.spec.auth.is_none()
        && before.observed_generation != cluster.generation
        && peers.iter().any(|peer| peer.secrets.contains(&users));
    let note =
        "spec.allowAnonymous is true: anyone who can reach the cluster will have full access";
    is_removed.then(|| warning("AuthRemoved", "Secure", note))
}

/// Returns the event for the loss of a volume that was accepted just after `time`. Each loss has
/// its own action, because a series shows only its first note.
pub(crate) fn of_accepted_loss(cluster: &ValidCluster, loss: &AcceptedLoss, time: &Time) -> Event {
    let AcceptedLoss { shard, incarnation } = loss;
    let command = cluster.restore_shard_command(shard, &time.0.to_string());
    let command =
        command.unwrap_or_else(|| format!("ringkv restore LOCATION --shard {shard} --id ID"));
    let note = format!(
        "accepted the loss of volume {incarnation} of shard {shard}; once it serves again, \
         restore its keys from a backup with: {command}"
    );
    normal("LossAccepted", format!("Accept/{incarnation}"), &note)
}

/// Returns a warning for each shard that is about to continue from its last replica.
pub(crate) fn of_last_replicas(observed: &ObservedState, accepted: &[AcceptedLoss]) -> Vec<Event> {
    let events = accepted.iter().filter_map(|AcceptedLoss { shard, incarnation }| {
        let (last, loss) = observed.replication.groups.get(shard)?.loss.as_ref()?;
        let note = format!("shard {shard} continues from its last replica, on {last}");
        (loss == incarnation).then(|| warning("LossAccepted", "Accept", &note))
    });
    events.collect()
}

/// Returns an event if the StatefulSet was written with a different number of pods.
pub(crate) fn of_scaling(
    observed: &ObservedState,
    plan: &Plan<'_>,
    is_written: bool,
) -> Option<Event> {
    let (from, to) = (observed.stateful_set.as_ref()?.replicas, plan.n_pods);
    let note = format!("scaled from {from} to {to} storage pods");
    (is_written && from != to).then(|| normal("PodsScaled", format!("Pods{from}To{to}"), &note))
}

/// Returns the events for the change from one status to the next. `ended` is the rebalance that
/// finished in between; a short one appears in neither status.
pub(crate) fn between(
    before: &KvClusterStatus,
    after: &KvClusterStatus,
    ended: Option<&RebalanceStatus>,
) -> Vec<Event> {
    let mut events = of_operation(before, after);
    events.extend(of_replication_factor(before, after));
    let changed = |of| {
        let (old, new) = (before.condition(of), after.condition(of)?);
        let is_same = old.is_some_and(|old| old.status == new.status && old.reason == new.reason);
        let was_true = old.is_some_and(|old| old.status == "True");
        (!is_same).then_some((was_true, new.status == "True", new))
    };
    match changed(ConditionType::Available) {
        Some((_, true, new)) => events.push(normal("Available", "Serve", &new.message)),
        Some((_, _, new)) if [reason::HIBERNATING, reason::HIBERNATED].contains(&&*new.reason) => {
            events.push(normal(&new.reason, "Hibernate", &new.message));
        }
        Some((true, false, new)) => events.push(warning("Unavailable", "Serve", &new.message)),
        _ => {}
    }
    match changed(ConditionType::Degraded) {
        Some((_, true, new)) => {
            let action = action_of_degradation(&new.reason);
            events.extend(action.map(|action| warning(&new.reason, action, &new.message)));
        }
        Some((true, false, _)) => {
            events.push(normal("Recovered", "Reconcile", "the cluster is no longer degraded"));
        }
        _ => {}
    }
    for (of, action) in [(ConditionType::Spread, "Spread"), (ConditionType::AutoGrowth, "Grow")] {
        if let Some((_, false, new)) = changed(of) {
            events.push(warning(&new.reason, action, &new.message));
        }
    }
    for (of, action) in [
        (ConditionType::StartedEmpty, "Bootstrap"),
        (ConditionType::SettingsErased, "Upgrade"),
        (ConditionType::UpgradeHeld, "Upgrade"),
    ] {
        // Every new cluster with backups starts empty.
        if let Some((_, true, new)) = changed(of)
            && new.reason != reason::BOOTSTRAPPING
        {
            events.push(warning(&new.reason, action, &new.message));
        }
    }
    events.extend(of_upgrade(before, after));
    events.extend(of_backups(before, after).chain(of_security(before, after)));
    events.extend(changed(ConditionType::Restored).and_then(|_| of_restore(after)));
    if let Some((_, _, new)) = changed(ConditionType::BackedUp)
        && [reason::BACKUP_BLOCKED, reason::BACKUP_OVERDUE, reason::ARCHIVE_BEHIND]
            .contains(&&*new.reason)
    {
        events.push(warning(&new.reason, "BackUp", &new.message));
    }
    let announced = after.volume_replacements.iter();
    let announced = announced.filter(|it| !before.volume_replacements.contains(it));
    events.extend(announced.map(of_announcement));
    events.extend(of_rebalance(before.rebalance.as_ref(), after.rebalance.as_ref(), ended));
    events
}

/// The action of the event for this reason of `Degraded`, unless it needs no event.
fn action_of_degradation(cause: &str) -> Option<&'static str> {
    match cause {
        // The other conditions already publish events for these.
        reason::SERVERS_UNAVAILABLE
        | reason::ROUTERS_UNAVAILABLE
        | reason::INVALID_SECRET
        | reason::OLD_CLUSTER_VERSION
        | reason::UNREADABLE_SECRET
        | reason::SHARED_MACHINE => None,
        reason::DATA_LOST | reason::DATA_UNREADABLE => Some("Serve"),
        reason::COPIES_MISSING | reason::VOLUME_UNREACHABLE => Some("Heal"),
        reason::RESTORE_BLOCKED | reason::RESTORE_FAILED => Some("Restore"),
        reason::VOLUMES_CANNOT_GROW => Some("GrowVolume"),
        _ => Some("Reconcile"),
    }
}

/// Returns an event if an upgrade has reached a stage that users should know of.
fn of_upgrade(before: &KvClusterStatus, after: &KvClusterStatus) -> Option<Event> {
    let stage = stage_of(after).filter(|stage| stage.is_news_after(stage_of(before)))?;
    let reason = match stage {
        // The condition `UpgradeHeld` has an event with the commands.
        UpgradeStage::NeedsConsent => return None,
        UpgradeStage::Migrating => reason::MIGRATING,
        UpgradeStage::Open => "RollbackWindowOpen",
        UpgradeStage::Closing => "RollbackWindowClosing",
        UpgradeStage::Finalized => "UpgradeFinalized",
        UpgradeStage::PinIgnored => "ClusterVersionIgnored",
        _ => "ClusterVersionPinned",
    };
    let note = &after.version.as_ref()?.message;
    Some(match stage.needs_attention() {
        true => warning(reason, "Upgrade", note),
        false => normal(reason, "Upgrade", note),
    })
}

fn of_announcement(VolumeReplacement { claim, reason, time }: &VolumeReplacement) -> Event {
    let note = format!(
        "PVC {claim} will be deleted at {} ({reason}); to prevent this, set \
         spec.pvcRetentionPolicy.whenReplaced to Retain",
        time.0
    );
    warning("VolumeReplacementScheduled", "Heal", &note)
}

/// Returns the event for a restore that has ended, or does not apply.
fn of_restore(status: &KvClusterStatus) -> Option<Event> {
    let restored = status.condition(ConditionType::Restored)?;
    let is_warning = match &*restored.reason {
        reason::RESTORE_SUCCEEDED => status.restore.as_ref().is_some_and(|it| it.warning.is_some()),
        reason::RESTORE_IGNORED => false,
        reason::NO_BACKUP_FOUND => true,
        _ => return None,
    };
    Some(match is_warning {
        true => warning(&restored.reason, "Restore", &restored.message),
        false => normal(&restored.reason, "Restore", &restored.message),
    })
}

/// Returns an event for the last backup Job that succeeded and the last that failed, if it is new.
fn of_backups(before: &KvClusterStatus, after: &KvClusterStatus) -> impl Iterator<Item = Event> {
    let [old, new] = [before, after].map(|it| it.backup.as_ref());
    let old_success = old.and_then(|it| Some(&it.last_success.as_ref()?.time));
    let success = new.and_then(|it| it.last_success.as_ref());
    let success = success.filter(|it| Some(&it.time) != old_success).map(|it| {
        let note = format!("Job {} backed up the cluster", it.job);
        match &it.warning {
            Some(text) => warning(reason::BACKUP_SUCCEEDED, "BackUp", &format!("{note}; {text}")),
            None => normal(reason::BACKUP_SUCCEEDED, format!("BackUp/{}", it.job), &note),
        }
    });
    let old_failure = old.and_then(|it| it.last_failure.as_ref());
    let failure = new.and_then(|it| it.last_failure.as_ref());
    let failure = failure.filter(|it| Some(*it) != old_failure).map(|it| {
        warning(reason::BACKUP_FAILED, "BackUp", &format!("Job {} failed: {}", it.job, it.message))
    });
    success.into_iter().chain(failure)
}

/// Returns a warning for each new problem with TLS or the users, and an event once TLS is ready.
fn of_security(before: &KvClusterStatus, after: &KvClusterStatus) -> impl Iterator<Item = Event> {
    [ConditionType::Tls, ConditionType::Users].into_iter().filter_map(move |of| {
        let new = after.condition(of).filter(|it| it.reason != reason::PROGRESSING)?;
        if before.condition(of).is_some_and(|old| old.message == new.message) {
            None
        } else if new.status == "True" {
            let action = format!("Secure/{}", new.reason);
            (of == ConditionType::Tls).then(|| normal("TlsReady", action, &new.message))
        } else {
            Some(warning(&new.reason, "Secure", &new.message))
        }
    })
}

/// Returns an event for each shard whose leader has changed. `causes` is indexed by shard.
pub(crate) fn of_leader_changes(
    before: &KvClusterStatus,
    after: &KvClusterStatus,
    causes: &BTreeMap<String, LeaderChangeCause>,
) -> Vec<Event> {
    let events = after.servers.iter().filter_map(|shard| {
        let name = &shard.name;
        let from = before.servers.iter().find(|it| it.name == *name)?.leader.as_ref()?;
        let to = shard.leader.as_ref().filter(|to| *to != from)?;
        let mut action = format!("Lead/{name}/{to}");
        let mut note = format!("the leader of shard {name} moved from pod {from} to pod {to}");
        if let Some(cause) = causes.get(name) {
            // A series shows only its first note.
            action += &format!("/{cause:?}");
            note += &format!(" because {cause}");
        }
        Some(normal("LeaderChanged", action, &note))
    });
    events.collect()
}

fn of_rebalance(
    before: Option<&RebalanceStatus>,
    after: Option<&RebalanceStatus>,
    ended: Option<&RebalanceStatus>,
) -> Vec<Event> {
    let event = |reason, change: &RebalanceStatus, more: &str| {
        let RebalanceStatus { from, to, .. } = change;
        normal(reason, format!("Scale{from}To{to}"), &format!("{from} to {to} shards{more}"))
    };
    let (started, finished) = ("RebalanceStarted", "RebalanceFinished");
    let mut events = Vec::new();
    let mut in_progress = before;
    if let Some(ended) = ended {
        if in_progress.take().is_none() {
            events.push(event(started, ended, ""));
        }
        events.push(event(finished, ended, &format!("; {} keys moved", ended.keys_moved)));
    }
    match (in_progress, after) {
        (None, Some(new)) => events.push(event(started, new, "")),
        (Some(old), None) => events.push(event(finished, old, "")),
        (Some(old), Some(new)) if (old.from, old.to) != (new.from, new.to) => {
            events.push(event(started, new, &format!(", instead of {}", old.to)));
        }
        (Some(_), Some(_)) | (None, None) => {}
    }
    events
}

#[cfg(test)]
mod tests;
