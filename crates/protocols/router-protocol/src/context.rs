//! Pure. Who has sent a request, and with which settings (ADR 71).

use resp::commands::{CommandSpec, Id, Role};
use resp::redis::OwnDatabases;

/// A client's identity and settings at the time when a router accepted its command.
///
/// It travels whole on every hop: to a shard, into a transaction across shards, and to another
/// worker. The router has checked the user's rights, and everything else that does not depend on
/// what a script does. It has no `Default`, so that no hop can replace it by accident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags of a wire format")]
pub struct RequestContext {
    /// The database in which the request starts. It may be a reserved one.
    pub database: u8,
    /// The [ID](resp::redis::User::id_of) of the user, or 0 if it is unknown.
    pub user: u32,
    /// The ID of the client, or 0 if it is unknown.
    pub client: u64,
    /// The user's role, which only scripts need. It is unknown in the part of a unit, on a nominee,
    /// in a marked read, and if a router of release 0.6.0 has sent the request.
    pub role: Option<Role>,
    /// The databases to which the user is confined.
    pub databases: Option<OwnDatabases>,
    /// Whether the client has turned on CLIENT NO-TOUCH.
    pub is_no_touch: bool,
    /// Whether the client wants no invalidations for its own writes.
    pub is_no_loop: bool,
    /// Whether the client caches the result, so that the keys which it reads must be tracked.
    pub is_tracked: bool,
    /// Whether the request is part of a `POST /pipeline`, which may use closed databases.
    pub is_bulk: bool,
    /// Whether each call of a script or function has the user's ACL rules as its last argument. It
    /// needs `Feature::AclRules`.
    pub has_script_rules: bool,
}

impl RequestContext {
    /// The context of work that no client of a router has asked for. It is not confined.
    pub const fn anonymous(database: u8) -> Self {
        Self {
            database,
            user: 0,
            client: 0,
            role: None,
            databases: None,
            is_no_touch: false,
            is_no_loop: false,
            is_tracked: false,
            is_bulk: false,
            has_script_rules: false,
        }
    }

    /// The ID of the client if it wants no invalidations for its own writes, and otherwise 0.
    #[inline]
    pub const fn origin(&self) -> u64 {
        if self.is_no_loop { self.client } else { 0 }
    }

    /// Whether a command counts as an access to its keys, for eviction.
    #[inline]
    pub fn touches_keys(&self, spec: &CommandSpec) -> bool {
        if self.is_no_touch { spec.id == Id::Touch } else { spec.touches_keys() }
    }
}
