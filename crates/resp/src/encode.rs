//! Pure. Writing replies and commands.
//!
//! Where RESP2 lacks a type, the writer that takes a [`Protocol`] falls back as Redis does.

use bytes::{BufMut, BytesMut};

/// The protocol that a connection has chosen with `HELLO`; RESP2 without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protocol {
    /// `HELLO 2`.
    #[default]
    Resp2,
    /// `HELLO 3`.
    Resp3,
    /// RESP2 with the maps of RESP3: how servers answer routers that know no other RESP3 type.
    Resp2WithMaps,
    /// RESP3 with the two nulls of RESP2: how servers answer routers. It loses nothing, so a router
    /// can convert it to whichever protocol its client speaks.
    Resp3WithResp2Nulls,
}

impl Protocol {
    /// Whether it has sets, doubles, big numbers, booleans and verbatim strings.
    const fn has_resp3_types(self) -> bool {
        matches!(self, Self::Resp3 | Self::Resp3WithResp2Nulls)
    }
}

/// `+OK`.
pub fn ok(out: &mut BytesMut) {
    out.extend_from_slice(b"+OK\r\n");
}

/// A simple string. Line ends in it become spaces.
pub fn simple(out: &mut BytesMut, text: &str) {
    line(out, b'+', text.as_bytes());
}

/// An error: `text` begins with its code, as in `ERR no such key`. Line ends become spaces.
pub fn error(out: &mut BytesMut, text: &str) {
    line(out, b'-', text.as_bytes());
}

/// An integer.
pub fn integer(out: &mut BytesMut, value: i64) {
    decimal_line(out, b':', value < 0, value.unsigned_abs());
}

/// A bulk string.
pub fn bulk(out: &mut BytesMut, value: &[u8]) {
    out.reserve(value.len() + 16);
    length(out, b'$', value.len());
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

/// The absent value.
pub fn null(out: &mut BytesMut, protocol: Protocol) {
    out.extend_from_slice(if protocol == Protocol::Resp3 { b"_\r\n" } else { b"$-1\r\n" });
}

/// The absent array.
pub fn null_array(out: &mut BytesMut, protocol: Protocol) {
    out.extend_from_slice(if protocol == Protocol::Resp3 { b"_\r\n" } else { b"*-1\r\n" });
}

/// Start of an array of `count` values.
pub fn array_header(out: &mut BytesMut, count: usize) {
    length(out, b'*', count);
}

/// Start of a map of `pairs` keys, each followed by its value.
pub fn map_header(out: &mut BytesMut, protocol: Protocol, pairs: usize) {
    if protocol == Protocol::Resp2 {
        length(out, b'*', pairs.saturating_mul(2));
    } else {
        length(out, b'%', pairs);
    }
}

/// Start of `count` values of a kind that is an array in RESP2.
pub(crate) fn aggregate_header(out: &mut BytesMut, protocol: Protocol, kind: u8, count: usize) {
    length(out, if protocol.has_resp3_types() { kind } else { b'*' }, count);
}

/// A double (`,`) or a big number (`(`), given as text; a bulk string in RESP2.
pub(crate) fn number(out: &mut BytesMut, protocol: Protocol, kind: u8, text: &[u8]) {
    if protocol.has_resp3_types() { line(out, kind, text) } else { bulk(out, text) }
}

/// A boolean; 1 or 0 in RESP2.
pub(crate) fn boolean(out: &mut BytesMut, protocol: Protocol, value: bool) {
    if protocol.has_resp3_types() {
        line(out, b'#', if value { b"t" } else { b"f" });
    } else {
        integer(out, value.into());
    }
}

/// A text to be read by people; a bulk string in RESP2.
pub fn verbatim(out: &mut BytesMut, protocol: Protocol, text: &str) {
    verbatim_as(out, protocol, *b"txt", text.as_bytes());
}

/// A verbatim string of any format; a bulk string in RESP2.
pub(crate) fn verbatim_as(out: &mut BytesMut, protocol: Protocol, format: [u8; 3], text: &[u8]) {
    if !protocol.has_resp3_types() {
        return bulk(out, text);
    }
    length(out, b'=', text.len() + 4);
    out.extend_from_slice(&format);
    out.put_u8(b':');
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

/// A command, its name first, as an array of bulk strings.
pub fn command<A: AsRef<[u8]>>(out: &mut BytesMut, args: &[A]) {
    array_header(out, args.len());
    for arg in args {
        bulk(out, arg.as_ref());
    }
}

pub(crate) fn line(out: &mut BytesMut, kind: u8, text: &[u8]) {
    out.reserve(text.len() + 3);
    out.put_u8(kind);
    if text.iter().any(|byte| matches!(byte, b'\r' | b'\n')) {
        out.extend(text.iter().map(|byte| match byte {
            b'\r' | b'\n' => b' ',
            other => *other,
        }));
    } else {
        out.extend_from_slice(text);
    }
    out.extend_from_slice(b"\r\n");
}

fn length(out: &mut BytesMut, kind: u8, value: usize) {
    decimal_line(out, kind, false, value as u64);
}

/// `<kind>[-]<digits>\r\n`, put together from its end.
fn decimal_line(out: &mut BytesMut, kind: u8, negative: bool, mut magnitude: u64) {
    let mut text = [0_u8; 24];
    let mut start = text.len();
    let mut prepend = |byte: u8| {
        start -= 1;
        if let Some(slot) = text.get_mut(start) {
            *slot = byte;
        }
    };
    prepend(b'\n');
    prepend(b'\r');
    loop {
        prepend(b'0' + (magnitude % 10) as u8);
        magnitude /= 10;
        if magnitude == 0 {
            break;
        }
    }
    if negative {
        prepend(b'-');
    }
    prepend(kind);
    out.extend_from_slice(text.get(start..).unwrap_or_default());
}
