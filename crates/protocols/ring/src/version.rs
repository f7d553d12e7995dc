//! Pure. The cluster version, which decides what the processes of a cluster may store (ADR 54).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The release that a version names can read everything that the cluster stores. A version never
/// decreases. Its number is the ring document's format while the cluster is serving normally.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterVersion(u32);

/// Something that the previous release would misread or ignore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Forwarded requests that carry their user and client, and replies that carry their cost.
    RequestContext,
    /// Store formats 17 and 18, whose write-ahead log has compressed frames.
    CompressedLog,
    /// The record of the cluster's settings, with values for single databases.
    SettingsRecord,
    /// A SCRIPT FLUSH that every router must confirm.
    ScriptFlushes,
    /// Transactions that the shards execute, and commit by their votes.
    Units,
    /// A marked read of any commands, whose shard flags the results that may have changed.
    MarkedRuns,
    /// Locks on whole databases, for flushes, listings and large requests.
    DatabaseLocks,
    /// Grants that name the keys for which blocked clients wait.
    WaitersFirst,
    /// Receipts for the requests that a nominee runs.
    ForwardedReceipts,
    /// Users with ACL rules, which shards enforce in scripts, and the record of stored users.
    AclRules,
    /// Long strings that are stored in pages.
    PagedStrings,
}

impl Feature {
    /// The first version that allows this feature.
    #[must_use]
    pub const fn version(self) -> ClusterVersion {
        match self {
            Self::RequestContext
            | Self::CompressedLog
            | Self::SettingsRecord
            | Self::ScriptFlushes
            | Self::Units
            | Self::MarkedRuns
            | Self::DatabaseLocks
            | Self::WaitersFirst
            | Self::ForwardedReceipts
            | Self::PagedStrings
            | Self::AclRules => ClusterVersion::V0_6,
        }
    }
}

/// Every version that a cluster can have stored, with its name, oldest first.
const VERSIONS: [(ClusterVersion, &str); 9] = [
    (ClusterVersion::V0_1, "0.1"),
    (ClusterVersion::V0_2, "0.2"),
    (ClusterVersion(7), "0.3-pre1"),
    (ClusterVersion(9), "0.3-pre2"),
    (ClusterVersion(11), "0.3-pre3"),
    (ClusterVersion::V0_3, "0.3"),
    (ClusterVersion::V0_4, "0.4"),
    (ClusterVersion::V0_5, "0.5"),
    (ClusterVersion::V0_6, "0.6"),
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
    /// The version of release 0.6.0.
    pub const V0_6: Self = Self(17);
    /// The newest version that this release supports.
    pub const NEWEST: Self = Self::V0_6;
    /// The oldest version at which clients are served. An older cluster is first migrated to it.
    pub const BASELINE: Self = Self::V0_5;

    /// Iterates over the versions that this release can read, oldest first.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> {
        VERSIONS.into_iter().map(|(version, _)| version)
    }

    /// Iterates over the versions that a pin can name, oldest first. One below the baseline keeps
    /// this release from migrating the cluster.
    pub fn pinnable() -> impl Iterator<Item = Self> {
        Self::all().filter(|version| *version >= Self::V0_3)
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

    /// The version to which an upgrade goes from this one, if this release knows any.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        Self::all().find(|version| *version > self && *version >= Self::BASELINE)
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

/// The first version.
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
#[error("use {} or {}", ClusterVersion::BASELINE, ClusterVersion::NEWEST)]
pub struct InvalidPin;

/// A feature needs this cluster version. The message continues a phrase such as "functions are".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeedsVersion(ClusterVersion);

impl fmt::Display for NeedsVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(version) = *self;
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
    fn the_pins_of_earlier_releases_parse_but_are_not_offered() {
        for (text, number) in [("0.3", 13), ("0.4", 15), ("0.5", 16), ("0.6", 17)] {
            assert_eq!(text.parse().map(ClusterVersion::number), Ok(number));
        }
        for text in ["0.2", "0.3-pre1", "0.5.0", "16", "0.7", ""] {
            assert_eq!(text.parse::<ClusterVersion>().unwrap_err().to_string(), "use 0.5 or 0.6");
        }
    }

    #[test]
    fn an_older_cluster_reaches_the_baseline_in_one_step() {
        for version in ClusterVersion::all().filter(|version| *version < ClusterVersion::BASELINE) {
            assert_eq!(version.next(), Some(ClusterVersion::BASELINE));
        }
        assert_eq!(ClusterVersion::BASELINE.next(), Some(ClusterVersion::NEWEST));
        assert_eq!(ClusterVersion::NEWEST.next(), None);
    }

    #[test]
    fn each_version_names_the_oldest_release_that_reads_it() {
        let releases: Vec<_> = ClusterVersion::all().map(ClusterVersion::oldest_release).collect();
        assert_eq!(releases.join(" "), "0.1.0 0.2.0 0.3.0 0.3.0 0.3.0 0.3.0 0.4.0 0.5.0 0.6.0");
        assert!(ClusterVersion::all().is_sorted());
        assert_eq!(ClusterVersion::all().next_back(), Some(ClusterVersion::NEWEST));
    }

    #[test]
    fn a_refusal_names_the_setting() {
        assert_eq!(ClusterVersion::V0_6.require(Feature::SettingsRecord), Ok(()));
        let gated = ClusterVersion::V0_5.require(Feature::SettingsRecord).unwrap_err().to_string();
        assert!(gated.ends_with("set spec.clusterVersion or --cluster-version to 0.6"), "{gated}");
    }
}
