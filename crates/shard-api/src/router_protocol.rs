//! Pure. What routers and servers say to each other over RESP, beside the commands of clients.
//!
//! On every connection the router begins with [`Hello`]. The server then refuses, rather than
//! holds, what it cannot run because of where a key lives ([`Refusal`]), and goes on refusing that
//! range on this connection until [`resume`]. Commands about all keys go around the ring in pieces
//! ([`piece`]). Over a connection of its own the router learns with [`watch`] what the server
//! claims ([`NodeView`]).
//!
//! Another message is a row of kind `Node` in the table of commands (`resp::commands`), its words
//! and its answer here, and the server's part in `kvnode::executor`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::AddAssign;

use bytes::Bytes;
use handoff::{Epoch, Server};
use renaming::Rename;
use resp::commands::{Id, lookup};
use resp::redis::{Reply, Transaction, Watched, parse_count, parse_integer};
use resp::{Command, Value};
use ring::{Point, RangeMap, RingRange};
use serde::{Deserialize, Serialize};

/// From a server, unasked: it is about to end. Nothing more is to be sent on this connection; what
/// was sent is answered, and then the router closes it.
pub const LEAVING: &[u8] = b">1\r\n$7\r\nLEAVING\r\n";

/// The last word of a server on a connection: what it took is answered, and whatever else was sent
/// is not applied.
pub const BYE: &[u8] = b">1\r\n$3\r\nBYE\r\n";

/// `RINGKV.HELLO 1 ROUTER <cluster> <incarnation> [token [RESP3]]`: a router names the server that
/// it means, and shows that it may talk to it. An empty token stands for none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello<'a> {
    /// The cluster, as in the ring document.
    pub cluster: &'a [u8],
    /// The incarnation of the server's volume.
    pub incarnation: &'a [u8],
    /// What servers with a token ask for.
    pub token: Option<&'a [u8]>,
    /// Whether the router reads all RESP3 types. Older routers read only maps, and older servers
    /// ignore the word.
    pub reads_resp3: bool,
}

impl<'a> Hello<'a> {
    /// The command.
    pub fn command(&self) -> Command {
        let words = [b"RINGKV.HELLO", &b"1"[..], b"ROUTER", self.cluster, self.incarnation];
        let mut words = words.to_vec();
        if self.reads_resp3 {
            words.extend([self.token.unwrap_or_default(), b"RESP3"]);
        } else {
            words.extend(self.token);
        }
        Command::new(&words)
    }

    /// Reads the command; `None` for another version, and for who is no router.
    pub fn parse(command: &'a Command) -> Option<Self> {
        let is_known = command.arg(1) == Some(b"1") && command.arg_is(2, "ROUTER");
        let (cluster, incarnation) = command.arg(3).zip(command.arg(4)).filter(|_| is_known)?;
        let token = command.arg(5).filter(|token| !token.is_empty());
        Some(Self { cluster, incarnation, token, reads_resp3: command.arg_is(6, "RESP3") })
    }
}

/// The answer to an accepted [`Hello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// Whether writes are answered after their fsync, so that reads had better not queue behind
    /// them.
    pub answers_after_fsync: bool,
}

impl Welcome {
    const AFTER_FSYNC: &str = "OK ALWAYS";

    /// The reply.
    pub const fn reply(self) -> Reply {
        if self.answers_after_fsync { Reply::Simple(Self::AFTER_FSYNC) } else { Reply::Ok }
    }

    /// Reads the reply; every simple string is a welcome.
    pub fn parse(reply: &[u8]) -> Option<Self> {
        let text = reply.strip_prefix(b"+")?.strip_suffix(b"\r\n")?;
        Some(Self { answers_after_fsync: text == Self::AFTER_FSYNC.as_bytes() })
    }
}

/// Why a server did not run a command because of where its key lives. Nothing of it was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The server serves nothing yet; why.
    Loading(String),
    /// The range is held, until a handoff is decided or its writers are let on again.
    Frozen(RingRange),
    /// The server does not own the range.
    Moved {
        /// Which range.
        range: RingRange,
        /// The highest epoch known for it there; 0 where nothing is known.
        epoch: Epoch,
        /// The name of the server that owned it at that epoch.
        owner: Option<String>,
    },
}

impl Refusal {
    /// The range that is refused on this connection from now on, so that no later command overtakes
    /// the refused one. A server that serves nothing refuses the whole ring.
    pub const fn range(&self) -> RingRange {
        match self {
            Self::Loading(_) => RingRange::FULL,
            Self::Frozen(range) | Self::Moved { range, .. } => *range,
        }
    }

    /// The error for a router, which sends the command again by it.
    pub fn text_for_router(&self) -> Cow<'static, str> {
        match self {
            Self::Loading(why) => format!("LOADING {why}").into(),
            Self::Frozen(range) => format!("FROZEN {} {}", range.start(), range.last()).into(),
            Self::Moved { range, epoch, owner } => {
                let owner = owner.as_deref().unwrap_or("?");
                format!("MOVED {} {} {epoch} {owner}", range.start(), range.last()).into()
            }
        }
    }

    /// The error for any other client. What is frozen is waited for, so its text is that of a wait
    /// that took too long.
    pub fn text_for_client(&self) -> Cow<'static, str> {
        match self {
            Self::Loading(why) => format!("LOADING {why}").into(),
            Self::Frozen(_) => {
                "TRYAGAIN the key's range is being handed over, or the key is being renamed; the \
                 command was not applied"
                    .into()
            }
            Self::Moved { owner: Some(owner), .. } => {
                format!("MOVED key belongs to {owner}; connect to the router").into()
            }
            Self::Moved { owner: None, .. } => {
                "MOVED key belongs to another server; connect to the router".into()
            }
        }
    }

    /// Whether an error reply with this text would be read as a refusal.
    pub fn is_one(text: &str) -> bool {
        // An error is sent as one line.
        Self::parse(format!("-{}\r\n", text.replace(['\r', '\n'], " ")).as_bytes()).is_some()
    }

    /// Reads what a router was answered; `None` where it is an ordinary answer for the client.
    pub fn parse(reply: &[u8]) -> Option<Self> {
        let line = reply.strip_prefix(b"-")?.strip_suffix(b"\r\n")?;
        let (code, rest) = std::str::from_utf8(line).ok()?.split_once(' ')?;
        let mut words = rest.split(' ');
        let mut range = || RingRange::new(words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(match code {
            "LOADING" => Self::Loading(rest.to_owned()),
            "FROZEN" => Self::Frozen(range()?),
            "MOVED" => {
                let range = range()?;
                let epoch = words.next()?.parse().ok()?;
                let owner = words.next().filter(|owner| *owner != "?").map(str::to_owned);
                Self::Moved { range, epoch, owner }
            }
            _ => return None,
        })
    }
}

/// `RINGKV.RESUME <start> <last>`: every command sent before a refusal of the range was seen is
/// answered; commands on it may run again.
pub fn resume(range: RingRange) -> Command {
    let (start, last) = (range.start().to_string(), range.last().to_string());
    Command::new(&["RINGKV.RESUME", &start, &last])
}

/// The range that the first two words behind the name of a command are.
///
/// # Errors
/// The text of the error reply.
pub fn parse_range(command: &Command) -> Result<RingRange, &'static str> {
    let point = |place| command.arg(place).and_then(parse_point);
    let range = point(1).zip(point(2)).and_then(|(start, last)| RingRange::new(start, last));
    range.ok_or("ERR a range is two points of 32 hexadecimal digits, in order")
}

fn parse_point(text: &[u8]) -> Option<Point> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Where the options stand in a [`piece`].
pub const PIECE_OPTIONS: usize = 4;
/// The option of a flush that is of every database, and not of one.
pub const ALL_DATABASES: &str = "ALL";

/// `<name> <start> <last> <limit> [options]`, where the name is RINGKV.COUNT, RINGKV.SCAN or
/// RINGKV.FLUSH: work on the records of a range, about `limit` of them. Options are those of SCAN,
/// and [`ALL_DATABASES`] for a flush.
pub fn piece(name: &str, range: RingRange, limit: usize, options: &[Bytes]) -> Command {
    let words = [range.start().to_string(), range.last().to_string(), limit.to_string()];
    let words = [name].into_iter().chain(words.iter().map(String::as_str)).map(str::as_bytes);
    Command::new(&words.chain(options.iter().map(|word| &word[..])).collect::<Vec<_>>())
}

/// The range and the limit of a [`piece`].
///
/// # Errors
/// The text of the error reply.
pub fn parse_piece(command: &Command) -> Result<(RingRange, usize), &'static str> {
    Ok((parse_range(command)?, parse_count(command.arg(3).unwrap_or_default())?))
}

/// The first of the two elements that answer a [`piece`]: where to go on, null at the end of the
/// range. The second one is the found keys, or how many were counted or removed.
pub fn next_reply(next: Option<Point>) -> Reply {
    next.map_or(Reply::Null, |point| Reply::text(point.to_string()))
}

/// Reads the answer to a [`piece`]; `None` where it is none.
pub fn parse_piece_reply(reply: Value) -> Option<(Option<Point>, Value)> {
    let Value::Array(Some(values)) = reply else { return None };
    let [next, found] = <[Value; 2]>::try_from(values).ok()?;
    let next = if next.is_null() { None } else { Some(parse_point(next.as_bytes()?)?) };
    Some((next, found))
}

/// `RINGKV.EXEC <number of keys> [<key> <version>]... [<number of words> <words>]...`: runs
/// commands as one if every key has that version still. Answered with an array of their answers, or
/// else with a null array.
pub fn exec(transaction: &Transaction) -> Command {
    let Transaction { watched, commands, .. } = transaction;
    let n_watched = watched.len().to_string();
    let versions: Vec<String> = watched.iter().map(|key| key.version.to_string()).collect();
    let lengths: Vec<String> = commands.iter().map(|command| command.len().to_string()).collect();
    let n_words = commands.iter().map(|command| 1 + command.len()).sum::<usize>();
    let mut words = Vec::with_capacity(2 + 2 * watched.len() + n_words);
    words.extend([&b"RINGKV.EXEC"[..], n_watched.as_bytes()]);
    for (Watched { key, .. }, version) in watched.iter().zip(&versions) {
        words.extend([&key[..], version.as_bytes()]);
    }
    for (command, length) in commands.iter().zip(&lengths) {
        words.push(length.as_bytes());
        words.extend(command.args());
    }
    Command::new(&words)
}

/// The key by which a router has chosen the server of this frame.
pub fn routing_key(frame: &[u8]) -> Option<Bytes> {
    let command = Command::parse(frame)?;
    let command = parse_in(&command).map_or(command, |(_, command)| command);
    if !command.name_is("RINGKV.EXEC") {
        return first_key(&command);
    }
    let Transaction { watched, commands, .. } = parse_exec(&command)?;
    let watched = watched.first().map(|watched| watched.key.clone());
    watched.or_else(|| commands.iter().find_map(first_key))
}

/// The first key of a command. A script without keys runs anywhere, and always where its text lies.
pub fn first_key(command: &Command) -> Option<Bytes> {
    let spec = lookup(command.name())?;
    let is_first_word = spec.is_script() || spec.id == Id::RingkvRename;
    let place = spec.key_places(command).next().or_else(|| is_first_word.then_some(1))?;
    command.arg_bytes(place)
}

/// Reads what [`exec`] says; `None` where it is something else.
pub fn parse_exec(command: &Command) -> Option<Transaction> {
    let number = |place| usize::try_from(parse_integer(command.arg(place)?)?).ok();
    let (mut watched, mut commands) = (Vec::new(), Vec::new());
    let mut place = 2;
    for _ in 0..number(1)? {
        let key = command.arg_bytes(place)?;
        watched.push(Watched { key, version: parse_integer(command.arg(place + 1)?)? });
        place += 2;
    }
    while place < command.len() {
        let (first, end) = (place + 1, number(place)?.checked_add(place + 1)?);
        commands.push(command.part(first..end).filter(|part| part.len() > 0)?);
        place = end;
    }
    Some(Transaction::new(watched, commands))
}

/// `RINGKV.IN <database> <words>...`: the command of this frame, in another database than 0.
pub fn in_database(frame: &Bytes, database: u8) -> Bytes {
    Command::frame_behind(&[b"RINGKV.IN", database.to_string().as_bytes()], frame)
}

/// The database and the command of [`in_database`]; `None` where it is something else.
pub fn parse_in(command: &Command) -> Option<(u8, Command)> {
    let database = command.arg(1).filter(|_| command.name_is("RINGKV.IN"))?;
    let database = u8::try_from(parse_integer(database)?).ok()?;
    Some((database, command.part(2..command.len())?))
}

/// `RINGKV.WATCH <view>`: answered with the [`NodeView`], as JSON in a bulk string, as soon as it
/// is another than this one, and within a second even if it is not.
pub fn watch(view: u64) -> Command {
    Command::new(&["RINGKV.WATCH", &view.to_string()])
}

/// The view that whoever sends [`watch`] knows; `None` where it is no number.
pub fn parse_watch(command: &Command) -> Option<u64> {
    parse_integer(command.arg(1)?).map(|view| u64::try_from(view).unwrap_or(0))
}

/// What a server tells routers of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    /// This server.
    pub server: Server,
    /// The number of this view; it grows with each change and starts anew with the process.
    pub view: u64,
    /// The ring epoch recorded.
    pub ring_epoch: Epoch,
    /// Whether it serves at all.
    pub admitted: bool,
    /// What it claims.
    #[serde(rename = "arcs")]
    pub ranges: RangeMap<Claim>,
    /// Whether it takes commands for other databases than 0; releases before do not.
    #[serde(default)]
    pub takes_databases: bool,
    /// What it has stored.
    #[serde(default)]
    pub stored: Stored,
    /// The results of its key lookups, up to a few seconds old.
    #[serde(default)]
    pub lookups: Lookups,
    /// Its followers.
    #[serde(default)]
    pub replication: Replication,
    /// Renames that a router should finish, because their own router may have died.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned_renames: Vec<Rename>,
}

/// The results of key lookups since a server started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookups {
    /// Keys that read commands have found.
    pub hits: u64,
    /// Keys that read commands have not found.
    pub misses: u64,
    /// Keys that were found expired, and removed.
    pub expired: u64,
}

impl AddAssign for Lookups {
    fn add_assign(&mut self, other: Self) {
        self.hits = self.hits.saturating_add(other.hits);
        self.misses = self.misses.saturating_add(other.misses);
        self.expired = self.expired.saturating_add(other.expired);
    }
}

/// The followers of a shard's leader. A shard with one replica has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// Followers that keep up with the leader.
    pub followers: u8,
    /// Followers that are certain to have every acknowledged write.
    pub quorum_followers: u8,
}

impl Replication {
    /// What holds for both shards.
    #[must_use]
    pub fn weakest(self, other: Self) -> Self {
        Self {
            followers: self.followers.min(other.followers),
            quorum_followers: self.quorum_followers.min(other.quorum_followers),
        }
    }
}

/// What is stored, by the last count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The live keys of each database, and how many of them expire some day.
    pub databases: BTreeMap<u8, (u64, u64)>,
    /// Bytes of keys and values.
    pub bytes: u64,
}

impl AddAssign<&Self> for Stored {
    fn add_assign(&mut self, other: &Self) {
        self.bytes += other.bytes;
        for (database, (keys, expiring)) in &other.databases {
            let sum = self.databases.entry(*database).or_default();
            *sum = (sum.0 + keys, sum.1 + expiring);
        }
    }
}

/// A server's claim to a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Since which epoch it owns the range.
    pub epoch: Epoch,
    /// Whether commands on it are held until a handoff is decided.
    pub frozen: bool,
}

#[cfg(test)]
mod tests;
