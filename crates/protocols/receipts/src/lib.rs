//! Pure. How a router learns the replies to its writes after losing their connection (ADR 62).
//!
//! A *session* is one connection from a router to a shard. Both ends number its requests, starting
//! at 0 with the handshake. A write runs only while its session is open, and its *receipt*, which
//! is its number and its reply, is committed in the same batch. A router that has lost a connection
//! sends [`Settle`] to the shard's current leader, which closes the session and returns the
//! receipts. A request without a receipt has had no effect, and never will.
//!
//! A shard keeps a [`ReceiptLedger`]. A router keeps a [`RouterSession`] for each connection, whose
//! [`Acknowledgement`]s let the shard delete receipts. The ledger also holds the *journal* of
//! recently published messages (ADR 63).

#![cfg_attr(not(test), warn(clippy::indexing_slicing))]

mod format;
mod ledger;
mod messages;
mod session;
mod slots;

pub use ledger::{Effect, MAX_REPLY_BYTES, ReceiptLedger};
pub use messages::{Acknowledgement, Fate, SessionId, Settle, Settlement};
pub use session::RouterSession;
pub use slots::{SlotChange, Slots};

#[cfg(test)]
mod tests;
