//! Pure. When and why the leadership of a shard last moved.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How the current leader of a shard took over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderChange {
    /// Why the previous leader was replaced.
    pub cause: LeaderChangeCause,
    /// The previous leader's host, if known.
    pub from: Option<String>,
    /// When the election ended, in Unix milliseconds by the new leader's clock.
    pub at_ms: u64,
}

/// Why a leader was replaced. The names appear in JSON, so they never change. The text of each
/// variant can follow "because".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderChangeCause {
    /// Its host reported that its process had exited.
    Crashed,
    /// Its followers stopped hearing from it. They cannot tell on which side the fault was.
    Unresponsive,
    /// It was shutting down.
    Stopped,
    /// Its fsyncs were much slower than a follower's.
    SlowDisk,
    /// Routers reached a follower's host, but not the leader.
    Unreachable,
    /// A read from its disk was blocked.
    DiskHung,
    /// Its disk was full.
    DiskFull,
    /// A read from its disk failed.
    Unreadable,
    /// Its host was to lose its replica of the shard.
    Removed,
    /// Leadership returned to the preferred replica.
    Preferred,
    /// It transferred leadership without a reason that this release knows.
    #[serde(other)]
    Transferred,
}

impl fmt::Display for LeaderChangeCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Crashed => "the previous leader crashed",
            Self::Unresponsive => "the previous leader and its followers lost contact",
            Self::Stopped => "the previous leader was shut down",
            Self::SlowDisk => "the previous leader's disk was slow",
            Self::Unreachable => "no router could reach the previous leader",
            Self::DiskHung => "the previous leader's disk hung",
            Self::DiskFull => "the previous leader's disk was full",
            Self::Unreadable => "the previous leader could not read its data",
            Self::Removed => "the previous leader was being removed",
            Self::Preferred => "the preferred replica was healthy again",
            Self::Transferred => "the previous leader requested a transfer",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_from_a_later_release_is_accepted() {
        let change: LeaderChange = serde_json::from_str(r#"{"cause":"New","at_ms":1}"#).unwrap();
        assert_eq!(change.cause, LeaderChangeCause::Transferred);
    }
}
