//! Pure. Encodes replies and commands as RESP.
//!
//! Functions that take a [`Protocol`] use the same fallbacks as Redis for types that RESP2 lacks.

use bytes::{BufMut, BytesMut};

/// The protocol version that a connection selected with `HELLO`. Defaults to RESP2.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protocol {
    /// `HELLO 2`.
    #[default]
    Resp2,
    /// `HELLO 3`.
    Resp3,
    /// RESP3 with the two RESP2 nulls. Shards use it to reply to routers: it loses no information,
    /// so a router can convert a reply to whichever protocol its client uses.
    Resp3WithResp2Nulls,
}

impl Protocol {
    /// Whether the protocol has sets, doubles, big numbers, booleans and verbatim strings.
    const fn has_resp3_types(self) -> bool {
        matches!(self, Self::Resp3 | Self::Resp3WithResp2Nulls)
    }
}

/// Writes `+OK`.
pub fn ok(out: &mut BytesMut) {
    out.extend_from_slice(b"+OK\r\n");
}

/// Writes a simple string, replacing CR and LF with spaces.
pub fn simple(out: &mut BytesMut, text: &str) {
    line(out, b'+', text.as_bytes());
}

/// Writes an error, replacing CR and LF with spaces. `text` starts with a code such as `ERR`.
pub fn error(out: &mut BytesMut, text: &str) {
    line(out, b'-', text.as_bytes());
}

/// Writes an integer.
pub fn integer(out: &mut BytesMut, value: i64) {
    decimal_line(out, b':', value < 0, value.unsigned_abs());
}

/// Writes a bulk string.
pub fn bulk(out: &mut BytesMut, value: &[u8]) {
    out.reserve(value.len() + 16);
    length(out, b'$', value.len());
    append(out, value);
    out.extend_from_slice(b"\r\n");
}

/// Appends bytes that follow a short header.
///
/// For long copies, glibc uses `rep movsb`. On some AMD processors, that is ten times slower if the
/// destination's offset in its page is just above the source's. Large buffers are aligned to pages,
/// so a header causes exactly that. Short copies use vector instructions instead.
#[inline]
pub(crate) fn append(out: &mut BytesMut, bytes: &[u8]) {
    const PAGE_BYTES: usize = 4_096;
    const SHORT_COPY_BYTES: usize = 2_048;
    const MAX_SLOW_DISTANCE: usize = 31;
    let distance = out.as_ptr_range().end.addr().wrapping_sub(bytes.as_ptr().addr()) % PAGE_BYTES;
    if bytes.len() > SHORT_COPY_BYTES && (1..=MAX_SLOW_DISTANCE).contains(&distance) {
        bytes.chunks(SHORT_COPY_BYTES).for_each(|chunk| out.extend_from_slice(chunk));
    } else {
        out.extend_from_slice(bytes);
    }
}

/// Writes a null value.
pub fn null(out: &mut BytesMut, protocol: Protocol) {
    out.extend_from_slice(if protocol == Protocol::Resp3 { b"_\r\n" } else { b"$-1\r\n" });
}

/// Writes a null array.
pub fn null_array(out: &mut BytesMut, protocol: Protocol) {
    out.extend_from_slice(if protocol == Protocol::Resp3 { b"_\r\n" } else { b"*-1\r\n" });
}

/// Writes the header of an array of `count` values.
pub fn array_header(out: &mut BytesMut, count: usize) {
    length(out, b'*', count);
}

/// Writes the header of a map of `pairs` key-value pairs, or of a flat array in RESP2.
pub fn map_header(out: &mut BytesMut, protocol: Protocol, pairs: usize) {
    if protocol == Protocol::Resp2 {
        length(out, b'*', pairs.saturating_mul(2));
    } else {
        length(out, b'%', pairs);
    }
}

/// The type byte of a map.
pub(crate) const MAP: u8 = b'%';
/// The type byte of [`Reply::Pairs`](crate::redis::Reply::Pairs) between shards and routers. It
/// extends RESP3, from whose encoding a router could not derive the one for RESP2.
pub(crate) const PAIRS: u8 = b'&';
/// Like [`PAIRS`], for [`Reply::PairMap`](crate::redis::Reply::PairMap).
pub(crate) const PAIR_MAP: u8 = b'^';
/// Like [`PAIRS`], for [`Reply::ByProtocol`](crate::redis::Reply::ByProtocol). It always has two
/// elements. Only JSON commands have such replies, so a router without those never receives one.
pub(crate) const BY_PROTOCOL: u8 = b'@';

/// Starts a reply that has one form for RESP2 and one for RESP3. Returns which of them to write.
pub(crate) fn by_protocol_header(out: &mut BytesMut, protocol: Protocol) -> [bool; 2] {
    match protocol {
        Protocol::Resp2 => [true, false],
        Protocol::Resp3 => [false, true],
        Protocol::Resp3WithResp2Nulls => {
            length(out, BY_PROTOCOL, 2);
            [true, true]
        }
    }
}

/// Like [`by_protocol_header`], but returns the forms to write.
pub(crate) fn by_protocol<T>(
    out: &mut BytesMut,
    protocol: Protocol,
    forms: [T; 2],
) -> impl Iterator<Item = T> + use<T> {
    let is_written = by_protocol_header(out, protocol);
    forms.into_iter().zip(is_written).filter_map(|(form, is_written)| is_written.then_some(form))
}

/// Writes an aggregate of the type [`MAP`], [`PAIRS`] or [`PAIR_MAP`].
pub(crate) fn pairs<T>(
    out: &mut BytesMut,
    protocol: Protocol,
    kind: u8,
    pairs: &[(T, T)],
    encode: impl Fn(&T, &mut BytesMut, Protocol),
) {
    let is_nested = pairs_header(out, protocol, kind, pairs.len());
    for (first, second) in pairs {
        if is_nested {
            array_header(out, 2);
        }
        encode(first, out, protocol);
        encode(second, out, protocol);
    }
}

/// Writes the header for [`pairs`]. Returns whether each pair needs an array header of its own.
pub(crate) fn pairs_header(out: &mut BytesMut, protocol: Protocol, kind: u8, count: usize) -> bool {
    let is_nested =
        matches!((kind, protocol), (PAIRS, Protocol::Resp3) | (PAIR_MAP, Protocol::Resp2));
    match (kind, protocol) {
        _ if is_nested => array_header(out, count),
        (_, Protocol::Resp3WithResp2Nulls) => length(out, kind, count),
        (PAIRS, _) => array_header(out, count.saturating_mul(2)),
        _ => map_header(out, protocol, count),
    }
    is_nested
}

/// Writes the header of a RESP3 aggregate such as a set, or of an array in RESP2.
pub fn aggregate_header(out: &mut BytesMut, protocol: Protocol, kind: u8, count: usize) {
    length(out, if protocol.has_resp3_types() { kind } else { b'*' }, count);
}

/// Writes a double (`,`) or a big number (`(`) given as text, or a bulk string in RESP2.
pub(crate) fn number(out: &mut BytesMut, protocol: Protocol, kind: u8, text: &[u8]) {
    if protocol.has_resp3_types() { line(out, kind, text) } else { bulk(out, text) }
}

/// Writes a boolean, or 1 or 0 in RESP2.
pub(crate) fn boolean(out: &mut BytesMut, protocol: Protocol, value: bool) {
    if protocol.has_resp3_types() {
        line(out, b'#', if value { b"t" } else { b"f" });
    } else {
        integer(out, value.into());
    }
}

/// Writes human-readable text as a verbatim string, or as a bulk string in RESP2.
pub fn verbatim(out: &mut BytesMut, protocol: Protocol, text: &str) {
    verbatim_as(out, protocol, *b"txt", text.as_bytes());
}

/// Writes a verbatim string with the given format, or a bulk string in RESP2.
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

/// Writes a command as an array of bulk strings. The first element is the command name.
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

pub(crate) fn length(out: &mut BytesMut, kind: u8, value: usize) {
    decimal_line(out, kind, false, value as u64);
}

/// Writes `<kind>[-]<digits>\r\n`, assembling it from the end.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_is_copied_whole_from_every_offset_in_a_page() {
        let source = Vec::from_iter((0..251_u8).cycle().take(5_000 + 4_096));
        let mut out = BytesMut::with_capacity(5_000);
        for value in source.windows(5_000) {
            out.clear();
            append(&mut out, value);
            assert_eq!(out, value);
        }
    }
}
