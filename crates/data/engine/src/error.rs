//! Shell. Storage errors, and the function that exits the process after a fatal one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Callback for a commit, sync, flush or compaction that failed in the background.
pub type OnFailure = Arc<dyn Fn(&StoreError) + Send + Sync>;

/// Why a store could not be opened. Each message suggests a remedy.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory is neither empty nor a ringkv store.
    #[error(
        "{} is not a ringkv store ({found}); nothing was changed in it; choose an empty directory \
         or the data directory of this shard",
        path.display()
    )]
    Foreign {
        /// The file or directory.
        path: PathBuf,
        /// What was found instead.
        found: String,
    },
    /// The store was written by a newer release.
    #[error(
        "{} has storage format {found}, but the newest supported is {supported}; use the \
         version of ringkv that wrote it, or a later one",
        path.display()
    )]
    Newer {
        /// The file or directory.
        path: PathBuf,
        /// The format of the store.
        found: u32,
        /// The newest format that this version reads.
        supported: u32,
    },
    /// The store of a replicated shard was opened as an unreplicated one.
    #[error(
        "{} belongs to a replicated shard and cannot run standalone, according to {}; start it \
         as a replica",
        .0.display(),
        .0.join("FORMAT").display()
    )]
    Replicated(PathBuf),
    /// The directory does not hold the expected replica.
    #[error(
        "{} holds {found}; nothing was changed in it; restore the correct directory, or move this \
         one away so that the replica is rebuilt from a snapshot",
        path.display()
    )]
    Misplaced {
        /// The file or directory.
        path: PathBuf,
        /// What was found instead.
        found: String,
    },
    /// Another process holds the lock on the directory.
    #[error("{} is in use by another process; stop that process first", .0.display())]
    Locked(PathBuf),
    /// A file of the store is corrupt or missing.
    #[error(
        "{} is damaged: {detail}; check the disk, then rebuild this replica if the shard is \
         replicated, or else restore the whole cluster from a backup (see \"Storage errors\" in \
         docs/troubleshooting.md)",
        path.display()
    )]
    Corrupt {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// An I/O operation failed.
    #[error("{}", describe(path, source))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl OpenError {
    /// Creates an error for failed I/O on `path`.
    pub fn from_io(path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { path: path.into(), source }
    }

    /// Creates an error for corruption in `path`.
    pub fn corrupt(path: impl Into<PathBuf>, detail: impl Into<String>) -> Self {
        Self::Corrupt { path: path.into(), detail: detail.into() }
    }
}

fn describe(path: &Path, source: &io::Error) -> String {
    let path = path.display();
    match source.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => format!(
            "no permission to use {path}: {source}; give the user that runs ringkv read and \
             write access to it, or choose another directory"
        ),
        _ if is_no_space(source) => {
            format!("no space left for {path}: {source}; free some or enlarge the volume")
        }
        _ => format!("cannot open the store in {path}: {source}; check the disk and the mount"),
    }
}

/// Why an operation on an open store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A write or an fsync failed.
    #[error("storage failed: {0}")]
    Io(#[from] io::Error),
    /// Stored data is corrupt.
    #[error("stored data is damaged: {0}")]
    Corrupt(String),
    /// Part of a file is unreadable or corrupt. Other reads may still succeed.
    #[error("{} cannot be read: {detail}", path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// Data that belongs to a client's key is corrupt or unreadable.
    #[error(
        "{cause}; this affects the key \"{key}\" in database {database}; if the error persists, \
         delete or overwrite that key, or restore it from a backup"
    )]
    DamagedKey {
        /// The name of the key, escaped and possibly shortened.
        key: String,
        /// The number of its database.
        database: u8,
        /// The error of the read.
        cause: Box<Self>,
    },
    /// The engine has stopped taking writes because an earlier operation failed.
    #[error("storage stopped: {0}")]
    Stopped(String),
    /// The engine has revoked the snapshot that was being read, for the given reason.
    #[error("the snapshot was revoked because {0}")]
    SnapshotRevoked(&'static str),
    /// The limit on open snapshots has been reached.
    #[error("too many snapshots are open; try again when one has ended")]
    TooManySnapshots,
    /// A [non-blocking](crate::ReadMode::NonBlocking) read would have had to wait for the disk.
    #[error("the data is not in memory")]
    WouldBlock,
}

impl StoreError {
    /// Whether the process must exit. After a failed write, data that the process believes to be on
    /// disk may be missing. Any other error affects only the request that hit it.
    pub const fn is_fatal(&self) -> bool {
        match self {
            Self::Io(_) | Self::Stopped(_) => true,
            Self::Corrupt(_)
            | Self::Unreadable { .. }
            | Self::DamagedKey { .. }
            | Self::SnapshotRevoked(_)
            | Self::TooManySnapshots
            | Self::WouldBlock => false,
        }
    }

    /// Whether a read failed because stored data is corrupt or unreadable.
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt(_) | Self::Unreadable { .. } | Self::DamagedKey { .. })
    }

    /// Whether a write failed because the volume or a quota is full. Such a write had no effect and
    /// may be retried.
    pub fn is_no_space(&self) -> bool {
        matches!(self, Self::Io(error) if is_no_space(error))
    }

    /// Exits the process if the error is fatal, and otherwise returns the error.
    #[must_use]
    pub fn or_fatal(self) -> Self {
        if self.is_fatal() {
            fatal(&self);
        }
        self
    }

    /// Handles the error of background work that will be repeated. Exits the process if it is
    /// fatal. The store has already reported any other, so that is logged at debug level.
    pub fn log_or_exit(self, message: &str) {
        let error = self.or_fatal();
        tracing::debug!(%error, "{message}");
    }
}

/// Returns a failure callback that logs the store's directory and exits the process.
pub fn exit_on_failure(dir: &Path) -> OnFailure {
    let dir = dir.to_owned();
    Arc::new(move |error| {
        tracing::error!(store = %dir.display(), "a store has failed");
        fatal(error)
    })
}

/// Logs the error and exits the process with [`shell::exit::STORAGE`].
///
/// After a failed write or fsync the state of the disk is unknown, and a retry may falsely report
/// success (<https://www.usenix.org/system/files/atc20-rebello.pdf>). Only recovery after a restart
/// can establish what was persisted.
pub fn fatal(error: &StoreError) -> ! {
    let remedy = match error {
        StoreError::Io(error) if is_out_of_descriptors(error) => {
            "allow more open files (ulimit -n)"
        }
        _ => "check disk and mount",
    };
    tracing::error!(%error, remedy, "exiting because storage failed");
    std::process::exit(i32::from(shell::exit::STORAGE))
}

/// Whether a write failed because the volume or a quota is full.
pub fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an operation lacked memory or file descriptors, which says nothing about the disk.
pub(crate) fn is_out_of_resources(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::OutOfMemory || is_out_of_descriptors(error)
}

fn is_out_of_descriptors(error: &io::Error) -> bool {
    let errno = rustix::io::Errno::from_io_error(error);
    errno.is_some_and(|errno| [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE].contains(&errno))
}
