//! Shell. Reads and writes the contents of a cluster in bulk, through a router's HTTP API. Backup,
//! restore, import and export share this client.
//!
//! Reads come from a [`Snapshot`] of the whole cluster. Writes go through [`Cluster::write`], and
//! are all idempotent, so that they can be retried after a failover or a lost connection.

#![warn(clippy::indexing_slicing)]

mod archive;
mod batch;
mod capacity;
mod closing;
mod cluster;
mod databases;
mod digest;
mod error;
mod expiry;
mod export;
mod libraries;
mod marker;
mod patterns;
mod progress;
mod settings;
mod snapshot;
mod users;
mod write;

pub use archive::LogPage;
pub use batch::{OnConflict, Write, Written};
pub use capacity::Capacity;
pub use closing::Closures;
pub use cluster::{Cluster, Eviction};
pub use databases::{DatabaseMap, DatabaseMapping, InvalidMapping};
pub use digest::{Checksum, Digest};
pub use error::{Error, escape_key, tls_remedy};
pub use expiry::HashExpiries;
pub use export::{Exported, export};
pub use libraries::{Libraries, LibraryPolicy};
pub use marker::{Marker, MarkerState, Operation};
pub use patterns::{KeyPatterns, SlowPattern};
pub use progress::{Progress, Reading};
pub use rdb::Dialect;
pub use settings::SourceSettings;
pub use snapshot::{Page, Position, Snapshot, wait_for_snapshots_to_end};
pub use users::UserPolicy;

/// The remedies for a database that should not answer CLUSTER, the less disruptive one first.
pub const MAKE_STANDALONE: &str = "add its database with CONFIG SET standalone-databases; if that \
    is refused, use --discovery off, which affects all databases and locks out cluster clients";
