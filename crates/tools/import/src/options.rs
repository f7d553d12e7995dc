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
    /// What to copy, and how to treat what the cluster has.
    pub load: bulk::load::Options,
}

impl Options {
    /// Warns of each database that was selected by its number, and for which `has_keys` is false.
    pub(crate) fn warn_of_empty_databases(
        &self,
        has_keys: impl Fn(u32) -> bool,
        progress: &bulk::Progress,
    ) {
        for (source, _) in self.load.databases.pairs().filter(|(source, _)| !has_keys(*source)) {
            progress.warn(format!("the source reports no keys in database {source}; check --db"));
        }
    }
}
