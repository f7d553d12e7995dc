//! Pure. Tests that a paged string behaves like an ordinary one, and costs what it touches.

use shell::rng::SplitMix64;
use store::Kind;

use super::*;

impl Fixture {
    fn kind(&mut self, key: &str) -> Option<Kind> {
        self.sync();
        let key = RecordKey::of(serving().key_hash(0), key.as_bytes());
        self.store.get(&key).unwrap().map(|record| record.kind)
    }

    /// A shard of a cluster whose upgrade has not been finalized.
    fn before_finalization() -> Self {
        let mut shard = Self::new();
        shard.publish(&RangeTable { version: ring::ClusterVersion::V0_5, ..serving() });
        shard
    }

    /// Stores `n_bytes` letters, the last of which is appended.
    fn append_to_long(&mut self, key: &str, n_bytes: usize) {
        self.call(&format!("SET {key} {}", "x".repeat(n_bytes - 1)));
        self.sync();
        assert_eq!(self.reply(&format!("APPEND {key} y")), Reply::count(n_bytes));
        self.sync();
    }
}

fn bit(model: &[u8], index: usize) -> bool {
    model.get(index / 8).is_some_and(|byte| byte << (index % 8) & 0x80 != 0)
}

fn patch(model: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    model.resize(model.len().max(offset + bytes.len()), 0);
    model[offset..][..bytes.len()].copy_from_slice(bytes);
}

fn put_bit(model: &mut Vec<u8>, index: usize, is_set: bool) {
    let mask = 0x80 >> (index % 8);
    let byte = model.get(index / 8).map_or(0, |byte| byte & !mask);
    patch(model, index / 8, &[if is_set { byte | mask } else { byte }]);
}

/// Makes a random change or read of the key `s`, and compares its reply with the model's.
fn step(shard: &mut Fixture, model: &mut Vec<u8>, random: &mut SplitMix64) {
    let mut below = |limit: usize| (random.next_u64() % limit as u64) as usize;
    // Most offsets are next to the end of a chunk.
    let spread = [5, 5, 4_000][below(3)];
    let offset = (below(12) * 4_000 + below(spread)).saturating_sub(2);
    let n_bytes = [1, 3, 700, 4_000, 9_000][below(5)];
    let mut bytes = vec![[0, u8::MAX, 0x5a][below(3)]; n_bytes];
    bytes[below(n_bytes)] ^= (below(2) * below(256)) as u8;
    let (index, wanted) = (offset * 8 + below(8), below(2));
    let last = index + below(n_bytes * 8);
    let bits = index..(last + 1).min(model.len() * 8);
    let (line, expected) = match below(9) {
        0 | 1 => {
            patch(model, offset, &bytes);
            let args =
                [b"SETRANGE", &b"s"[..], offset.to_string().as_bytes(), &bytes].map(Vec::from);
            return assert_eq!(shard.call_command(&Command::new(&args)), model.len().to_string());
        }
        2 => {
            bytes.truncate(700);
            model.extend(&bytes);
            let command = Command::new(&[b"APPEND", &b"s"[..], &bytes]);
            return assert_eq!(shard.call_command(&command), model.len().to_string());
        }
        3 => {
            let old = bit(model, index);
            put_bit(model, index, wanted == 1);
            (format!("SETBIT s {index} {wanted}"), Reply::flag(old))
        }
        4 => {
            let (new, other) = (below(2) * below(1 << 20), index.saturating_sub(9));
            let field = |model: &[u8], start| {
                Reply::count(
                    (start..start + 20).fold(0, |n, at| n << 1 | usize::from(bit(model, at))),
                )
            };
            let old = field(model, index);
            (0..20).for_each(|at| put_bit(model, index + at, new >> (19 - at) & 1 == 1));
            let replies = Reply::Array(vec![old, field(model, other)]);
            (format!("BITFIELD s SET u20 {index} {new} GET u20 {other}"), replies)
        }
        5 => (format!("GETBIT s {index}"), Reply::flag(bit(model, index))),
        6 => {
            let part = Vec::from_iter(model.iter().copied().skip(offset).take(n_bytes));
            (format!("GETRANGE s {offset} {}", offset + n_bytes - 1), Reply::Bulk(part.into()))
        }
        7 => {
            let n_ones = bits.filter(|at| bit(model, *at)).count();
            (format!("BITCOUNT s {index} {last} BIT"), Reply::count(n_ones))
        }
        _ => {
            let found = bits.into_iter().find(|at| bit(model, *at) == (wanted == 1));
            let expected = found.map_or(Reply::Integer(-1), Reply::count);
            (format!("BITPOS s {wanted} {index} {last} BIT"), expected)
        }
    };
    assert!(shard.reply(&line) == expected, "{line}");
}

#[test]
fn random_commands_agree_with_a_vector() {
    for seed in 0..12 {
        let mut shard = if seed == 0 { Fixture::before_finalization() } else { Fixture::new() };
        let (mut random, mut model) = (SplitMix64::new(seed), vec![b'x'; 1 << (seed + 5)]);
        if seed % 3 == 2 {
            shard.executor.state.data.max_buffer_bytes = 8 << 10;
        }
        shard.call_command(&Command::new(&[b"SET", &b"s"[..], &model]));
        for _ in 0..150 {
            step(&mut shard, &mut model, &mut random);
            assert!(shard.reply("GET s") == Reply::Bulk(model.clone().into()), "seed {seed}");
            shard.sync();
        }
        assert_eq!(shard.kind("s"), Some(if seed == 0 { Kind::String } else { Kind::PagedString }));
        shard.collect_all();
        assert!(shard.reply("GET s") == Reply::Bulk(model.into()), "seed {seed}");
        shard.call("DEL s");
        shard.collect_listed();
        assert_eq!(shard.n_pages(), 0, "seed {seed}");
    }
}

#[test]
fn every_command_sees_an_ordinary_string() {
    let lines = "GET s; MGET s {s}l s; STRLEN s; TYPE s; OBJECT ENCODING s; DUMP s; \
        GETRANGE s -3 -1; BITCOUNT s; BITCOUNT s -9 -1; BITPOS s 0; BITPOS s 1 -2; \
        BITPOS s 0 20000; \
        BITFIELD_RO s GET i64 159980; BITFIELD s SET u8 0 1 SET u8 0 120; SETBIT s 1 1; \
        SETRANGE s 9 ''; APPEND s ''; SETRANGE s 0 x; APPEND s z; GETEX s PX 7; GETEX s PERSIST; \
        PEXPIRE s 9; GETDEL s; GETSET s v; SET s v GET; SET s v KEEPTTL; SET s v IFEQ @; \
        SET s v IFNE @; DELEX s IFEQ @; DELEX s IFNE @; DELIFEQ s @; INCR s; INCRBYFLOAT s 1; \
        LCS s {s}short; SORT {s}l BY * ALPHA GET * GET *->f; PFADD s a; PFCOUNT s; PFMERGE {s}t s; \
        BITOP XOR {s}t s {s}short; BITOP NOT s s; COPY s {s}t; RENAME s {s}t; MOVE s 1; \
        LLEN s; HGET s f; SMEMBERS s; XLEN s; ZUNION 1 s; JSON.GET s; SORT s; \
        EVAL return(redis.call('APPEND',KEYS[1],'z')..redis.call('GET',KEYS[1])) 1 s";
    let value = "x".repeat(19_999) + "y";
    let mut shards = [Fixture::new(), Fixture::before_finalization()];
    for line in lines.split("; ") {
        let [paged, ordinary] = shards.each_mut().map(|shard| {
            shard.engine.faults().cached_keys = None;
            for line in ["DEL {s}t {s}l", "RPUSH {s}l s {s}short", "SET {s}short xy"] {
                shard.call(line);
            }
            shard.append_to_long("s", value.len());
            shard.call("PEXPIRE s 1000");
            let (kind, watched) = (shard.kind("s"), shard.call_as_router("WATCH s"));
            let reply = shard.call_cold(&line.replace('@', &value));
            shard.engine.faults().cached_keys = None;
            let is_changed = shard.call_as_router("WATCH s") != watched;
            let after = ["GET s", "PTTL s", "GET {s}t", "PTTL {s}t"].map(|line| shard.call(line));
            (kind, (reply, is_changed, after))
        });
        assert_eq!((paged.0, ordinary.0), (Some(Kind::PagedString), Some(Kind::String)));
        assert!(paged.1 == ordinary.1, "{line}: {:.99}", paged.1.0);
    }
}

#[test]
fn a_command_costs_what_it_touches() {
    for n_bytes in [100_000, 1_000_000] {
        let mut shard = Fixture::new();
        shard.append_to_long("s", n_bytes);
        for (line, max_read_bytes, max_written_bytes) in [
            ("SETBIT s 400000 1", 17_000, 5_500),
            ("BITFIELD s INCRBY u16 400016 1", 17_000, 5_500),
            ("SETRANGE s 50000 abc", 12_000, 5_500),
            ("APPEND s abc", 12_000, 5_500),
            ("GETBIT s 400000", 6_000, 0),
            ("GETRANGE s 50000 50100", 6_000, 0),
            ("BITCOUNT s 50000 50100", 6_000, 0),
            ("BITPOS s 1 50000 50100", 6_000, 0),
            ("BITPOS s 1", 6_000, 0),
            ("BITFIELD_RO s GET u16 400016", 6_000, 0),
            ("STRLEN s", 1_000, 0),
        ] {
            shard.engine.faults().n_read_bytes = 0;
            assert!(!shard.call(line).starts_with("ERR"), "{line}");
            let n_read = shard.engine.faults().n_read_bytes;
            let n_written = shard.executor.state.data.writer.pending_bytes();
            assert!(n_read <= max_read_bytes, "{line} reads {n_read} of {n_bytes} bytes");
            assert!(n_written <= max_written_bytes, "{line} writes {n_written} of {n_bytes} bytes");
            shard.sync();
        }
    }
}

#[test]
fn zeros_take_no_space() {
    let mut shard = Fixture::new();
    for bit in (1..=20).rev() {
        shard.call(&format!("SETBIT s {} 1", bit * 399_999));
    }
    assert_eq!((shard.n_pages(), shard.call("BITCOUNT s")), (0, "20".into()));
    assert!(matches!(shard.reply("MEMORY USAGE s"), Reply::Integer(..500)));
    assert_eq!(shard.call("COPY s {s}copy"), "1");
    assert!(matches!(shard.reply("MEMORY USAGE {s}copy"), Reply::Integer(..500)));
    assert!(shard.reply("GET {s}copy") == shard.reply("GET s"));
    for bit in 1..=20 {
        shard.call(&format!("SETBIT s {} 0", bit * 399_999));
    }
    assert!(shard.reply("GET s") == Reply::Bulk(vec![0; 999_998].into()));
}

/// A string of 100 chunks. The first `n_chunks` have `n_bytes` letters, `step` bytes apart.
fn pattern(n_chunks: usize, n_bytes: usize, step: usize) -> Vec<u8> {
    let mut value = vec![0; 400_000];
    for chunk in value.chunks_mut(4_000).take(n_chunks) {
        chunk.iter_mut().step_by(step).take(n_bytes).for_each(|byte| *byte = b'x');
    }
    value
}

#[test]
fn a_whole_string_is_paged_if_it_is_mostly_zeros_and_that_saves_space() {
    for (value, is_sparse) in [
        (pattern(0, 0, 1), true),
        (pattern(100, 1, 1), true),
        (pattern(100, 4, 1_000), true),
        (pattern(49, 4_000, 1), true),
        (pattern(51, 4_000, 1), false),
        (pattern(100, 2, 3_999), false),
        (vec![0; 16 << 10], true),
        (vec![0; (16 << 10) - 1], false),
    ] {
        let n_bytes = commands::stored_string_bytes(&value);
        assert_eq!(n_bytes < value.len(), is_sparse, "{n_bytes}");
        for (mut shard, may_page) in
            [(Fixture::new(), true), (Fixture::before_finalization(), false)]
        {
            shard.call_command(&Command::new(&[&b"SET"[..], b"s", &value, b"PX", b"7"]));
            shard.sync();
            shard.call_command(&Command::new(&[&b"SET"[..], b"{s}new", &value, b"NX"]));
            shard.sync();
            let Reply::Bulk(payload) = shard.reply("DUMP s") else { panic!("no payload") };
            shard.call_command(&Command::new(&[&b"RESTORE"[..], b"{s}restored", b"7", &payload]));
            shard.sync();
            shard.call("BITOP AND {s}and s {s}new");
            let kind = if is_sparse && may_page { Kind::PagedString } else { Kind::String };
            for (key, ttl) in [("s", "7"), ("{s}new", "-1"), ("{s}restored", "7"), ("{s}and", "-1")]
            {
                assert_eq!(shard.kind(key), Some(kind), "{key} of {n_bytes}");
                assert_eq!(shard.call(&format!("PTTL {key}")), ttl, "{key}");
                assert!(shard.reply(&format!("GET {key}")) == Reply::Bulk(value.clone().into()));
                shard.call(&format!("SET {key} short"));
            }
            shard.collect_all();
            assert_eq!(shard.n_pages(), 0);
        }
    }
}

#[test]
fn a_sparse_string_stays_paged_beyond_the_limit_for_copying_collections() {
    let n_bytes = commands::collection::MAX_COPIED_BYTES + 1;
    let value = [vec![b'x'; n_bytes], vec![0; n_bytes + 2]].concat();
    let mut shard = Fixture::new();
    (shard.limits().max_value_bytes, shard.limits().max_reply_bytes) =
        (value.len(), usize::MAX / 2);
    assert_eq!(shard.call_command(&Command::new(&[&b"SET"[..], b"s", &value])), "OK");
    shard.sync();
    assert_eq!(shard.call("COPY s {s}copy"), "1");
    assert_eq!(["s", "{s}copy"].map(|key| shard.kind(key)), [Some(Kind::PagedString); 2]);
    assert!(shard.reply("GET {s}copy") == Reply::Bulk(value.into()));
}

#[test]
fn a_short_string_and_one_that_is_mostly_rewritten_stay_ordinary() {
    let mut shard = Fixture::new();
    shard.append_to_long("short", (16 << 10) - 1);
    shard.call(&format!("SETRANGE rewritten 20000 {}", "x".repeat(20_000)));
    assert_eq!(["short", "rewritten"].map(|key| shard.kind(key)), [Some(Kind::String); 2]);
}

#[test]
fn a_string_is_copied_beyond_the_limit_for_collections() {
    let n_bytes = commands::collection::MAX_COPIED_BYTES + 1;
    let mut shard = Fixture::new();
    shard.limits().max_value_bytes = n_bytes;
    shard.append_to_long("s", n_bytes);
    assert_eq!(shard.call("COPY s {s}copy"), "1");
    shard.sync();
    assert!(shard.reply("GET {s}copy") == shard.reply("GET s"));
}

#[test]
fn the_stored_form_stays_readable() {
    let mut shard = Fixture::new();
    shard.damage(b"s", include_bytes!("fixtures/paged-string.bin"));
    assert_eq!(shard.call("STRLEN s"), "20000");
    assert_eq!(shard.call("GETRANGE s 3997 4003"), r#""\x00abc\x00d\x00""#);
}
