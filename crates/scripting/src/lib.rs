//! Shell. Redis' scripts in Lua 5.1.
//!
//! A script sees its keys and arguments, and what its [`Host`] answers; no file, clock or process,
//! and no variable of another script. It behaves as in Redis 7.0, errors included, or it is
//! *aborted*: it has exceeded a limit or used a feature that is not supported. A script cannot
//! catch an abort, and the caller discards its writes.

mod bounds;
mod convert;
mod failure;
mod library;
mod limits;
mod number;
mod pattern;
mod scripts;
mod source;

#[cfg(test)]
mod tests;

use resp::Command;
use resp::redis::Reply;

pub use limits::MAX_MEMORY_BYTES;
pub use scripts::{Script, Scripts};
pub use source::{check, is_read_only};

/// Who answers the commands of one run of a script.
pub trait Host {
    /// The reply to `redis.call` and `redis.pcall`. A script can catch a [`Reply::Error`].
    ///
    /// # Errors
    /// The text of an error reply that aborts the script.
    fn call(&mut self, command: Command) -> Result<Reply, String>;
}
