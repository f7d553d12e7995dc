//! Tests of handoffs between complete shards that run in this process on loopback.

mod chaos;
mod durability;
mod flushing;
mod moving;
mod peers;
mod writer;
