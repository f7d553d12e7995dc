//! Checks that messages round-trip and that their wire format matches other releases.

use bytes::BytesMut;
use resp::Protocol;

use super::*;

const LOW: &str = "00000000000000000000000000000010";
const HIGH: &str = "000000000000000000000000000000ff";

fn range() -> RingRange {
    RingRange::new(Point(0x10), Point(0xff)).unwrap()
}

fn text(command: &Command) -> String {
    let args: Vec<_> = command.args().map(String::from_utf8_lossy).collect();
    args.join(" ")
}

fn sent(reply: &Reply) -> Bytes {
    let mut out = BytesMut::new();
    reply.encode(&mut out, Protocol::Resp2);
    out.freeze()
}

#[test]
fn handshakes_round_trip() {
    for (token, version, expected) in [
        (None, Version::Initial, "RINGKV.HELLO 1 ROUTER c i"),
        (Some(&b"t"[..]), Version::Initial, "RINGKV.HELLO 1 ROUTER c i t"),
        (None, Version::Resp3, "RINGKV.HELLO 1 ROUTER c i  RESP3"),
        (Some(&b"t"[..]), Version::Resp3, "RINGKV.HELLO 1 ROUTER c i t RESP3"),
        (None, Version::Transactions, "RINGKV.HELLO 1 ROUTER c i  RESP3 TXN"),
        (None, Version::Compact, "RINGKV.HELLO 1 ROUTER c i  RESP3 TXN 7 MICROS"),
        (None, Version::Headers, "RINGKV.HELLO 1 ROUTER c i  RESP3 TXN 7 MICROS 5"),
        (None, Version::Headers, "RINGKV.HELLO 1 ROUTER c i  RESP3 TXN 7 MICROS 5 8"),
    ] {
        let max_value_bytes = expected.contains('7').then_some(7);
        let max_reply_bytes = expected.contains('8').then_some(8);
        let hello = Hello {
            cluster: b"c",
            incarnation: b"i",
            token,
            version,
            max_value_bytes,
            max_reply_bytes,
        };
        assert_eq!(hello.reply_limit(), max_reply_bytes.unwrap_or(24 << 20));
        assert_eq!(text(&hello.command()), expected);
        assert_eq!(Hello::parse(&hello.command()), Some(hello));
    }
    let later = Vec::from_iter("RINGKV.HELLO 1 ROUTER c i t RESP3 TXN 7 MICROS 99".split(' '));
    assert_eq!(Hello::parse(&Command::new(&later)).unwrap().version, Version::NEWEST);
    for other in ["2 ROUTER c i", "1 NODE c i", "1 ROUTER c"] {
        let args: Vec<&str> = ["RINGKV.HELLO"].into_iter().chain(other.split(' ')).collect();
        assert_eq!(Hello::parse(&Command::new(&args)), None, "{other}");
    }
    for (replies_after_fsync, version, expected) in [
        (false, Version::Initial, "+OK\r\n"),
        (true, Version::Initial, "+OK ALWAYS\r\n"),
        (false, Version::Compact, "+OK COMPACT\r\n"),
        (true, Version::Compact, "+OK ALWAYS COMPACT\r\n"),
        (false, Version::Headers, "*3\r\n:5\r\n:0\r\n:1\r\n"),
    ] {
        let commits_messages = version == Version::Headers;
        let welcome = Welcome { version, replies_after_fsync, commits_messages };
        assert_eq!(sent(&welcome.reply()), expected);
        assert_eq!(Welcome::parse(expected.as_bytes()), Some(welcome));
    }
    assert_eq!(Welcome::parse(b"-WRONGNODE this is kv-1\r\n"), None);
}

#[test]
fn refusals_are_distinguished_from_ordinary_replies() {
    let owner = Some("kv-1".to_owned());
    for (refusal, expected) in [
        (RangeRefusal::Loading("no ring yet".to_owned()), "LOADING no ring yet".to_owned()),
        (RangeRefusal::Locked(range()), format!("FROZEN {LOW} {HIGH} LOCKED")),
        (RangeRefusal::Escaped(range()), format!("FROZEN {LOW} {HIGH} ESCAPED")),
        (RangeRefusal::MissingScript(range()), format!("FROZEN {LOW} {HIGH} NOSCRIPT")),
        (RangeRefusal::Frozen(range()), format!("FROZEN {LOW} {HIGH}")),
        (
            RangeRefusal::Moved { range: range(), epoch: 7, owner },
            format!("MOVED {LOW} {HIGH} 7 kv-1"),
        ),
        (
            RangeRefusal::Moved { range: range(), epoch: 0, owner: None },
            format!("MOVED {LOW} {HIGH} 0 ?"),
        ),
    ] {
        assert_eq!(refusal.text_for_router(), expected);
        let reply = sent(&Reply::Error(refusal.text_for_router()));
        assert_eq!(RangeRefusal::parse(&reply), Some(refusal));
    }
    for reply in [
        "-MOVED key belongs to kv-1; connect to the router\r\n",
        &format!("-FROZEN {HIGH} {LOW}\r\n"),
        "-ERR value is not an integer or out of range\r\n",
        "$6\r\n-ERR x\r\n",
        "-\r\n",
        "",
    ] {
        assert_eq!(RangeRefusal::parse(reply.as_bytes()), None, "{reply:?}");
    }
}

#[test]
fn chunk_and_resume_commands_round_trip() {
    assert_eq!(text(&resume(range())), format!("RINGKV.RESUME {LOW} {HIGH}"));
    assert_eq!(parse_range(&resume(range())), Ok(range()));
    let options = [Bytes::from("MATCH"), Bytes::from("a*")];
    let scan = chunk("RINGKV.SCAN", range(), 5, &options);
    assert_eq!(text(&scan), format!("RINGKV.SCAN {LOW} {HIGH} 5 MATCH a*"));
    assert_eq!(parse_chunk(&scan), Ok((range(), 5)));
    assert_eq!(scan.arg(CHUNK_OPTIONS), Some(&b"MATCH"[..]));
    for (next, found) in [(None, Reply::Integer(3)), (Some(Point(0x20)), Reply::Array(vec![]))] {
        let value = Value::parse(&sent(&found)).unwrap();
        let reply = Value::parse(&sent(&Reply::Array(vec![next_reply(next), found])));
        assert_eq!(parse_chunk_reply(reply.unwrap()), Some((next, value)));
    }
    for other in ["+OK\r\n", "*1\r\n$-1\r\n", "*2\r\n$1\r\nx\r\n:1\r\n"] {
        assert_eq!(parse_chunk_reply(Value::parse(&other.into()).unwrap()), None, "{other:?}");
    }
}
