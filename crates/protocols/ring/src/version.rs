//! Pure. The cluster version, which decides what the processes of a cluster may store (ADR 54).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The release that a version names can read everything that the cluster stores. A version never
/// decreases. Its number is the ring document's format while the cluster is serving normally.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterVersion(u32);

/// Something that the releases before a certain cluster version would misread or ignore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Lists, sets, sorted sets, streams, large hashes, pub/sub and colocated databases.
    Collections,
    /// Store formats 13 and 14: summaries of blobs, pending flushes and indexes of databases.
    Summaries,
    /// The locks and intents of transactions across shards.
    Transactions,
    /// TTLs of hash fields, functions, keyspace notifications and client tracking.
    Redis74,
    /// Tokens that are chosen by the size and load of the slots.
    ChosenTokens,
    /// Shared locks, and the forwarding of requests for contended keys.
    SharedLocks,
    /// Roles that name databases, and invalidations that do.
    ConfinedRoles,
    /// Key counts that are stored with a shard.
    StoredCounts,
    /// Store formats 15 and 16: tables with compressed blocks.
    CompressedTables,
    /// The stored replies to writes, which earlier releases would never delete.
    Receipts,
    /// Limits on users' connections and databases' sizes, and private channels.
    Isolation,
    /// Stored scripts over 64 KiB, and transactions that carry the text of each script only once.
    LargeScripts,
    /// JSON documents.
    Documents,
}

impl Feature {
    /// The first version that allows this feature.
    #[must_use]
    pub const fn version(self) -> ClusterVersion {
        match self {
            Self::Collections => ClusterVersion::V0_2,
            Self::Summaries => ClusterVersion(7),
            Self::Transactions => ClusterVersion(9),
            Self::Redis74 => ClusterVersion(11),
            Self::ChosenTokens => ClusterVersion::V0_3,
            Self::SharedLocks | Self::ConfinedRoles => ClusterVersion::V0_4,
            Self::StoredCounts
            | Self::CompressedTables
            | Self::Receipts
            | Self::Isolation
            | Self::LargeScripts
            | Self::Documents => ClusterVersion::V0_5,
        }
    }
}

/// Every version with its name, oldest first. An upgrade passes through each of them.
const VERSIONS: [(ClusterVersion, &str); 8] = [
    (ClusterVersion::V0_1, "0.1"),
    (ClusterVersion::V0_2, "0.2"),
    (Feature::Summaries.version(), "0.3-pre1"),
    (Feature::Transactions.version(), "0.3-pre2"),
    (Feature::Redis74.version(), "0.3-pre3"),
    (ClusterVersion::V0_3, "0.3"),
    (ClusterVersion::V0_4, "0.4"),
    (ClusterVersion::V0_5, "0.5"),
];

impl ClusterVersion {
    /// The version of release 0.1.0. A cluster keeps it until hash tags are on.
    pub const V0_1: Self = Self(2);
    /// The version of release 0.2.0.
    pub const V0_2: Self = Self(5);
    /// The version of release 0.3.0.
    pub const V0_3: Self = Self(13);
    /// The version of release 0.4.0.
    pub const V0_4: Self = Self(15);
    /// The version of release 0.5.0.
    pub const V0_5: Self = Self(16);
    /// The newest version that this release supports.
    pub const NEWEST: Self = Self::V0_5;
    /// The oldest version that can be pinned. An upgrade reaches it without a rollback window.
    pub const BASELINE: Self = Self::V0_3;

    /// Iterates over the versions that this release supports, oldest first.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> {
        VERSIONS.into_iter().map(|(version, _)| version)
    }

    /// Iterates over the versions that can be pinned, oldest first.
    pub fn pinnable() -> impl Iterator<Item = Self> {
        Self::all().filter(|version| *version >= Self::BASELINE)
    }

    /// The version with this number, which may be that of a later release.
    #[must_use]
    pub const fn from_number(number: u32) -> Self {
        Self(number)
    }

    /// The number under which this version is stored.
    #[must_use]
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The newest known version for a process that reads ring documents up to this format.
    #[must_use]
    pub fn newest_within(format: u32) -> Self {
        Self::all().rfind(|version| version.0 <= format).unwrap_or_default()
    }

    /// The version that follows this one, if this release knows it.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        Self::all().find(|version| *version > self)
    }

    /// Whether the feature may be used. If so, every replica and router knows it.
    #[inline]
    #[must_use]
    pub const fn allows(self, feature: Feature) -> bool {
        self.0 >= feature.version().0
    }

    /// Like [`Self::allows`], for a feature that a user has asked for.
    ///
    /// # Errors
    /// Returns what the user must do first.
    pub const fn require(self, feature: Feature) -> Result<(), NeedsVersion> {
        if self.allows(feature) { Ok(()) } else { Err(NeedsVersion(feature.version())) }
    }

    /// The oldest release that can run a cluster of this version, such as `0.3.0`.
    #[must_use]
    pub fn oldest_release(self) -> String {
        let released = if self > Self::V0_2 { self.max(Self::V0_3) } else { self };
        format!("{released}.0")
    }
}

/// The version that allows no feature.
impl Default for ClusterVersion {
    fn default() -> Self {
        Self::V0_1
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match VERSIONS.iter().find(|(version, _)| version == self) {
            Some((_, name)) => f.write_str(name),
            None => write!(f, "number {}", self.0),
        }
    }
}

/// Parses the name of a version that can be pinned.
impl FromStr for ClusterVersion {
    type Err = InvalidPin;

    fn from_str(text: &str) -> Result<Self, InvalidPin> {
        Self::pinnable().find(|version| version.to_string() == text).ok_or(InvalidPin)
    }
}

/// The text does not name a version that can be pinned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "use one of {}",
    ClusterVersion::pinnable().map(|version| version.to_string()).collect::<Vec<_>>().join(", ")
)]
pub struct InvalidPin;

/// A feature needs this cluster version. The message continues a phrase such as "functions are".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeedsVersion(ClusterVersion);

impl fmt::Display for NeedsVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(version) = *self;
        if version <= ClusterVersion::BASELINE {
            return f.write_str(
                "not available until every shard and router has been upgraded and hash tags are \
                 on; finish the upgrade",
            );
        }
        write!(
            f,
            "not available until the upgrade is finalized; to finalize it now, which rules out a \
             rollback, set spec.clusterVersion or --cluster-version to {version}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_versions_since_the_baseline_can_be_pinned() {
        assert_eq!("0.3".parse().map(ClusterVersion::number), Ok(13));
        assert_eq!("0.4".parse().map(ClusterVersion::number), Ok(15));
        for text in ["0.2", "0.3-pre1", "0.3.0", "13", "0.6", ""] {
            assert_eq!(
                text.parse::<ClusterVersion>().unwrap_err().to_string(),
                "use one of 0.3, 0.4, 0.5"
            );
        }
    }

    #[test]
    fn each_version_names_the_oldest_release_that_reads_it() {
        let releases: Vec<_> = ClusterVersion::all().map(ClusterVersion::oldest_release).collect();
        assert_eq!(releases.join(" "), "0.1.0 0.2.0 0.3.0 0.3.0 0.3.0 0.3.0 0.4.0 0.5.0");
        assert!(ClusterVersion::all().is_sorted());
        assert_eq!(ClusterVersion::all().next_back(), Some(ClusterVersion::NEWEST));
    }

    #[test]
    fn a_refusal_names_the_setting_only_if_that_would_help() {
        assert_eq!(ClusterVersion::V0_3.require(Feature::Redis74), Ok(()));
        let automatic = ClusterVersion::V0_2.require(Feature::Redis74).unwrap_err();
        assert!(automatic.to_string().ends_with("finish the upgrade"));
        let gated = NeedsVersion(ClusterVersion::V0_4).to_string();
        assert!(gated.ends_with("set spec.clusterVersion or --cluster-version to 0.4"), "{gated}");
    }
}
