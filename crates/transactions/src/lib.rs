//! Pure. The protocol of transactions across shards (ADR 43). A router locks keys in the shards'
//! memory, runs commands on copies of their records, and commits the writes in two phases.
//!
//! A shard drives a [`Participant`], and a router drives a [`Commit`] for each attempt. They
//! exchange a [`Request`] and a [`Response`] for each step.

#![cfg_attr(not(test), warn(clippy::indexing_slicing))]

mod codec;
mod commit;
mod locks;
mod message;
mod participant;
mod records;
mod wire;

pub use codec::MAX_ITEMS;
pub use commit::{Commit, CommitOutcome, Failure, Part};
pub use locks::{
    Admission, LOCK_BYTES, MAX_RESERVATION, POLL_INTERVAL, RENEW_INTERVAL, TICKET_LIFETIME, Wake,
};
pub use message::{
    Extent, Fetched, Grant, Lock, LockMode, Outcome, Priority, Request, Response, Ticket,
    TransactionId, Write,
};
pub use participant::{Effects, Limits, Participant, StepError, Usage, Wait};
pub use records::{ABANDONED_AFTER, Abandoned, Stored};
pub use wire::write_bytes;

#[cfg(test)]
mod tests;
