use std::collections::BTreeSet;
use std::time::Duration;

use bytes::BytesMut;
use proptest::prelude::*;
use resp::Protocol;

use super::window::{MAX_ROUNDS, MIN_EXAMINED, MIN_ROUNDS, TIME_LIMIT};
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
#[derive(Debug, Default)]
struct Ring {
    keys: BTreeSet<u128>,
    /// The owner of each range, by its last point.
    owners: BTreeMap<u128, ShardIndex>,
    /// How many keys a shard examines in one chunk at most.
    max_examined: usize,
    /// Picks the order of the replies, and which chunks are refused because a range has moved.
    choices: Vec<usize>,
    round_trip: Duration,
    n_rounds: usize,
    n_chunks: usize,
    n_examined: usize,
}

impl Ring {
    /// Each shard has 100 ranges.
    fn even(n_shards: u32, n_keys: u32) -> Self {
        let point = |number: u32| Point::of(&number.to_be_bytes());
        let owner = |n: u32| (point(!n).slot().last().0, n % n_shards);
        Self {
            keys: (0..n_keys).map(|number| point(number).0).collect(),
            owners: (0..100 * n_shards).map(owner).collect(),
            max_examined: 2_048,
            ..Self::default()
        }
    }

    fn round(&self, walk: &mut Walk, now: Instant) -> Vec<(ShardIndex, u32, Bytes)> {
        let locate = |point: Point| {
            let found = self.owners.range(point.0..).next().map(|(last, it)| (*it, Point(*last)));
            Ok::<_, ()>(found.unwrap_or((0, Point::MAX)))
        };
        walk.take_round(now, locate).expect("a round")
    }

    /// Like a shard, returns a limited batch but never splits keys that share their upper 64 bits.
    fn run(&mut self, frame: &Bytes) -> Bytes {
        let command = Command::from_frame(frame).expect("a command");
        let ListRequest { ranges, max_examined, max_found } =
            ListRequest::parse(&command).expect("a listing");
        let (options, _) = ScanOptions::parse(&command, 4).expect("options");
        let mut found = ListReply { keys: vec![Vec::new(); ranges.len()], ..ListReply::default() };
        let mut previous = None;
        'ranges: for (range, keys) in ranges.iter().zip(&mut found.keys) {
            for key in self.keys.range(range.start().0..=range.last().0) {
                let splits = previous.replace(key >> 64) != Some(key >> 64);
                if splits && found.n_examined >= max_examined.min(self.max_examined) {
                    found.next = Some(Point(*key));
                    break 'ranges;
                }
                found.n_examined += 1;
                let name = Bytes::from(key.to_string());
                if max_found > 0 && options.matches(&name, "string") == Ok(true) {
                    keys.push(name);
                }
            }
        }
        self.n_chunks += 1;
        self.n_examined += found.n_examined;
        let mut out = BytesMut::new();
        found.into_reply().encode(&mut out, Protocol::Resp2);
        out.freeze()
    }

    fn drive(&mut self, mut walk: Walk) -> Value {
        let mut now = Instant::now();
        while !walk.is_done() {
            let mut round = self.round(&mut walk, now);
            assert!(!round.is_empty() && walk.next_start().is_none());
            self.n_rounds += 1;
            now += self.round_trip;
            while !round.is_empty() {
                let choice = self.choices.pop().unwrap_or(1);
                let (shard, number, frame) = round.swap_remove(choice % round.len());
                if choice.is_multiple_of(3) {
                    self.owners.insert((choice as u128) << 84, shard);
                    walk.requeue(number);
                } else {
                    walk.on_reply(number, &self.run(&frame));
                }
            }
        }
        walk.finish()
    }

    fn page(&mut self, cursor: &str, options: &str) -> (String, Vec<u128>) {
        let args = Vec::from_iter(["SCAN", cursor].into_iter().chain(options.split(' ')));
        let result = self.drive(Walk::scan(&Command::new(&args)).expect("a scan"));
        let [next, keys] = result.as_slice().expect("two parts") else { panic!() };
        (String::from_utf8_lossy(next.as_bytes().expect("text")).into_owned(), keys_of(keys))
    }

    /// Returns the pages of a whole SCAN.
    fn scan(&mut self, options: &str) -> Vec<Vec<u128>> {
        let mut pages = Vec::new();
        let mut cursor = "0".to_owned();
        loop {
            let (next, keys) = self.page(&cursor, options);
            pages.push(keys);
            if next == "0" {
                return pages;
            }
            assert!(parse_cursor(next.as_bytes()) > parse_cursor(cursor.as_bytes()));
            cursor = next;
        }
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
    let owners = prop::collection::btree_map(point, 0..4_u32, 0..60);
    let choices = prop::collection::vec(0..320_usize, 0..100);
    (keys, owners, choices, 0..2_u32).prop_map(|(keys, owners, choices, delay)| Ring {
        keys,
        owners,
        choices,
        max_examined: 3,
        round_trip: TIME_LIMIT * delay,
        ..Ring::default()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn every_key_is_visited_exactly_once(mut ring in rings()) {
        prop_assert_eq!(ring.drive(Walk::count()).as_integer(), Some(ring.keys.len() as i64));
        let found = keys_of(&ring.drive(Walk::keys("*".into(), MAX_KEYS_BYTES)));
        prop_assert_eq!(found, Vec::from_iter(ring.keys));
    }

    #[test]
    fn scanning_ends_and_misses_no_key(mut ring in rings(), count in 1..20, end in "[0-3]?") {
        let pages = ring.scan(&format!("COUNT {count} MATCH *{end}"));
        ring.keys.retain(|key| key.to_string().ends_with(&end));
        prop_assert_eq!(BTreeSet::from_iter(pages.concat()), ring.keys);
    }

    #[test]
    fn randomkey_finds_a_key_if_any_exists(mut ring in rings(), from in any::<u128>()) {
        let result = ring.drive(Walk::random_key(Point(from >> 34), ring::KeyHash::default()));
        prop_assert_eq!(result.is_null(), ring.keys.is_empty());
    }
}

#[test]
fn a_small_database_takes_few_rounds_on_any_number_of_shards_and_any_network() {
    for n_shards in [1, 3, 12, 48, 256] {
        let mut ring = Ring { round_trip: TIME_LIMIT, ..Ring::even(n_shards, 1_000) };
        for options in ["MATCH none", "MATCH none COUNT 1000", "COUNT 2000"] {
            ring.scan(options);
            let n_rounds = std::mem::take(&mut ring.n_rounds);
            assert!(n_rounds <= 12, "{n_shards} shards, {options}: {n_rounds}");
        }
        ring.n_chunks = 0;
        assert_eq!(ring.drive(Walk::count()), Value::Integer(1_000));
        assert_eq!((ring.n_rounds, ring.n_chunks), (1, n_shards as usize));
        ring.keys.clear();
        assert!(ring.drive(Walk::random_key(Point(1 << 127), ring::KeyHash::default())).is_null());
        assert!(ring.n_rounds <= 8, "{}", ring.n_rounds);
    }
}

#[test]
fn a_dense_database_takes_one_chunk_for_each_page_or_range() {
    let mut ring = Ring::even(3, 30_000);
    let pages = ring.scan("COUNT 10");
    assert!(pages.concat().iter().eq(&ring.keys), "each key is returned once");
    assert!(ring.n_chunks <= 3_000 + 300, "{}", ring.n_chunks);
    assert!(ring.n_examined <= 30_300, "{}", ring.n_examined);
}

#[test]
fn a_sparse_database_has_pages_of_about_the_requested_size() {
    let mut ring = Ring::even(48, 1_000);
    let pages = ring.scan("COUNT 10");
    assert!(pages.concat().iter().eq(&ring.keys), "each key is returned once");
    assert!(pages.iter().all(|page| page.len() < 20));
    assert!(ring.n_rounds <= 5 * pages.len(), "{}", ring.n_rounds);
    assert!(ring.n_examined <= 2_000, "{}", ring.n_examined);
}

#[test]
fn a_call_that_finds_nothing_is_limited_in_time_rounds_and_work() {
    let first_call = |max_examined, round_trip| {
        let mut ring = Ring { max_examined, round_trip, ..Ring::even(3, 10_000) };
        assert_ne!(ring.page("0", "MATCH none").0, "0");
        ring
    };
    assert_eq!(first_call(1, TIME_LIMIT).n_rounds, MIN_ROUNDS);
    assert_eq!(first_call(1, TIME_LIMIT / 10).n_rounds, 11);
    assert_eq!(first_call(1, Duration::ZERO).n_rounds, MAX_ROUNDS);
    assert!(first_call(2_048, Duration::ZERO).n_examined <= 3 * MIN_EXAMINED);
}

#[test]
fn refused_chunks_do_not_end_a_scan() {
    let choices = [vec![0; 8 * MAX_ROUNDS], vec![1]].concat();
    assert_eq!(Ring { choices, ..Ring::even(3, 0) }.scan("COUNT 5").len(), 1);
}

#[test]
fn an_error_or_an_unexpected_reply_ends_a_walk() {
    for (result, expected) in [
        ("-ERR broken\r\n".into(), "ERR broken".into()),
        ("+OK\r\n".into(), UNEXPECTED_REPLY),
        ("*2\r\n$1\r\nx\r\n:1\r\n".into(), UNEXPECTED_REPLY),
        (reply(Some(Point::MIN), Value::Integer(0)), UNEXPECTED_REPLY),
    ] {
        let mut walk = Walk::count();
        let round = Ring::even(2, 0).round(&mut walk, Instant::now());
        walk.on_reply(round[0].1, &result);
        assert!(!walk.is_done(), "a chunk is in flight");
        walk.requeue(round[1].1);
        assert_eq!(finish(walk), Value::Error(expected));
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
