//! Pure. One attempt at a blocking command. An attempt never blocks: if it finds nothing, the shard
//! registers a *waiter* in the same step, and later wakes it through the router's feed.

use std::time::Duration;

use bytes::Bytes;
use resp::Command;
use resp::redis::Reply;

/// How often a router repeats an attempt without a wake-up.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies one blocked command in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId {
    /// The ID of the feed that receives the wake-up.
    pub feed: u64,
    /// Unique among the waiters of that feed.
    pub number: u64,
}

/// How the shard executes an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The client has not started to wait.
    First,
    /// The client has been waiting.
    Retry,
    /// Only checks whether a retry would end the wait. It is safe to repeat.
    Peek,
}

impl Mode {
    const fn word(self) -> &'static str {
        match self {
            Self::First => "FIRST",
            Self::Retry => "RETRY",
            Self::Peek => "PEEK",
        }
    }
}

/// Builds the frame of `RINGKV.ATTEMPT <feed> <number> <mode> <arguments>...`. The reply is the
/// command's own, or an [`Unfinished`].
pub fn frame(waiter: WaiterId, mode: Mode, command: &Command) -> Bytes {
    let (feed, number) = (waiter.feed.to_string(), waiter.number.to_string());
    let words = ["RINGKV.ATTEMPT", &feed, &number, mode.word()];
    Command::prefixed_frame(&words.map(str::as_bytes), command.raw())
}

/// Parses a command built by [`frame`]. Returns `None` if it is malformed.
pub fn parse(command: &Command) -> Option<(WaiterId, Mode, Command)> {
    let number = |index| super::parse_number(command.arg(index)?);
    let modes = [Mode::First, Mode::Retry, Mode::Peek];
    let mode = modes.into_iter().find(|mode| command.arg_is(3, mode.word()))?;
    let waiter = WaiterId { feed: number(1)?, number: number(2)? };
    Some((waiter, mode, command.slice(4..command.len())?))
}

/// The reply to an attempt that does not end the wait. It is a simple string, which no blocking
/// command returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unfinished {
    /// There is nothing yet, and the waiter is registered. Holds the stream ID that each `$` in the
    /// command stands for.
    Waiting(Vec<String>),
    /// A peek has found something.
    Ready,
}

impl Unfinished {
    /// Builds the reply.
    pub fn reply(&self) -> Reply {
        match self {
            Self::Waiting(ids) => {
                let words = ["WAITING"].into_iter().chain(ids.iter().map(String::as_str));
                Reply::Status(words.collect::<Vec<_>>().join(" ").into())
            }
            Self::Ready => Reply::Simple("READY"),
        }
    }

    /// Parses a reply. Returns `None` if it is meant for the client.
    pub fn parse(reply: &[u8]) -> Option<Self> {
        let line = reply.strip_prefix(b"+")?.strip_suffix(b"\r\n")?;
        let mut words = std::str::from_utf8(line).ok()?.split(' ');
        match words.next()? {
            "WAITING" => Some(Self::Waiting(words.map(str::to_owned).collect())),
            "READY" => Some(Self::Ready),
            _ => None,
        }
    }
}
