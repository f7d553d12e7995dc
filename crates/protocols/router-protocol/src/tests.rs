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
    for (token, max_reply_bytes, numbers_replies, term, expected) in [
        (None, None, false, 0, "RINGKV.HELLO 1 ROUTER c i  RESP3 TXN 7 MICROS 5"),
        (
            Some(&b"t"[..]),
            Some(8),
            true,
            9,
            "RINGKV.HELLO 1 ROUTER c i t RESP3 TXN 7 MICROS 6 8 9 p*",
        ),
    ] {
        let hello = Hello {
            cluster: b"c",
            incarnation: b"i",
            token,
            max_value_bytes: 7,
            max_reply_bytes,
            numbers_replies,
            term,
            audited_keys: numbers_replies.then_some(&b"p*"[..]),
        };
        assert_eq!(hello.reply_limit(), max_reply_bytes.unwrap_or(24 << 20));
        assert_eq!(text(&hello.command()), expected);
        assert_eq!(Hello::parse(&hello.command()), Some(hello));
    }
    for (rest, is_accepted) in [
        ("1 ROUTER c i t RESP3 TXN 7 MICROS 99", true),
        ("1 ROUTER c i t RESP3 TXN 7 MICROS 6 8", true),
        ("2 ROUTER c i t RESP3 TXN 7 MICROS 5", false),
        ("1 NODE c i t RESP3 TXN 7 MICROS 5", false),
        ("1 ROUTER c i t RESP3 TXN 7 MICROS", false),
        ("1 ROUTER c i", false),
    ] {
        let args: Vec<&str> = ["RINGKV.HELLO"].into_iter().chain(rest.split(' ')).collect();
        assert_eq!(Hello::parse(&Command::new(&args)).is_some(), is_accepted, "{rest}");
    }
    for (numbers_replies, version) in [(false, 5), (true, 6)] {
        let welcome = Welcome {
            numbers_replies,
            replies_after_fsync: false,
            commits_messages: true,
            sends_checkpoints: true,
            term: 9,
        };
        assert_eq!(sent(&welcome.reply()), format!("*5\r\n:{version}\r\n:0\r\n:1\r\n:1\r\n:9\r\n"));
        assert_eq!(Welcome::parse(&sent(&welcome.reply())), Some(welcome));
    }
    let previous_release = Welcome::parse(b"*3\r\n:5\r\n:0\r\n:1\r\n");
    assert_eq!(previous_release, Some(Welcome { commits_messages: true, ..Welcome::default() }));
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
