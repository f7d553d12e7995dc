//! Pure. The encoding of requests and responses. Different releases exchange them during an
//! upgrade, and writes are also stored in intents, so a changed layout needs a new tag.

use std::fmt::Write as _;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use commands::{Change, Entry, Growth, Value};
use resp::Command;
use resp::redis::EventClasses;
use ring::{Point, RingRange};
use store::{Kind, RecordHeader, RecordKey};

use crate::codec::{self, Codec, Sink, encoded_bytes, enum_codec, struct_codec};
use crate::message::{
    Extent, Fetched, Filter, Grant, List, Listed, Lock, LockMode, LockOptions, Outcome, Priority,
    Request, Response, Ticket, TransactionId, Write,
};
use crate::nominations::{Candidate, Nomination, Nominee, WorkerId};

/// An upper bound on what the frame of a request adds to its payload.
const FRAME_BYTES: usize = 48;
/// The tag of the nominations that may precede a response.
const NOMINATIONS_TAG: u8 = u8::MAX;

impl Request {
    /// Returns the frame of the command `RINGKV.TXN <payload>`.
    pub fn encode(&self, id: TransactionId) -> Bytes {
        frame(&id, self)
    }

    /// Decodes the argument of `RINGKV.TXN`, or returns `None` if it is malformed. Keys and values
    /// share the payload's memory.
    pub fn decode(payload: &Bytes) -> Option<(TransactionId, Self)> {
        codec::decode(payload)
    }
}

impl Lock {
    /// Like [`Request::encode`], for a caller that needs the request to interpret its [`Grant`].
    pub fn encode(&self, id: TransactionId) -> Bytes {
        const LOCK_TAG: u8 = 0;
        frame(&(id, LOCK_TAG), self)
    }
}

fn frame(head: &impl Codec, body: &impl Codec) -> Bytes {
    let n_bytes = encoded_bytes(head) + encoded_bytes(body);
    let mut frame = BytesMut::with_capacity(FRAME_BYTES + n_bytes);
    // Writing to memory cannot fail.
    let _ = write!(frame, "*2\r\n$10\r\nRINGKV.TXN\r\n${n_bytes}\r\n");
    head.write(&mut frame);
    body.write(&mut frame);
    frame.append(b"\r\n");
    frame.freeze()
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
    encoded_bytes(write)
}

enum_codec!(Request {
    0 => Lock(lock),
    1 => Prepare { ticket, home, writes, growth },
    2 => Commit { ticket, home, writes, growth, slots, messages },
    3 => Finish { outcome, slots },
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
enum_codec!(Extent { 0 => Nothing, 1 => Header, 2 => Whole, });
enum_codec!(Outcome { 0 => Aborted, 1 => Committed, });
enum_codec!(Growth { 0 => None, 1 => Incidental, 2 => Data, });
enum_codec!(Change { 0 => Deliveries, 1 => Groups, 2 => Content, });

struct_codec!(TransactionId);
struct_codec!(Ticket);
struct_codec!(Point);
struct_codec!(Priority { started_micros, nonce });
struct_codec!(Lock { ticket, priority, mode, keys, watched, pages, queries, max_bytes, options });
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
        let bits = u16::from_be_bytes([u8::read(input)?, u8::read(input)?]);
        (bits != 0).then_some(Self(bits))
    }
}

/// The last field of a [`Lock`]. The default takes no bytes, which is what 0.3.0 expects.
impl Codec for LockOptions {
    fn write(&self, out: &mut impl Sink) {
        if *self != Self::default() {
            self.shared.write(out);
            (self.candidate, self.is_tentative).write(out);
        }
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        if input.is_empty() {
            return Some(Self::default());
        }
        let (shared, (candidate, is_tentative)) = Codec::read(input)?;
        Some(Self { shared, candidate, is_tentative })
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
