//! Shell. Files in a directory or a bucket. Paths are relative to the location, and use `/`.

#[cfg(feature = "cloud")]
mod bucket;
mod directory;

use std::collections::BTreeMap;

use bytes::Bytes;

#[cfg(feature = "cloud")]
use self::bucket::Bucket;
use self::directory::Directory;
use crate::error::{Defect, Error, StorageProblem};
use crate::location::Location;

/// Applies to one directory. It is more than the chunks that a manifest can list.
const MAX_LISTED_FILES: usize = 500_000;

/// The sizes of files in bytes, by name.
type Files = BTreeMap<String, u64>;

/// How to connect to object storage.
#[derive(Clone, Debug, Default)]
pub struct StorageOptions {
    /// PEM certificates of authorities to trust, in addition to the public ones.
    pub ca_certificates: Option<Vec<u8>>,
    /// Whether credentials may come from the platform, which involves its metadata service.
    pub ambient_credentials: bool,
    /// The environment variables, which hold credentials and endpoints.
    pub environment: Environment,
}

/// Environment variables. They contain secrets, so `Debug` shows only their names.
#[derive(Clone, Default)]
pub struct Environment(pub BTreeMap<String, String>);

impl std::fmt::Debug for Environment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// A location that holds backups.
pub struct Storage {
    location: Location,
    backend: Backend,
}

enum Backend {
    Directory(Directory),
    #[cfg(feature = "cloud")]
    Bucket(Bucket),
}

/// Calls a method that all backends have.
macro_rules! dispatch {
    ($storage:ident.$method:ident($($argument:expr),*)) => {
        match &$storage.backend {
            Backend::Directory(directory) => directory.$method($($argument),*).await,
            #[cfg(feature = "cloud")]
            Backend::Bucket(bucket) => bucket.$method($($argument),*).await,
        }
    };
}

impl Storage {
    /// Creates a client for a location, without contacting it.
    ///
    /// # Errors
    /// Credentials are missing, a setting is invalid, or this build has no object storage.
    #[cfg_attr(not(feature = "cloud"), expect(unused_variables))]
    pub fn new(location: Location, options: &StorageOptions) -> Result<Self, Error> {
        let backend = match &location {
            Location::Directory(path) => Backend::Directory(Directory::new(path.clone())),
            #[cfg(feature = "cloud")]
            Location::Bucket { provider, bucket, prefix } => {
                Backend::Bucket(Bucket::new(*provider, bucket, prefix, options)?)
            }
            #[cfg(not(feature = "cloud"))]
            Location::Bucket { .. } => {
                let message = "this build stores backups only in directories; for a full build, \
                               run `cargo install --locked --profile dist --path cli`";
                return Err(Error::Usage(message.to_owned()));
            }
        };
        Ok(Self { location, backend })
    }

    /// The location, which contains no credentials.
    pub const fn location(&self) -> &Location {
        &self.location
    }

    /// Creates the location if it is a directory, and checks that it is accessible.
    pub(crate) async fn prepare(&self) -> Result<(), Error> {
        dispatch!(self.prepare()).map_err(|problem| self.failed("access", "", problem))
    }

    /// Writes a file atomically and durably.
    pub(crate) async fn put(&self, path: &str, data: Bytes) -> Result<(), Error> {
        dispatch!(self.put(path, data)).map_err(|problem| self.failed("write", path, problem))
    }

    /// Reads a file of a backup. It is unusable if it is missing or larger than `max_bytes`.
    pub(crate) async fn get(&self, path: &str, max_bytes: u64) -> Result<Vec<u8>, Error> {
        dispatch!(self.get(path, max_bytes)).map_err(|problem| match problem {
            StorageProblem::NotFound => self.unusable(path, Defect::Missing),
            StorageProblem::TooLarge => self.unusable(path, Defect::corrupt("it is too large")),
            problem => self.failed("read", path, problem),
        })
    }

    /// Lists the subdirectories of a directory. Only the location itself must exist. Even in a
    /// bucket, they may be empty.
    pub(crate) async fn directories(&self, path: &str) -> Result<Vec<String>, Error> {
        match dispatch!(self.directories(path)) {
            Err(StorageProblem::NotFound) if !path.is_empty() => Ok(Vec::new()),
            result => result.map_err(|problem| self.failed("list", path, problem)),
        }
    }

    /// Lists the files of a directory, which need not exist.
    pub(crate) async fn files(&self, path: &str) -> Result<Files, Error> {
        match dispatch!(self.files(path)) {
            Err(StorageProblem::NotFound) => Ok(Files::new()),
            result => result.map_err(|problem| self.failed("list", path, problem)),
        }
    }

    /// Deletes a file durably, if it exists.
    pub(crate) async fn delete(&self, path: &str) -> Result<(), Error> {
        match dispatch!(self.delete(path)) {
            Err(StorageProblem::NotFound) => Ok(()),
            result => result.map_err(|problem| self.failed("delete", path, problem)),
        }
    }

    /// Removes `path` if it is a symbolic link, and returns whether it was one.
    pub(crate) async fn remove_link(&self, path: &str) -> Result<bool, Error> {
        match &self.backend {
            Backend::Directory(directory) => directory
                .remove_link(path)
                .await
                .map_err(|problem| self.failed("delete", path, problem)),
            #[cfg(feature = "cloud")]
            Backend::Bucket(_) => Ok(false),
        }
    }

    /// Removes a directory if it is empty, and if the storage allows that.
    pub(crate) async fn remove_if_empty(&self, path: &str) {
        dispatch!(self.remove_if_empty(path));
    }

    pub(crate) fn unusable(&self, path: &str, defect: Defect) -> Error {
        Error::Unusable { path: self.display(path), defect }
    }

    fn failed(&self, action: &'static str, path: &str, problem: StorageProblem) -> Error {
        Error::Storage { action, path: self.display(path), problem }
    }

    fn display(&self, path: &str) -> String {
        let location = self.location.to_string();
        if path.is_empty() {
            location
        } else {
            format!("{}/{path}", location.trim_end_matches('/'))
        }
    }
}
