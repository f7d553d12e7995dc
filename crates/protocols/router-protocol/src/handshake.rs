//! Pure. The first request on a connection from a router, and its reply.

use bytes::Bytes;
use resp::redis::Reply;
use resp::{Command, Value};

use super::parse_number;

/// The number of the protocol between a router and a shard. Each includes the earlier ones, and
/// those before release 0.5.0 are refused.
const OLDEST_VERSION: u8 = 5;
/// The version that adds numbered replies.
const NUMBERED_VERSION: u8 = 6;

const fn version(numbers_replies: bool) -> u8 {
    if numbers_replies { NUMBERED_VERSION } else { OLDEST_VERSION }
}

/// The handshake, in which a router authenticates and identifies the shard that it expects:
/// `RINGKV.HELLO 1 ROUTER <cluster> <incarnation> <token> RESP3 TXN <value bytes> MICROS <version>
/// [<reply bytes> [<term> [<audited keys>]]]`
///
/// An empty token means no token. Release 0.5.0 expects the three words, and omits the arguments in
/// brackets. Release 0.6.0 omits and ignores the last two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello<'a> {
    /// The cluster ID from the ring document.
    pub cluster: &'a [u8],
    /// The incarnation of the shard's volume.
    pub incarnation: &'a [u8],
    /// The cluster's token, if shards require one.
    pub token: Option<&'a [u8]>,
    /// The largest value that suits the router.
    pub max_value_bytes: usize,
    /// The largest reply that the router can pass on, as [`Reply::n_bytes`] measures it. A write
    /// with a larger one is refused before it commits.
    pub max_reply_bytes: Option<usize>,
    /// Whether the router accepts replies [out of turn](crate::overtaking), with their numbers.
    pub numbers_replies: bool,
    /// The highest Raft term that the router has seen for the shard, or 0. A leader with a lower
    /// one serves nothing until a quorum has confirmed it.
    pub term: u64,
    /// Set if the router accepts the [reports](crate::script_report) of scripts. They list the
    /// writes to the keys that match this pattern, unless it is empty.
    pub audited_keys: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    /// Builds the command.
    pub fn command(&self) -> Command {
        let value_limit = self.max_value_bytes.to_string();
        let version = version(self.numbers_replies).to_string();
        let later = self.max_reply_bytes.map(|it| [it.to_string(), self.term.to_string()]);
        let token = self.token.unwrap_or_default();
        let identity =
            [b"RINGKV.HELLO", &b"1"[..], b"ROUTER", self.cluster, self.incarnation, token];
        let rest = ["RESP3", "TXN", &value_limit, "MICROS", &version];
        let rest = rest.into_iter().chain(later.iter().flatten().map(String::as_str));
        let rest = rest.map(str::as_bytes).chain(self.audited_keys.filter(|_| later.is_some()));
        Command::new(&Vec::from_iter(identity.into_iter().chain(rest)))
    }

    /// Parses the command. Returns `None` unless it is a handshake from a router of release 0.5.0
    /// or later.
    pub fn parse(command: &'a Command) -> Option<Self> {
        let number = |index| usize::try_from(parse_number(command.arg(index)?)?).ok();
        let is_known = command.arg(1) == Some(b"1")
            && command.arg_is(2, "ROUTER")
            && number(10)? >= OLDEST_VERSION.into();
        is_known.then_some(Self {
            cluster: command.arg(3)?,
            incarnation: command.arg(4)?,
            token: command.arg(5).filter(|token| !token.is_empty()),
            max_value_bytes: number(8)?,
            max_reply_bytes: number(11),
            numbers_replies: number(10)? >= NUMBERED_VERSION.into(),
            term: command.arg(12).and_then(parse_number).unwrap_or(0),
            audited_keys: command.arg(13),
        })
    }

    /// The largest reply that the router can pass on. One that states none accepts a value of the
    /// largest size, and at least as much as a router with the least recommended memory.
    pub fn reply_limit(&self) -> usize {
        const MIN_BYTES: usize = 24 << 20;
        const OVERHEAD_BYTES: usize = 1 << 20;
        let one_value = self.max_value_bytes.saturating_add(OVERHEAD_BYTES);
        self.max_reply_bytes.unwrap_or(one_value.max(MIN_BYTES))
    }
}

/// The reply to an accepted [`Hello`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Welcome {
    /// Whether both ends know [numbered replies](Hello::numbers_replies).
    pub numbers_replies: bool,
    /// Whether writes are acknowledged only after their fsync. If so, the router should avoid
    /// queueing reads behind writes.
    pub replies_after_fsync: bool,
    /// Whether a message reaches subscribers only after its commit, so that a PUBLISH without a
    /// receipt can be repeated (ADR 63).
    pub commits_messages: bool,
    /// Whether the shard knows [acknowledgements](crate::feed::Request::Acknowledge) on feeds.
    pub sends_checkpoints: bool,
    /// The Raft term in which the shard leads, or 0 if it is unreplicated or of release 0.6.0. If
    /// it is below [`Hello::term`], a quorum has confirmed the leader since the handshake arrived.
    pub term: u64,
}

impl Welcome {
    /// Builds the reply: the version of the connection and the other fields, as integers.
    pub fn reply(self) -> Reply {
        let version = version(self.numbers_replies);
        let flags = [self.replies_after_fsync, self.commits_messages, self.sends_checkpoints];
        let fields = std::iter::once(i64::from(version)).chain(flags.map(i64::from));
        let fields = fields.chain([self.term.cast_signed()]);
        Reply::Array(fields.map(Reply::Integer).collect())
    }

    /// Parses the reply. Returns `None` if the handshake has failed.
    pub fn parse(reply: &[u8]) -> Option<Self> {
        let fields = Value::parse(&Bytes::copy_from_slice(reply)).ok()?;
        let [Value::Integer(version), Value::Integer(fsync), Value::Integer(commits), later @ ..] =
            fields.as_slice()?
        else {
            return None;
        };
        Some(Self {
            numbers_replies: *version >= NUMBERED_VERSION.into(),
            replies_after_fsync: *fsync == 1,
            commits_messages: *commits == 1,
            sends_checkpoints: later.first() == Some(&Value::Integer(1)),
            term: later.get(1).and_then(Value::as_integer).map_or(0, i64::cast_unsigned),
        })
    }
}
