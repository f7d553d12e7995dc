//! Pure. What a router sends to a shard in front of the client's unchanged frame.
//!
//! The router's own requests, such as the steps of a transaction, have none.

use std::num::NonZeroU64;

use bytes::{Buf as _, BytesMut};
use resp::CommandDecoder;
use resp::commands::Role;
use resp::redis::OwnDatabases;
use ring::{DatabaseSet, Point};

use crate::context::RequestContext;
use crate::marked::Mark;

/// The size of an encoded header, without its [suffix](Header::suffix).
pub const HEADER_BYTES: usize = 34;
/// The first byte of a header. No RESP frame starts with it.
const MARKER: u8 = 0xff;

const KEY_POINT: u8 = 1;
const INDEPENDENT: u8 = 1 << 1;
const ALONE: u8 = 1 << 2;
const DIGESTS: u8 = 1 << 3;
const NO_TOUCH: u8 = 1 << 4;
const CONFINED: u8 = 1 << 5;
const PRIVATE_CHANNELS: u8 = 1 << 6;
const NO_LOOP: u8 = 1 << 7;

// The flags in the last byte. A shard ignores those that it does not know.
const DOCUMENTS: u8 = 1;
const MARKED: u8 = 1 << 1;
const REPEAT: u8 = 1 << 2;
const TRACKED: u8 = 1 << 3;
const BULK: u8 = 1 << 4;
const SCRIPT_RULES: u8 = 1 << 5;
const WANTS_MARK: u8 = 1 << 6;
/// Unlike the others, this flag lengthens the header, so it needs `Feature::MarkedRuns`.
const SINCE: u8 = 1 << 7;

// A request without a mark has the user's role in two flags that only marked reads need.
const READER: u8 = REPEAT;
const WRITER: u8 = WANTS_MARK;
const ADMIN: u8 = READER | WRITER;

/// Everything that a shard needs to know about a request, apart from its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags of a wire format")]
pub struct Header {
    /// Who has sent the request, and with which settings.
    pub context: RequestContext,
    /// The point by which the request was routed. Only the two flags below refer to it. A marked
    /// request has its mark here instead.
    pub point: Point,
    /// Whether the point is that of the command's only key, which then need not be hashed again.
    pub is_key_point: bool,
    /// Whether long scripts may be given by their [`digests`](crate::digests). If one is missing,
    /// the shard refuses the slot of the point.
    pub has_digests: bool,
    /// Whether the client has nothing else in flight, so that the request may
    /// [overtake](crate::overtaking) others. The shard may refuse its range only in turn.
    pub is_independent: bool,
    /// Whether the request runs [`alone`](crate::alone).
    pub is_alone: bool,
    /// Whether the setting `json-documents` is on, as far as the router knows.
    pub has_documents: bool,
    /// Whether the request is part of a [`marked`](crate::marked) read. It has no legacy encoding.
    pub is_marked: bool,
    /// Whether an earlier round of that read has counted its hits and reported its misses.
    pub is_repeat: bool,
    /// The mark of a whole [`marked`](crate::marked) read, which keeps its point.
    pub since: Option<NonZeroU64>,
    /// Whether the reply to that read should bring a new mark, if anything was written meanwhile.
    pub wants_mark: bool,
}

impl Header {
    /// The header of a plain request.
    pub const fn new(context: RequestContext) -> Self {
        Self {
            context,
            point: Point::MIN,
            is_key_point: false,
            has_digests: false,
            is_independent: false,
            is_alone: false,
            has_documents: false,
            is_marked: false,
            is_repeat: false,
            since: None,
            wants_mark: false,
        }
    }

    /// The header for a part of a [`marked`](crate::marked) read.
    #[must_use]
    pub const fn with_mark(self, mark: Mark) -> Self {
        Self {
            point: Point(mark),
            is_key_point: false,
            has_digests: false,
            is_marked: true,
            ..self
        }
    }

    /// The mark, if the request has one.
    #[inline]
    pub const fn mark(&self) -> Option<Mark> {
        if self.is_marked { Some(self.point.0) } else { None }
    }

    /// Encodes the header. All numbers are little-endian.
    #[inline]
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let RequestContext {
            database,
            user,
            client,
            role,
            databases,
            is_no_touch,
            is_no_loop,
            is_tracked,
            is_bulk,
            has_script_rules,
        } = self.context;
        let (confinement, databases) = databases.map_or((0, 0), |own| {
            (CONFINED | flag(own.has_private_channels, PRIVATE_CHANNELS), own.set.bits())
        });
        let flags = flag(self.is_key_point, KEY_POINT)
            | flag(self.is_independent, INDEPENDENT)
            | flag(self.is_alone, ALONE)
            | flag(self.has_digests, DIGESTS)
            | flag(is_no_loop, NO_LOOP)
            | flag(is_no_touch, NO_TOUCH)
            | confinement;
        let shared_flags = match role {
            _ if self.is_marked || self.since.is_some() => {
                flag(self.is_repeat, REPEAT) | flag(self.wants_mark, WANTS_MARK)
            }
            None | Some(Role::Monitor) => 0,
            Some(Role::Read) => READER,
            Some(Role::Write) => WRITER,
            Some(Role::Admin) => ADMIN,
        };
        let mut bytes = [0; HEADER_BYTES];
        bytes[..3].copy_from_slice(&[MARKER, flags, database]);
        bytes[3..5].copy_from_slice(&databases.to_le_bytes());
        bytes[5..9].copy_from_slice(&user.to_le_bytes());
        bytes[9..17].copy_from_slice(&client.to_le_bytes());
        bytes[17..33].copy_from_slice(&self.point.0.to_le_bytes());
        bytes[33] = flag(self.has_documents, DOCUMENTS)
            | flag(self.is_marked, MARKED)
            | flag(is_tracked, TRACKED)
            | flag(is_bulk, BULK)
            | flag(has_script_rules, SCRIPT_RULES)
            | shared_flags
            | flag(self.since.is_some(), SINCE);
        bytes
    }

    /// The bytes that must follow those of [`Self::encode`].
    #[inline]
    pub fn suffix(&self) -> Option<[u8; 8]> {
        self.since.map(|mark| mark.get().to_le_bytes())
    }

    /// Decodes the header at the start of `input`, and advances past it. Returns `None` if there is
    /// no complete header.
    #[inline]
    pub fn decode(input: &mut &[u8]) -> Option<Self> {
        let (&[MARKER, flags, database, ref fields @ .., more_flags], rest) =
            input.split_first_chunk::<HEADER_BYTES>()?
        else {
            return None;
        };
        let (databases, fields) = fields.split_first_chunk()?;
        let (user, fields) = fields.split_first_chunk()?;
        let (client, point) = fields.split_first_chunk()?;
        let has = |flag: u8| flags & flag != 0;
        let set = DatabaseSet::from_bits(u16::from_le_bytes(*databases));
        let databases = OwnDatabases { set, has_private_channels: has(PRIVATE_CHANNELS) };
        let (since, rest) = if more_flags & SINCE == 0 {
            (None, rest)
        } else {
            let (mark, rest) = rest.split_first_chunk()?;
            (Some(NonZeroU64::new(u64::from_le_bytes(*mark)).unwrap_or(NonZeroU64::MIN)), rest)
        };
        *input = rest;
        let mark_flags = if more_flags & (MARKED | SINCE) == 0 { 0 } else { more_flags };
        let role = match (more_flags ^ mark_flags) & ADMIN {
            0 => None,
            READER => Some(Role::Read),
            WRITER => Some(Role::Write),
            _ => Some(Role::Admin),
        };
        Some(Self {
            context: RequestContext {
                database,
                user: u32::from_le_bytes(*user),
                client: u64::from_le_bytes(*client),
                role,
                databases: has(CONFINED).then_some(databases),
                is_no_touch: has(NO_TOUCH),
                is_no_loop: has(NO_LOOP),
                is_tracked: more_flags & TRACKED != 0,
                is_bulk: more_flags & BULK != 0,
                has_script_rules: more_flags & SCRIPT_RULES != 0,
            },
            point: Point(u128::from_le_bytes(*point.first_chunk()?)),
            is_key_point: has(KEY_POINT),
            has_digests: has(DIGESTS),
            is_independent: has(INDEPENDENT),
            is_alone: has(ALONE),
            has_documents: more_flags & DOCUMENTS != 0,
            is_marked: more_flags & MARKED != 0,
            is_repeat: mark_flags & REPEAT != 0,
            since,
            wants_mark: mark_flags & WANTS_MARK != 0,
        })
    }
}

/// Moves the header of the next request, if it has one, from `input` to `header`. Returns whether
/// `decoder` may continue, which it must not while that header is incomplete.
#[inline]
pub fn read_header(
    input: &mut BytesMut,
    decoder: &CommandDecoder,
    header: &mut Option<Header>,
) -> bool {
    if input.first() != Some(&MARKER) || header.is_some() || !decoder.is_at_start() {
        return true;
    }
    let mut rest = &input[..];
    *header = Header::decode(&mut rest);
    input.advance(input.len() - rest.len());
    header.is_some()
}

#[cfg(test)]
mod tests {
    use resp::{Command, Decoded, Limits};

    use super::*;

    fn full() -> Header {
        let set = DatabaseSet::from_bits(0x0102);
        let databases = Some(OwnDatabases { set, has_private_channels: false });
        let context = RequestContext {
            database: 3,
            user: 5,
            client: 7,
            role: None,
            databases,
            is_no_touch: true,
            is_no_loop: true,
            is_tracked: false,
            is_bulk: false,
            has_script_rules: false,
        };
        Header {
            point: Point(9),
            is_key_point: true,
            is_alone: true,
            has_documents: true,
            ..Header::new(context)
        }
    }

    #[test]
    fn the_wire_format_is_stable() {
        let expected =
            [&b"\xff\xb5\x03\x02\x01\x05\0\0\0\x07\0\0\0\0\0\0\0\x09"[..], &[0; 15], &[1]].concat();
        assert_eq!(full().encode()[..], expected);
        let own = OwnDatabases { set: DatabaseSet::EMPTY, has_private_channels: true };
        let anonymous = RequestContext::anonymous(0);
        let other =
            Header::new(RequestContext { databases: Some(own), is_tracked: true, ..anonymous });
        assert_eq!(other.encode()[1], 0x60);
        let marked = Header { is_repeat: true, ..other }.with_mark(9);
        assert_eq!(marked.encode()[HEADER_BYTES - 1], 0x0e);
        let bulk =
            Header::new(RequestContext { is_bulk: true, has_script_rules: true, ..anonymous });
        assert_eq!(bulk.encode()[HEADER_BYTES - 1], 0x30);
        for header in
            [full(), marked, bulk, Header { has_digests: true, is_independent: true, ..other }]
        {
            assert_eq!(Header::decode(&mut &header.encode()[..]), Some(header));
        }
    }

    #[test]
    fn the_role_never_looks_like_the_flags_of_a_marked_read() {
        for (role, flags) in Role::WITH_KEYS.into_iter().zip([0x04, 0x40, 0x44]) {
            let anonymous = RequestContext::anonymous(0);
            let header = Header::new(RequestContext { role: Some(role), ..anonymous });
            assert_eq!(header.encode()[HEADER_BYTES - 1], flags);
            assert_eq!(Header::decode(&mut &header.encode()[..]), Some(header));
            assert_eq!(header.with_mark(9).encode(), Header::new(anonymous).with_mark(9).encode());
        }
    }

    #[test]
    fn a_header_stays_with_its_request_however_the_stream_is_split() {
        let frame = |value: &[u8]| Command::new(&[b"SET", &b"k"[..], value]).into_raw();
        // The last value is too large, so its bytes are discarded as they arrive.
        let sent = Header { since: NonZeroU64::new(11), wants_mark: true, ..full() };
        let frames = [frame(b"a"), frame(b"b"), frame(&[MARKER; 99])].concat();
        let stream = [&sent.encode()[..], &sent.suffix().unwrap(), &frames].concat();
        for n_bytes in 1..=stream.len() {
            let limits = Limits { max_bulk_bytes: 10, ..Limits::default() };
            let mut decoder = CommandDecoder::new(limits);
            let mut input = BytesMut::new();
            let mut header = None;
            let mut requests = Vec::new();
            for chunk in stream.chunks(n_bytes) {
                input.extend_from_slice(chunk);
                while read_header(&mut input, &decoder, &mut header)
                    && let Some(decoded) = decoder.decode(&mut input).unwrap()
                {
                    requests.push((header.take(), matches!(decoded, Decoded::Command(_))));
                }
            }
            assert_eq!(requests, [(Some(sent), true), (None, true), (None, false)]);
        }
    }
}
