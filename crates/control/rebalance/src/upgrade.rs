//! Pure. The rollback window, which decides when an upgrade is finalized (ADR 54).
//!
//! Until then, the cluster keeps its version, and with it the formats of the previous release.

use std::time::Duration;

use ring::{ClusterVersion, RingDocument};
use serde::{Deserialize, Serialize};

use crate::status::{ShardVersions, UpgradeStage, VersionStatus};

const HOUR_SECONDS: u64 = 3_600;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;
/// For how long a cluster must be healthy on a new release before the upgrade is finalized.
const WINDOW_SECONDS: u64 = 7 * DAY_SECONDS;
/// After how long a pin may have been forgotten.
const LONG_PIN_SECONDS: u64 = 30 * DAY_SECONDS;
/// Time is counted in steps, because the count is stored whenever it changes.
const STEP: Duration = Duration::from_secs(600);
/// A longer interval between two observations is not counted, because nothing is known about it.
const MAX_GAP: Duration = Duration::from_secs(180);

/// The part of a [`RollbackWindow`] that its owner stores. Losing it only prolongs the window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowRecord {
    /// The release on which the time was spent.
    pub release: String,
    /// Whether the version was pinned meanwhile.
    pub is_pinned: bool,
    /// For how long the cluster has been rolled out and healthy.
    pub healthy_seconds: u64,
    /// Whether a shard, even one that is unreachable now, may have recorded the next version.
    #[serde(default)]
    pub is_finalizing: bool,
}

/// One observation of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct UpgradeInput<'a> {
    /// The committed ring document.
    pub document: &'a RingDocument,
    /// What the shards report; `None` if none is reachable.
    pub shards: Option<ShardVersions>,
    /// The version that the user has set.
    pub pinned: Option<ClusterVersion>,
    /// Identifies the release that the cluster should run, for example by its image.
    pub release: &'a str,
    /// Whether all replicas and routers run that release.
    pub is_rolled_out: bool,
    /// Whether the cluster serves clients, with all replicas in sync.
    pub is_healthy: bool,
}

/// What follows from an observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upgrade {
    due_version: ClusterVersion,
    /// What to show to users.
    pub status: VersionStatus,
    /// What to store.
    pub record: WindowRecord,
}

impl Upgrade {
    /// The value for [`Coordinator::set_max_version`](crate::Coordinator::set_max_version).
    /// Finalization starts only once the `stored` record says so, because after a crash, the status
    /// would otherwise offer a rollback that an unreachable shard has already ruled out.
    #[must_use]
    pub fn max_version(&self, stored: &WindowRecord) -> ClusterVersion {
        if stored.is_finalizing {
            self.due_version
        } else {
            self.due_version.min(ClusterVersion::BASELINE)
        }
    }
}

/// How users change the pin, as imperative phrases for messages.
#[derive(Clone, Copy, Debug)]
pub struct PinInstructions {
    /// Pins the version whose name follows.
    pub pin: &'static str,
    /// Removes the pin.
    pub unpin: &'static str,
}

/// Counts the time for which a cluster has been healthy on a release with a newer version.
#[derive(Debug)]
pub struct RollbackWindow {
    instructions: PinInstructions,
    record: WindowRecord,
    /// The healthy time that does not fill a step yet.
    uncounted: Duration,
    /// The time of the previous observation, if the cluster was healthy then.
    healthy_at: Option<Duration>,
    /// The latest report of the shards.
    shards: Option<ShardVersions>,
}

impl RollbackWindow {
    /// How often, at least, to call [`Self::observe`] until the upgrade is finalized.
    pub const INTERVAL: Duration = Duration::from_secs(60);

    /// Continues from a stored record.
    #[must_use]
    pub const fn new(instructions: PinInstructions, record: WindowRecord) -> Self {
        Self { instructions, record, uncounted: Duration::ZERO, healthy_at: None, shards: None }
    }

    /// Counts the time since the previous observation, and decides. `now` is monotonic time.
    pub fn observe(&mut self, input: &UpgradeInput<'_>, now: Duration) -> Upgrade {
        self.shards = input.shards.or(self.shards);
        let input = &UpgradeInput { shards: self.shards, ..*input };
        self.count(input, now);
        let current = input.document.version();
        let due_version = match input.pinned {
            _ if !input.is_rolled_out => current,
            Some(pinned) => pinned,
            None if input.is_healthy && self.seconds_left() == 0 => ClusterVersion::NEWEST,
            None => ClusterVersion::BASELINE,
        };
        let is_due = input.shards.is_some() && input.recorded().max(due_version) > current;
        // Only in a healthy cluster has every shard told its version.
        let is_uncertain = self.record.is_finalizing && !input.is_healthy;
        self.record.is_finalizing = !input.cannot_finalize() && (is_due || is_uncertain);
        let in_use = match self.record.is_finalizing {
            true if is_uncertain => ClusterVersion::NEWEST,
            true => input.recorded().max(due_version),
            false => input.recorded(),
        };
        let stage = self.stage(input);
        let is_counting_down = matches!(stage, UpgradeStage::Open | UpgradeStage::Closing);
        let status = VersionStatus {
            current: current.to_string(),
            oldest_release: in_use.oldest_release(),
            stage,
            seconds_left: is_counting_down.then(|| self.seconds_left()),
            message: self.describe(stage, in_use),
        };
        Upgrade { due_version, status, record: self.record.clone() }
    }

    fn count(&mut self, input: &UpgradeInput<'_>, now: Duration) {
        let is_pinned = input.pinned.is_some();
        // A pin that is removed, perhaps by mistake, starts a new window instead of ending one.
        if self.record.release != input.release
            || self.record.is_pinned != is_pinned
            || input.cannot_finalize()
        {
            input.release.clone_into(&mut self.record.release);
            self.record.is_pinned = is_pinned;
            self.record.healthy_seconds = 0;
            self.uncounted = Duration::ZERO;
            self.healthy_at = None;
        }
        let counts = input.is_rolled_out && input.is_healthy && !input.cannot_finalize();
        let previous = std::mem::replace(&mut self.healthy_at, counts.then_some(now));
        let gap = previous.map(|previous| now.saturating_sub(previous));
        self.uncounted += gap.filter(|gap| counts && *gap <= MAX_GAP).unwrap_or_default();
        if let Some(rest) = self.uncounted.checked_sub(STEP) {
            self.uncounted = rest;
            let seconds = self.record.healthy_seconds.saturating_add(STEP.as_secs());
            self.record.healthy_seconds = seconds.min(LONG_PIN_SECONDS);
        }
    }

    const fn seconds_left(&self) -> u64 {
        WINDOW_SECONDS.saturating_sub(self.record.healthy_seconds)
    }

    fn stage(&self, input: &UpgradeInput<'_>) -> UpgradeStage {
        let current = input.document.version();
        let has_started = input.is_rolled_out && input.shards.is_some();
        let healthy_seconds = self.record.healthy_seconds;
        match input.pinned {
            Some(pinned) if pinned.max(current) < ClusterVersion::BASELINE => {
                UpgradeStage::NeedsConsent
            }
            _ if current < ClusterVersion::BASELINE => UpgradeStage::Migrating,
            Some(pinned) if pinned < current => UpgradeStage::PinIgnored,
            _ if current == ClusterVersion::NEWEST => UpgradeStage::Finalized,
            _ if input.cannot_finalize() => UpgradeStage::AwaitingRollout,
            _ if self.record.is_finalizing => UpgradeStage::Finalizing,
            Some(pinned) if pinned > current => UpgradeStage::AwaitingRollout,
            Some(_) if healthy_seconds >= LONG_PIN_SECONDS => UpgradeStage::LongPinned,
            Some(_) => UpgradeStage::Pinned,
            None if !has_started && healthy_seconds == 0 => UpgradeStage::AwaitingRollout,
            None if self.seconds_left() <= DAY_SECONDS => UpgradeStage::Closing,
            None => UpgradeStage::Open,
        }
    }

    fn describe(&self, stage: UpgradeStage, version: ClusterVersion) -> String {
        let PinInstructions { pin, unpin } = self.instructions;
        let release = version.oldest_release();
        let (baseline, newest) = (ClusterVersion::BASELINE, ClusterVersion::NEWEST);
        match stage {
            UpgradeStage::Finalized | UpgradeStage::Unknown => {
                format!("finalized, so the data needs release {release} or later")
            }
            UpgradeStage::PinIgnored => format!(
                "the data needs release {release} or later, and a pin cannot lower the version; \
                 to remove the pin, {unpin}"
            ),
            UpgradeStage::NeedsConsent => format!(
                "this release serves only version {baseline} and later; to migrate the data, which \
                 rules out a rollback to {release}, {pin} {baseline}"
            ),
            UpgradeStage::Migrating => format!(
                "the data is being migrated to version {baseline}, which needs every shard to be \
                 upgraded and reachable; do not roll back"
            ),
            UpgradeStage::AwaitingRollout => format!(
                "release {release} can read the data; not every shard and router runs a release \
                 with version {newest} yet"
            ),
            UpgradeStage::Open | UpgradeStage::Closing => format!(
                "you can roll back to {release} for another {} of healthy running; {pin} \
                 {version} to keep that option, or {newest} to give it up now",
                days_and_hours(self.seconds_left())
            ),
            UpgradeStage::Pinned => format!(
                "pinned, so you can roll back to {release}; {pin} {newest} to give that up now, \
                 or {unpin} to do so in seven days"
            ),
            UpgradeStage::LongPinned => format!(
                "pinned for over {} days, which keeps newer features off; unless you may still \
                 roll back to {release}, {pin} {newest}",
                LONG_PIN_SECONDS / DAY_SECONDS
            ),
            UpgradeStage::Finalizing => "the upgrade is being finalized, which needs every shard \
                to be reachable; do not roll back"
                .to_owned(),
        }
    }
}

impl UpgradeInput<'_> {
    /// The version whose formats some shard may already use.
    fn recorded(&self) -> ClusterVersion {
        self.document.version().max(self.shards.map(|shards| shards.recorded).unwrap_or_default())
    }

    /// Whether it is certain that finalizing would have no effect now.
    fn cannot_finalize(&self) -> bool {
        let supported = self.shards.map_or(ClusterVersion::NEWEST, |shards| shards.supported);
        !(ClusterVersion::BASELINE..supported).contains(&self.document.version())
    }
}

/// Rounds down, so that the text promises no more time than there is.
fn days_and_hours(seconds: u64) -> String {
    match (seconds / DAY_SECONDS, seconds % DAY_SECONDS / HOUR_SECONDS) {
        (0, 0) => format!("{} min", seconds / 60),
        (0, hours) => format!("{hours} h"),
        (days, 0) => format!("{days} d"),
        (days, hours) => format!("{days} d {hours} h"),
    }
}

#[cfg(test)]
mod tests;
