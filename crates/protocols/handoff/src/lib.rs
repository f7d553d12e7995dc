//! Pure. The handoff protocol, which moves the ownership and records of ranges from a source shard
//! to a target shard (docs/internals/protocol.md). This crate uses no I/O, clock or randomness.
//!
//! [`Decisions`] is a shard's durable ownership state. The caller feeds it requests and events,
//! persists it whenever it has changed, and only then performs effects and responds.

mod admission;
mod cursor;
mod decisions;
mod error;
mod events;
mod header;
mod identity;
pub mod invariants;
mod record;
mod requests;
mod source;
mod target;

#[cfg(test)]
mod tests;

pub use admission::NotAdmitted;
pub use cursor::{
    Cursor, FREEZE_DOUBLING_MS, FREEZE_OUTSTANDING_BYTES, FREEZE_SILENCE_MS, StreamStatus,
};
pub use decisions::{Decisions, MAX_FINISHED_HANDOFFS};
pub use error::{MAX_OPEN_HANDOFFS, OwnershipError};
pub use events::{SourceEventData, TargetEventData};
pub use header::RequestHeader;
pub use identity::{ClusterId, Epoch, HandoffId, Incarnation, MAX_TERM, Shard, Version};
pub use record::{Given, Handoff, HandoffTerms, Moved, Side, Trim, TrimKind};
pub use requests::Acceptance;
pub use source::{SourceEffect, SourceEvent, SourceState};
pub use target::{TargetEffect, TargetEvent, TargetState};
