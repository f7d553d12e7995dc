//! Pure. The subset of HTTP/2, gRPC and Protocol Buffers that etcd's calls need. Unlike a client
//! library, it can encode requests before timing starts, as is done for the other systems.

/// Largest batch that can be sent without handling frame size limits and flow control.
pub(crate) const MAX_BYTES: usize = 16_384;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The [`first_headers`] as indexes into the HPACK tables.
const LATER_HEADERS: &[u8] = b"\x83\x86\xc1\xc0\xbf\xbe";

/// The kind of a frame received from the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    Data,
    /// Trailers, which end a call.
    Trailers,
    Settings,
    Ping,
    Reset,
    Other,
}

impl FrameKind {
    /// Parses a frame header into its kind and payload length in bytes.
    pub(super) const fn parse([high, middle, low, kind, flags, ..]: [u8; 9]) -> (Self, usize) {
        let head = match kind {
            DATA => Self::Data,
            HEADERS if flags & END_STREAM != 0 => Self::Trailers,
            SETTINGS if flags & ACK == 0 => Self::Settings,
            PING if flags & ACK == 0 => Self::Ping,
            RST_STREAM | GOAWAY => Self::Reset,
            _ => Self::Other,
        };
        (head, u32::from_be_bytes([0, high, middle, low]) as usize)
    }
}

/// Encodes the connection preface, with a flow control window large enough for all responses.
pub(super) fn preface() -> Vec<u8> {
    let window_update = frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[]), window_update]
        .concat()
}

pub(super) fn settings_ack() -> Vec<u8> {
    frame(SETTINGS, ACK, 0, &[])
}

pub(super) fn pong(ping: &[u8]) -> Vec<u8> {
    frame(PING, ACK, 0, ping)
}

/// Encodes a Put. `call` numbers the calls on a connection, starting at 0.
pub(crate) fn put(call: u32, key: &[u8], value: &[u8]) -> Vec<u8> {
    request("Put", call, &[field(1, key), field(2, value)].concat())
}

/// Encodes a linearizable read of one key. It cannot share a connection with [`put`].
pub(crate) fn range(call: u32, key: &[u8]) -> Vec<u8> {
    request("Range", call, &field(1, key))
}

/// Encodes a Txn. It cannot share a connection with other kinds of call.
pub(crate) fn transaction(call: u32, fields: &[u8]) -> Vec<u8> {
    request("Txn", call, fields)
}

fn request(method: &str, call: u32, fields: &[u8]) -> Vec<u8> {
    let stream = 2 * call + 1;
    let message = [&[0][..], &(fields.len() as u32).to_be_bytes(), fields].concat();
    let headers = if call == 0 { first_headers(method) } else { LATER_HEADERS.to_vec() };
    let headers = frame(HEADERS, END_HEADERS, stream, &headers);
    [headers, frame(DATA, END_STREAM, stream, &message)].concat()
}

/// An HPACK block with POST, http, and four fields to add to the server's dynamic table.
fn first_headers(method: &str) -> Vec<u8> {
    let path = format!("/etcdserverpb.KV/{method}");
    let others = b"\x41\x09localhost\x5f\x10application/grpc\x40\x02te\x08trailers";
    [&[0x83, 0x86, 0x44, path.len() as u8][..], path.as_bytes(), others].concat()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let [_, length @ ..] = (payload.len() as u32).to_be_bytes();
    [&length[..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes a length-delimited field.
pub(super) fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let (mut field, mut length) = (vec![number << 3 | 2], bytes.len());
    while length >= 0x80 {
        field.push(length as u8 | 0x80);
        length >>= 7;
    }
    field.push(length as u8);
    field.extend_from_slice(bytes);
    field
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_is_two_frames_on_a_new_stream() {
        let data = b"\0\0\x0b\0\x01\0\0\0\x03\0\0\0\0\x06\x0a\x01k\x12\x01v";
        let expected = [b"\0\0\x06\x01\x04\0\0\0\x03", LATER_HEADERS, data].concat();
        assert_eq!(put(1, b"k", b"v"), expected);
        assert!(field(2, &[7; 300]).starts_with(&[0x12, 0xac, 0x02, 7]));
    }

    #[test]
    fn only_trailers_end_a_call() {
        let head = |flags| FrameKind::parse([0, 1, 2, HEADERS, flags, 0, 0, 0, 1]);
        assert_eq!(head(END_HEADERS), (FrameKind::Other, 258));
        assert_eq!(head(END_HEADERS | END_STREAM), (FrameKind::Trailers, 258));
    }
}
