//! Pure. The router's limits on the size of a value; see [`shard_api::value_limit`].

use shard_api::value_limit::MAX_BYTES;

use super::table::Table;
use crate::Config;

/// The size that is configured, or that the router's own memory allows, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ValueLimit {
    Fixed(usize),
    Adaptive(usize),
}

impl ValueLimit {
    pub(crate) const fn of(config: &Config) -> Self {
        if config.adapts_value_limit {
            Self::Adaptive(config.value_bytes_max)
        } else {
            Self::Fixed(config.value_bytes_max)
        }
    }

    /// The largest value that a client may write.
    pub(crate) fn for_clients(self, table: &Table) -> usize {
        match (self, &table.document) {
            (Self::Adaptive(own), Some(_)) => own.min(table.max_value_bytes),
            (Self::Adaptive(own) | Self::Fixed(own), _) => own,
        }
    }

    /// The largest value in a restore, whose backup may be from a time with more memory.
    pub(crate) const fn for_restores(self) -> usize {
        match self {
            Self::Adaptive(_) => MAX_BYTES,
            Self::Fixed(own) => own,
        }
    }
}
