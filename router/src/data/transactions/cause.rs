//! Pure. Why a transaction has to wait, and the error once it has waited too long.

use std::time::Duration;

use bytes::Bytes;

use crate::error_replies::{MORE_MEMORY, error_reply};
use crate::routing::table::ShardInfo;
use crate::routing::wait_reason::WaitReason;

/// What keeps a request from running. It has had no effect so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Another transaction has held one of the keys for long.
    Locked,
    /// Its attempts lose their locks.
    Conflicts,
    /// A shard takes no votes for now.
    Declined,
    /// Other listings use all snapshots of a shard.
    Listings,
    /// The router has no memory for the copies.
    Memory,
    /// Other transactions occupy the threads for long work.
    Overloaded,
    /// One of the keys cannot be routed.
    Routing(WaitReason),
    /// A shard is slow to answer.
    Silent(Box<ShardInfo>),
    /// A shard is unreachable, or has said to try again. Holds the error reply.
    Unavailable(Bytes),
}

impl Cause {
    /// The error reply for a request that gives up after `waited`.
    pub(super) fn error(&self, waited: Duration) -> Bytes {
        const CHECK_STATUS: &str = "check the cluster's status";
        let (cause, remedy) = match self {
            Self::Routing(reason) => return error_reply(&reason.error(waited)),
            Self::Unavailable(error) => return error.clone(),
            Self::Locked => ("a key is locked by another transaction".to_owned(), CHECK_STATUS),
            Self::Conflicts => (
                "the transaction kept losing its locks".to_owned(),
                "give its keys a common hash tag",
            ),
            Self::Declined => {
                ("a shard is busy with a backup, a handoff or eviction".to_owned(), CHECK_STATUS)
            }
            Self::Listings => ("a shard is busy with other KEYS or DBSIZE".to_owned(), "use SCAN"),
            Self::Memory => {
                ("the router has no memory for the transaction".to_owned(), MORE_MEMORY)
            }
            Self::Overloaded => {
                ("the router is busy with long transactions".to_owned(), "add routers")
            }
            Self::Silent(shard) => (format!("shard {shard} does not answer"), CHECK_STATUS),
        };
        error_reply(&format!(
            "TRYAGAIN {cause} (waited {:.1} s); the command was not applied; try again; if this \
             persists, {remedy}",
            waited.as_secs_f64()
        ))
    }
}
