//! Pure. What the status says about the cluster version.

use std::fmt;

use ring::ClusterVersion;
use serde::{Deserialize, Serialize};

/// The cluster version, and whether an upgrade can still be rolled back. The aliases let it be read
/// from the status of a `KvCluster`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionStatus {
    /// The name of the version, such as `0.3`.
    pub current: String,
    /// The oldest release that can run the cluster, such as `0.3.0`.
    #[serde(alias = "oldestRelease")]
    pub oldest_release: String,
    /// How far the upgrade has come.
    pub stage: UpgradeStage,
    /// The healthy running time until the upgrade is finalized, if it is being counted down.
    #[serde(alias = "secondsLeft")]
    pub seconds_left: Option<u64>,
    /// What that means, and what the user can do.
    pub message: String,
}

impl fmt::Display for VersionStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster version {}: {}", self.current, self.message)
    }
}

/// The stages of an upgrade. Their names appear in JSON, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeStage {
    /// The cluster is too old for this release, and its owner has not consented to a migration.
    NeedsConsent,
    /// The cluster is being migrated to the oldest version that this release serves.
    Migrating,
    /// Some process does not run a release with a newer version.
    AwaitingRollout,
    /// The rollback window is open.
    Open,
    /// The rollback window ends within a day.
    Closing,
    /// The user keeps the cluster at its version.
    Pinned,
    /// The version has been pinned for 30 days.
    LongPinned,
    /// The shards are recording the new version.
    Finalizing,
    /// The cluster has the newest version.
    Finalized,
    /// The user has pinned a version that the cluster has left behind.
    PinIgnored,
    /// A stage of a later release.
    #[serde(other)]
    Unknown,
}

impl UpgradeStage {
    /// Whether the user should be warned when this stage begins.
    #[must_use]
    pub const fn needs_attention(self) -> bool {
        matches!(self, Self::NeedsConsent | Self::Closing | Self::LongPinned | Self::PinIgnored)
    }

    /// Whether to tell the user that this stage has followed `before`. Transient stages are left
    /// out, and so is the start of a cluster that has the newest version.
    #[must_use]
    pub fn is_news_after(self, before: Option<Self>) -> bool {
        before != Some(self)
            && match self {
                Self::Finalized => before.is_some_and(|before| before != Self::PinIgnored),
                Self::Migrating => true,
                _ => self.is_timed() || self.needs_attention(),
            }
    }

    /// Whether the stage can end just because time passes.
    #[must_use]
    pub const fn is_timed(self) -> bool {
        matches!(self, Self::Open | Self::Closing | Self::Pinned)
    }
}

/// What the reachable shards report about cluster versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardVersions {
    /// The highest version that any of them has recorded.
    pub recorded: ClusterVersion,
    /// The newest version that all of them, and this release, support.
    pub supported: ClusterVersion,
}
