//! Pure. Reads and writes Redis' RDB files and DUMP payloads.
//!
//! A [`Reader`] streams the keys of a file from Redis or Valkey in bounded memory: a large
//! collection comes in [`Part`]s, and what ringkv cannot store is reported as [`Skipped`]. A
//! [`Writer`] assembles a file from [`Fragment`]s and parts. The [`payload`] module handles the
//! single values of DUMP and RESTORE.

mod bitmap;
mod cbor;
mod decode;
mod document;
mod encode;
mod error;
mod format;
pub mod functions;
mod input;
mod item;
mod lzf;
mod output;
mod packed;
pub mod part;
pub mod payload;
mod reader;
mod skip;
mod split;
mod stream;
mod strings;
mod template;
mod value;
mod writer;

pub use error::{Error, ErrorKind};
pub use format::Dialect;
pub use item::{Entry, Item, Limits, Part, SkipReason, Skipped};
pub use reader::{Reader, library_name};
pub use split::{MAX_PART_ELEMENTS, Splitter};
pub use value::{HashField, MAX_FIELD_EXPIRY_MS, StreamId, StreamItem, Value};
pub use writer::{Fragment, Writer};

#[cfg(test)]
mod tests;
