//! Pure. The one list of the state that commands change durably, which a recovery must bring back.
//!
//! A key includes its pages. Whatever else a shard stores belongs to its own cluster, and is not
//! restored: the ownership of ranges, unfinished renames and transactions, receipts, key counts,
//! the versions of records, and the markers and closed databases of backups, restores and imports.

use resp::redis::{DATABASES, FUNCTIONS_KEY, MARKER_DATABASE, SCRIPT_DATABASE, USERS_KEY};
use store::Kind;

/// A kind of state that outlives every process, and that backups and restore points have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurableState {
    /// A client's key with its TTL. That includes the TTLs of a hash's fields, and a stream's
    /// counters, groups, consumers and pending entries.
    Key(Kind),
    /// A script for EVALSHA.
    Script,
    /// The libraries of functions.
    Libraries,
    /// The users of ACL SETUSER.
    StoredUsers,
    /// The settings of CONFIG SET. They are in no record, so a backup asks a router for them as
    /// soon as it has its snapshot.
    Settings,
}

impl DurableState {
    /// Iterates over all of them.
    pub fn all() -> impl Iterator<Item = Self> {
        let others = [Self::Script, Self::Libraries, Self::StoredUsers, Self::Settings];
        Kind::ALL.into_iter().map(Self::Key).chain(others)
    }

    /// What a record holds, or `None` if it belongs to its own cluster.
    pub(crate) fn of_record(database: u8, name: &[u8], kind: Kind) -> Option<Self> {
        match database {
            ..DATABASES => Some(Self::Key(kind)),
            SCRIPT_DATABASE => Some(Self::Script),
            MARKER_DATABASE if name == FUNCTIONS_KEY.as_bytes() => Some(Self::Libraries),
            MARKER_DATABASE if name == USERS_KEY.as_bytes() => Some(Self::StoredUsers),
            _ => None,
        }
    }
}
