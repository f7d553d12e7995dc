//! Tests of the wire format's stability and of the rejection of malformed frames.

use std::fmt::Write as _;

use handoff::{Incarnation, Shard};
use net::link::{MAX_FRAME_BYTES, frame_len};
use proptest::prelude::*;
use ring::RingRange;

use super::*;

/// The released encoding of every version 1 frame. Never change existing lines.
const FIXTURE: &str = include_str!("../fixtures/wire-v1.txt");

fn shard(name: &str, incarnation: u128) -> Shard {
    Shard { name: name.to_owned(), incarnation: Incarnation(incarnation) }
}

fn cursor() -> Cursor {
    Cursor { point: Some(Point(0x0102)), watermark: 0x0304 }
}

fn hello(source: &str, target: &str, n_ranges: u128, status: SourceStatus) -> ToTarget {
    let ranges = (0..n_ranges).filter_map(|n| RingRange::new(Point(5 + 4 * n), Point(6 + 4 * n)));
    ToTarget::Hello(Box::new(Hello {
        id: HandoffId(1),
        cluster: ClusterId(2),
        source: shard(source, 3),
        target: shard(target, 4),
        ranges: ranges.collect(),
        epoch: 7,
        status,
    }))
}

fn to_target() -> Vec<(&'static str, ToTarget)> {
    let records = vec![
        (RecordKey::with_point(Point(9), b"key"), Bytes::from_static(b"record")),
        (RecordKey::with_point(Point(10), b""), Bytes::new()),
    ];
    vec![
        ("hello", hello("kv-0", "kv-1", 1, SourceStatus::Frozen)),
        ("chunk", ToTarget::Chunk(records)),
        ("watermark", ToTarget::Watermark(cursor())),
        ("watermark at the start", ToTarget::Watermark(Cursor::default())),
        ("heartbeat", ToTarget::Heartbeat { total: Moved { keys: 5, bytes: 6 } }),
        ("end", ToTarget::End(End { attempt: 1, watermark: 2, version_clock: 4 })),
        ("decide now", ToTarget::DecideNow),
        ("given", ToTarget::Given),
        ("dropped", ToTarget::Dropped),
        ("token", ToTarget::Token(Secret::new(b"t0ken").unwrap())),
    ]
}

fn to_source() -> Vec<(&'static str, ToSource)> {
    let moved = Moved { keys: 5, bytes: 6 };
    vec![
        ("not yet", ToSource::NotYet(cursor())),
        ("confirm", ToSource::Confirm { cursor: cursor(), received_bytes: 7, moved }),
        ("yes", ToSource::Yes(moved)),
        ("no", ToSource::No),
        ("settled", ToSource::Settled),
        ("failed", ToSource::Failed("why".to_owned())),
    ]
}

fn line(name: &str, frame: &[u8]) -> String {
    let mut line = format!("{name}: ");
    for byte in frame {
        write!(line, "{byte:02x}").unwrap();
    }
    line
}

/// Strips the length prefix, as a link does.
fn content(frame: &Bytes) -> Bytes {
    let length = frame_len(frame, MAX_FRAME_BYTES).unwrap().unwrap();
    assert_eq!(length, frame.len() - 4);
    frame.slice(4..)
}

#[test]
fn encoding_matches_the_released_fixture() {
    let mut lines = Vec::new();
    for (name, frame) in to_target() {
        let encoded = frame.encode();
        assert_eq!(ToTarget::decode(content(&encoded)).unwrap(), frame, "{name}");
        lines.push(line(name, &encoded));
    }
    for (name, frame) in to_source() {
        let encoded = frame.encode();
        assert_eq!(ToSource::decode(content(&encoded)).unwrap(), frame, "{name}");
        lines.push(line(name, &encoded));
    }
    let received = Received { cursor: cursor(), moved: Moved { keys: 5, bytes: 6 } };
    assert_eq!(Received::decode(received.encode()).unwrap(), received);
    lines.push(line("received", &received.encode()));
    assert_eq!(lines.join("\n"), FIXTURE.trim_end());
}

#[test]
fn a_frame_of_another_version_or_kind_is_refused() {
    let head = |version: u8, kind: u8| Bytes::from(vec![version, kind]);
    let newer = WIRE_VERSION + 1;
    assert_eq!(ToTarget::decode(head(newer, GIVEN)), Err(WireError::Version(newer)));
    assert_eq!(ToTarget::decode(head(WIRE_VERSION, NO)), Err(WireError::Kind(NO)));
    assert_eq!(ToSource::decode(head(WIRE_VERSION, GIVEN)), Err(WireError::Kind(GIVEN)));
}

#[test]
fn hello_has_bounded_names_and_ranges() {
    let is_accepted = |hello: ToTarget| ToTarget::decode(content(&hello.encode())).is_ok();
    let hello = |source: &str, target: &str, n| hello(source, target, n, SourceStatus::Copying);
    let n_ranges = |n: usize| hello("kv-0", "kv-1", n as u128);
    assert!(is_accepted(n_ranges(MAX_RANGES)));
    assert!(!is_accepted(n_ranges(MAX_RANGES + 1)));
    assert!(!is_accepted(n_ranges(0)));
    assert!(n_ranges(MAX_RANGES).encode().len() <= MAX_SHORT_FRAME_BYTES);
    for (length, is_valid) in
        [(0, false), (1, true), (MAX_NAME_BYTES, true), (MAX_NAME_BYTES + 1, false)]
    {
        let name = "k".repeat(length);
        assert_eq!(is_accepted(hello(&name, "kv-1", 1)), is_valid, "{length}");
        assert_eq!(is_accepted(hello("kv-0", &name, 1)), is_valid, "{length}");
    }
}

#[test]
fn hello_with_invalid_json_is_refused() {
    for text in ["", "{}", "[]", "null", "{\"id\":1}", &"[".repeat(100_000)] {
        let frame = [&[WIRE_VERSION, HELLO], text.as_bytes()].concat();
        assert_eq!(ToTarget::decode(Bytes::from(frame)), Err(WireError::Malformed));
    }
}

proptest! {
    #[test]
    fn truncated_or_overlong_frame_is_an_error(n in 0_usize..9, cut in 1_usize..30) {
        let (name, frame) = &to_target()[n];
        let frame = content(&frame.encode());
        // A chunk truncated at a record boundary is still valid.
        let cut = if *name == "chunk" { 1 + cut % 7 } else { cut.min(frame.len()) };
        prop_assert!(ToTarget::decode(frame.slice(..frame.len() - cut)).is_err());
        let longer = Bytes::from([&frame[..], &b"x"[..]].concat());
        prop_assert!(ToTarget::decode(longer).is_err());
    }
}
