//! Pure. The encoding of streams.
//!
//! The entries come in nodes, each a master ID and a listpack. A listpack starts with the number of
//! its live and deleted entries and with the master fields. Each entry has flags, its ID as a
//! difference from the master ID, its fields (only the values if it has the master fields), and the
//! number of its elements. The metadata and the consumer groups follow the nodes.

mod decode;
mod encode;
mod item;

pub(crate) use decode::StreamDecoder;
pub(crate) use encode::{Count, StreamEncoder};
pub(crate) use item::{put_item, read_item};

/// The flags of an entry.
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;
/// Stands for an unknown number of entries read.
pub(crate) const UNKNOWN: u64 = u64::MAX;
