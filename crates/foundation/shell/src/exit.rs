//! Pure. The exit codes of all processes. They follow BSD's `sysexits.h` if it has a suitable code.

/// Success.
pub const OK: u8 = 0;
/// A failure that has no more specific code.
pub const FAILURE: u8 = 1;
/// Invalid arguments or configuration. Restarting with the same ones will not help.
pub const USAGE: u8 = 64;
/// A replica's files are damaged. Only its host sees this code, and then rebuilds the replica.
pub const DAMAGED: u8 = 65;
/// A required resource is unavailable: for example, a port is in use or a server does not respond.
pub const UNAVAILABLE: u8 = 69;
/// Storage has failed, is corrupt, or belongs to another shard.
pub const STORAGE: u8 = 74;
