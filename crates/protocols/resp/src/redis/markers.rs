//! Pure. The keys in which a cluster stores its own state.

/// The reserved database that holds [`MARKER_KEY`]. Redis clients cannot select it.
/// Database 16 holds scripts, and database 17 the intents of renames.
pub const MARKER_DATABASE: u8 = 18;
/// The key in which a restore or an import records its state.
pub const MARKER_KEY: &str = "ringkv:marker";
/// The prefix of every key in [`MARKER_DATABASE`].
pub const MARKER_PREFIX: &[u8] = b"ringkv:";
/// The prefix of the keys in [`MARKER_DATABASE`] that tie a cluster to its backups. They survive
/// FLUSHALL.
pub const LINEAGE_PREFIX: &str = "ringkv:lineage:";
/// The key in [`MARKER_DATABASE`] that holds the [catalog](super::Catalog) of functions. It
/// survives FLUSHALL.
pub const FUNCTIONS_KEY: &str = "ringkv:functions";
/// The key in [`MARKER_DATABASE`] that holds the users of ACL SETUSER. It survives FLUSHALL.
pub const USERS_KEY: &str = "ringkv:users";
