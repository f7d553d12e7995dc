use std::collections::BTreeSet;

use bytes::BytesMut;
use proptest::prelude::*;
use resp::Protocol;

use super::*;

const MAX_KEYS_BYTES: usize = 1 << 20;

fn reply(next: Option<Point>, found: Value) -> Bytes {
    let next = Value::Bulk(next.map(|point| Bytes::from(point.to_string())));
    let mut out = BytesMut::new();
    Value::Array(Some(vec![next, found])).encode(&mut out, Protocol::Resp2);
    out.freeze()
}

fn finish(walk: Walk) -> Value {
    assert!(walk.is_done());
    walk.finish()
}

/// Parses a chunk's command into its range, its count and the remaining arguments.
fn args(frame: &Bytes) -> (RingRange, usize, Vec<String>) {
    let Ok(Value::Array(Some(args))) = Value::parse(frame) else { panic!("{frame:?}") };
    let text = |word: &Value| String::from_utf8_lossy(word.as_bytes().expect("text")).into_owned();
    let args: Vec<String> = args.iter().map(text).collect();
    let range =
        RingRange::new(args[1].parse().expect("a point"), args[2].parse().expect("a point"));
    (range.expect("a range"), args[3].parse().expect("a count"), args[4..].to_vec())
}

/// A model of a ring of keys, split into ranges, that executes chunks.
#[derive(Debug)]
struct Ring {
    keys: BTreeSet<u128>,
    ends: Vec<u128>,
}

impl Ring {
    fn range_last(&self, point: Point) -> Point {
        let ends = self.ends.iter().copied().filter(|end| *end >= point.0);
        Point(ends.min().unwrap_or(u128::MAX))
    }

    /// Like a shard, returns a limited batch but never splits keys that share their upper 64 bits.
    fn run(&self, frame: &Bytes, count_only: bool, max_keys: usize) -> Bytes {
        let (range, limit, _) = args(frame);
        let mut found = Vec::new();
        let mut next = None;
        for key in self.keys.range(range.start().0..=range.last().0) {
            let splits = found.last().is_none_or(|last: &u128| last >> 64 != key >> 64);
            if found.len() >= limit.min(max_keys) && splits {
                next = Some(Point(*key));
                break;
            }
            found.push(*key);
        }
        let found = if count_only {
            Value::Integer(i64::try_from(found.len()).expect("few"))
        } else {
            let name = |key: &u128| Value::Bulk(Some(Bytes::from(key.to_string())));
            Value::Array(Some(found.iter().map(name).collect()))
        };
        reply(next, found)
    }

    /// Runs a walk. `choose` picks which chunk in flight completes or is refused next.
    fn drive(&self, walk: &mut Walk, count_only: bool, choose: &mut impl FnMut() -> usize) {
        let mut in_flight: Vec<(u32, Bytes)> = Vec::new();
        let mut refusals = 100;
        while !walk.is_done() {
            while let Some(start) = walk.next_start() {
                in_flight.extend(walk.take_chunk(self.range_last(start)));
            }
            let choice = choose();
            let (number, frame) = in_flight.swap_remove(choice % in_flight.len());
            if choice.is_multiple_of(3) && refusals > 0 {
                refusals -= 1;
                walk.requeue(number);
            } else {
                walk.on_reply(number, &self.run(&frame, count_only, 5));
            }
        }
        assert!(in_flight.is_empty());
    }
}

fn keys_of(value: &Value) -> Vec<u128> {
    let key = |key: &Value| {
        let text = std::str::from_utf8(key.as_bytes().expect("text")).expect("digits");
        text.parse().expect("a number")
    };
    value.as_slice().expect("an array").iter().map(key).collect()
}

fn rings() -> impl Strategy<Value = Ring> {
    // Use few distinct cursors and upper halves, so that many keys share them.
    let parts = (0..20_u128, 0..3_u128, 0..4_u128);
    let point = parts.prop_map(|(cursor, half, low)| (cursor << 88) | (half << 64) | low);
    let keys = prop::collection::btree_set(point.clone(), 0..80);
    let ends = prop::collection::vec(point, 0..20);
    (keys, ends).prop_map(|(keys, ends)| Ring { keys, ends })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn every_key_is_visited_exactly_once(
        ring in rings(), choices in prop::collection::vec(any::<u8>(), 1..50),
    ) {
        let mut choices = choices.iter().cycle().enumerate();
        let mut choose = || choices.next().map_or(1, |(n, c)| usize::from(*c) + n);
        let mut walk = Walk::count();
        ring.drive(&mut walk, true, &mut choose);
        prop_assert_eq!(finish(walk).as_integer(), Some(ring.keys.len() as i64));
        let mut walk = Walk::keys(Bytes::from_static(b"*"), MAX_KEYS_BYTES);
        ring.drive(&mut walk, false, &mut choose);
        let mut found = keys_of(&finish(walk));
        found.sort_unstable();
        prop_assert_eq!(found, ring.keys.iter().copied().collect::<Vec<_>>());
    }

    #[test]
    fn scanning_ends_and_misses_no_key(ring in rings(), count in 1..20_u32) {
        let mut found = BTreeSet::new();
        let mut cursor = "0".to_owned();
        for _ in 0..1_000 {
            let command = Command::new(&["SCAN", &cursor, "COUNT", &count.to_string()]);
            let mut walk = Walk::scan(&command).expect("a scan");
            let mut n = 0;
            ring.drive(&mut walk, false, &mut || { n += 1; n });
            let result = finish(walk);
            let [next, keys] = result.as_slice().expect("two parts") else { panic!() };
            found.extend(keys_of(keys));
            let before = parse_cursor(cursor.as_bytes());
            cursor = String::from_utf8_lossy(next.as_bytes().expect("text")).into_owned();
            if cursor == "0" {
                break;
            }
            prop_assert!(parse_cursor(cursor.as_bytes()) > before, "the cursor advances");
        }
        prop_assert_eq!(cursor, "0");
        prop_assert_eq!(found, ring.keys);
    }

    #[test]
    fn randomkey_finds_a_key_if_any_exists(ring in rings(), from in any::<u128>()) {
        let mut walk = Walk::random_key(Point(from >> 34));
        let mut n = 0;
        ring.drive(&mut walk, false, &mut || { n += 1; n });
        let result = finish(walk);
        prop_assert_eq!(result.is_null(), ring.keys.is_empty());
    }
}

#[test]
fn filters_are_sent_with_each_chunk() {
    let command = Command::new(&["SCAN", "0", "match", "a*", "COUNT", "7", "TYPE", "string"]);
    let mut walk = Walk::scan(&command).expect("a scan");
    let (number, frame) = walk.take_chunk(Point(9)).expect("a chunk");
    let (range, count, rest) = args(&frame);
    assert_eq!((range.start(), range.last(), count), (Point(0), Point(9), 7));
    assert_eq!(rest, ["match", "a*", "TYPE", "string"]);
    assert_eq!(walk.next_start(), None, "a scan sends one chunk at a time");
    walk.on_reply(number, &reply(None, Value::Array(Some(vec![Value::Bulk(Some("ab".into()))]))));
    assert_eq!(walk.next_start(), Some(Point(10)));
    let (_, frame) = walk.take_chunk(Point(19)).expect("a chunk");
    assert_eq!(args(&frame).1, 6, "the limit must be COUNT minus the keys found so far");
}

#[test]
fn an_error_or_an_unexpected_reply_ends_a_walk() {
    for (result, expected) in [
        ("-ERR broken\r\n", "ERR broken"),
        ("+OK\r\n", "ERR a shard sent an unexpected reply"),
        ("*2\r\n$1\r\nx\r\n:1\r\n", "ERR a shard sent an unexpected reply"),
    ] {
        let mut walk = Walk::count();
        let (first, _) = walk.take_chunk(Point(9)).expect("a chunk");
        let (second, _) = walk.take_chunk(Point(19)).expect("a chunk");
        walk.on_reply(first, &Bytes::from_static(result.as_bytes()));
        assert!(!walk.is_done(), "a chunk is in flight");
        assert_eq!(walk.next_start(), None);
        walk.on_reply(second, &reply(None, Value::Integer(1)));
        assert_eq!(finish(walk), Value::Error(Bytes::from_static(expected.as_bytes())));
    }
}

#[test]
fn refused_chunks_do_not_end_a_scan() {
    let command = Command::new(&["SCAN", "0", "COUNT", "5"]);
    let mut walk = Walk::scan(&command).expect("a scan");
    let middle = Point(1 << 127);
    let (number, _) = walk.take_chunk(middle).expect("a chunk");
    walk.on_reply(number, &reply(None, Value::Array(Some(Vec::new()))));
    for _ in 0..=MAX_SCAN_CHUNKS {
        assert_eq!(walk.next_start(), middle.next(), "the refused chunk is retried");
        let (number, _) = walk.take_chunk(Point::MAX).expect("a chunk");
        walk.requeue(number);
    }
    let (number, _) = walk.take_chunk(Point::MAX).expect("a chunk");
    walk.on_reply(number, &reply(None, Value::Array(Some(Vec::new()))));
    assert!(walk.is_done());
}

#[test]
fn a_scan_goes_on_for_longer_through_empty_ranges_than_through_full_ones() {
    for (is_partial, limit) in [(false, MAX_SCAN_CHUNKS), (true, MAX_PARTIAL_SCAN_CHUNKS)] {
        let mut walk = Walk::scan(&Command::new(&["SCAN", "0"])).expect("a scan");
        for n in 1..=limit as u128 {
            assert!(!walk.is_done());
            let last = Point(n << 110);
            let (number, _) = walk.take_chunk(last).expect("a chunk");
            let next = is_partial.then_some(last);
            walk.on_reply(number, &reply(next, Value::Array(Some(Vec::new()))));
        }
        assert!(walk.is_done());
    }
}

#[test]
fn a_flush_takes_one_chunk_for_each_shard_and_covers_no_range_twice() {
    let range = |n: u128| RingRange::new(Point(10 * n), Point(10 * n + 5)).expect("a range");
    let owned: RangeSet = (0..3).map(range).collect();
    let mut walk = Walk::flush(false);
    let (refused, _) = walk.take_flush(&owned).expect("a chunk");
    let (other, _) = walk.take_flush(&owned.complement()).expect("a chunk");
    assert_eq!(walk.next_start(), None);
    walk.on_reply(other, &reply(None, Value::Integer(0)));
    walk.requeue(refused);

    // The other shard has taken over the whole ring.
    let (number, frame) = walk.take_flush(&RangeSet::full()).expect("a chunk");
    let more = [10, 15, 20, 25].map(|point| Point(point).to_string());
    assert_eq!(args(&frame), (range(0), FLUSH_CHUNK, more.to_vec()));
    walk.on_reply(number, &reply(Some(Point(20)), Value::Integer(0)));
    let (number, frame) = walk.take_flush(&RangeSet::full()).expect("a chunk");
    assert_eq!(args(&frame), (range(2), FLUSH_CHUNK, Vec::new()));
    walk.on_reply(number, &Bytes::from_static(b"-ERR failed\r\n"));
    let Value::Error(error) = finish(walk) else { panic!("not an error") };
    assert!(error.ends_with(b"(a part of the ring was already flushed)"), "{error:?}");
}
