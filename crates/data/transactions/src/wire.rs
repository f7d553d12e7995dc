//! Pure. The encoding of requests and responses. Different releases exchange them during an
//! upgrade, and writes are also stored in intents, so a changed layout needs a new tag.

use std::time::Duration;

use bytes::Bytes;
use commands::{Change, Entry, Growth, Value};
use resp::Command;
use resp::redis::{EventClasses, OwnDatabases};
use ring::{ClusterVersion, DatabaseSet, Feature, Point, RingRange};
use router_protocol::RequestContext;
use store::{Kind, RecordHeader, RecordKey};

use crate::codec::{self, Codec, Sink, encoded_bytes, enum_codec, frame, struct_codec};
use crate::forwarding::{
    Action, Answer, Call, Executed, Form, Forwarded, Message, Receipts, Run, Status,
};
use crate::legacy;
use crate::message::{
    Access, DatabaseLock, Extent, Fetched, Filter, Grant, List, Listed, Lock, LockMode,
    LockOptions, Origins, Outcome, Precedence, Priority, PubSubCommand, Request, Response, Ticket,
    TransactionId, Write,
};
use crate::nominations::{Candidate, Nomination, Nominee, WorkerId};

/// The tag of the nominations that may precede a response.
const NOMINATIONS_TAG: u8 = u8::MAX;
/// Starts a pub/sub command that has a context. No command has 0 arguments.
const PUBSUB_TAG: u8 = 0;
/// Starts a forwarded request that has a context. No database has this number.
const FORWARDED_TAG: u8 = u8::MAX;

impl Request {
    /// Returns the frame of the command `RINGKV.TXN <payload>`, for a cluster at `version`.
    pub fn encode(&self, id: TransactionId, version: ClusterVersion) -> Bytes {
        frame(&id, self, version)
    }

    /// Decodes the argument of `RINGKV.TXN`, or returns `None` if it is malformed. Keys and values
    /// share the payload's memory.
    pub fn decode(payload: &Bytes) -> Option<(TransactionId, Self)> {
        codec::decode(payload)
    }
}

impl Lock {
    /// Like [`Request::encode`], for a caller that needs the request to interpret its [`Grant`].
    pub fn encode(&self, id: TransactionId, version: ClusterVersion) -> Bytes {
        const LOCK_TAG: u8 = 0;
        frame(&(id, LOCK_TAG), self, version)
    }
}

impl Message {
    /// Encodes the message for a cluster at `version`.
    pub fn encode(&self, version: ClusterVersion) -> Bytes {
        codec::encode_for(self, version)
    }

    /// Decodes a message, or returns `None` if it is malformed.
    pub fn decode(payload: &Bytes) -> Option<Self> {
        codec::decode(payload)
    }
}

impl Response {
    /// Returns the content of the bulk reply.
    pub fn encode(&self) -> Bytes {
        codec::encode(self)
    }

    /// Like [`Self::encode`], with nominations for the router to [take](take_nominations) first.
    pub fn encode_after(self, nominations: Vec<Nomination>) -> Bytes {
        if nominations.is_empty() {
            return self.encode();
        }
        codec::encode(&((NOMINATIONS_TAG, nominations), self))
    }

    /// Decodes the content of a bulk reply, or returns `None` if it is malformed. Values share the
    /// payload's memory.
    pub fn decode(payload: &Bytes) -> Option<Self> {
        codec::decode(payload)
    }
}

/// Removes the nominations, if any, that precede a response. Returns `None` if they are malformed.
pub fn take_nominations(payload: &mut Bytes) -> Option<Vec<Nomination>> {
    if payload.first() != Some(&NOMINATIONS_TAG) {
        return Some(Vec::new());
    }
    <(u8, _)>::read(payload).map(|(_, nominations)| nominations)
}

/// The size of a write in a request or an intent, in bytes.
pub fn write_bytes(write: &(RecordKey, Write)) -> usize {
    encoded_bytes(write, ClusterVersion::NEWEST)
}

enum_codec!(Request {
    0 => Lock(lock),
    1 => Prepare { ticket, home, writes, growth },
    2 => Commit { ticket, home, writes, growth, slots, messages, origins },
    3 => Finish { outcome, slots, origins },
    4 => Forget { home },
    5 => Resolve { home },
    6 => List(list),
});
enum_codec!(Response {
    1 => Queued(point),
    2 => Revoked,
    3 => Done,
    4 => Discarded,
    5 => Decided(slots),
    6 => Undecided,
    7 => Granted(grant),
    8 => Listed(listed),
    9 => Unit(answer),
    10 => Awaited { keys, is_tracked, grant },
    11 => Fenced,
    12 => Settled(settlement),
    13 => NoSnapshot,
});
enum_codec!(Fetched {
    0 => Unread,
    1 => Missing,
    2 => Header(header),
    3 => Whole(entry),
    4 => Damaged(error),
});
enum_codec!(Write {
    0 => Put { value, expiry_ms, change },
    1 => SetExpiry(expiry_ms),
    2 => Remove,
});
enum_codec!(LockMode { 0 => Soft, 1 => Exclusive, 2 => Shared, });
enum_codec!(Precedence { 0 => Waiting, 1 => Woken, 2 => Draining, 3 => Yielding, });
enum_codec!(Extent { 0 => Nothing, 1 => Header, 2 => Whole, });
enum_codec!(Outcome { 0 => Aborted, 1 => Committed, });
enum_codec!(Growth { 0 => None, 1 => Incidental, 2 => Data, });
enum_codec!(Change { 0 => Deliveries, 1 => Groups, 2 => Content, });
enum_codec!(Message { 0 => Call(call), 1 => Answer(answer), });
enum_codec!(Action { 0 => Ping, 1 => Start(run), 2 => Query, 3 => Withdraw, });
enum_codec!(Form { 0 => Command, 1 => Exec(watched), 2 => FirstAttempt, 3 => LaterAttempt, });

struct_codec!(TransactionId);
struct_codec!(Ticket);
struct_codec!(Point);
struct_codec!(Priority { started_micros, nonce });
struct_codec!(Lock { ticket, priority, mode, keys, watched, pages, queries, max_bytes, options });
struct_codec!(Access { databases, writes });
struct_codec!(DatabaseLock { databases, is_exclusive });
struct_codec!(WorkerId);
struct_codec!(Candidate { worker, since_micros, is_willing });
struct_codec!(Nominee { since_micros, worker });
struct_codec!(Nomination { point, nominee, lifetime, is_read_mostly });
struct_codec!(Grant {
    ticket,
    now_micros,
    max_growth,
    records,
    versions,
    pages,
    answers,
    notified_classes
});
struct_codec!(Filter { database, options, only_counts });
struct_codec!(List { filter, ranges, max_keys });
struct_codec!(Listed { keys, n_examined, next });
struct_codec!(RecordHeader { version, expiry_ms, kind, value_bytes, is_tombstone });
struct_codec!(Entry { version, expiry_ms, kind, value });
struct_codec!(Value { kind, bytes });
struct_codec!(Call { number, floor, stamp, via, action });
struct_codec!(Receipts { session, floor, shards });
struct_codec!(Answer { number, stamp, status, nominations });
struct_codec!(Executed { reply, cost });
struct_codec!(OwnDatabases { set, has_private_channels });
// Release 0.6.0 could not read the role, so a script that needs it returns to its own router.
struct_codec!(RequestContext {
    database,
    user,
    client,
    databases,
    is_no_touch,
    is_no_loop,
    is_tracked,
    is_bulk,
    has_script_rules
} without role);

impl Codec for PubSubCommand {
    fn write(&self, out: &mut impl Sink) {
        if !out.allows(Feature::RequestContext) {
            return legacy::write_pubsub(self, out);
        }
        (PUBSUB_TAG, self.context).write(out);
        self.command.write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if input.first() != Some(&PUBSUB_TAG) {
            return legacy::read_pubsub(input);
        }
        let ((_, context), command): ((u8, _), _) = Codec::read(input)?;
        Some(Self { context, command })
    }
}

impl Codec for Forwarded {
    fn write(&self, out: &mut impl Sink) {
        if !out.allows(Feature::RequestContext) {
            return legacy::write_request(self, out);
        }
        (FORWARDED_TAG, self.context).write(out);
        self.form.write(out);
        self.commands.write(out);
        self.undeclared.write(out);
        self.spans_shards.write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if input.first() != Some(&FORWARDED_TAG) {
            return legacy::read_request(input);
        }
        let (_, context): (u8, _) = Codec::read(input)?;
        let ((form, commands), (undeclared, spans_shards)) = Codec::read(input)?;
        Some(Self { context, form, commands, undeclared, spans_shards })
    }
}

/// The last field of a [`Call`]. Without receipts, it is the same as in release 0.5.0.
impl Codec for Run {
    fn write(&self, out: &mut impl Sink) {
        self.requests.write(out);
        self.scripts.write(out);
        if let Some(receipts) = self.receipts {
            receipts.write(out);
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let (requests, scripts) = Codec::read(input)?;
        let receipts = if input.is_empty() { None } else { Some(Codec::read(input)?) };
        Some(Self { requests, scripts, receipts })
    }
}

impl Codec for Status {
    fn write(&self, out: &mut impl Sink) {
        match self {
            Self::Running => out.append(&[0]),
            Self::MissingScript => out.append(&[2]),
            Self::Done(executed) if out.allows(Feature::RequestContext) => {
                out.append(&[3]);
                executed.write(out);
            }
            Self::Done(executed) => legacy::write_replies(executed, out),
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        match u8::read(input)? {
            0 => Some(Self::Running),
            2 => Some(Self::MissingScript),
            3 => Codec::read(input).map(Self::Done),
            legacy::DONE_TAG => legacy::read_replies(input).map(Self::Done),
            _ => None,
        }
    }
}

/// The last field of COMMIT and FINISH. It takes no bytes if it is empty.
impl Codec for Origins {
    fn write(&self, out: &mut impl Sink) {
        if !self.0.is_empty() && out.allows(Feature::RequestContext) {
            self.0.write(out);
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if input.is_empty() {
            return Some(Self::default());
        }
        Vec::read(input).filter(|origins| !origins.is_empty()).map(Self)
    }
}

impl Codec for DatabaseSet {
    fn write(&self, out: &mut impl Sink) {
        self.bits().write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        u16::read(input).map(Self::from_bits)
    }
}

/// The last field of a [`Grant`]. An empty set takes no bytes, so older releases understand every
/// grant until notifications are turned on, which needs all processes to have been upgraded.
impl Codec for EventClasses {
    fn write(&self, out: &mut impl Sink) {
        if *self != Self::default() {
            out.append(&self.0.to_be_bytes());
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if input.is_empty() {
            return Some(Self::default());
        }
        let bits = u16::read(input)?;
        (bits != 0).then_some(Self(bits))
    }
}

/// The last field of a [`Lock`]. The default takes no bytes, nor do unset options of version 0.6.
impl Codec for LockOptions {
    fn write(&self, out: &mut impl Sink) {
        if *self != Self::default() {
            self.shared.write(out);
            (self.candidate, self.is_tentative).write(out);
        }
        let is_set = self.is_no_touch || self.is_delayed || self.databases.is_some();
        if is_set && out.allows(Feature::RequestContext) {
            (self.is_no_touch, self.is_delayed).write(out);
            self.databases.write(out);
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if input.is_empty() {
            return Some(Self::default());
        }
        let (shared, (candidate, is_tentative)) = Codec::read(input)?;
        let unset = ((false, false), None);
        let ((is_no_touch, is_delayed), databases) =
            if input.is_empty() { unset } else { Codec::read(input).filter(|it| *it != unset)? };
        Some(Self { shared, candidate, is_tentative, is_no_touch, is_delayed, databases })
    }
}

impl Codec for Duration {
    fn write(&self, out: &mut impl Sink) {
        u64::try_from(self.as_nanos()).unwrap_or(u64::MAX).write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        u64::read(input).map(Self::from_nanos)
    }
}

impl Codec for RingRange {
    fn write(&self, out: &mut impl Sink) {
        (self.start(), self.last()).write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Self::new(Point::read(input)?, Point::read(input)?)
    }
}

impl Codec for Kind {
    fn write(&self, out: &mut impl Sink) {
        (*self as u8).write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Self::ALL.get(usize::from(u8::read(input)?)).copied()
    }
}

impl Codec for RecordKey {
    fn write(&self, out: &mut impl Sink) {
        self.as_bytes().write(out);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        Self::from_raw(Bytes::read(input)?)
    }
}

/// A list of arguments. The frame would not do: a command within a MULTI shares it with others.
impl Codec for Command {
    fn write(&self, out: &mut impl Sink) {
        self.len().write(out);
        for arg in self.args() {
            arg.len().write(out);
            out.append(arg);
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let args = Vec::<Bytes>::read(input)?;
        (!args.is_empty()).then(|| Self::new(&args))
    }
}
