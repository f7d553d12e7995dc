//! Tests for [`ReplyDecoder`]. Arbitrary input in arbitrary chunks is covered by `testing/fuzz`.

use bytes::{Bytes, BytesMut};

use super::chunked::{self, SMALL};
use crate::{Limits, ProtocolError, ReplyDecoder};

type DecodeResult = (Vec<Bytes>, Option<ProtocolError>);

fn decode_chunks<'a>(limits: Limits, pieces: impl IntoIterator<Item = &'a [u8]>) -> DecodeResult {
    let mut decoder = ReplyDecoder::new(limits);
    chunked::decode(|buffer| decoder.decode(buffer), pieces)
}

fn decode_all(limits: Limits, stream: &[u8]) -> DecodeResult {
    let whole = decode_chunks(limits, [stream]);
    assert_eq!(
        decode_chunks(limits, stream.chunks(1)),
        whole,
        "results must not depend on chunking"
    );
    whole
}

/// Checks that the concatenation of `replies` decodes into the same replies.
fn check(replies: &[&[u8]]) {
    let (decoded, error) = decode_all(Limits::default(), &replies.concat());
    assert_eq!(error, None);
    assert_eq!(decoded, replies);
    for step in [1, 3, usize::MAX] {
        check_skipping(replies, step);
    }
}

/// Checks that skipping finds the end of each reply, and keeps no more than a header.
fn check_skipping(replies: &[&[u8]], step: usize) {
    let mut decoder = ReplyDecoder::new(Limits::default());
    let mut buffer = BytesMut::new();
    for reply in replies {
        let mut chunks = reply.chunks(step).peekable();
        while let Some(chunk) = chunks.next() {
            buffer.extend_from_slice(chunk);
            assert_eq!(decoder.skip(&mut buffer), Ok(chunks.peek().is_none()));
            assert!(buffer.len() < 8, "{buffer:?}");
        }
        assert!(buffer.is_empty());
    }
}

fn check_error(stream: &[u8], expected: &str) {
    let (replies, error) = decode_all(SMALL, stream);
    assert_eq!(replies, Vec::<Bytes>::new());
    let error = error.map(|error| error.to_string());
    assert_eq!(error, Some(format!("Protocol error: {expected}")), "{}", stream.escape_ascii());
}

#[test]
fn replies_of_both_protocols() {
    check(&[
        b"+OK\r\n",
        b"+\r\n",
        b"-ERR no\r\n",
        b":-12\r\n",
        b"$-1\r\n",
        b"$0\r\n\r\n",
        b"$4\r\n\r\n\r\n\r\n",
        b"*-1\r\n",
        b"*0\r\n",
        b"*2\r\n*2\r\n:1\r\n$1\r\na\r\n*0\r\n",
        b"*1\r\n*1\r\n*1\r\n*-1\r\n",
        b"_\r\n",
        b"=5\r\ntxt:a\r\n",
        b"%2\r\n+a\r\n*1\r\n:1\r\n+b\r\n%0\r\n",
        b"~2\r\n:1\r\n_\r\n",
        b"*3\r\n,1.5\r\n(12\r\n#t\r\n",
        b">2\r\n+message\r\n$1\r\nx\r\n",
    ]);
}

#[test]
fn malformed_replies() {
    for stream in [&b"$x\r\n"[..], b"$-2\r\n", b"*-2\r\n", b"%-1\r\n", b"=-1\r\n", b"$?\r\n"] {
        check_error(stream, "invalid length in reply");
    }
    check_error(b"%9223372036854775808\r\n", "invalid length in reply");
    check_error(b"hello\r\n", "unknown type of reply");
    check_error(b"*1\r\n\r\n", "unknown type of reply");
    check_error(b"+a\rb\r\n", "expected CRLF");
    check_error(b"+a\nb\r\n", "expected CRLF");
    check_error(b"$1\r\nabc", "expected CRLF");
}

#[test]
fn limits_are_exact() {
    let nested = |depth| [b"*1\r\n".repeat(depth), b":1\r\n".to_vec()].concat();
    assert_eq!(decode_all(SMALL, &nested(4)), (vec![nested(4).into()], None));
    check_error(&nested(5), "too deeply nested reply");

    let too_large = "oversized reply";
    let line = |length: usize| [b"+", &vec![b'a'; length - 3][..], b"\r\n"].concat();
    assert_eq!(decode_all(SMALL, &line(64)), (vec![line(64).into()], None));
    check_error(&line(65), too_large);
    let bulk = |length: usize| {
        [format!("${}\r\n", length - 7).as_bytes(), &vec![b'a'; length - 7], b"\r\n"].concat()
    };
    assert_eq!(decode_all(SMALL, &bulk(64)), (vec![bulk(64).into()], None));
    check_error(&bulk(65), too_large);
    check_error(&[b"*2000000000\r\n", &b":1\r\n".repeat(16)[..]].concat(), too_large);
}

#[test]
fn declared_sizes_do_not_allocate() {
    for stream in
        [&b"*9223372036854775807\r\n"[..], b"%4611686018427387903\r\n", b"$9223372036854775807\r\n"]
    {
        let mut decoder = ReplyDecoder::new(Limits::default());
        let mut buffer = BytesMut::from(stream);
        assert_eq!(decoder.decode(&mut buffer), Ok(None));
        assert!(buffer.capacity() < 1024);
    }
}

#[test]
fn elements_are_replaced_wherever_the_pieces_end() {
    let reply = bytes::Bytes::from("*4\r\n+a\r\n%1\r\n$1\r\nk\r\n*0\r\n+b\r\n+c\r\n");
    for end in 1..reply.len() {
        let rope = crate::Rope::Pieces(vec![reply.slice(..end), reply.slice(end..)]);
        let rope = rope.replace_elements(&[(0, ":1\r\n".into()), (2, "*0\r\n".into())]);
        assert_eq!(rope.pieces().concat(), b"*4\r\n:1\r\n%1\r\n$1\r\nk\r\n*0\r\n*0\r\n+c\r\n");
    }
}

#[test]
fn only_the_errors_of_the_outer_array_are_found_wherever_the_pieces_end() {
    let reply = bytes::Bytes::from("*4\r\n-A\r\n*1\r\n-B\r\n$2\r\n-C\r\n-D\r\n");
    for end in 1..reply.len() {
        let rope = crate::Rope::Pieces(vec![reply.slice(..end), reply.slice(end..)]);
        assert_eq!(rope.error_elements(), [(0, "-A\r\n".into()), (3, "-D\r\n".into())]);
    }
}
