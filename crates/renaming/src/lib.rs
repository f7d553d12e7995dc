//! Pure. RENAME between two shards: a two-phase commit whose state is kept by the shards, so that
//! any router can finish what another one began. `docs/protocol.md` gives the rules.
//!
//! A router drives an [`Attempt`], which yields one [`Request`] at a time. The shard that owns the
//! request's key applies it to the key's [`Intents`], which it stores beside the key.

mod attempt;
mod intents;
mod request;

#[cfg(test)]
mod tests;

pub use attempt::{Attempt, Failure, Outcome};
pub use intents::{ABANDONED_AFTER_MS, Current, Effect, Intents, MAX_INTENTS};
pub use request::{Answer, Rename, Request, Step};
