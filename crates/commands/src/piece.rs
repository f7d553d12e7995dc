//! Pure. Pieces of cluster-wide commands, each inside one owned range.

use resp::Command;
use resp::commands::Id;
use resp::redis::ScanOptions;
use ring::RingRange;
use shard_api::router_protocol::{ALL_DATABASES, PIECE_OPTIONS, parse_piece};

use super::{Failure, SYNTAX_ERROR};

/// Work on the records of a range, as far as it comes within its limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The range to work on.
    pub range: RingRange,
    /// How many records to look at. More are looked at where they share a point's upper half.
    pub limit: usize,
    /// What to do with its records.
    pub kind: PieceKind,
}

/// What to do with the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PieceKind {
    /// Count them.
    Count,
    /// List the keys that match.
    Keys(ScanOptions),
    /// Delete them.
    Flush {
        /// In every database, not only the selected one.
        all_databases: bool,
    },
}

impl Piece {
    /// Reads one of a router's three commands for a piece.
    pub fn parse(id: Id, command: &Command) -> Result<Self, Failure> {
        let (range, limit) = parse_piece(command)?;
        let kind = match id {
            Id::RingkvCount => PieceKind::Count,
            Id::RingkvFlush => {
                let all_databases = command.arg_is(PIECE_OPTIONS, ALL_DATABASES);
                if command.len() > PIECE_OPTIONS + usize::from(all_databases) {
                    return Err(SYNTAX_ERROR.into());
                }
                PieceKind::Flush { all_databases }
            }
            _ => PieceKind::Keys(ScanOptions::parse(command, PIECE_OPTIONS)?.0),
        };
        Ok(Self { range, limit, kind })
    }
}

#[cfg(test)]
mod tests;
