//! Pure. The barrier that makes the snapshots of all shards one instant
//! (docs/internals/protocol.md).
//!
//! Each shard holds its clients' commands, which fixes the position of its snapshot in its log
//! ([`Gate`]). Once all have done so, the router releases them, and checks their confirmations
//! ([`Cut`]). If every shard confirms, all of them were holding when the last one answered, so the
//! snapshots are the state at that instant.

mod cut;
mod gate;
#[cfg(test)]
mod tests;

pub use cut::{Cut, Rejection, Step};
pub use gate::{Gate, MIN_HOLD_INTERVAL, PendingCommit, Refusal, Released, Unconfirmed};
