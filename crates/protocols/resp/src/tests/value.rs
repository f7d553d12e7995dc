//! Tests for [`Value`] and the encoders.

use bytes::{Bytes, BytesMut};

use crate::redis::Reply;
use crate::{Limits, PIECE_BYTES, Protocol, ProtocolError, ReplyDecoder, Rope, Value, encode};

/// Also checks that transcoding agrees with parsing.
fn parse(frame: &[u8]) -> Result<Value, ProtocolError> {
    let frame = Bytes::copy_from_slice(frame);
    let parsed = Value::parse(&frame);
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let expected = parsed.clone().map(|value| written(|out| value.encode(out, protocol)));
        let text = |rope: Rope| rope.pieces().concat().escape_ascii().to_string();
        assert_eq!(Rope::from(frame.clone()).transcode(protocol).map(text), expected);
        assert_eq!(parsed.clone().map(|value| text(Rope::encode(value, protocol))), expected);
    }
    parsed
}

fn written(write: impl FnOnce(&mut BytesMut)) -> String {
    let mut out = BytesMut::new();
    write(&mut out);
    out.escape_ascii().to_string()
}

fn bulk(text: &'static str) -> Value {
    Value::Bulk(Some(text.into()))
}

#[test]
fn parsing() {
    for (frame, expected) in [
        (&b"$-1\r\n"[..], Value::Bulk(None)),
        (b"*-1\r\n", Value::Array(None)),
        (b"$4\r\na\r\nb\r\n", bulk("a\r\nb")),
        (b":+7\r\n", Value::Integer(7)),
        (b"=5\r\ntxt:a\r\n", Value::Verbatim(*b"txt", "a".into())),
        (b"~1\r\n_\r\n", Value::Set(vec![Value::Null])),
    ] {
        assert_eq!(parse(frame), Ok(expected));
    }
    for (frame, kind) in [
        (&b":1x\r\n"[..], "integer"),
        (b":9223372036854775808\r\n", "integer"),
        (b"_x\r\n", "null"),
        (b"#x\r\n", "boolean"),
        (b"=3\r\ntxt\r\n", "verbatim string"),
    ] {
        assert_eq!(parse(frame), Err(ProtocolError::InvalidScalar { kind }));
    }
}

#[test]
fn parsing_takes_exactly_one_reply() {
    let not_one = ProtocolError::InvalidReply("not exactly one");
    let frame = b"*2\r\n$1\r\na\r\n%1\r\n+k\r\n:1\r\n";
    for length in 0..frame.len() {
        assert_eq!(parse(frame.split_at(length).0), Err(not_one));
    }
    assert!(parse(frame).is_ok());
    assert_eq!(parse(b":1\r\n:2\r\n"), Err(not_one));
    assert_eq!(parse(b"*9223372036854775807\r\n"), Err(not_one));
}

#[test]
fn parsing_has_the_same_depth_limit_as_the_decoder() {
    let nested = |depth| [b"*1\r\n".repeat(depth), b"_\r\n".to_vec()].concat();
    let limit = Limits::default().max_reply_depth;
    assert!(parse(&nested(limit)).is_ok());
    assert_eq!(parse(&nested(limit + 1)), Err(ProtocolError::InvalidReply("too deeply nested")));
}

#[test]
fn a_relayed_reply_converts_to_what_a_server_would_send_directly() {
    for (reply, resp2, resp3) in [
        (Reply::Double("1.5".into()), "$3\r\n1.5\r\n", ",1.5\r\n"),
        (Reply::BigNumber("12".into()), "$2\r\n12\r\n", "(12\r\n"),
        (Reply::Boolean(true), ":1\r\n", "#t\r\n"),
        (Reply::Boolean(false), ":0\r\n", "#f\r\n"),
        (Reply::VerbatimAs(*b"mkd", "a".into()), "$1\r\na\r\n", "=5\r\nmkd:a\r\n"),
        (Reply::Set(vec![Reply::Null]), "*1\r\n$-1\r\n", "~1\r\n_\r\n"),
        (Reply::Array(vec![Reply::Boolean(true)]), "*1\r\n:1\r\n", "*1\r\n#t\r\n"),
        (
            Reply::Pairs(vec![(Reply::Ok, Reply::Null)]),
            "*2\r\n+OK\r\n$-1\r\n",
            "*1\r\n*2\r\n+OK\r\n_\r\n",
        ),
        (
            Reply::PairMap(vec![(Reply::Ok, Reply::Null)]),
            "*1\r\n*2\r\n+OK\r\n$-1\r\n",
            "%1\r\n+OK\r\n_\r\n",
        ),
        (
            Reply::by_protocol(Reply::Array(vec![Reply::Ok]), Reply::Array(vec![Reply::Null])),
            "*1\r\n+OK\r\n",
            "*1\r\n_\r\n",
        ),
        (Reply::NullArray, "*-1\r\n", "_\r\n"),
        (Reply::text("\r\n#t"), "$4\r\n\r\n#t\r\n", "$4\r\n\r\n#t\r\n"),
    ] {
        let mut relayed = BytesMut::new();
        reply.encode(&mut relayed, Protocol::Resp3WithResp2Nulls);
        assert_eq!(Value::is_resp2(&relayed), relayed == resp2, "{reply:?}");
        let value = parse(&relayed).unwrap();
        for (protocol, expected) in [(Protocol::Resp2, resp2), (Protocol::Resp3, resp3)] {
            let expected = expected.as_bytes().escape_ascii().to_string();
            assert_eq!(written(|out| reply.encode(out, protocol)), expected);
            assert_eq!(written(|out| value.encode(out, protocol)), expected);
        }
    }
}

#[test]
fn encoders() {
    let pairs = vec![(bulk("a"), Value::Push(vec![Value::Null])), (bulk("b"), Value::Array(None))];
    let value = Value::Map(pairs);
    let lines = [Value::Simple("a".into()), Value::Error("b".into()), Value::Integer(1)];
    for (expected, found) in [
        ("+OK\\r\\n", written(encode::ok)),
        ("+a  b\\r\\n", written(|out| encode::simple(out, "a\r\nb"))),
        ("-ERR a +b\\r\\n", written(|out| encode::error(out, "ERR a\n+b"))),
        (":-9223372036854775808\\r\\n", written(|out| encode::integer(out, i64::MIN))),
        (":0\\r\\n", written(|out| encode::integer(out, 0))),
        ("*18446744073709551615\\r\\n", written(|out| encode::array_header(out, usize::MAX))),
        ("=5\\r\\ntxt:a\\r\\n", written(|out| encode::verbatim(out, Protocol::Resp3, "a"))),
        ("$1\\r\\na\\r\\n", written(|out| encode::verbatim(out, Protocol::Resp2, "a"))),
        (
            "*4\\r\\n$1\\r\\na\\r\\n*1\\r\\n$-1\\r\\n$1\\r\\nb\\r\\n*-1\\r\\n",
            written(|out| value.encode(out, Protocol::Resp2)),
        ),
        (
            "%2\\r\\n$1\\r\\na\\r\\n>1\\r\\n_\\r\\n$1\\r\\nb\\r\\n_\\r\\n",
            written(|out| value.encode(out, Protocol::Resp3)),
        ),
        (
            "+a\\r\\n-b\\r\\n:1\\r\\n",
            written(|out| lines.iter().for_each(|line| line.encode(out, Protocol::Resp3))),
        ),
        (
            "-ERR Protocol error: invalid bulk length\\r\\n",
            written(|out| ProtocolError::InvalidBulkLength.encode(out)),
        ),
    ] {
        assert_eq!(found, expected);
    }
}

#[test]
fn a_reply_in_pieces_is_converted_without_copying_its_long_strings() {
    let pair = |len| (Value::Bulk(Some(vec![b'x'; len].into())), Value::Double("1.5".into()));
    let lengths = [1, PIECE_BYTES - 20, 100, 3 * PIECE_BYTES, 2];
    let value = Value::Pairs(lengths.map(pair).into());
    let mut frame = BytesMut::new();
    value.encode(&mut frame, Protocol::Resp3WithResp2Nulls);
    let mut decoder = ReplyDecoder::new(Limits::default());
    let mut buffer = BytesMut::new();
    let pieces = frame.chunks(1_000).map(|chunk| {
        buffer.extend_from_slice(chunk);
        decoder.decode(&mut buffer).unwrap().unwrap_or_else(|| decoder.take_parsed(&mut buffer))
    });
    let rope = Rope::Pieces(pieces.filter(|piece| !piece.is_empty()).collect());
    let longest = |rope: &Rope| rope.pieces().iter().max_by_key(|it| it.len()).unwrap().clone();
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut expected = BytesMut::new();
        value.encode(&mut expected, protocol);
        let encoded = Rope::encode(rope.parse().unwrap(), protocol);
        for converted in [encoded, rope.clone().transcode(protocol).unwrap()] {
            assert_eq!(converted.pieces().concat(), expected);
            assert!(longest(&rope).as_ptr_range().contains(&longest(&converted).as_ptr()));
        }
    }
}
