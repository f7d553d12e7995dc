//! Pure. Decides how to change which databases are colocated. The keys of a database would all get
//! new points, so only an empty one can change.
//!
//! It takes three ring documents: one closes the database, one changes its placement after every
//! shard has been probed for keys, and one opens it. Shards act on a document before it is
//! committed, so they may briefly disagree, but no two of them ever serve different placements.

use std::time::Duration;

use ring::{ClusterVersion, DatabaseSet, RingDocument, colocated_slot};

use crate::status::ColocatedDatabase;
use crate::view::{Observed, View};

/// The databases that the last probe did not find to be empty.
#[derive(Debug, Default)]
pub(crate) struct Refused {
    pub(crate) databases: DatabaseSet,
    /// Why the probe failed, if it did.
    pub(crate) error: Option<String>,
    /// When to probe them again, on the monotonic clock.
    pub(crate) retry_at: Duration,
}

/// The colocation in a committed ring document, and the requested one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Colocation<'a> {
    pub(crate) document: &'a RingDocument,
    pub(crate) desired: Option<DatabaseSet>,
}

impl Colocation<'_> {
    /// The databases whose placement is not the requested one.
    pub(crate) fn changing(self) -> DatabaseSet {
        let current = self.document.colocated_databases;
        self.desired.unwrap_or(current) ^ current
    }

    /// The databases to probe for keys before the next step. An open one is probed before it is
    /// closed, so that a request for a database that is in use does not interrupt its clients.
    pub(crate) fn to_probe(self) -> DatabaseSet {
        match self.document.closed_databases {
            closed if closed.is_empty() => self.changing(),
            closed => closed & self.changing(),
        }
    }

    /// Returns the next document, if any, given the probed databases that were found to be `empty`.
    /// Every other closed database is opened.
    pub(crate) fn next(self, empty: DatabaseSet) -> Option<RingDocument> {
        let RingDocument { colocated_databases, closed_databases, .. } = *self.document;
        if (empty | closed_databases).is_empty() {
            return None;
        }
        self.document.with_databases(colocated_databases ^ (empty & closed_databases), empty).ok()
    }

    /// Explains why the ring cannot colocate databases at all, if it cannot.
    pub(crate) fn obstacle(self) -> Option<&'static str> {
        (self.document.version() < ClusterVersion::V0_2)
            .then_some("the cluster has not been migrated yet; finish the upgrade")
    }

    /// Explains why a database keeps its placement. Without a `cause`, it is not empty.
    pub(crate) fn refusal(self, database: u8, cause: Option<&str>) -> String {
        let (change, undo) = if self.document.colocated_databases.contains(database) {
            ("stop being colocated", format!("--colocate-db {database}"))
        } else {
            ("be colocated", format!("--no-colocate-db {database}"))
        };
        match cause {
            Some(cause) => format!("database {database} cannot {change}: {cause}"),
            None => format!(
                "database {database} cannot {change} because it is not empty; withdraw the \
                 request with `ringkv local {undo}` or in spec.colocatedDatabases, or restore a \
                 backup into a new cluster with this setting; only if its keys are disposable, \
                 stop its clients and run FLUSHDB in it"
            ),
        }
    }
}

/// Finds the owner of each colocated database.
pub(crate) fn locate(document: &RingDocument, observed: &Observed) -> Vec<ColocatedDatabase> {
    if document.colocated_databases.is_empty() {
        return Vec::new();
    }
    let view = View::new(document, observed);
    let locate = |database| {
        let owner = view.claims.get(colocated_slot(database));
        ColocatedDatabase { database, shard: owner.map(|(_, shard)| shard.name.clone()) }
    };
    document.colocated_databases.iter().map(locate).collect()
}

#[cfg(test)]
mod tests;
