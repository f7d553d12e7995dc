//! Pure. Chunks of cluster-wide commands such as SCAN, each limited to one owned range.

use resp::Command;
use resp::commands::Id;
use resp::redis::ScanOptions;
use ring::{RangeSet, RingRange};
use router_protocol::{CHUNK_OPTIONS, parse_chunk, parse_flush_options};

use super::{CommandError, SYNTAX_ERROR};

/// A bounded unit of work on the records of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The range to work on.
    pub range: RingRange,
    /// How many records to examine. A chunk may examine more, because records whose points share
    /// their upper 64 bits always go into the same chunk.
    pub limit: usize,
    /// The operation to perform.
    pub kind: ChunkKind,
}

/// The operation that a chunk performs on its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChunkKind {
    /// Counts the records.
    Count,
    /// Lists the keys that match.
    Keys(ScanOptions),
    /// Deletes the records.
    Flush {
        /// Whether to flush every database instead of only the selected one.
        all_databases: bool,
        /// Further ranges to flush, which follow that of the chunk.
        more: RangeSet,
    },
}

impl Chunk {
    /// Parses RINGKV.COUNT, RINGKV.FLUSH or RINGKV.SCAN. Fails on invalid arguments.
    pub fn parse(id: Id, command: &Command) -> Result<Self, CommandError> {
        let (range, limit) = parse_chunk(command)?;
        let kind = match id {
            Id::RingkvCount => ChunkKind::Count,
            Id::RingkvFlush => {
                let (all_databases, more) = parse_flush_options(command).ok_or(SYNTAX_ERROR)?;
                ChunkKind::Flush { all_databases, more }
            }
            _ => ChunkKind::Keys(ScanOptions::parse(command, CHUNK_OPTIONS)?.0),
        };
        Ok(Self { range, limit, kind })
    }
}

#[cfg(test)]
mod tests;
