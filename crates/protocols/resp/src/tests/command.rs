//! Tests for [`CommandDecoder`]. Arbitrary input in arbitrary chunks is covered by `testing/fuzz`.

use bytes::{Bytes, BytesMut};

use super::chunked::{self, SMALL};
use crate::{Command, CommandDecoder, Decoded, LimitExceeded, Limits, ProtocolError, encode};

/// The commands decoded from a stream, and the error that ended it, if any.
type DecodeResult = (Vec<Decoded>, Option<ProtocolError>);

fn decode_chunks<'a>(limits: Limits, pieces: impl IntoIterator<Item = &'a [u8]>) -> DecodeResult {
    let mut decoder = CommandDecoder::new(limits);
    chunked::decode(|buffer| decoder.decode(buffer), pieces)
}

/// Decodes `stream` at once, and checks that decoding it byte by byte gives the same result.
fn decode_all(limits: Limits, stream: &[u8]) -> DecodeResult {
    let whole = decode_chunks(limits, [stream]);
    assert_eq!(
        decode_chunks(limits, stream.chunks(1)),
        whole,
        "results must not depend on chunking"
    );
    whole
}

fn command(args: &[&[u8]]) -> Decoded {
    Decoded::Command(Command::new(args))
}

fn check(stream: &[u8], expected: &[&[&[u8]]]) {
    let expected: Vec<_> = expected.iter().map(|args| command(args)).collect();
    assert_eq!(decode_all(Limits::default(), stream), (expected, None));
}

fn check_error(stream: &[u8], text: &str) {
    let (decoded, error) = decode_all(Limits::default(), stream);
    assert_eq!(decoded, []);
    assert_eq!(error.map(|error| error.to_string()).as_deref(), Some(text));
}

fn check_small(stream: &[u8], rejection: LimitExceeded) {
    let stream = [stream, b"PING\r\n"].concat();
    let expected = (vec![Decoded::Rejected(rejection), command(&[b"PING"])], None);
    assert_eq!(decode_all(SMALL, &stream), expected);
}

#[test]
fn arrays_of_bulk_strings() {
    check(b"*1\r\n$4\r\nPING\r\n", &[&[b"PING"]]);
    check(b"*2\r\n$3\r\nget\r\n$0\r\n\r\n", &[&[b"get", b""]]);
    check(
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\n\r\n*1\r\n$1\r\n\r\n\r\n",
        &[&[b"SET", b"k", b"\r\n*1\r\n$1\r\n\r\n"]],
    );
    check(b"*1\r\n$1\r\na\r\n*1\r\n$1\r\nb\r\n*1\r\n$1\r\n", &[&[b"a"], &[b"b"]]);
}

#[test]
fn empty_requests_are_skipped() {
    check(b"\r\n\n*0\r\n*-1\r\n*-10\r\n   \r\nPING\r\n", &[&[b"PING"]]);
}

#[test]
fn inline_commands() {
    check(b"PING\r\n", &[&[b"PING"]]);
    check(b"  set  k\tv \n", &[&[b"set", b"k", b"v"]]);
    check(b"set k \"a b\\x41\\x4\\n\\\"\\q\"\r\n", &[&[b"set", b"k", b"a bAx4\n\"q"]]);
    check(b"set k 'a \\' \\n \"b'\r\n", &[&[b"set", b"k", b"a ' \\n \"b"]]);
    check(b"set \"\" ''\n", &[&[b"set", b"", b""]]);
    check(b"foo\"bar\" baz\n", &[&[b"foobar", b"baz"]]);
    check(b"\x00\xff\n$3\n", &[&[b"\x00\xff"], &[b"$3"]]);
}

#[test]
fn malformed_inline_commands() {
    let unbalanced = "Protocol error: unbalanced quotes in request";
    for line in [&b"set \"k"[..], b"set 'k", b"set \"k\"v", b"set 'k'v", b"set \"k\\\"", b"\"\\"] {
        check_error(&[line, b"\r\n"].concat(), unbalanced);
    }
    check_error(&[b'A'; 65 * 1024 + 2], "Protocol error: too big inline request");
}

#[test]
fn malformed_frames() {
    let counts = "x 1x +1 01 - -0 3000000000 9223372036854775808 18446744073709551617";
    for stream in counts.split(' ').chain([""]).map(|count| format!("*{count}\r\n")) {
        check_error(stream.as_bytes(), "Protocol error: invalid multibulk length");
    }
    for stream in [&b"*1\rx"[..], b"*1\n$1\r\na\r\n", b"*99999999999999999999999999", b"*\0AAAA"] {
        check_error(stream, "Protocol error: invalid multibulk length");
    }
    let lengths = "x -1 -10 536870913 2000000000 9223372036854775807 -9223372036854775808 \
                   18446744073709551615 00";
    for stream in lengths.split(' ').chain([""]).map(|length| format!("*1\r\n${length}\r\n")) {
        check_error(stream.as_bytes(), "Protocol error: invalid bulk length");
    }
    check_error(b"*1\r\nfoo\r\n", "Protocol error: expected '$', got 'f'");
    check_error(b"*2\r\n$1\r\nx\r\n\r\n", "Protocol error: expected '$', got '\\r'");
    check_error(b"*1\r\n$1\r\nabc", "Protocol error: expected CRLF");
    check_error(b"*1\r\n$1\r\na\rb", "Protocol error: expected CRLF");
}

#[test]
fn limits_are_exact() {
    let at_limit = b"*4\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n$10\r\n0123456789\r\n";
    let expected = command(&[b"a", b"b", b"c", b"0123456789"]);
    assert_eq!(decode_all(SMALL, at_limit), (vec![expected], None));
    check_small(
        b"*5\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n$1\r\nd\r\n$1\r\ne\r\n",
        LimitExceeded::TooManyArguments { count: 5, limit: 4 },
    );
    check_small(
        b"*3\r\n$1\r\na\r\n$11\r\n0123456789a\r\n$1\r\nb\r\n",
        LimitExceeded::ArgumentTooLarge { bytes: 11, limit: 10 },
    );
    let ten = b"$10\r\n0123456789\r\n";
    let frame_of_64 = [b"*4\r\n", &ten[..], ten, ten, b"$3\r\nabc\r\n"].concat();
    assert_eq!(frame_of_64.len(), 64);
    let decoded = decode_all(SMALL, &frame_of_64);
    let expected = command(&[b"0123456789", b"0123456789", b"0123456789", b"abc"]);
    assert_eq!(decoded, (vec![expected], None));
    check_small(
        &[b"*4\r\n", &ten[..], ten, ten, b"$4\r\nabcd\r\n"].concat(),
        LimitExceeded::CommandTooLarge { limit: 64 },
    );
}

#[test]
fn inline_limits() {
    check_small(b"a b c d e\r\n", LimitExceeded::TooManyArguments { count: 5, limit: 4 });
    check_small(b"a 0123456789a\n", LimitExceeded::ArgumentTooLarge { bytes: 11, limit: 10 });
    let spaces = |count| [&vec![b' '; count][..], b"\r\n"].concat();
    assert_eq!(decode_all(SMALL, &spaces(32)), (vec![], None));
    assert_eq!(decode_all(SMALL, &spaces(33)), (vec![], Some(ProtocolError::InlineTooLarge)));
    let tight = Limits { max_command_bytes: 13, ..SMALL };
    let refused = Decoded::Rejected(LimitExceeded::CommandTooLarge { limit: 13 });
    assert_eq!(decode_all(tight, b"PING\n"), (vec![refused], None));
}

#[test]
fn a_refused_command_is_dropped_as_it_arrives() {
    let mut decoder = CommandDecoder::new(Limits::default());
    let mut buffer = BytesMut::from(&b"*2\r\n$3\r\nGET\r\n$536870912\r\n"[..]);
    let chunk = vec![b'x'; 64 * 1024];
    let mut left = 512 * 1024 * 1024;
    while left > 0 {
        buffer.extend_from_slice(&chunk);
        left -= chunk.len();
        assert_eq!(decoder.decode(&mut buffer), Ok(None));
        assert_eq!(buffer.len(), 0);
        assert!(buffer.capacity() <= 4 * chunk.len());
    }
    buffer.extend_from_slice(b"\r\n");
    let rejection =
        LimitExceeded::ArgumentTooLarge { bytes: 512 * 1024 * 1024, limit: 16 * 1024 * 1024 };
    assert_eq!(decoder.decode(&mut buffer), Ok(Some(Decoded::Rejected(rejection))));
}

#[test]
fn declared_sizes_do_not_allocate() {
    for stream in [&b"*2147483647\r\n"[..], b"*1048576\r\n", b"*1\r\n$16777216\r\n"] {
        let mut decoder = CommandDecoder::new(Limits::default());
        let mut buffer = BytesMut::from(stream);
        assert_eq!(decoder.decode(&mut buffer), Ok(None));
        assert!(buffer.capacity() < 1024);
    }
}

#[test]
fn missing_bytes_counts_the_rest_of_the_argument() {
    let mut decoder = CommandDecoder::new(Limits::default());
    let mut buffer = BytesMut::from(&b"*1\r\n$1000"[..]);
    assert_eq!(decoder.missing_bytes(&buffer), 0);
    assert_eq!(decoder.decode(&mut buffer), Ok(None));
    assert_eq!(decoder.missing_bytes(&buffer), 0);
    buffer.extend_from_slice(b"\r\nabc");
    assert_eq!(decoder.decode(&mut buffer), Ok(None));
    assert_eq!(decoder.missing_bytes(&buffer), 999);
}

#[test]
fn arguments_are_slices_of_the_buffer() {
    let mut buffer = BytesMut::new();
    let args: Vec<Vec<u8>> = (0..40_u8).map(|i| vec![i; usize::from(i)]).collect();
    encode::command(&mut buffer, &args);
    encode::command(&mut buffer, &["ping"]);
    let received = Bytes::copy_from_slice(&buffer);
    let (start, length) = (buffer.as_ptr().addr(), buffer.len());
    let mut decoder = CommandDecoder::new(Limits::default());
    let Ok(Some(Decoded::Command(first))) = decoder.decode(&mut buffer) else {
        panic!("expected a command");
    };
    let Ok(Some(Decoded::Command(second))) = decoder.decode(&mut buffer) else {
        panic!("expected a command");
    };
    assert_eq!([first.raw().as_ref(), second.raw()].concat(), received);
    assert_eq!((first.len(), first.args().len(), second.len()), (40, 40, 1));
    for (i, arg) in args.iter().enumerate() {
        let slice = first.arg_bytes(i).unwrap();
        assert_eq!(slice, arg);
        assert!(arg.is_empty() || (start..start + length).contains(&slice.as_ptr().addr()));
    }
    assert_eq!(first.arg(40), None);
    assert!(second.name_is("PING") && second.arg_is(0, "Ping") && !second.arg_is(1, "PING"));
}

#[test]
fn only_a_serialized_value_may_slightly_exceed_the_limit() {
    let is_accepted = |name: &str, n_bytes: usize| {
        let command = crate::Command::new(&[name, "key", "0", &"x".repeat(n_bytes)]);
        let mut decoder = crate::CommandDecoder::new(Limits::for_values(100));
        let decoded = decoder.decode(&mut command.raw().as_ref().into());
        matches!(decoded, Ok(Some(crate::Decoded::Command(_))))
    };
    let most = 100 + crate::MAX_PAYLOAD_OVERHEAD_BYTES;
    assert!(is_accepted("restore", most) && !is_accepted("restore", most + 1));
    assert!(is_accepted("SETEX", 100) && !is_accepted("SETEX", 101));
}

#[test]
fn only_the_commands_that_restore_a_value_may_carry_a_stored_one() {
    let mut decoder = CommandDecoder::new(Limits::for_values(20));
    decoder.admit_stored_values(30);
    for (start, n_bytes, is_accepted) in [
        ("SET k", 30, true),
        ("SET k", 31, false),
        ("RINGKV.IN 1 RINGKV.LOAD k", 30, true),
        ("MSET k", 21, false),
    ] {
        let line = format!("{start} {}", "v".repeat(n_bytes));
        let command = Command::new(&Vec::from_iter(line.split(' ')));
        let (decoded, _) = chunked::decode(|it| decoder.decode(it), command.raw().chunks(1));
        assert_eq!(matches!(decoded[..], [Decoded::Command(_)]), is_accepted, "{line}");
    }
}
