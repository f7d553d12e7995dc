//! Pure. The routing that a client's commands follow. It lags behind that of its thread until the
//! requests in flight have their replies.

use ring::KeyHash;

/// What a client has adopted from a routing table.
pub(crate) struct Routing {
    /// The generation of the table that routed the commands in flight.
    generation: u64,
    /// The hash function that placed the commands in the pipeline, for database 0.
    key_hash: KeyHash,
    bypasses_refusals: bool,
}

impl Routing {
    pub(super) const fn new(generation: u64, key_hash: KeyHash) -> Self {
        Self { generation, key_hash, bypasses_refusals: false }
    }

    pub(crate) const fn is_behind(&self, generation: u64) -> bool {
        self.generation != generation
    }

    /// Adopts a newer table. Returns whether keys now have other points.
    pub(crate) fn update(&mut self, generation: u64, key_hash: KeyHash) -> bool {
        self.generation = generation;
        std::mem::replace(&mut self.key_hash, key_hash) != key_hash
    }

    /// The hash function for the keys of a database.
    pub(crate) const fn key_hash(&self, database: u8) -> KeyHash {
        KeyHash { database, ..self.key_hash }
    }

    /// Lets the client send to a range that is refused for other clients. A rename step must not
    /// queue behind the commands that are waiting for that rename.
    pub(crate) const fn bypass_refusals(&mut self) {
        self.bypasses_refusals = true;
    }

    pub(crate) const fn bypasses_refusals(&self) -> bool {
        self.bypasses_refusals
    }
}
