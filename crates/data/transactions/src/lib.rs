//! Pure. The protocol of transactions across shards (ADR 43). A router locks keys in the shards'
//! memory, runs commands on copies of their records, and commits the writes in two phases.
//!
//! A shard drives a [`Participant`], and a router drives a [`Commit`] for each attempt. They
//! exchange a [`Request`] and a [`Response`] for each step. Most writes take the shorter way of
//! [`units`], which share the locks.

#![cfg_attr(not(test), warn(clippy::indexing_slicing))]

mod codec;
mod commit;
mod effects;
pub mod forwarding;
mod legacy;
mod locks;
mod message;
mod nominations;
mod participant;
mod records;
mod unit_answers;
pub mod units;
mod wire;

pub use codec::MAX_ITEMS;
pub use commit::{Commit, CommitOutcome, Failure, Part};
pub use effects::{Effects, StepError, Wait};
pub use locks::{
    Admission, LOCK_BYTES, MAX_RESERVATION, POLL_INTERVAL, RENEW_INTERVAL, TICKET_LIFETIME, Wake,
};
pub use message::{
    Access, DatabaseLock, Extent, Fetched, Filter, Grant, List, Listed, Lock, LockMode,
    LockOptions, MAX_LISTED_BYTES, Origins, Outcome, Precedence, Priority, PubSubCommand, Request,
    Response, Role, Ticket, TransactionId, Write,
};
pub use nominations::{
    Candidate, MAX_CONTENDED_KEYS, MAX_NOMINATIONS, NOMINATION_LIFETIME, Nomination, Nominee,
    WorkerId,
};
pub use participant::{Limits, Participant, Turn, Usage};
pub use records::{ABANDONED_AFTER, Abandoned, Stored};
pub use wire::{take_nominations, write_bytes};

#[cfg(test)]
mod tests;
