//! Pure. The reasons why a file or payload cannot be read.

use std::io;

use crate::item::SkipReason;

/// The memory for all hash templates of a file, or for the one of a payload.
pub(crate) const MAX_TEMPLATE_BYTES: usize = 64 << 20;
const COPY_AGAIN: &str = "copy the file again, or save a new one";
const USE_SERVER: &str = "load it into the server that wrote it, and import from that server";

/// A failure to read a file or payload.
#[derive(Debug, thiserror::Error)]
#[error("at byte {offset}: {kind}")]
pub struct Error {
    /// How many bytes had been read when the failure was detected.
    pub offset: u64,
    /// What went wrong.
    pub kind: ErrorKind,
}

/// What is wrong with a file or payload. The messages name the remedy for a file.
#[derive(Debug, thiserror::Error)]
pub enum ErrorKind {
    /// The underlying reader failed.
    #[error("reading failed: {0}")]
    Io(io::Error),
    /// The input ends too early.
    #[error("the RDB data is truncated; {COPY_AGAIN}")]
    Truncated,
    /// The input violates the format in the way described.
    #[error("the RDB data is corrupt ({0}); {COPY_AGAIN}")]
    Corrupt(&'static str),
    /// The CRC does not match the data.
    #[error("the RDB data is corrupt (checksum mismatch); {COPY_AGAIN}")]
    Checksum,
    /// A type or opcode that is unknown, so that its length is unknown too.
    #[error("unknown RDB type {0}; unless the file is corrupt, {USE_SERVER}")]
    UnknownType(u8),
    /// The field names that the file's hashes share take too much memory.
    #[error("the hash templates are over the limit of {MAX_TEMPLATE_BYTES} bytes; {USE_SERVER}")]
    HashTemplates,
    /// Valkey sent the file to a replica, with the writes that arrived meanwhile between its keys.
    #[error(
        "the file is from a replica's synchronization, and has commands that change its keys; run \
         BGSAVE on the server and use the new file, or import from the running server"
    )]
    InlineCommands,
    /// Valkey compressed the whole file with the named program, after a header of its own.
    #[error(
        "Valkey has compressed the file with {0}; decompress it first, with `tail -c +8 FILE | {0} \
         -d > plain.rdb`"
    )]
    CompressedByValkey(&'static str),
    /// The file is compressed with the named program.
    #[error("the file is compressed with {0}; decompress it first, with `{0} -d`")]
    Compressed(&'static str),
    /// The file is an archive that the given command unpacks.
    #[error("the file is an archive; unpack it with `{0}`, and use the RDB file in it")]
    Archive(&'static str),
    /// The file is an append-only file, or the base or manifest of one.
    #[error(
        "this is an append-only file (AOF) or a part of one; run BGSAVE on the server and use its \
         RDB file, or import from the running server"
    )]
    AppendOnly,
    /// The file has no RDB header.
    #[error("this is not an RDB file; use the file that BGSAVE or `redis-cli --rdb` writes")]
    NotRdb,
    /// The server saved the file while it held an incomplete copy of another node's slots.
    #[error(
        "the file was saved during a slot migration; finish or cancel the migration, and save a \
         new file"
    )]
    SlotMigration,
    /// A payload holds a value that ringkv cannot store. In a file, such a value is skipped.
    #[error("{0}")]
    Unsupported(SkipReason),
}
