//! Pure. Builds status conditions, and derives the summary conditions from them.

use crd::{ConditionType, KvClusterStatus, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// Maximum length of a condition's message, in characters.
const MAX_MESSAGE: usize = 1_000;
/// The same for `UpgradeHeld`, which lists a command for each of several cases.
const MAX_DECISIONS: usize = 8_000;
/// The reasons for `Degraded` that need manual intervention. `Blocked` is not among them: an
/// unschedulable pod may be waiting for an autoscaler.
const STALLED_REASONS: [&str; 6] = [
    reason::INVALID_SPEC,
    reason::DATA_LOST,
    reason::VOLUMES_CANNOT_GROW,
    reason::RESTORE_FAILED,
    reason::OLD_CLUSTER_VERSION,
    reason::UNREADABLE_SECRET,
];

/// The status, reason and message of a condition.
#[derive(Debug)]
pub(crate) struct ConditionState {
    pub(crate) is_true: bool,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl ConditionState {
    pub(crate) fn yes(reason: &'static str, message: impl Into<String>) -> Self {
        Self { is_true: true, reason, message: message.into() }
    }

    pub(crate) fn no(reason: &'static str, message: impl Into<String>) -> Self {
        Self { is_true: false, ..Self::yes(reason, message) }
    }

    /// Adds a condition of this type to `status`, or replaces the one that it has.
    pub(crate) fn set(
        self,
        of: ConditionType,
        status: &mut KvClusterStatus,
        before: &KvClusterStatus,
        now: &Time,
    ) {
        let condition = self.condition(of, status.observed_generation, before, now);
        match status.conditions.iter_mut().find(|one| one.type_ == of.as_str()) {
            Some(known) => *known = condition,
            None => status.conditions.push(condition),
        }
    }

    /// Builds a condition of this type, keeping its transition time if its status is unchanged.
    pub(crate) fn condition(
        self,
        condition_type: ConditionType,
        generation: Option<i64>,
        before: &KvClusterStatus,
        now: &Time,
    ) -> Condition {
        let status = if self.is_true { "True" } else { "False" };
        let known = before.condition(condition_type).filter(|known| known.status == status);
        let is_held = condition_type == ConditionType::UpgradeHeld;
        let limit = if is_held { MAX_DECISIONS } else { MAX_MESSAGE };
        Condition {
            type_: condition_type.as_str().to_owned(),
            status: status.to_owned(),
            reason: self.reason.to_owned(),
            message: truncated_to(self.message, limit),
            observed_generation: generation,
            last_transition_time: known.map_or(now, |known| &known.last_transition_time).clone(),
        }
    }
}

/// Shortens a message to the length that a condition allows.
pub(crate) fn truncated(message: String) -> String {
    truncated_to(message, MAX_MESSAGE)
}

fn truncated_to(mut message: String, limit: usize) -> String {
    if let Some((end, _)) = message.char_indices().nth(limit) {
        message.truncate(end);
        message.push_str("...");
    }
    message
}

/// Derives `Ready`, `Reconciling` and `Stalled` from the other conditions, by the conventions of
/// kstatus, which Helm and Flux follow. The worst problem, if there is one, becomes the phase.
pub(crate) fn summarize(
    mut status: KvClusterStatus,
    before: &KvClusterStatus,
    now: &Time,
) -> KvClusterStatus {
    use ConditionType::{Available, Degraded, Progressing, Ready, Reconciling, Stalled};
    let find_condition = |condition_type, value| {
        status.condition(condition_type).filter(|it| it.status == value).cloned()
    };
    // While the cluster is paused or hibernated, the other conditions are not updated.
    let paused = find_condition(Progressing, "False")
        .filter(|it| [reason::PAUSED, reason::HIBERNATED].contains(&&*it.reason));
    let unavailable =
        find_condition(Available, "False").filter(|it| it.reason != reason::BOOTSTRAPPING);
    let degraded = find_condition(Degraded, "True");
    let stalled =
        degraded.clone().filter(|it| paused.is_none() && STALLED_REASONS.contains(&&*it.reason));
    let invalid = stalled.clone().filter(|it| it.reason == reason::INVALID_SPEC);
    let is_paused = paused.is_some();
    let worst = paused.or(invalid).or(unavailable).or(degraded);
    if let Some(worst) = &worst {
        status.phase = Some(worst.reason.clone());
    }
    // Replicas on one node do not prevent `Ready`: single-node Kubernetes cannot spread them.
    let worst = worst.filter(|it| it.reason != reason::SHARED_MACHINE);
    let progressing = status.condition(Progressing).filter(|it| it.status == "True").cloned();
    let unready = stalled.clone().or(worst).or(progressing);
    let reconciling = unready.clone().filter(|_| stalled.is_none() && !is_paused);

    let derived = [Ready, Reconciling, Stalled].map(ConditionType::as_str);
    status.conditions.retain(|it| !derived.contains(&&*it.type_));
    let generation = status.observed_generation;
    let derive_from = |condition_type, is_true, cause: Condition| {
        let state = ConditionState { is_true, reason: "", message: cause.message };
        Condition {
            reason: cause.reason,
            ..state.condition(condition_type, generation, before, now)
        }
    };
    let ready =
        ConditionState::yes(reason::AS_SPECIFIED, "the cluster is available and matches its spec");
    status.conditions.push(match unready {
        Some(cause) => derive_from(Ready, false, cause),
        None => ready.condition(Ready, generation, before, now),
    });
    status.conditions.extend(reconciling.map(|cause| derive_from(Reconciling, true, cause)));
    status.conditions.extend(stalled.map(|cause| derive_from(Stalled, true, cause)));
    status
}
