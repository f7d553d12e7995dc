//! Pure. The format versions of the ring document. A temporary state has a format of its own, so
//! that a release that would ignore the state refuses the document.

use super::{DocumentError, RingDocument};

/// The oldest format version, used by rings without hash tags.
pub const FIRST_FORMAT: u32 = 1;
/// The format version of a ring that has hash tags, but does not support collections yet.
pub const TAGGED_FORMAT: u32 = 2;
/// The format version used while keys migrate to the slots of their hash tags.
pub const MIGRATING_FORMAT: u32 = 3;
/// Like [`RESTORING_FORMAT`], for a ring that continues in [`TAGGED_FORMAT`].
pub const TAGGED_RESTORING_FORMAT: u32 = 4;
/// The format version that adds collections and colocated databases.
pub const COLLECTIONS_FORMAT: u32 = 5;
/// Like [`RESTORING_FORMAT`], for a ring that continues in [`COLLECTIONS_FORMAT`].
pub const COLLECTIONS_RESTORING_FORMAT: u32 = 6;
/// The format version that allows store formats 13 and 14, whose blobs have summaries.
pub const SUMMARIES_FORMAT: u32 = 7;
/// Like [`RESTORING_FORMAT`], for a ring that continues in [`SUMMARIES_FORMAT`].
pub const SUMMARIES_RESTORING_FORMAT: u32 = 8;
/// The format version that allows transactions across shards.
pub const TRANSACTIONS_FORMAT: u32 = 9;
/// Like [`RESTORING_FORMAT`], for a ring that continues in [`TRANSACTIONS_FORMAT`].
pub const TRANSACTIONS_RESTORING_FORMAT: u32 = 10;
/// The format version that allows the features of Redis 7.4.
pub const REDIS_7_4_FORMAT: u32 = 11;
/// Like [`RESTORING_FORMAT`], for a ring that continues in [`REDIS_7_4_FORMAT`].
pub const REDIS_7_4_RESTORING_FORMAT: u32 = 12;
/// The format version used for new rings, which allows chosen tokens.
pub const DEFAULT_FORMAT: u32 = 13;
/// The format version of a new ring until its cluster has been restored from a backup. Routers
/// serve no clients meanwhile. The fields are those of [`DEFAULT_FORMAT`].
pub const RESTORING_FORMAT: u32 = 14;
/// The newest format version that this release reads.
pub const NEWEST_FORMAT: u32 = RESTORING_FORMAT;

impl RingDocument {
    /// Returns the next document, which records that the restore has finished. Returns the document
    /// unchanged unless it [is restoring](Self::is_restoring).
    pub fn restored(&self) -> Result<Self, DocumentError> {
        if !self.is_restoring() {
            return Ok(self.clone());
        }
        self.next_with(|next| {
            next.format = match self.format {
                TAGGED_RESTORING_FORMAT => TAGGED_FORMAT,
                COLLECTIONS_RESTORING_FORMAT => COLLECTIONS_FORMAT,
                SUMMARIES_RESTORING_FORMAT => SUMMARIES_FORMAT,
                TRANSACTIONS_RESTORING_FORMAT => TRANSACTIONS_FORMAT,
                REDIS_7_4_RESTORING_FORMAT => REDIS_7_4_FORMAT,
                _ => DEFAULT_FORMAT,
            };
            Ok(())
        })
    }

    /// Returns the format that follows this one once every process can read it, if there is one.
    #[must_use]
    pub const fn next_format(&self) -> Option<u32> {
        match self.format {
            TAGGED_FORMAT => Some(COLLECTIONS_FORMAT),
            COLLECTIONS_FORMAT => Some(SUMMARIES_FORMAT),
            SUMMARIES_FORMAT => Some(TRANSACTIONS_FORMAT),
            TRANSACTIONS_FORMAT => Some(REDIS_7_4_FORMAT),
            REDIS_7_4_FORMAT => Some(DEFAULT_FORMAT),
            _ => None,
        }
    }

    /// Returns the next document, in the [next format](Self::next_format). Returns the document
    /// unchanged if there is none.
    pub fn upgraded(&self) -> Result<Self, DocumentError> {
        let Some(format) = self.next_format() else { return Ok(self.clone()) };
        self.next_with(|next| {
            next.format = format;
            Ok(())
        })
    }

    /// Whether shards may store collections and colocate databases. If so, every shard and router
    /// runs a release that can, and hash tags are on.
    #[must_use]
    pub const fn supports_collections(&self) -> bool {
        self.format >= COLLECTIONS_FORMAT
    }

    /// Whether shards may use store format 13, or 14 if they are replicated. If so, every replica
    /// and router runs a release that knows those formats.
    #[must_use]
    pub const fn supports_store_format_13(&self) -> bool {
        self.format >= SUMMARIES_FORMAT
    }

    /// Whether routers may run transactions across shards. If so, every replica and router runs a
    /// release that respects their locks and intents, and hash tags are on.
    #[must_use]
    pub const fn supports_transactions(&self) -> bool {
        self.format >= TRANSACTIONS_FORMAT
    }

    /// Whether clients may use hash-field TTLs, functions, keyspace notifications and client
    /// tracking. If so, every replica and router knows their records and feed messages.
    #[must_use]
    pub const fn supports_redis_7_4(&self) -> bool {
        self.format >= REDIS_7_4_FORMAT
    }

    /// Whether members may have chosen tokens. If so, every shard reports the size and load of its
    /// slots, and every router reads those tokens.
    #[must_use]
    pub const fn supports_chosen_tokens(&self) -> bool {
        self.format >= DEFAULT_FORMAT
    }

    /// Whether the cluster may hold only part of the backup that it was created from.
    #[must_use]
    pub const fn is_restoring(&self) -> bool {
        matches!(
            self.format,
            RESTORING_FORMAT
                | REDIS_7_4_RESTORING_FORMAT
                | TRANSACTIONS_RESTORING_FORMAT
                | SUMMARIES_RESTORING_FORMAT
                | COLLECTIONS_RESTORING_FORMAT
                | TAGGED_RESTORING_FORMAT
        )
    }
}

pub(super) fn check(format: u32) -> Result<(), DocumentError> {
    match format {
        FIRST_FORMAT..=NEWEST_FORMAT => Ok(()),
        _ => Err(DocumentError::UnknownFormat(format)),
    }
}
