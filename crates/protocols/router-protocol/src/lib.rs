//! Pure. The internal RESP commands and replies between routers and shards.
//!
//! A router opens every connection with [`Hello`], and sends each client's request behind a
//! [`Header`]. A shard also accepts the [`legacy`] encoding.
//!
//! If the shard cannot currently serve a key's range, it replies with a [`RangeRefusal`] instead of
//! holding the command, and keeps refusing that range on this connection until the router sends
//! [`resume`]. Commands that span the keyspace traverse the ring in chunks ([`chunk`]). On a
//! dedicated connection, the router long-polls for the ranges that the shard claims, which
//! `shard_api::view` defines. Published messages arrive on a [`feed`], as do the wake-ups after an
//! [`attempt`] at a blocking command. A reply that comes out of turn has its request's number
//! ([`overtaking`]). A request that has met a transaction's lock is followed by a [`wakeup`].
//!
//! To add a message, add an internal command to the table in `resp::commands`, define its arguments
//! and reply here, and implement it in `kvnode::executor`.

pub mod alone;
pub mod attempt;
mod context;
pub mod digests;
pub mod execution;
pub mod feed;
mod handshake;
mod header;
pub mod legacy;
pub mod listing;
pub mod marked;
pub mod overtaking;
pub mod script_report;
pub mod settings;
pub mod wakeup;
pub mod workload;

use std::borrow::Cow;

use bytes::Bytes;
use handoff::Epoch;
use resp::commands::{Id, lookup};
pub use resp::redis::{FUNCTIONS_KEY, LINEAGE_PREFIX, MARKER_DATABASE, MARKER_KEY, MARKER_PREFIX};
use resp::redis::{Reply, Transaction, WatchedKey, parse_count, parse_integer};
use resp::{Command, Value};
use ring::{Point, RangeSet, RingRange};

pub use context::RequestContext;
pub use handshake::{Hello, Welcome};
pub use header::{HEADER_BYTES, Header, read_header};

/// A push message announcing that the shard is shutting down. The router must send nothing more on
/// this connection, and closes it after receiving the outstanding replies.
pub const LEAVING: &[u8] = b">1\r\n$7\r\nLEAVING\r\n";

/// A shard's final message on a connection. It has replied to every command that it accepted, and
/// has applied none of the others.
pub const BYE: &[u8] = b">1\r\n$3\r\nBYE\r\n";

/// Why a shard cannot currently serve a command's key. No part of the command was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeRefusal {
    /// The shard is not serving yet, for the given reason.
    Loading(String),
    /// The range is frozen until a handoff is decided or its writes resume.
    Frozen(RingRange),
    /// A transaction has locked a key in this slot. A [`wakeup`] follows.
    Locked(RingRange),
    /// The request, such as a script, has used a key outside this slot. It must run [`alone`], or
    /// as a transaction across shards.
    Escaped(RingRange),
    /// The shard lacks a script that a request in this slot has given by its digest.
    MissingScript(RingRange),
    /// The shard does not own the range.
    Moved {
        /// The affected range.
        range: RingRange,
        /// The highest epoch that the shard knows for the range; 0 if it knows none.
        epoch: Epoch,
        /// The name of the range's owner at that epoch.
        owner: Option<String>,
    },
}

impl RangeRefusal {
    /// Returns the range that the shard now refuses on this connection, so that no later command
    /// overtakes the refused one. A shard that is not serving refuses the whole ring.
    pub const fn range(&self) -> RingRange {
        match self {
            Self::Loading(_) => RingRange::FULL,
            Self::Frozen(range)
            | Self::Locked(range)
            | Self::Escaped(range)
            | Self::MissingScript(range)
            | Self::Moved { range, .. } => *range,
        }
    }

    /// Returns the error text for a router, which parses it to decide how to retry.
    pub fn text_for_router(&self) -> Cow<'static, str> {
        match self {
            Self::Loading(reason) => format!("LOADING {reason}").into(),
            Self::Frozen(range) => format!("FROZEN {} {}", range.start(), range.last()).into(),
            Self::Locked(slot) => format!("FROZEN {} {} LOCKED", slot.start(), slot.last()).into(),
            Self::Escaped(slot) => {
                format!("FROZEN {} {} ESCAPED", slot.start(), slot.last()).into()
            }
            Self::MissingScript(slot) => {
                format!("FROZEN {} {} NOSCRIPT", slot.start(), slot.last()).into()
            }
            Self::Moved { range, epoch, owner } => {
                let owner = owner.as_deref().unwrap_or("?");
                format!("MOVED {} {} {epoch} {owner}", range.start(), range.last()).into()
            }
        }
    }

    /// Returns the error text for a direct client. The shard holds such a client's command while
    /// its range is frozen, so `Frozen` here means that the wait timed out.
    pub fn text_for_client(&self) -> Cow<'static, str> {
        match self {
            Self::Loading(reason) => format!("LOADING {reason}").into(),
            Self::Frozen(_) => {
                "TRYAGAIN the key's range is being handed off, or the key is being renamed; the \
                 command was not applied"
                    .into()
            }
            Self::Locked(_) => {
                "TRYAGAIN a transaction has locked the key; the command was not applied".into()
            }
            Self::Moved { owner: Some(owner), .. } => {
                format!("MOVED key belongs to {owner}; connect to the router").into()
            }
            Self::Moved { owner: None, .. } | Self::Escaped(_) | Self::MissingScript(_) => {
                "MOVED key belongs to another shard; connect to the router".into()
            }
        }
    }

    /// Whether a router would parse an error reply with this text as a refusal.
    pub fn matches_text(text: &str) -> bool {
        // An error is sent as one line.
        let reply = format!("-{}\r\n", text.replace(['\r', '\n'], " "));
        Self::parse(reply.as_bytes()).is_some() || alone::is_declined(reply.as_bytes())
    }

    /// Parses a shard's reply. Returns `None` if it is an ordinary reply for the client.
    pub fn parse(reply: &[u8]) -> Option<Self> {
        let line = reply.strip_prefix(b"-")?.strip_suffix(b"\r\n")?;
        let (code, rest) = std::str::from_utf8(line).ok()?.split_once(' ')?;
        let mut args = rest.split(' ');
        let mut range = || RingRange::new(args.next()?.parse().ok()?, args.next()?.parse().ok()?);
        Some(match code {
            "LOADING" => Self::Loading(rest.to_owned()),
            "FROZEN" if rest.ends_with(" ESCAPED") => Self::Escaped(range()?),
            "FROZEN" if rest.ends_with(" NOSCRIPT") => Self::MissingScript(range()?),
            "FROZEN" if rest.ends_with(" LOCKED") => Self::Locked(range()?),
            "FROZEN" => Self::Frozen(range()?),
            "MOVED" => {
                let range = range()?;
                let epoch = args.next()?.parse().ok()?;
                let owner = args.next().filter(|owner| *owner != "?").map(str::to_owned);
                Self::Moved { range, epoch, owner }
            }
            _ => return None,
        })
    }
}

/// Builds `RINGKV.RESUME <start> <last>`, which lets commands on the range run again. After a
/// refusal, a router first waits for the replies to all commands then in flight.
pub fn resume(range: RingRange) -> Command {
    let (start, last) = (range.start().to_string(), range.last().to_string());
    Command::new(&["RINGKV.RESUME", &start, &last])
}

/// Parses the command's first two arguments as a range. An error is the text of the reply.
pub fn parse_range(command: &Command) -> Result<RingRange, &'static str> {
    parse_range_at(command, 1)
}

fn parse_range_at(command: &Command, index: usize) -> Result<RingRange, &'static str> {
    let point = |offset: usize| command.arg(index + offset).and_then(parse_point);
    let range = point(0).zip(point(1)).and_then(|(start, last)| RingRange::new(start, last));
    range.ok_or("ERR a range must be two points of 32 hexadecimal digits, in ascending order")
}

fn parse_number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn parse_point(text: &[u8]) -> Option<Point> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The index of the first option in a [`chunk`] command.
pub const CHUNK_OPTIONS: usize = 4;
/// The option that makes a flush apply to all of the clients' databases, and to the marker.
pub const ALL_DATABASES: &str = "ALL";
/// Maximum number of ranges in one [`flush`]. It exceeds the token count of any shard.
pub const MAX_FLUSH_RANGES: usize = 16_384;

/// Builds `<name> <start> <last> <limit> [options]`, which processes about `limit` records of a
/// range. The name is RINGKV.COUNT, RINGKV.SCAN or RINGKV.FLUSH. The options are those of SCAN or
/// of a [`flush`].
pub fn chunk(name: &str, range: RingRange, limit: usize, options: &[Bytes]) -> Command {
    let args = [range.start().to_string(), range.last().to_string(), limit.to_string()];
    let args = [name].into_iter().chain(args.iter().map(String::as_str)).map(str::as_bytes);
    Command::new(&args.chain(options.iter().map(|word| &word[..])).collect::<Vec<_>>())
}

/// Builds the [`chunk`] `RINGKV.FLUSH <start> <last> <limit> [ALL] [<start> <last>]...`. The ranges
/// in `more` must follow `range`.
pub fn flush(range: RingRange, limit: usize, all_databases: bool, more: &RangeSet) -> Command {
    let all = all_databases.then(|| Bytes::from(ALL_DATABASES));
    let points = more.iter().flat_map(|range| [range.start(), range.last()]);
    let options = all.into_iter().chain(points.map(|point| Bytes::from(point.to_string())));
    chunk("RINGKV.FLUSH", range, limit, &options.collect::<Vec<_>>())
}

/// Parses the last two arguments of [`flush`]. Returns `None` if they are malformed.
pub fn parse_flush_options(command: &Command) -> Option<(bool, RangeSet)> {
    let all_databases = command.arg_is(CHUNK_OPTIONS, ALL_DATABASES);
    let indexes = (CHUNK_OPTIONS + usize::from(all_databases)..command.len()).step_by(2);
    if indexes.len() >= MAX_FLUSH_RANGES {
        return None;
    }
    let last = parse_range(command).ok()?.last();
    let parse = |index| parse_range_at(command, index).ok().filter(|range| range.start() > last);
    Some((all_databases, indexes.map(parse).collect::<Option<_>>()?))
}

/// Parses the range and the limit of a [`chunk`] command. An error is the text of the reply.
pub fn parse_chunk(command: &Command) -> Result<(RingRange, usize), &'static str> {
    Ok((parse_range(command)?, parse_count(command.arg(3).unwrap_or_default())?))
}

/// Builds the first element of the reply to a [`chunk`]: the point to continue from, or null at the
/// end of the range. The second element holds the keys found, or the number counted or removed.
pub fn next_reply(next: Option<Point>) -> Reply {
    next.map_or(Reply::Null, |point| Reply::text(point.to_string()))
}

/// Parses the reply to a [`chunk`]. Returns `None` if it is malformed.
pub fn parse_chunk_reply(reply: Value) -> Option<(Option<Point>, Value)> {
    let Value::Array(Some(values)) = reply else { return None };
    let [next, found] = <[Value; 2]>::try_from(values).ok()?;
    let next = if next.is_null() { None } else { Some(parse_point(next.as_bytes()?)?) };
    Some((next, found))
}

/// Builds `RINGKV.EXEC <key count> [<key> <version>]... [<argument count> <arguments>]...`, which
/// runs the commands atomically if every watched key still has the given version. The reply is an
/// array of their replies, or a null array if a version has changed.
pub fn exec(transaction: &Transaction) -> Command {
    let Transaction { watched, commands, .. } = transaction;
    let n_watched = watched.len().to_string();
    let versions: Vec<String> = watched.iter().map(|key| key.version.to_string()).collect();
    let lengths: Vec<String> = commands.iter().map(|command| command.len().to_string()).collect();
    let n_args = commands.iter().map(|command| 1 + command.len()).sum::<usize>();
    let mut args = Vec::with_capacity(2 + 2 * watched.len() + n_args);
    args.extend([&b"RINGKV.EXEC"[..], n_watched.as_bytes()]);
    for (WatchedKey { key, .. }, version) in watched.iter().zip(&versions) {
        args.extend([&key[..], version.as_bytes()]);
    }
    for (command, length) in commands.iter().zip(&lengths) {
        args.push(length.as_bytes());
        args.extend(command.args());
    }
    Command::new(&args)
}

/// Returns the key that the router used to choose the shard for a request.
pub fn routing_key(command: &Command) -> Option<Bytes> {
    if !command.name_is("RINGKV.EXEC") {
        return first_key(command);
    }
    let Transaction { watched, commands, .. } = parse_exec(command)?;
    let watched = watched.first().map(|watched| watched.key.clone());
    // Only the declared keys place a transaction, not the text of a script that has none.
    let declared = |command: &Command| {
        command.arg_bytes(lookup(command.name())?.key_positions(command).next()?)
    };
    watched.or_else(|| commands.iter().find_map(declared))
}

/// Returns a command's first key. A script without keys can run on any shard, so it is routed by
/// its first argument, so that the same script always goes to the same shard.
pub fn first_key(command: &Command) -> Option<Bytes> {
    let spec = lookup(command.name())?;
    let is_first_arg = spec.is_script() || spec.id == Id::RingkvRename;
    let index = spec.key_positions(command).next().or_else(|| is_first_arg.then_some(1))?;
    command.arg_bytes(index)
}

/// Parses a command built by [`exec`]. Returns `None` if it is malformed.
pub fn parse_exec(command: &Command) -> Option<Transaction> {
    let number = |index| usize::try_from(parse_integer(command.arg(index)?)?).ok();
    let (mut watched, mut commands) = (Vec::new(), Vec::new());
    let mut index = 2;
    for _ in 0..number(1)? {
        let key = command.arg_bytes(index)?;
        watched.push(WatchedKey::new(key, parse_integer(command.arg(index + 1)?)?));
        index += 2;
    }
    while index < command.len() {
        let (first, end) = (index + 1, number(index)?.checked_add(index + 1)?);
        commands.push(command.slice(first..end).filter(|part| part.len() > 0)?);
        index = end;
    }
    Some(Transaction::new(watched, commands))
}

#[cfg(test)]
mod tests;
