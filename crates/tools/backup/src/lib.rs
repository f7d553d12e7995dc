//! Shell. Creates, verifies, prunes and restores backups.
//!
//! A backup is a directory, `<cluster ID>/<backup ID>`, with chunks and a manifest. Each chunk is a
//! compressed RDB file with a part of one shard's snapshot. The manifest is written last and
//! deleted first, so it exists only while all its chunks do.

pub mod archive;
mod budget;
mod catalog;
mod census;
mod chunk;
mod create;
mod crypto;
mod error;
mod layout;
mod lineage;
mod location;
mod loss;
mod manifest;
mod policy;
mod read;
mod restore;
mod settings;
mod states;
mod storage;
mod users;

pub use catalog::{Selector, list, prune};
pub use census::Cohort;
pub use create::{Created, Creation, CreationOptions};
pub use crypto::Key;
pub use error::{Defect, Error, StorageProblem};
pub use layout::{BackupId, BackupPath};
pub use lineage::{Lineage, Restoration};
pub use location::{Location, Provider};
pub use loss::Loss;
pub use manifest::Summary;
#[cfg(feature = "testing")]
pub use manifest::fuzz_manifest;
pub use policy::{DEFAULT_HOLD_DAYS, Listed, Pruning, Retention, State};
pub use read::verify;
pub use restore::{RestoreOptions, Restored, has_nothing_to_restore, require_no_backup, restore};
pub use states::existing_states;
pub use storage::{Environment, Storage, StorageOptions};
pub use users::restore_users;

#[cfg(test)]
mod tests;
