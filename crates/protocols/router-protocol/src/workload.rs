//! Pure. What a shard reports about long requests, and how a router stops them (ADR 64).
//!
//! Both travel through the shard's admin API, which answers while its data thread is blocked.

use serde::{Deserialize, Serialize};

/// A kind of request that delays others, or was aborted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Culprit {
    /// The [ID](resp::redis::User::id_of) of its user, or 0 if that is unknown.
    pub user: u32,
    /// The command, the script's SHA-1 digest or the function's name, as in `the script 6b1b…`.
    pub request: String,
}

/// The scripts that a shard or a router has aborted since it last went minutes without doing so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedScripts {
    /// Their number. A transaction counts once.
    pub count: u64,
    /// The last one. For a transaction, this names its first script.
    pub latest: Culprit,
    /// The start of its error.
    pub error: String,
}

/// The requests that delay the others on a shard or a router, or that it has aborted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Workload {
    /// Set while long requests have taken most of the last few seconds.
    pub blocked_by: Option<Culprit>,
    /// The scripts that keep reaching the time limit, and have a shorter one for now.
    pub limited: Vec<Culprit>,
    /// Set if a script has been aborted in the last few minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aborted: Option<AbortedScripts>,
}

impl Workload {
    /// Whether there is nothing to report.
    pub const fn is_empty(&self) -> bool {
        self.blocked_by.is_none() && self.limited.is_empty() && self.aborted.is_none()
    }
}

/// Work that must stop. The response is the number of running scripts that were aborted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cancellation {
    /// The scripts that have been running for long.
    Scripts {
        /// Spares the scripts of other users.
        user: Option<u32>,
    },
    /// Such scripts of the clients with these IDs, and all their requests that have not started.
    Clients(Vec<u64>),
}
