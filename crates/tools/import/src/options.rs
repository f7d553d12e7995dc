//! Pure. The options of an import or a check.

use std::path::PathBuf;

/// How to read a source.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The largest keys and values that the target accepts.
    pub limits: rdb::Limits,
    /// Where to list what does not fit. Without this file, an import stops at the first such key.
    pub skip_file: Option<PathBuf>,
    /// The password of a source server.
    pub password: Option<shard_api::Secret>,
    /// The TLS settings for the servers of a source, or none for plaintext. Each is tried until one
    /// accepts the server's certificate.
    pub tls: Vec<net::ClientTls>,
    /// Whether to keep copying a server's changes until a [`Finish`](crate::Finish).
    pub follow: bool,
    /// The databases to copy, and their numbers in the cluster.
    pub databases: bulk::DatabaseMap,
    /// The keys to copy. With patterns, the databases may be in use, and are not closed.
    pub only: bulk::KeyPatterns,
    /// Whether a repeated import of a server may replace and delete what clients may have written.
    pub overwrite: bool,
    /// Whether function libraries replace those of the cluster that have the same names.
    pub replace_libraries: bool,
    /// Whether an import that does not follow its source finishes even if the two sides differ.
    pub allow_differences: bool,
    /// Whether the cluster keeps its settings, even if they differ from those of the source.
    pub keep_settings: bool,
}

impl Options {
    /// Whether the source may have keys that the import leaves out.
    pub(crate) fn is_partial(&self) -> bool {
        !self.databases.is_all() || !self.only.is_all()
    }

    pub(crate) fn library_policy(&self) -> bulk::LibraryPolicy {
        let is_partial = self.is_partial();
        let replaces = self.replace_libraries || self.overwrite && !is_partial;
        bulk::LibraryPolicy { replaces, is_partial }
    }

    /// Warns of each database that was selected by its number, and for which `has_keys` is false.
    pub(crate) fn warn_of_empty_databases(
        &self,
        has_keys: impl Fn(u32) -> bool,
        progress: &bulk::Progress,
    ) {
        for (source, _) in self.databases.pairs().filter(|(source, _)| !has_keys(*source)) {
            progress.warn(format!("the source reports no keys in database {source}; check --db"));
        }
    }
}
