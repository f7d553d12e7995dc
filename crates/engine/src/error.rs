//! Shell. What can go wrong with storage, and the one place that ends the process over it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What to do when committing or syncing failed in the background.
pub type OnFailure = Arc<dyn Fn(&StoreError) + Send + Sync>;

/// Why storage could not be opened. Each text names the remedy.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory holds something else.
    #[error(
        "{} is not a ringkv store ({found}); nothing was changed in it; choose an empty directory \
         or the data directory of this server",
        path.display()
    )]
    Foreign {
        /// The file or directory.
        path: PathBuf,
        /// What was found instead.
        found: String,
    },
    /// The store was written by a later version.
    #[error(
        "{} has storage format {found}, this program reads up to {supported}; use the version of \
         ringkv that wrote it, or a later one",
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
    /// It is one of several copies.
    #[error(
        "{} is one of several copies of a server, and cannot go on alone; start it as one of them",
        .0.display()
    )]
    Copied(PathBuf),
    /// It is not the copy that belongs there.
    #[error(
        "{} holds {found}; nothing was changed in it; put the right directory there, or move it \
         away, and the other copies fill a new one",
        path.display()
    )]
    Misplaced {
        /// The file or directory.
        path: PathBuf,
        /// What was found instead.
        found: String,
    },
    /// Another process has it open.
    #[error("{} is in use by another process; stop that one first", .0.display())]
    Locked(PathBuf),
    /// The store is damaged: a file, or the directory where one is missing.
    #[error(
        "{} is damaged: {detail}; check the disk, then restore this server's whole data directory \
         from a copy, or declare its data lost and start it with an empty directory",
        path.display()
    )]
    Corrupt {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// The operating system failed.
    #[error("{}", describe(path, source))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl OpenError {
    /// An I/O error at this path.
    pub fn from_io(path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { path: path.into(), source }
    }

    /// Corruption at this path.
    pub fn damaged(path: impl Into<PathBuf>, detail: impl Into<String>) -> Self {
        Self::Corrupt { path: path.into(), detail: detail.into() }
    }
}

fn describe(path: &Path, source: &io::Error) -> String {
    let path = path.display();
    match source.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => format!(
            "no permission to use {path}: {source}; give the user that runs the server read and \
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
    /// The operating system failed a write or an fsync.
    #[error("storage failed: {0}")]
    Io(#[from] io::Error),
    /// Bytes on disk are not what was written.
    #[error("stored data is damaged: {0}")]
    Corrupt(String),
    /// A part of a file could not be read, or is not what was written. The rest may well be.
    #[error("{} cannot be read: {detail}", path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// The engine has stopped taking writes because an earlier operation failed.
    #[error("storage stopped: {0}")]
    Stopped(String),
}

impl StoreError {
    /// Whether the process must end. What cannot be read is answered to who asked for it;
    /// everything else means that what the process believes to be on disk may not be there.
    pub const fn is_fatal(&self) -> bool {
        match self {
            Self::Io(_) | Self::Stopped(_) => true,
            Self::Corrupt(_) | Self::Unreadable { .. } => false,
        }
    }

    /// Whether a write found the volume or a quota full. It did nothing and may be tried again.
    pub fn is_no_space(&self) -> bool {
        matches!(self, Self::Io(error) if is_no_space(error))
    }

    /// Ends the process where it must not serve on after this error; else gives it back.
    #[must_use]
    pub fn or_fatal(self) -> Self {
        if self.is_fatal() {
            fatal(&self);
        }
        self
    }
}

/// The failure handler that logs the directory of the store and exits the process.
pub fn ends_process(dir: &Path) -> OnFailure {
    let dir = dir.to_owned();
    Arc::new(move |error| {
        tracing::error!(store = %dir.display(), "a store has failed");
        fatal(error)
    })
}

/// Logs and ends the process with [`shell::exit::STORAGE`].
///
/// After a failed write or fsync nobody knows what is on disk, and asking again may claim success
/// (<https://www.usenix.org/system/files/atc20-rebello.pdf>). What is there is found by a restart.
pub fn fatal(error: &StoreError) -> ! {
    let remedy = match error {
        StoreError::Io(error) if is_for_want_of_files(error) => "allow more open files (ulimit -n)",
        _ => "check disk and mount",
    };
    tracing::error!(%error, remedy, "the process ends, because its storage failed");
    std::process::exit(i32::from(shell::exit::STORAGE))
}

/// Whether a write failed because the volume or a quota is full.
pub fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_for_want_of_files(error: &io::Error) -> bool {
    let errno = rustix::io::Errno::from_io_error(error);
    errno.is_some_and(|errno| [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE].contains(&errno))
}
