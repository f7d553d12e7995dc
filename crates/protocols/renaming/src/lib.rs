//! Pure. RENAME across shards, as a two-phase commit. The shards store its state, so any router can
//! finish a rename that another router started. See `docs/internals/protocol.md` for the rules.
//!
//! A router drives an [`Attempt`], which yields one [`Request`] at a time. The shard that owns the
//! request's key applies it to the key's [`Intents`], which are stored alongside the key.

mod attempt;
mod intents;
mod request;

#[cfg(test)]
mod tests;

pub use attempt::{Attempt, RenameOutcome, StepError};
pub use intents::{ABANDONED_AFTER_MS, Content, CurrentRecord, Effect, Intents, MAX_INTENTS};
pub use request::{Part, Rename, Request, Step, StepReply};
