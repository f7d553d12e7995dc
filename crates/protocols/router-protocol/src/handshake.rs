//! Pure. The first request on a connection from a router, and its reply.

use bytes::Bytes;
use resp::redis::Reply;
use resp::{Command, Value};

use super::parse_number;

/// The number of the protocol between a router and a shard. Each includes the earlier ones, and a
/// connection uses the highest that both ends know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// Replies use no RESP3 type but maps.
    #[default]
    Initial = 1,
    /// Replies use all RESP3 types.
    Resp3 = 2,
    /// Release 0.3. The router can rerun a request as a transaction across shards.
    Transactions = 3,
    /// Release 0.4. It adds [`super::listing`], [`super::digests`] and times in microseconds.
    Compact = 4,
    /// Release 0.5. Requests have a [`super::Header`].
    Headers = 5,
}

impl Version {
    /// The version of this release.
    pub const NEWEST: Self = Self::Headers;

    /// Only versions from [`Self::Headers`] on are sent as numbers.
    const fn from_number(number: u64) -> Option<Self> {
        if number >= Self::Headers as u64 { Some(Self::NEWEST) } else { None }
    }
}

/// The handshake, in which a router authenticates and identifies the shard that it expects:
/// `RINGKV.HELLO 1 ROUTER <cluster> <incarnation> <token> RESP3 TXN <value bytes> MICROS <version>
/// <reply bytes>`
///
/// An empty token means no token. An older router omits the last arguments, and the words stand for
/// the versions before [`Version::Headers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello<'a> {
    /// The cluster ID from the ring document.
    pub cluster: &'a [u8],
    /// The incarnation of the shard's volume.
    pub incarnation: &'a [u8],
    /// The cluster's token, if shards require one.
    pub token: Option<&'a [u8]>,
    /// The highest version that the router knows.
    pub version: Version,
    /// The largest value that suits the router, from [`Version::Compact`] on.
    pub max_value_bytes: Option<usize>,
    /// The largest reply that the router can pass on, as [`Reply::n_bytes`] measures it. A write
    /// with a larger one is refused before it commits.
    pub max_reply_bytes: Option<usize>,
}

impl<'a> Hello<'a> {
    /// Builds the command.
    pub fn command(&self) -> Command {
        let [value_limit, reply_limit] = [self.max_value_bytes, self.max_reply_bytes]
            .map(|limit| limit.map(|n_bytes| n_bytes.to_string()).unwrap_or_default());
        let number = (self.version as u8).to_string();
        let token = self.token.unwrap_or_default();
        let optional = [
            token,
            b"RESP3",
            b"TXN",
            value_limit.as_bytes(),
            b"MICROS",
            number.as_bytes(),
            reply_limit.as_bytes(),
        ];
        let n_optional = match self.version {
            Version::Initial => usize::from(self.token.is_some()),
            Version::Resp3 => 2,
            Version::Transactions => 3,
            Version::Compact => 5,
            Version::Headers => 6 + usize::from(self.max_reply_bytes.is_some()),
        };
        let args = [b"RINGKV.HELLO", &b"1"[..], b"ROUTER", self.cluster, self.incarnation];
        Command::new(&Vec::from_iter(args.into_iter().chain(optional.into_iter().take(n_optional))))
    }

    /// Parses the command, and lowers its version to the newest that this release knows. Returns
    /// `None` unless it is a handshake from a router.
    pub fn parse(command: &'a Command) -> Option<Self> {
        let is_known = command.arg(1) == Some(b"1") && command.arg_is(2, "ROUTER");
        let (cluster, incarnation) = command.arg(3).zip(command.arg(4)).filter(|_| is_known)?;
        let number = |index| parse_number(command.arg(index)?);
        let version = match number(10).and_then(Version::from_number) {
            Some(version) => version,
            None if command.arg_is(9, "MICROS") => Version::Compact,
            None if command.arg_is(7, "TXN") => Version::Transactions,
            None if command.arg_is(6, "RESP3") => Version::Resp3,
            None => Version::Initial,
        };
        Some(Self {
            cluster,
            incarnation,
            token: command.arg(5).filter(|token| !token.is_empty()),
            version,
            max_value_bytes: number(8).and_then(|n_bytes| n_bytes.try_into().ok()),
            max_reply_bytes: number(11).and_then(|n_bytes| n_bytes.try_into().ok()),
        })
    }

    /// The largest reply that the router can pass on. One that states none accepts a value of the
    /// largest size, and at least as much as a router with the least recommended memory.
    pub fn reply_limit(&self) -> usize {
        const MIN_BYTES: usize = 24 << 20;
        const OVERHEAD_BYTES: usize = 1 << 20;
        let one_value = self.max_value_bytes.unwrap_or(0).saturating_add(OVERHEAD_BYTES);
        self.max_reply_bytes.unwrap_or(one_value.max(MIN_BYTES))
    }
}

/// The reply to an accepted [`Hello`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Welcome {
    /// The version of the connection. All before [`Version::Compact`] read as the first.
    pub version: Version,
    /// Whether writes are acknowledged only after their fsync. If so, the router should avoid
    /// queueing reads behind writes.
    pub replies_after_fsync: bool,
    /// Whether a message reaches subscribers only after its commit, so that a PUBLISH without a
    /// receipt can be repeated (ADR 63).
    pub commits_messages: bool,
}

impl Welcome {
    /// Builds the reply: the three fields as integers, or the words that older routers expect.
    pub fn reply(self) -> Reply {
        let Self { version, replies_after_fsync, commits_messages } = self;
        match (version, replies_after_fsync) {
            (Version::Headers, _) => {
                let fields = [version as i64, replies_after_fsync.into(), commits_messages.into()];
                Reply::Array(fields.map(Reply::Integer).into())
            }
            (Version::Compact, false) => Reply::Simple("OK COMPACT"),
            (Version::Compact, true) => Reply::Simple("OK ALWAYS COMPACT"),
            (_, false) => Reply::Ok,
            (_, true) => Reply::Simple("OK ALWAYS"),
        }
    }

    /// Parses the reply. Returns `None` if the handshake has failed.
    pub fn parse(reply: &[u8]) -> Option<Self> {
        if let Some(text) = reply.strip_prefix(b"+") {
            let has = |word: &[u8]| text.split(u8::is_ascii_whitespace).any(|found| found == word);
            let version = if has(b"COMPACT") { Version::Compact } else { Version::Initial };
            return Some(Self { version, replies_after_fsync: has(b"ALWAYS"), ..Self::default() });
        }
        let fields = Value::parse(&Bytes::copy_from_slice(reply)).ok()?;
        let [Value::Integer(version), Value::Integer(fsync), Value::Integer(commits), ..] =
            fields.as_slice()?
        else {
            return None;
        };
        Some(Self {
            version: Version::from_number(u64::try_from(*version).ok()?)?,
            replies_after_fsync: *fsync == 1,
            commits_messages: *commits == 1,
        })
    }
}
