//! Pure. The first request on a connection from a router, and its reply.

use resp::Command;
use resp::redis::Reply;

/// `RINGKV.HELLO 1 ROUTER <cluster> <incarnation> [token [RESP3 [TXN [bytes [MICROS]]]]]`: the
/// handshake, in which a router authenticates and identifies the shard that it expects. An empty
/// token means no token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello<'a> {
    /// The cluster ID from the ring document.
    pub cluster: &'a [u8],
    /// The incarnation of the shard's volume.
    pub incarnation: &'a [u8],
    /// The cluster's token, if shards require one.
    pub token: Option<&'a [u8]>,
    /// Whether the router can parse all RESP3 types. Older routers parse only its maps, and older
    /// shards ignore this argument.
    pub reads_resp3: bool,
    /// Whether the router understands [`super::RangeRefusal::Escaped`]. It requires `reads_resp3`.
    pub runs_transactions: bool,
    /// The largest value that suits the router. It requires `runs_transactions`.
    pub max_value_bytes: Option<usize>,
    /// Whether the router takes the shard's time in microseconds. It requires `max_value_bytes`.
    pub reads_micros: bool,
}

impl<'a> Hello<'a> {
    /// Builds the command.
    pub fn command(&self) -> Command {
        let limit = self.max_value_bytes.map(|n_bytes| n_bytes.to_string());
        let args = [b"RINGKV.HELLO", &b"1"[..], b"ROUTER", self.cluster, self.incarnation];
        let mut args = args.to_vec();
        if self.reads_resp3 {
            args.extend([self.token.unwrap_or_default(), b"RESP3"]);
            args.extend(self.runs_transactions.then_some(&b"TXN"[..]));
            args.extend(limit.as_ref().map(String::as_bytes));
            args.extend(self.reads_micros.then_some(&b"MICROS"[..]));
        } else {
            args.extend(self.token);
        }
        Command::new(&args)
    }

    /// Parses the command. Returns `None` unless it is a version 1 handshake from a router.
    pub fn parse(command: &'a Command) -> Option<Self> {
        let is_known = command.arg(1) == Some(b"1") && command.arg_is(2, "ROUTER");
        let (cluster, incarnation) = command.arg(3).zip(command.arg(4)).filter(|_| is_known)?;
        let token = command.arg(5).filter(|token| !token.is_empty());
        Some(Self {
            cluster,
            incarnation,
            token,
            reads_resp3: command.arg_is(6, "RESP3"),
            runs_transactions: command.arg_is(7, "TXN"),
            max_value_bytes: command.arg(8).and_then(|it| super::parse_number(it)?.try_into().ok()),
            reads_micros: command.arg_is(9, "MICROS"),
        })
    }
}

/// The reply to an accepted [`Hello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// Whether writes are acknowledged only after their fsync. If so, the router should avoid
    /// queueing reads behind writes.
    pub replies_after_fsync: bool,
    /// Whether the shard understands [`super::listing`] and [`super::digests`]. A router of 0.3.0
    /// must not be told, because it compares the whole reply.
    pub takes_compact_requests: bool,
}

impl Welcome {
    /// Builds the reply.
    pub const fn reply(self) -> Reply {
        match (self.replies_after_fsync, self.takes_compact_requests) {
            (false, false) => Reply::Ok,
            (true, false) => Reply::Simple("OK ALWAYS"),
            (false, true) => Reply::Simple("OK COMPACT"),
            (true, true) => Reply::Simple("OK ALWAYS COMPACT"),
        }
    }

    /// Parses the reply. Any simple string means that the handshake succeeded.
    pub fn parse(reply: &[u8]) -> Option<Self> {
        let text = reply.strip_prefix(b"+")?.strip_suffix(b"\r\n")?;
        let has = |word: &[u8]| text.split(|byte| *byte == b' ').any(|found| found == word);
        Some(Self { replies_after_fsync: has(b"ALWAYS"), takes_compact_requests: has(b"COMPACT") })
    }
}
