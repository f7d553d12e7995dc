//! Pure. Reads and writes Redis' RDB files and DUMP payloads.
//!
//! A [`Reader`] streams the strings and hashes of a file from Redis or Valkey in bounded memory,
//! and reports everything else as [`Skipped`]. A [`Writer`] assembles a file from [`Fragment`]s.
//! The [`payload`] module handles the single values of DUMP and RESTORE.

mod error;
mod format;
mod input;
mod item;
mod lzf;
mod packed;
pub mod payload;
mod reader;
mod skip;
mod value;
mod writer;

pub use error::{Error, ErrorKind};
pub use item::{Entry, Item, Limits, SkipReason, Skipped, Value};
pub use reader::Reader;
pub use writer::{Fragment, Writer};

#[cfg(test)]
mod tests;
