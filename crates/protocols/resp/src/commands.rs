//! Pure. The command table: the arity, key positions and properties of every supported command.
//! Shards and routers share this table.

mod confinement;
mod missing;
mod permissions;
mod properties;
mod rights;
mod role;
mod rules;
mod subcommands;
mod table;

use std::ops::Range;

pub use confinement::{Confinement, INVALIDATION_CHANNEL, is_channel_visible};
pub use missing::missing_feature;
pub use permissions::{Categories, Category, KeyPermission, sorts_by_other_keys};
pub(crate) use properties::Caching;
pub use properties::{Change, Extent, Family, Growth};
pub use rights::Rights;
pub use role::Role;
pub use rules::{Denial, MAX_RULES_BYTES, RuleError, Rules, RulesBuilder, Selector};
pub use subcommands::Operation;
pub use table::{COMMANDS, Id};

use self::properties::Properties;
use crate::Command;
use crate::number::parse_integer;
use crate::refusal::Refusal;

/// One row of the command table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandSpec {
    /// The command's identifier, for use in a `match`.
    pub id: Id,
    /// The name, in lower case.
    pub name: &'static str,
    /// The number of arguments, including the name. A negative value `-n` means at least `n`.
    pub arity: i32,
    /// The positions of the keys.
    pub keys: Keys,
    /// The category, which determines where the command runs.
    pub kind: Kind,
    /// How the command is handled if its keys belong to several shards.
    pub spread: Spread,
    /// The ACL categories. Each subcommand has its own.
    pub categories: Categories,
    /// What a user needs for the first key, and for the others if that differs.
    key_permissions: &'static [KeyPermission],
    /// The rule for users who are confined to databases.
    pub confinement: Confinement,
    properties: Properties,
    /// The Redis version that introduced the command.
    pub since: &'static str,
    /// The one-line summary for `COMMAND DOCS`.
    pub summary: &'static str,
    /// The syntax of the arguments: `[a]` is optional, `(a|b)` is a choice, a trailing `...` allows
    /// repetition, and upper-case words are literal.
    pub syntax: &'static str,
}

/// The positions of the keys among a command's arguments. The name is at position 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The position of the first key, or 0 if the command has no keys.
    pub first: usize,
    /// The position of the last key. Negative values count from the end, so -1 is the last
    /// argument. 0 means that it depends on the arguments: usually, the argument before the first
    /// key holds the number of keys.
    pub last: i32,
    /// The distance between consecutive keys.
    pub step: usize,
}

/// The category of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Concerns the connection. Handled by the process that the client is connected to.
    Connection,
    /// Concerns the server. Handled by the process that the client is connected to.
    Server,
    /// Reads its keys.
    Read,
    /// Reads and writes its keys.
    Write,
    /// Operates on the whole keyspace, one range at a time.
    Range,
    /// Subscribes, publishes or inspects subscriptions. Channels are not keys.
    PubSub,
    /// Internal to routers and shards. Routers do not accept these commands from clients.
    Internal,
}

/// How a command is split across shards, and how their replies are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// The command has at most one key and is never split.
    One,
    /// The reply is an array with one element per key, in order.
    Elements,
    /// The reply is `OK` if every shard replies `OK`.
    Ok,
    /// The reply is the sum of the shards' integer replies.
    Sum,
    /// The command cannot be split, so its keys must be in the same slot.
    Together,
    /// The replies are key versions, which the client's connection stores until EXEC.
    Versions,
}

/// Maximum length of a stored key, in bytes.
pub const MAX_KEY_BYTES: usize = 65_519;

/// Checks `key` against [`MAX_KEY_BYTES`].
///
/// # Errors
/// Returns the text of the error reply if the key is too long.
#[inline]
pub fn check_key_length(key: &[u8]) -> Result<(), String> {
    #[cold]
    fn too_long(length: usize) -> String {
        let reason = format!(
            "ERR key of {length} bytes is over the limit of {MAX_KEY_BYTES} bytes; use a shorter \
             key, such as a hash of this one"
        );
        Refusal(reason).to_string()
    }
    if key.len() <= MAX_KEY_BYTES { Ok(()) } else { Err(too_long(key.len())) }
}

impl CommandSpec {
    /// Checks every key of `command` against [`MAX_KEY_BYTES`].
    ///
    /// # Errors
    /// Returns the text of the error reply if a key is too long.
    pub fn check_keys(&self, command: &Command) -> Result<(), String> {
        let mut keys = self.key_positions(command).filter_map(|position| command.arg(position));
        keys.try_for_each(check_key_length)
    }

    /// Whether `words` arguments, including the name, satisfy the arity and give every key all of
    /// its arguments, such as the value in MSET. A command that states its number of keys checks
    /// that itself.
    pub fn accepts_arg_count(&self, words: usize) -> bool {
        let are_groups_complete =
            self.keys.step < 2 || self.keys.last == 0 || words % self.keys.step == 1;
        are_groups_complete && self.has_arity(words)
    }

    /// Whether the command runs a script or a function.
    pub const fn is_script(&self) -> bool {
        matches!(self.family(), Some(Family::Script))
    }

    /// Whether the command exists only while the setting `json-documents` is on.
    #[inline]
    pub const fn is_json(&self) -> bool {
        matches!(self.family(), Some(Family::Json))
    }

    /// Whether the command may write or publish, so that it must not run twice.
    pub const fn has_effects(&self) -> bool {
        matches!(self.kind, Kind::Write) || self.publishes()
    }

    /// Whether the command lists or counts the keys of a database.
    pub const fn lists_keys(&self) -> bool {
        matches!(self.id, Id::Keys | Id::Scan | Id::DbSize | Id::RandomKey)
    }

    /// Whether the command publishes a message.
    pub const fn publishes(&self) -> bool {
        matches!(self.id, Id::Publish | Id::SPublish)
    }

    /// Whether the command accesses only the key at position 1. MOVE does not count, because it
    /// also accesses that key in another database.
    pub fn has_one_key(&self) -> bool {
        self.keys.first == 1 && self.keys.last == 1 && self.id != Id::Move
    }

    /// Whether `words` arguments, including the name, satisfy the arity. Does not check pairs.
    pub fn has_arity(&self, words: usize) -> bool {
        let arity = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { words >= arity } else { words == arity }
    }

    /// Iterates over the positions of the keys in `command`.
    pub fn key_positions(&self, command: &Command) -> impl Iterator<Item = usize> + use<> {
        let Keys { first, last, step } = self.keys;
        let words = command.len();
        let end = match usize::try_from(last) {
            Ok(0) if first > 0 => {
                let count = command.arg(first - 1).and_then(parse_integer);
                let count = count.and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
                first.saturating_add(count.saturating_mul(step)).min(words)
            }
            Ok(last) => last.saturating_add(1).min(words),
            Err(_) => (words + 1).saturating_sub(last.unsigned_abs() as usize),
        };
        let (leading, range) = match self.id {
            _ if first == 0 => (None, 0..0),
            Id::ZDiffStore | Id::ZInterStore | Id::ZUnionStore => (Some(1), first..end),
            Id::Sort => (Some(1), sort_destination(command)),
            Id::GeoRadius => (Some(1), geo_destination(command, 6)),
            Id::GeoRadiusByMember => (Some(1), geo_destination(command, 5)),
            Id::XRead | Id::XReadGroup => (None, stream_keys(command)),
            _ => (None, first..end),
        };
        // A malformed command still has to reach a shard, which words the error as Redis does.
        let is_malformed =
            range.is_empty() && (1..words).contains(&first) && last == 0 && !self.is_script();
        leading.or(is_malformed.then_some(first)).into_iter().chain(range.step_by(step.max(1)))
    }

    /// The error text for a wrong number of arguments.
    pub fn arity_error(&self) -> String {
        arity_error(self.name)
    }
}

/// The position of the key after SORT's last STORE option, if there is one.
fn sort_destination(command: &Command) -> Range<usize> {
    let (mut index, mut destination) = (2, 0..0);
    while index + 1 < command.len() {
        let is = |option| command.arg_is(index, option);
        if is("STORE") {
            destination = index + 1..index + 2;
        }
        let has_argument = is("STORE") || is("BY") || is("GET");
        index += if is("LIMIT") { 3 } else { 1 + usize::from(has_argument) };
    }
    destination
}

/// The position of the key after the last STORE or STOREDIST among the options from `index` on.
fn geo_destination(command: &Command, mut index: usize) -> Range<usize> {
    let mut destination = 0..0;
    while index + 1 < command.len() {
        if command.arg_is(index, "STORE") || command.arg_is(index, "STOREDIST") {
            destination = index + 1..index + 2;
            index += 1;
        }
        index += 1;
    }
    destination
}

/// The positions of the keys of XREAD or XREADGROUP: the first half of what follows STREAMS.
fn stream_keys(command: &Command) -> Range<usize> {
    let mut index = 1;
    while index < command.len() && !command.arg_is(index, "STREAMS") {
        index += if command.arg_is(index, "GROUP") { 3 } else { 1 };
    }
    let first = index + 1;
    first..first + command.len().saturating_sub(first) / 2
}

/// Looks up a command by name, ignoring ASCII case.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    if name.len() > MAX_NAME_BYTES {
        return None;
    }
    let mut bucket = first_bucket(name);
    loop {
        let spec = COMMANDS.get(usize::from(*BY_NAME.get(bucket)?))?;
        // The table's names are in lower case already.
        if spec.name.len() == name.len()
            && spec.name.bytes().zip(name).all(|(own, given)| own == given.to_ascii_lowercase())
        {
            return Some(spec);
        }
        bucket = (bucket + 1) % BUCKETS;
    }
}

/// No command has a longer name.
const MAX_NAME_BYTES: usize = 24;
/// Most buckets of [`BY_NAME`] are empty, so that few names collide.
const BUCKETS: usize = 1_024;

/// A hash table with linear probing. A bucket holds an index into [`COMMANDS`], or `u16::MAX`.
#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
static BY_NAME: [u16; BUCKETS] = {
    assert!(COMMANDS.len() < BUCKETS / 2);
    let mut buckets = [u16::MAX; BUCKETS];
    let mut index = 0;
    while index < COMMANDS.len() {
        let mut bucket = first_bucket(COMMANDS[index].name.as_bytes());
        while buckets[bucket] != u16::MAX {
            bucket = (bucket + 1) % BUCKETS;
        }
        buckets[bucket] = index as u16;
        index += 1;
    }
    buckets
};

/// Hashes a name, ignoring the bit that distinguishes the cases of a letter.
const fn first_bucket(mut name: &[u8]) -> usize {
    let mut hash: usize = 0;
    while let [byte, rest @ ..] = name {
        hash = hash.wrapping_mul(31).wrapping_add((*byte | 0x20) as usize);
        name = rest;
    }
    hash % BUCKETS
}

/// The error text for a wrong number of arguments. `name` has the form `get` or `client|id`.
pub fn arity_error(name: &str) -> String {
    format!("ERR wrong number of arguments for '{name}' command")
}

/// The error text for a command that is not in the table: Redis' message, followed by the missing
/// feature if Redis has the command. Client input is truncated to fit on one line.
pub fn unknown_command_error<'a>(name: &[u8], args: impl IntoIterator<Item = &'a [u8]>) -> String {
    const SHOWN: usize = 128;
    let mut beginning = String::new();
    for arg in args {
        let Some(room) = SHOWN.checked_sub(beginning.len()).filter(|room| *room > 0) else { break };
        beginning.push_str(&format!("'{}' ", printable(arg, room)));
    }
    let hint = missing_feature(name).map(|feature| format!("(ringkv does not support {feature})"));
    let (name, hint) = (printable(name, SHOWN), hint.unwrap_or_default());
    format!("ERR unknown command '{name}', with args beginning with: {beginning}{hint}")
}

/// The error text for an unknown subcommand of a container command such as `CLIENT`.
pub fn unknown_subcommand_error(container: &str, subcommand: &[u8]) -> String {
    let container = container.to_ascii_uppercase();
    let subcommand = printable(subcommand, 128);
    format!("ERR unknown subcommand '{subcommand}'. Try {container} HELP.")
}

/// Formats up to `limit` bytes of client input for an error message. As in Redis, the text ends at
/// the first NUL, and line breaks become spaces.
pub fn printable(bytes: &[u8], limit: usize) -> String {
    let shown: Vec<u8> = bytes.iter().copied().take(limit).take_while(|byte| *byte != 0).collect();
    String::from_utf8_lossy(&shown).replace(['\r', '\n'], " ")
}

#[cfg(test)]
mod tests;
