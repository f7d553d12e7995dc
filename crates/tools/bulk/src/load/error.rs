//! Pure. The ways in which a cluster refuses a load, or differs from its source afterwards.

use bytes::Bytes;
use ring::DatabaseSet;

use super::{Admission, Conflict, Kind, Options, Origin};
use crate::{Marker, Operation, escape_key};

/// Why a restore or an import failed, whatever its source.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The target databases have keys that no run of this load wrote.
    #[error("{what} is not empty; {remedy}")]
    NotEmpty {
        /// The cluster, or a target database.
        what: &'static str,
        /// The options that the kind of load has for that.
        remedy: &'static str,
    },
    /// The cluster has a key that `--only` selects, and that no run of this import wrote.
    #[error(
        "database {database} of the cluster already has the key {}, which --only selects; narrow \
         the pattern, choose another database with --db, or, if an abandoned import has left such \
         keys, delete them",
        escape_key(.key)
    )]
    PatternInUse {
        /// The cluster's database.
        database: u32,
        /// One of the selected keys.
        key: Bytes,
    },
    /// Another load has claimed the cluster.
    #[error("the cluster has an unfinished {}", unfinished(.marker, *.is_empty))]
    Unfinished {
        /// Its marker.
        marker: Marker,
        /// Whether the cluster has no keys.
        is_empty: bool,
    },
    /// These databases are closed for another source.
    #[error(
        "another restore or an import has closed database {0}, and has not finished; run that \
         command again, or give it up with FLUSHDB or `ringkv import --abandon`"
    )]
    ClosedByAnother(DatabaseSet),
    /// Databases that the load has found empty have got keys since.
    #[error(
        "a client has just written to database {0}, which must be empty; stop its clients, remove \
         their keys with FLUSHDB and try again, or choose another database with --db"
    )]
    Occupied(DatabaseSet),
    /// The marker or a closed database is no longer this load's.
    #[error(
        "another restore, an import or a flush has changed the cluster; find out who else is using \
         it and run this command again, or use a new cluster"
    )]
    ClaimLost,
    /// The cluster cannot get the behavior of the source.
    #[error("{0}; to go on with the cluster's settings as they are, pass --keep-settings")]
    Settings(Conflict),
    /// A selected value is larger than the cluster accepts.
    #[error(
        "key {key} has a value of {size} bytes, which is over the cluster's limit of {limit}; no \
         key was written; raise --max-value-bytes or spec.maxValueBytes"
    )]
    ValueTooLarge {
        /// The key, quoted.
        key: String,
        /// The size of its largest string or element, in bytes.
        size: u64,
        /// The limit, in bytes.
        limit: u64,
    },
    /// The limit of a database that stays open would stop the load.
    #[error(
        "database {database} has {free} bytes left under its limit, and the missing keys need \
         about {needed}; no key was written; raise --max-database-bytes or \
         spec.router.maxDatabaseBytes, or load the whole database into an empty one"
    )]
    NoRoom {
        /// The cluster's database.
        database: u8,
        /// The size of the selected keys that it lacks, in bytes.
        needed: u64,
        /// How much it may grow, in bytes.
        free: u64,
    },
    /// A database that evicts keys lacks some that were just merged into it.
    #[error(
        "database {database} lacks {missing} of the keys that were restored, and evicts keys; \
         raise its limit or the cluster's --eviction-bytes, or select fewer keys"
    )]
    KeysMissing {
        /// The cluster's database.
        database: u32,
        /// How many keys do not exist.
        missing: u64,
    },
    /// The cluster differs from the source at the end.
    #[error("{context}: {difference}; {remedy}")]
    Differs {
        /// What has been compared.
        context: &'static str,
        /// One of the differences.
        difference: String,
        /// The options that the kind of load has for that.
        remedy: String,
    },
}

impl LoadError {
    pub(super) fn not_empty(kind: Kind, options: &Options) -> Self {
        let what = if options.databases.is_all() { "the cluster" } else { "a target database" };
        let remedy = if kind.is_import() {
            "import into a new cluster, or into empty databases with --db SOURCE:TARGET (a \
             database takes one file, so import a Redis Cluster from its running servers)"
        } else {
            "restore into a new cluster, or into an empty database with --db, add missing keys \
             with --only '*', or also replace existing keys with --overwrite"
        };
        Self::NotEmpty { what, remedy }
    }

    pub(super) fn differs(difference: String, origin: &Origin, run: Admission) -> Self {
        let restore = format!(
            "if clients have written to it, restore with --id {} and --only '*' to keep their \
             writes, or --overwrite to replace them",
            origin.name
        );
        let (context, remedy) = match (origin.kind, run) {
            (Kind::Restore | Kind::Merge, _) => ("the cluster differs from the backup", &*restore),
            (Kind::File, Admission::AlreadyFinished) => (
                "this file was imported before, and no key was written now",
                "import it into an empty database with --db, or accept this with \
                 --allow-differences",
            ),
            (Kind::File, _) => (
                "the cluster does not match the file",
                "run this command again to add missing keys, with --allow-differences to keep what \
                 clients have written",
            ),
            (Kind::Server | Kind::FollowedServer, _) => (
                "the data changed during the import",
                "stop all writers and run this command again, use --follow, or accept an inexact \
                 copy with --allow-differences; if no client has written to the cluster, also pass \
                 --overwrite",
            ),
        };
        Self::Differs { context, difference, remedy: remedy.to_owned() }
    }
}

fn unfinished(marker: &Marker, is_empty: bool) -> String {
    let source = marker.source.replace(char::is_control, " ");
    match (marker.operation, is_empty) {
        (Operation::Import, _) => format!(
            "import of {source}; run that command again first, give it up with `ringkv import \
             --abandon`, or use a new cluster"
        ),
        (Operation::Restore, true) => format!(
            "restore; complete it with --id {source}, or discard it with FLUSHALL, as the cluster \
             has no keys"
        ),
        (Operation::Restore, false) => format!(
            "restore; complete it with --id {source}, give it up with FLUSHALL, which deletes all \
             keys, or use a new cluster"
        ),
    }
}
