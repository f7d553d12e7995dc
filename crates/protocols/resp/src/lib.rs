//! Pure. The Redis protocol (RESP2 and RESP3) and the table of supported commands.
//!
//! Two incremental decoders accept bytes as they arrive and return complete frames as slices of the
//! read buffer: [`CommandDecoder`] for servers and [`ReplyDecoder`] for clients. They do not rescan
//! parsed input, copy payloads, or allocate based on a length that the peer declares. Memory grows
//! only with the bytes received, up to [`Limits`].
//!
//! [`ProtocolError`] and [`LimitExceeded`] display as the bare message. Their `encode` methods
//! write the full error reply, including its code.

#![warn(clippy::indexing_slicing)]

mod command;
pub mod commands;
mod decode;
pub mod encode;
mod error;
mod glob;
mod inline;
mod limits;
mod number;
mod peek;
mod read_ahead;
pub mod redis;
mod refusal;
mod reply;
mod rope;
mod value;

#[cfg(test)]
mod tests;

pub use command::{Command, CommandBuilder, is_keyword};
pub use decode::{CommandDecoder, Decoded};
pub use encode::Protocol;
pub use error::{LimitExceeded, ProtocolError};
pub use limits::{Limits, MAX_BULK_BYTES, MAX_PAYLOAD_OVERHEAD_BYTES};
pub use peek::peek_command;
pub use read_ahead::ReadAhead;
pub use reply::ReplyDecoder;
pub use rope::{PIECE_BYTES, Rope};
pub use value::Value;
