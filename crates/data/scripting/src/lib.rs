//! Shell. Runs Redis scripts and functions in a sandboxed Lua 5.1 interpreter.
//!
//! A script can access only its keys, its arguments and the replies of its [`Host`]. It cannot
//! reach files, clocks, processes or the variables of other scripts. A script either behaves as in
//! Redis 7.0, including errors, or is *aborted* because it exceeded a limit or used an unsupported
//! feature. A script cannot catch an abort, and the caller discards its writes.

mod convert;
mod failure;
mod interpreter;
mod library;
mod limits;
mod meter;
mod number;
mod pattern;
mod progress;
mod source;

#[cfg(test)]
mod tests;

use std::time::Duration;

use resp::Command;
use resp::redis::Reply;

pub use interpreter::{FunctionCall, Interpreter, Script, check, load_libraries};
pub use limits::MAX_MEMORY_BYTES;
pub use meter::DEFAULT_TIME_LIMIT;
pub use progress::Progress;
pub use source::{is_long, is_read_only};

/// Executes the commands that a script issues.
pub trait Host {
    /// Executes a command for `redis.call` or `redis.pcall`. Scripts can catch a [`Reply::Error`].
    ///
    /// # Errors
    /// An `Err` aborts the script, and holds the text of the error reply.
    fn call(&mut self, command: Command) -> Result<Reply, String>;

    /// For `redis.acl_check_cmd`, whether the caller may run `command`, even if no script can.
    /// `None` if the command is unknown.
    fn allows(&mut self, _command: &Command) -> Option<bool> {
        None
    }

    /// Asked at the start and after each call. A result replaces the script's CPU time limit.
    fn time_limit(&self) -> Option<Duration> {
        None
    }
}
