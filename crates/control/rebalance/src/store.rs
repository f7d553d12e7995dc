//! Shell. Storage for the ring document. This module has the file-based implementation; the
//! operator stores the document in the custom resource.

use std::fs;
use std::future::Future;
use std::io;
use std::path::PathBuf;

use ring::{DocumentError, RingDocument};
use shell::durable_file;

/// Durable storage for a cluster's ring document.
pub trait RingStore: Send + Sync + 'static {
    /// Reads the committed document, bypassing any cache. Returns `None` if there is none yet.
    fn load(&self) -> impl Future<Output = Result<Option<RingDocument>, RingStoreError>> + Send;

    /// Replaces the document, durably and atomically, if it is still `expected`.
    fn compare_and_swap(
        &self,
        expected: Option<&RingDocument>,
        next: &RingDocument,
    ) -> impl Future<Output = Result<(), RingStoreError>> + Send;
}

/// Why the ring document could not be read or replaced.
#[derive(Debug, thiserror::Error)]
pub enum RingStoreError {
    /// The stored document is not the expected one.
    #[error("the ring document has been changed by another coordinator")]
    Conflict,
    /// The document belongs to another cluster.
    #[error(
        "the ring document belongs to cluster {found}, but this is cluster {own}; use this \
         cluster's data directory"
    )]
    OtherCluster {
        /// The cluster ID in the document.
        found: String,
        /// The coordinator's cluster ID.
        own: String,
    },
    /// The stored data is not a valid ring document.
    #[error("{location}: {error}{}", remedy(error))]
    Invalid {
        /// The document's location.
        location: String,
        /// The parsing or validation error.
        error: DocumentError,
    },
    /// The storage cannot be read or written.
    #[error("cannot {action} the ring document {location}: {error}")]
    Io {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The document's location.
        location: String,
        /// The underlying error.
        error: String,
    },
}

/// The document of a later release is intact, and replacing it would only hide that.
const fn remedy(error: &DocumentError) -> &'static str {
    match error {
        DocumentError::UnknownFormat(_) => "",
        _ => {
            "; restore it from a backup, or move it aside to have it rebuilt from the shards' \
              records"
        }
    }
}

/// Stores the ring document in a JSON file. The caller must hold the directory's lock, because only
/// one process may use the file at a time.
#[derive(Clone, Debug)]
pub struct FileRingStore {
    path: PathBuf,
}

impl FileRingStore {
    /// Creates a store for the file at `path`. The parent directory must exist.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    fn read(&self) -> Result<Option<RingDocument>, RingStoreError> {
        let invalid = |error| {
            let location = self.path.display().to_string();
            RingStoreError::Invalid { location, error }
        };
        let read = durable_file::if_exists(fs::read(&self.path));
        let Some(bytes) = read.map_err(|error| self.io_error("read", &error))? else {
            return Ok(None);
        };
        let unreadable = |reason| invalid(DocumentError::Unreadable(reason));
        let json = shell::text::decode(&bytes).map_err(|error| unreadable(error.to_string()))?;
        if !ring::has_valid_checksum(json.as_bytes()) {
            return Err(unreadable("checksum mismatch".to_owned()));
        }
        RingDocument::from_json(json.as_bytes()).map(Some).map_err(invalid)
    }

    fn swap(
        &self,
        expected: Option<&RingDocument>,
        next: &RingDocument,
    ) -> Result<(), RingStoreError> {
        if self.read()?.as_ref() != expected {
            return Err(RingStoreError::Conflict);
        }
        // A local cluster reserves this name. Any other may belong to the directory of a shard.
        let temporary = self.path.with_extension("next");
        let text = ring::with_checksum(&next.to_json());
        durable_file::replace_through(&temporary, &self.path, text.as_bytes())
            .map_err(|error| self.io_error("write", &error))
    }

    fn io_error(&self, action: &'static str, error: &io::Error) -> RingStoreError {
        let location = self.path.display().to_string();
        RingStoreError::Io { action, location, error: error.to_string() }
    }
}

impl RingStore for FileRingStore {
    async fn load(&self) -> Result<Option<RingDocument>, RingStoreError> {
        let store = self.clone();
        blocking(move || store.read()).await
    }

    async fn compare_and_swap(
        &self,
        expected: Option<&RingDocument>,
        next: &RingDocument,
    ) -> Result<(), RingStoreError> {
        let (store, expected, next) = (self.clone(), expected.cloned(), next.clone());
        blocking(move || store.swap(expected.as_ref(), &next)).await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RingStoreError> + Send + 'static,
) -> Result<T, RingStoreError> {
    shell::blocking::run(work).await.unwrap_or_else(|error| {
        Err(RingStoreError::Io { action: "use", location: String::new(), error: error.to_string() })
    })
}

#[cfg(test)]
mod tests;
