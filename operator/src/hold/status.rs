//! Pure. Reports a [`Verdict`], with the commands for each choice that it leaves to the owner.

use crd::ConditionType::{self, Available, Degraded, Progressing, UpgradeHeld};
use crd::{KvClusterStatus, ROTATE_TOKEN, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ring::ClusterVersion;
use serde_json::{Value, json};

use super::choices;
use crate::condition::{ConditionState, summarize};
use crate::validate::ValidCluster;
use crate::verdict::{Case, Choice, Format, SecretFile, UnreadableSecret, Verdict};

const BASELINE: ClusterVersion = ClusterVersion::BASELINE;
/// The operator cannot read those policies, so it cannot tell whether clients depend on its own.
const UNSEEN_POLICIES: &str =
    "If a policy of Cilium or Calico denies ingress, first set networkPolicy.clients";

impl Case {
    const fn reason(&self) -> &'static str {
        match self {
            Self::OldClusterVersion(_) => reason::OLD_CLUSTER_VERSION,
            Self::UnreadableSecret(_) => reason::UNREADABLE_SECRET,
            Self::Unstated(_) => reason::DEFAULTS_CHANGED,
        }
    }

    /// Says what is in the way, and which command lets the upgrade go on.
    fn describe(&self, cluster: &ValidCluster) -> String {
        let ValidCluster { name, namespace, .. } = cluster;
        match self {
            Self::OldClusterVersion(version) => format!(
                "This release does not serve cluster version {version}. To migrate to {BASELINE}, \
                 which rules out a return to a release before {release}, and first stops all pods \
                 if they run one: `{}`",
                patch_command(cluster, "clusterVersion", &BASELINE.to_string()),
                release = BASELINE.oldest_release(),
            ),
            Self::UnreadableSecret(UnreadableSecret { file, why }) => {
                let SecretFile { secret, key, format } = file;
                let remedy = match format {
                    Format::Token => format!(
                        "To replace it: `kubectl annotate kvcluster {name} --namespace {namespace} \
                         --overwrite {ROTATE_TOKEN}=$(date +%s)`"
                    ),
                    Format::Password | Format::Users | Format::Pem | Format::BackupKey => format!(
                        "To store a corrected FILE: `kubectl create secret generic {secret} \
                         --from-file={key}=FILE --dry-run=client --output yaml | kubectl patch \
                         secret {secret} --namespace {namespace} --patch-file /dev/stdin`"
                    ),
                };
                format!("This release cannot read {key} in Secret {secret} ({why}). {remedy}")
            }
            Self::Unstated(choices) => {
                let [present, new] = choices::patches(choices);
                let mut text = format!(
                    "The defaults of unset fields differ between the releases: {}. To keep the \
                     present behavior: `{}`",
                    choices::consequences(choices),
                    merge_command(cluster, &present)
                );
                if new != present {
                    let (cautions, command) =
                        (choices::cautions(choices), merge_command(cluster, &new));
                    text = format!("{text}. {cautions}To take the new defaults: `{command}`");
                }
                text
            }
        }
    }
}

impl Verdict {
    /// Adds the verdict to the status. `cluster` has the image that it runs.
    pub(crate) fn report(
        &self,
        mut status: KvClusterStatus,
        cluster: &ValidCluster,
        before: &KvClusterStatus,
        now: &Time,
    ) -> KvClusterStatus {
        let migrating = |message: &str| ConditionState::yes(reason::MIGRATING, message);
        let progress = progress(&status);
        let mut changes = match self {
            Self::Proceed | Self::AwaitingStart => return status,
            Self::Held(cases) => held(cases, cluster, &status),
            Self::Queued => return super::queue::report(status),
            Self::NeedsConsent(version) => unserved(*version, cluster),
            Self::Finalizing => {
                let message = format!("the image changes after the migration, {progress}");
                vec![(Progressing, migrating(&message))]
            }
            Self::AwaitingHealth => {
                let message = "the migration starts once all storage pods are ready with one \
                    image, and no data is moving";
                vec![(Progressing, migrating(message))]
            }
            Self::Stopping => {
                let message = "all pods stop before the image changes, once no backup is running";
                vec![(Progressing, migrating(message))]
            }
            Self::Migrating => {
                let message = format!("clients are served after the migration, {progress}");
                let unavailable = ConditionState::no(reason::MIGRATING, &message);
                vec![(Progressing, migrating(&message)), (Available, unavailable)]
            }
        };
        if cluster.is_hibernated() && *self != Self::Stopping {
            changes.retain(|(of, _)| *of == UpgradeHeld);
        }
        for (of, state) in changes {
            if of == Progressing {
                status.phase = Some(state.reason.to_owned());
            }
            state.set(of, &mut status, before, now);
        }
        summarize(status, before, now)
    }
}

/// The conditions of a cluster that keeps its image until these cases are decided.
fn held(
    cases: &[Case],
    cluster: &ValidCluster,
    status: &KvClusterStatus,
) -> Vec<(ConditionType, ConditionState)> {
    let Some(first) = cases.first() else { return Vec::new() };
    let image = cluster.spec.image.as_deref().unwrap_or_default();
    let keep = patch_command(cluster, "image", image);
    let stay = format!("the cluster keeps its image until you decide. To stay on it: `{keep}`");
    // Once the image has changed, or if the spec names the present one, it settles nothing.
    let is_login_only =
        matches!(cases, [Case::Unstated(choices)] if choices[..] == [Choice::Password]);
    let may_stay = cluster.runs_earlier_release() && !is_login_only;
    let mut parts = Vec::from_iter(may_stay.then_some(stay));
    let has_clients = cluster.spec.network_policy.as_ref().is_some_and(|it| it.clients.is_some());
    if may_stay && cluster.has_network_policies() && !has_clients {
        parts.push(UNSEEN_POLICIES.to_owned());
    }
    parts.extend(cases.iter().map(|case| case.describe(cluster)));
    let held = ConditionState::yes(first.reason(), parts.join(". "));
    // Without spec.image, the cluster still matches its spec.
    let is_degraded = status
        .condition(Degraded)
        .is_some_and(|it| it.status == "True" && it.reason != reason::SHARED_MACHINE);
    let degraded = (cluster.is_image_specified && !is_degraded)
        .then(|| (Degraded, ConditionState::yes(held.reason, &held.message)));
    degraded.into_iter().chain([(UpgradeHeld, held)]).collect()
}

/// The conditions of a cluster that runs this release on data of an older version.
fn unserved(
    version: ClusterVersion,
    cluster: &ValidCluster,
) -> Vec<(ConditionType, ConditionState)> {
    let message = format!(
        "no client is served, and the data is unchanged. To keep its version, name an \
                     IMAGE of release {}: `{}`. {}",
        BASELINE.oldest_release(),
        patch_command(cluster, "image", "IMAGE"),
        Case::OldClusterVersion(version).describe(cluster)
    );
    let all = [(UpgradeHeld, true), (Degraded, true), (Available, false), (Progressing, false)];
    let reason = reason::OLD_CLUSTER_VERSION;
    Vec::from(
        all.map(|(of, is_true)| (of, ConditionState { is_true, reason, message: message.clone() })),
    )
}

/// Continues a sentence about the migration.
fn progress(status: &KvClusterStatus) -> String {
    let current = status.version.as_ref().map_or("unknown", |version| &version.current);
    let moved = status.rebalance.as_ref().map(|it| format!(", with {} keys moved", it.keys_moved));
    format!(
        "which needs every shard, and is at cluster version {current} of {BASELINE}{}",
        moved.unwrap_or_default()
    )
}

/// Explains why a cluster that has no pods yet gets none with this pin.
pub(super) fn refusal(cluster: &ValidCluster, pin: ClusterVersion) -> String {
    format!(
        "spec.clusterVersion is \"{pin}\", which this release does not serve. To start at \
         {BASELINE}, and migrate any retained volumes for good: `{}`. To keep the pin, name an \
         IMAGE of release {}: `{}`",
        patch_command(cluster, "clusterVersion", &BASELINE.to_string()),
        BASELINE.oldest_release(),
        patch_command(cluster, "image", "IMAGE"),
    )
}

/// Explains why a cluster that has no pods yet needs a stated login with this pin.
pub(super) fn unstated_login(cluster: &ValidCluster, pin: ClusterVersion) -> String {
    format!(
        "spec.clusterVersion is \"{pin}\", so an earlier operator could take over, and would \
         remove the default password. State it with `{}`, or set spec.allowAnonymous to true",
        merge_command(cluster, &json!({ "auth": {} })),
    )
}

fn patch_command(cluster: &ValidCluster, field: &str, value: &str) -> String {
    merge_command(cluster, &json!({ field: value }))
}

fn merge_command(cluster: &ValidCluster, spec: &Value) -> String {
    let ValidCluster { name, namespace, .. } = cluster;
    let patch = json!({ "spec": spec });
    format!("kubectl patch kvcluster {name} --namespace {namespace} --type merge --patch '{patch}'")
}
