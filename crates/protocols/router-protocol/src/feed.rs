//! Pure. A *feed* is a connection on which a shard sends published messages and wake-ups to one
//! worker of a router. The worker opens it with [`open`]. From then on, the worker sends
//! [`Request`]s and the shard sends [`Event`]s, each as an array of bulk strings.

use std::iter::once;

use bytes::Bytes;
use resp::commands::Id;
use resp::redis::{Message, Namespace, Topic, TopicKind};
use resp::{Command, Value};
use ring::Point;

use super::settings::legacy::Envelope;

/// Maximum size of a message from one router to another, in bytes.
pub const MAX_RELAYED_BYTES: usize = 16 << 20;
/// The most prefixes in a [`Request::Track`].
pub const MAX_TRACKED_PREFIXES: usize = 64;

/// The low bits of a topic's number hold its kind, and the others its namespace.
const KIND_BITS: u32 = 2;

/// The point whose owner executes a pub/sub command. It is the same for every PUBLISH, which gives
/// those messages one order. SPUBLISH spreads its channels over the ring instead.
pub fn point_of(id: Id, command: &Command) -> Point {
    command.arg(1).filter(|_| id == Id::SPublish).map_or(Point::MIN, Point::of)
}

/// Builds `RINGKV.FEED <id>`, which has no reply. The ID is random and identifies the worker.
pub fn open(id: u64) -> Command {
    Command::new(&["RINGKV.FEED", &id.to_string()])
}

/// Parses the ID in an [`open`] command.
pub fn parse_open(command: &Command) -> Option<u64> {
    super::parse_number(command.arg(1)?)
}

/// What came before a shard's process. If the process and the router agree on that, nothing else
/// can have published for the shard in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predecessor {
    /// The shard owned no range, and so could not publish.
    Empty,
    /// The shard's leader in this Raft term, which is at least 1.
    Leader(u64),
}

impl Predecessor {
    const fn number(self) -> u64 {
        match self {
            Self::Empty => 0,
            Self::Leader(term) => term,
        }
    }

    const fn from_number(number: u64) -> Self {
        if number == 0 { Self::Empty } else { Self::Leader(number) }
    }
}

/// What a worker sends on a feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// The worker now has this many subscribers of the topic. A namespace other than the shared one
    /// needs cluster version 0.5.
    Count(Topic, u64),
    /// Starts the messages. With a predecessor, also asks for all that the process has published.
    Start(Option<Predecessor>),
    /// Like `Start`, but first asks for the messages from this position in the shard's journal on.
    Resume(u64, Option<Predecessor>),
    /// Asks for [`Event::Synced`] with this number.
    Sync(u64),
    /// The waiter with this number no longer waits.
    Cancel(u64),
    /// Makes this feed the way to the router with this ID. Needs ring format 11.
    Join(u64),
    /// Like `Join`, for one worker, and without telling anyone. Needs cluster version 0.4.
    Listen(u64),
    /// Passes a message between two routers that have joined, or two workers that listen.
    Relay {
        /// The ID of the other router or worker.
        to: u64,
        /// At most [`MAX_RELAYED_BYTES`].
        payload: Bytes,
    },
    /// The shard must merge these settings with its own, and store them, before the next request.
    Settings(Envelope),
    /// From now on, the worker wants to hear of all writes to keys with one of these prefixes.
    Track(Vec<Bytes>),
    /// The worker's clients have all events before the [`Event::Checkpoint`] with this number. One
    /// that precedes the start asks for checkpoints, if the shard
    /// [sends any](crate::Welcome::sends_checkpoints).
    Acknowledge(u64),
}

impl Request {
    /// Encodes the request.
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Count(Topic { namespace, kind, name }, count) => {
                let topic = (u64::from(namespace.number()) << KIND_BITS) | *kind as u64;
                frame("COUNT", &[topic, *count], &[name])
            }
            Self::Start(after) => frame("START", after.map(Predecessor::number).as_slice(), &[]),
            Self::Resume(position, after) => frame(
                "RESUME",
                &Vec::from_iter(once(*position).chain(after.map(Predecessor::number))),
                &[],
            ),
            Self::Sync(number) => frame("SYNC", &[*number], &[]),
            Self::Cancel(waiter) => frame("CANCEL", &[*waiter], &[]),
            Self::Join(router) => frame("JOIN", &[*router], &[]),
            Self::Listen(worker) => frame("LISTEN", &[*worker], &[]),
            Self::Relay { to, payload } => frame("RELAY", &[*to], &[payload]),
            Self::Settings(envelope) => envelope.to_requests(),
            Self::Track(prefixes) => frame("TRACK", &[], &Vec::from_iter(prefixes)),
            Self::Acknowledge(number) => frame("ACK", &[*number], &[]),
        }
    }

    /// Parses a request. Returns `None` if it is malformed.
    pub fn parse(command: &Command) -> Option<Self> {
        let number = |index| super::parse_number(command.arg(index)?);
        Some(match (command.name(), command.len()) {
            (b"COUNT", 4) => {
                let topic = u32::try_from(number(1)?).ok()?;
                let namespace = Namespace::from_number(topic >> KIND_BITS)?;
                let kind = *TopicKind::ALL.get(usize::try_from(topic % (1 << KIND_BITS)).ok()?)?;
                let name = command.arg(3).filter(|name| kind.check_length(name).is_ok())?;
                Self::Count(
                    Topic { namespace, kind, name: Bytes::copy_from_slice(name) },
                    number(2)?,
                )
            }
            (b"START", 1) => Self::Start(None),
            (b"START", 2) => Self::Start(Some(Predecessor::from_number(number(1)?))),
            (b"RESUME", 2 | 3) => Self::Resume(number(1)?, number(2).map(Predecessor::from_number)),
            (b"SYNC", 2) => Self::Sync(number(1)?),
            (b"ACK", 2) => Self::Acknowledge(number(1)?),
            (b"CANCEL", 2) => Self::Cancel(number(1)?),
            (b"JOIN", 2) => Self::Join(number(1)?),
            (b"LISTEN", 2) => Self::Listen(number(1)?),
            (b"RELAY", 3) => {
                let payload = command.arg_bytes(2).filter(|it| it.len() <= MAX_RELAYED_BYTES)?;
                Self::Relay { to: number(1)?, payload }
            }
            (b"TRACK", words) if words <= 1 + MAX_TRACKED_PREFIXES => {
                Self::Track(command.args().skip(1).map(Bytes::copy_from_slice).collect())
            }
            _ => Self::Settings(Envelope::from_request(command)?),
        })
    }
}

/// What a shard sends on a feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The reply to [`Request::Start`] or [`Request::Resume`].
    Started {
        /// Whether every message since the requested position or predecessor follows.
        is_continuous: bool,
    },
    /// A message that has a subscriber on the worker, and its number if it is in the journal.
    Message(Message, Option<u64>),
    /// All earlier requests are in effect, and all earlier messages have been sent.
    Synced {
        /// The number in the [`Request::Sync`].
        number: u64,
        /// Whether the shard owns a range. If not, it cannot publish.
        owns_ranges: bool,
        /// The number of the next message, if the shard keeps a journal (ADR 63).
        position: Option<u64>,
    },
    /// The waiter with this number should try again.
    Wake(u64),
    /// The process has sent its last message. Its successor must have this predecessor.
    Ended(Predecessor),
    /// The IDs of the routers that have joined. Each of them is told of every change.
    Routers(Vec<u64>),
    /// The message of a [`Request::Relay`].
    Relayed {
        /// The ID of the router or worker that has sent it.
        from: u64,
        /// The content.
        payload: Bytes,
    },
    /// Writes to these [tracked](Request::Track) keys have been committed.
    Invalidated {
        /// The ID of the client that wrote them, if its router has named it, and otherwise 0.
        origin: u64,
        /// Their database.
        database: u8,
        /// The keys.
        keys: Vec<Bytes>,
    },
    /// A database has been flushed. Only a worker that tracks keys hears of it.
    Flushed,
    /// Replies wait until the worker [acknowledges](Request::Acknowledge) this number (ADR 63).
    Checkpoint(u64),
}

impl Event {
    /// Encodes the event.
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Started { is_continuous } => frame("STARTED", &[(*is_continuous).into()], &[]),
            Self::Message(message @ Message { channel, payload, .. }, number) => {
                let number = number.map(|number| Bytes::from(number.to_string()));
                let texts = Vec::from_iter([channel, payload].into_iter().chain(&number));
                frame("MESSAGE", &[message.tag().into()], &texts)
            }
            Self::Synced { number, owns_ranges, position } => {
                let numbers = [*number, (*owns_ranges).into()].into_iter().chain(*position);
                frame("SYNCED", &Vec::from_iter(numbers), &[])
            }
            Self::Wake(waiter) => frame("WAKE", &[*waiter], &[]),
            Self::Ended(predecessor) => frame("ENDED", &[predecessor.number()], &[]),
            Self::Routers(routers) => frame("ROUTERS", routers, &[]),
            Self::Relayed { from, payload } => frame("RELAYED", &[*from], &[payload]),
            Self::Invalidated { origin, database, keys } => {
                frame("WRITTEN", &[*origin, u64::from(*database)], &Vec::from_iter(keys))
            }
            Self::Flushed => frame("FLUSHED", &[], &[]),
            Self::Checkpoint(number) => frame("CHECKPOINT", &[*number], &[]),
        }
    }

    /// Parses an event. Returns `None` if it is malformed.
    pub fn parse(frame: &Bytes) -> Option<Self> {
        let value = Value::parse(frame).ok()?;
        let arg = |index: usize| value.as_slice()?.get(index)?.as_bytes();
        let number = |index| super::parse_number(arg(index)?);
        let keys_from = |first: usize| -> Option<Vec<Bytes>> {
            (first..value.as_slice()?.len()).map(|index| arg(index).cloned()).collect()
        };
        Some(match arg(0)?.as_ref() {
            b"STARTED" => Self::Started { is_continuous: number(1)? == 1 },
            b"MESSAGE" => {
                let tag = u32::try_from(number(1)?).ok()?;
                let message = Message::from_parts(tag, arg(2)?.clone(), arg(3)?.clone())?;
                Self::Message(message, number(4))
            }
            b"SYNCED" => Self::Synced {
                number: number(1)?,
                owns_ranges: number(2)? == 1,
                position: number(3),
            },
            b"WAKE" => Self::Wake(number(1)?),
            b"ENDED" => Self::Ended(Predecessor::from_number(number(1)?)),
            b"ROUTERS" => {
                Self::Routers((1..value.as_slice()?.len()).map(number).collect::<Option<_>>()?)
            }
            b"RELAYED" => Self::Relayed { from: number(1)?, payload: arg(2)?.clone() },
            b"WRITTEN" => Self::Invalidated {
                origin: number(1)?,
                database: u8::try_from(number(2)?).ok()?,
                keys: keys_from(3)?,
            },
            b"FLUSHED" => Self::Flushed,
            b"CHECKPOINT" => Self::Checkpoint(number(1)?),
            _ => return None,
        })
    }
}

fn frame(name: &str, numbers: &[u64], texts: &[&Bytes]) -> Bytes {
    let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
    let words = [name].into_iter().chain(numbers.iter().map(String::as_str)).map(str::as_bytes);
    Command::new(&words.chain(texts.iter().map(|text| &text[..])).collect::<Vec<_>>()).into_raw()
}
