//! Pure. How Redis clients are answered by whom they are connected to, be it a node or a router:
//! replies before they are bytes, what a connection says of itself, INFO, CONFIG and COMMAND, and
//! the patterns and numbers in commands.

mod arguments;
mod connection;
mod cursor;
mod facts;
mod glob;
mod info;
mod reply;
mod scan;
mod script_texts;
mod server;
mod slow_log;
mod transaction;
mod unlisted;

#[cfg(test)]
mod tests;

use std::borrow::Cow;

pub use crate::number::parse_integer;
pub use connection::{
    DATABASES, NO_PASSWORD, PasswordCheck, Session, limits_before_password, parse_database,
};
pub use cursor::{cursor_at, parse_cursor};
pub use facts::{Facts, Lines, ProcessUsage, Sampler};
pub use glob::Glob;
pub use reply::Reply;
pub use scan::{ScanOptions, parse_count};
pub use script_texts::{ScriptTexts, script_name};
pub use server::answer_about_server;
pub use slow_log::{MAX_SLOW_COMMANDS, SLOW, SlowCommand, SlowLog};
pub use transaction::{Transaction, Watched, may_be_queued};
pub use unlisted::Unlisted;

/// A reply, or the text of an error reply, its code first.
pub type Outcome = Result<Reply, Cow<'static, str>>;

/// The error for a word that should be a number.
pub const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
/// The error for words that make no sense together.
pub const SYNTAX_ERROR: &str = "ERR syntax error";

/// The error for a command on keys that may live on different servers. Clients know its beginning.
#[must_use]
pub fn crossslot(hash_tags: bool) -> String {
    let remedy = how_to_join_keys(hash_tags);
    format!(
        "CROSSSLOT Keys in request don't hash to the same slot, so they may live on different \
         servers; {remedy}"
    )
}

/// What makes keys live together, in a cluster with or without hash tags.
#[must_use]
pub const fn how_to_join_keys(hash_tags: bool) -> &'static str {
    if hash_tags {
        "give the keys one hash tag, as in {user7}:name and {user7}:mail"
    } else {
        "turn on hash tags with `ringkv hash-tags`, or with hashTags in the KvCluster, wait until \
         all keys have moved, and give these one, as in {user7}:name and {user7}:mail"
    }
}

/// The last words to a client that comes when there are as many as may be. Clients know this text.
pub const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// The Redis whose commands and replies these are; clients choose features by it.
pub const REDIS_VERSION: &str = "7.0.15";
