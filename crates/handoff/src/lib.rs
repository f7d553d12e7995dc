//! Pure. The handoff protocol, which moves the ownership and records of ranges from a source shard
//! to a target shard (docs/protocol.md). This crate uses no I/O, clock or randomness.
//!
//! [`Decisions`] is a shard's durable ownership state. The caller feeds it requests and events,
//! persists it whenever it has changed, and only then performs effects and responds.

mod admission;
mod cursor;
mod decisions;
mod head;
mod identity;
pub mod invariants;
mod outcome;
mod record;
mod refusal;
mod requests;
mod source;
mod target;

#[cfg(test)]
mod tests;

pub use admission::NotAdmitted;
pub use cursor::{
    Cursor, FREEZE_DOUBLING_MS, FREEZE_HEARD_MS, FREEZE_OUTSTANDING_BYTES, StreamStatus,
};
pub use decisions::{Decisions, MAX_FINISHED_HANDOFFS};
pub use head::Head;
pub use identity::{ClusterId, Epoch, HandoffId, Incarnation, MAX_TERM, Server, Version};
pub use outcome::{SourceFacts, TargetFacts};
pub use record::{Given, Handoff, Moved, Side, Terms, Trim, TrimKind};
pub use refusal::{MAX_OPEN_HANDOFFS, Refusal};
pub use requests::Acceptance;
pub use source::{SourceEffect, SourceEvent, SourceState};
pub use target::{TargetEffect, TargetEvent, TargetState};
