//! Shell. Reads and writes the contents of a cluster in bulk, through a router's HTTP API. Backup,
//! restore, import and export share this client.
//!
//! Reads come from a [`Snapshot`] of the whole cluster. Writes go through [`Cluster::write`], and
//! are all idempotent, so that they can be retried after a failover or a lost connection. Restores
//! and imports are sources of one [`load`].

#![warn(clippy::indexing_slicing)]

mod archive;
mod batch;
mod capacity;
mod closing;
mod cluster;
mod compare;
mod databases;
mod digest;
mod error;
mod export;
mod libraries;
pub mod load;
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
pub use compare::{Difference, Piece, Size};
pub use databases::{DatabaseMap, DatabaseMapping, InvalidMapping};
pub use digest::{Checksum, Digest};
pub use error::{Error, escape_key, tls_remedy};
pub use export::{Exported, export};
pub use libraries::{Libraries, LibraryPolicy};
pub use marker::{Marker, MarkerState, Operation};
pub use patterns::{KeyPatterns, SlowPattern};
pub use progress::{Progress, Reading};
pub use rdb::Dialect;
pub use snapshot::{Page, Position, Snapshot, wait_for_snapshots_to_end};
pub use users::UserPolicy;
