//! Pure. The protocol of transactions across shards. A router locks keys in the shards' memory,
//! runs commands on copies of their records, and commits the writes in two phases.

mod message;

pub use message::{
    Extent, Fetched, Grant, Lock, LockMode, Outcome, Priority, Request, Response, Ticket,
    TransactionId, Write,
};
