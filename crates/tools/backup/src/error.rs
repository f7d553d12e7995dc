//! Pure. The errors of backups and restores.

use std::io;

use ring::DatabaseSet;

/// Why a backup, a verification, a pruning or a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument, a file that an argument names, or an environment variable is invalid.
    #[error("{0}")]
    Usage(String),
    /// The cluster is unreachable, or refused a request.
    #[error(transparent)]
    Cluster(#[from] bulk::Error),
    /// The cluster returned data that cannot be part of a backup.
    #[error("the cluster sent an invalid snapshot: {0}; use the cluster's version of ringkv")]
    InvalidSnapshot(String),
    /// The storage is unreachable, or refused a request.
    #[error("cannot {action} {path}: {problem}")]
    Storage {
        /// A verb, such as `write`.
        action: &'static str,
        /// The file or directory, including the location.
        path: String,
        /// The cause and its remedy.
        problem: StorageProblem,
    },
    /// A file of a backup cannot be used.
    #[error("{path} {defect}")]
    Unusable {
        /// The file, including the location.
        path: String,
        /// The cause and its remedy.
        defect: Defect,
    },
    /// A file that a restore point needs is missing or damaged.
    #[error("{problem}; {advice}")]
    BrokenArchive {
        /// The file and its fault.
        problem: String,
        /// The nearest points that do not need the file.
        advice: String,
    },
    /// The archiver was stopped, and could not store the writes after this time.
    #[error(
        "stopped without a last restore point, so the period after {0} cannot be restored; start \
         the archiver again while the cluster runs: it stores the points that were waiting, unless \
         the shards have dropped their logs, and its next point has all writes"
    )]
    Unarchived(String),
    /// A restore point cannot be rebuilt on the local disk.
    #[error(
        "cannot rebuild the restore point: {0}; nothing was restored; check --scratch-dir, or \
         restore.scratchSize on Kubernetes"
    )]
    Scratch(String),
    /// The request matches no backup, or is ambiguous.
    #[error("{0}")]
    Selection(String),
    /// A restore has failed after it had closed databases.
    #[error(
        "{cause}; these databases stay closed to clients: {databases}; resume with `ringkv restore \
         LOCATION --id {id}`, or give up with FLUSHDB in each of them"
    )]
    Unfinished {
        /// Why it failed.
        cause: Box<Self>,
        /// The ID of the backup, followed by any `--db` options.
        id: String,
        /// The closed databases.
        databases: DatabaseSet,
    },
    /// The options of a restore select no key.
    #[error(
        "no key of {id} is selected by {selection}, so nothing was restored; check these options, \
         or choose another backup from `ringkv backup list`"
    )]
    NothingSelected {
        /// The ID of the backup.
        id: String,
        /// The options that select keys.
        selection: String,
    },
    /// These databases of the cluster would get keys that were colocated, but are not colocated.
    #[error(
        "the backup has colocated databases, but this cluster does not colocate {:?}, so commands \
         on several keys would be slower there, or fail; colocate them while they are empty, \
         with `ringkv local --colocate-db N` or spec.colocatedDatabases, or pass --spread",
        Vec::from_iter(.0.iter())
    )]
    NotColocated(DatabaseSet),
    /// The cluster holds more than the backup format allows.
    #[error("{0} exceeds the limit of the backup format; use `ringkv export` instead")]
    TooLarge(&'static str),
    /// The backup succeeded, but the retention policy could not be applied.
    #[error("backup {id} is complete, but old backups were not pruned: {cause}")]
    NotPruned {
        /// The ID of the new backup.
        id: String,
        /// Why pruning failed.
        cause: Box<Self>,
    },
    /// Compression or encryption failed, or a background thread did not finish.
    #[error("internal error: {0}")]
    Internal(String),
}

impl From<shell::blocking::Interrupted> for Error {
    fn from(error: shell::blocking::Interrupted) -> Self {
        Self::Internal(error.to_string())
    }
}

/// Why the storage failed a request. No variant contains credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageProblem {
    /// There is no space left, or a quota has been reached.
    #[error("the storage is full or over its quota; free some space, or prune old backups")]
    Full,
    /// The credentials are wrong, or lack a permission.
    #[error("access denied ({0}); check the credentials and their permissions")]
    Denied(String),
    /// The directory, bucket or object does not exist.
    #[error("it does not exist; check the location")]
    NotFound,
    /// The bucket or container does not exist.
    #[error("the bucket does not exist; create it, or check the location")]
    NoBucket,
    /// The object is in a storage class from which it cannot be read directly.
    #[error("it is archived; retrieve the backup's files with the storage's own tools first")]
    Archived,
    /// The bucket refuses an upload without a checksum, as S3 does with Object Lock.
    #[error("the bucket requires a checksum that it did not get; check AWS_CHECKSUM_ALGORITHM")]
    ChecksumRequired,
    /// The storage is down, overloaded or slow. Trying again may help.
    #[error("the storage is unavailable ({0}); check the endpoint and the network")]
    Unavailable(String),
    /// A file or a listing is larger than the caller allows.
    #[error("it is larger than any that ringkv writes; check the location")]
    TooLarge,
    /// Any other cause, with its remedy.
    #[error("{0}")]
    Other(String),
}

impl From<io::Error> for StorageProblem {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            io::ErrorKind::NotFound => Self::NotFound,
            io::ErrorKind::NotADirectory => Self::Other(
                "it is not a directory; to load an RDB file, use `ringkv import`".to_owned(),
            ),
            _ => Self::Other(format!("{error}; check the directory and its permissions")),
        }
    }
}

/// Why a manifest or a chunk cannot be used. The text continues a sentence about the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    /// The file does not exist.
    #[error("is missing; use another backup from `ringkv backup list`")]
    Missing,
    /// The file differs from what was written.
    #[error("is damaged: {0}; use another backup from `ringkv backup list`")]
    Corrupt(String),
    /// The storage lists the backup, but refuses to return the file.
    #[error("cannot be read: {0}")]
    Inaccessible(StorageProblem),
    /// A later release wrote the file.
    #[error("has backup format {0}, which is newer than this release; upgrade ringkv")]
    NewerFormat(u64),
    /// The backup is encrypted, and no key was given.
    #[error("belongs to an encrypted backup; pass the key with fingerprint {0} in --key-file")]
    KeyRequired(String),
    /// The backup is encrypted with another key.
    #[error("needs the key with fingerprint {needed}, but --key-file has the wrong key, {given}")]
    WrongKey {
        /// The fingerprint of the backup's key.
        needed: String,
        /// The fingerprint of the given key.
        given: String,
    },
    /// A key was given, but the backup is not encrypted, so the key cannot authenticate it.
    #[error("belongs to a backup that is not encrypted; if you expect that, omit --key-file")]
    NotEncrypted,
}

impl Defect {
    pub(crate) fn corrupt(reason: impl std::fmt::Display) -> Self {
        Self::Corrupt(reason.to_string())
    }
}
