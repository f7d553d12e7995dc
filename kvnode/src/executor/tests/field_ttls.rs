//! Pure. Tests how the TTLs of hash fields are stored, and how expired fields are removed.

use std::collections::{BTreeMap, BTreeSet};

use shell::rng::SplitMix64;
use store::{Kind, Sweeper};

use super::*;
use crate::executor::control::expiry::MAX_FIELDS_PER_HASH;

impl Fixture {
    /// Runs one round of the sweeper. Returns whether expired fields may remain.
    fn sweep(&mut self) -> bool {
        self.sync();
        let now_ms = self.executor.state.now_ms();
        let keys = Sweeper::new(self.store.clone()).next(now_ms, 1_000).unwrap().keys;
        let expired =
            self.control(|removed| ControlRequest::Expire { keys, may_wait: false, removed });
        self.sync();
        expired.has_more
    }

    /// The number of fields, including expired ones, of a hash that has field TTLs.
    fn n_stored_fields(&mut self, key: &str) -> Option<usize> {
        self.sync();
        let expiry = self.stored(key)?.field_expiry(&RecordKey::new(key.as_bytes()))?;
        Some(expiry.n_fields as usize)
    }

    /// Sets the fields `f0`, `f1` and so on.
    fn set_fields(&mut self, key: &str, options: &str, n_fields: usize) {
        let pairs: String = (0..n_fields).map(|n| format!(" f{n} {n}")).collect();
        assert_eq!(self.call(&format!("HSETEX {key} {options} FIELDS {n_fields}{pairs}")), "1");
    }

    fn words(&mut self, line: &str) -> Vec<String> {
        let reply = self.call(line);
        let words = reply.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty());
        words.map(str::to_owned).collect()
    }
}

#[test]
fn the_sweeper_removes_fields_in_batches_and_then_the_indexes() {
    let mut shard = Fixture::new();
    shard.set_fields("h", "PX 10", 2 * MAX_FIELDS_PER_HASH + 1);
    shard.call("HSET h lasting 1");
    let mut shard = shard.restarted();
    shard.time.advance(9);
    assert!(!shard.sweep());
    shard.time.advance(1);
    for n_left in [MAX_FIELDS_PER_HASH + 2, 2] {
        assert!(shard.sweep());
        assert_eq!(shard.n_stored_fields("h"), Some(n_left));
        assert_eq!(shard.call("HLEN h"), "1");
    }
    assert!(!shard.sweep());
    assert_eq!(shard.stored("h").unwrap().kind, Kind::LargeHash);
    assert_eq!(shard.call("HKEYS h"), r#"["lasting"]"#);
}

#[test]
fn one_sweep_removes_a_limited_number_of_fields_in_all() {
    let mut shard = Fixture::new();
    let keys = ["a", "b", "c", "d", "e"];
    for key in keys {
        shard.set_fields(key, "PX 10", MAX_FIELDS_PER_HASH);
        shard.call(&format!("HSET {key} lasting 1"));
    }
    shard.time.advance(10);
    assert!(shard.sweep());
    assert_eq!(keys.iter().filter_map(|key| shard.n_stored_fields(key)).count(), 1);
}

#[test]
fn a_hash_of_any_size_goes_with_its_last_field() {
    let mut shard = Fixture::new();
    shard.set_fields("h", "PX 10", 1_000);
    shard.sync();
    let count = format!("RINGKV.COUNT {} 1000", range_text(RingRange::FULL));
    assert_eq!(shard.call_as_router(&count), "[(nil), 1]");
    shard.time.advance(10);
    assert_eq!(shard.call_as_router(&count), "[(nil), 0]");
    assert!(!shard.sweep());
    assert_eq!(shard.stored("h"), None);
    shard.collect_listed();
    assert_eq!(shard.n_pages(), 0);
}

#[test]
fn fields_stay_in_a_range_that_is_not_served() {
    let mut shard = Fixture::new();
    shard.set_fields("h", "PX 10", 1);
    shard.call("HSETEX h EX 10 FIELDS 1 later 1");
    shard.time.advance(10);
    for (range_table, n_left) in [(frozen("h"), 2), (without("h"), 2), (serving(), 1)] {
        shard.publish(&range_table);
        assert!(!shard.sweep());
        assert_eq!(shard.n_stored_fields("h"), Some(n_left));
    }
}

#[test]
fn the_sweeper_finds_a_hash_after_changes_to_its_key() {
    for line in ["RENAME {h}old h", "COPY {h}old h", "RENAME h {h}new", "PERSIST h"] {
        let mut shard = Fixture::new();
        let key = if line.contains("old") { "{h}old" } else { "h" };
        shard.set_fields(key, "PX 10", 100);
        shard.call(&format!("HSETEX {key} EX 10 FIELDS 1 later 1"));
        shard.call(&format!("PEXPIRE {key} {}", if line == "PERSIST h" { 10 } else { 99 }));
        shard.sync();
        shard.call(line);
        shard.time.advance(10);
        shard.sweep();
        shard.call("RENAME {h}new h");
        assert_eq!(shard.n_stored_fields("h"), Some(1), "{line}");
    }
}

#[test]
fn the_stored_form_stays_readable() {
    let mut shard = Fixture::at(1_000);
    shard.damage(b"h", include_bytes!("fixtures/expiring-hash.bin"));
    assert_eq!(shard.call("HPEXPIRETIME h FIELDS 2 a b"), "[2000, -1]");
    shard.time.advance(1_000);
    assert_eq!(shard.call("HMGET h a b"), r#"[(nil), "2"]"#);
}

#[test]
fn a_field_whose_crc_is_the_prefix_of_the_indexes_is_like_any_other() {
    const NAME: &[u8] = b"\xff\xff\xff\xff";
    let mut shard = Fixture::new();
    assert!(commands::collection::member_key(&[], NAME).starts_with(NAME));
    shard.call_command(&Command::new(&[&b"HSET"[..], b"h", NAME, b"v", b"a", b"1"]));
    for line in ["HEXPIRE h 9 FIELDS 1 a", "HPERSIST h FIELDS 1 a"] {
        assert_eq!(shard.call(line), "[1]");
        assert_eq!(shard.call_command(&Command::new(&[&b"HGET"[..], b"h", NAME])), r#""v""#);
        assert_eq!(shard.call("HVALS h"), r#"["1", "v"]"#);
    }
}

#[test]
fn a_large_hash_behaves_like_a_map_whenever_the_sweeper_runs() {
    let mut shard = Fixture::new();
    let mut random = SplitMix64::new(47);
    shard.set_fields("h", "KEEPTTL", 600);
    let mut model: BTreeMap<_, _> = (0..600).map(|n| (format!("f{n}"), u64::MAX)).collect();
    for now_ms in 0..150_u64 {
        model.retain(|_, expiry_ms| *expiry_ms > now_ms);
        for _ in 0..20 {
            let name = format!("f{}", random.next_u64() % 600);
            let ttl = 1 + random.next_u64() % 50;
            let exists = model.contains_key(&name);
            let (line, reply, expiry_ms) = match random.next_u64() % 5 {
                0 => (format!("HSET h {name} 1"), if exists { "0" } else { "1" }, Some(u64::MAX)),
                1 => (format!("HDEL h {name}"), if exists { "1" } else { "0" }, None),
                2 => (format!("HSETEX h PX {ttl} FIELDS 1 {name} 1"), "1", Some(now_ms + ttl)),
                _ => {
                    let line = format!("HPEXPIRE h {ttl} FIELDS 1 {name}");
                    (line, if exists { "[1]" } else { "[-2]" }, exists.then_some(now_ms + ttl))
                }
            };
            assert_eq!(shard.call(&line), reply, "{line} at {now_ms}");
            model.remove(&name);
            model.extend(expiry_ms.map(|expiry_ms| (name, expiry_ms)));
        }
        if random.next_u64().is_multiple_of(40) {
            shard.sweep();
        }
        assert_eq!(shard.call("HLEN h"), model.len().to_string());
        let picks = BTreeSet::from_iter(shard.words("HRANDFIELD h 3"));
        assert!(picks.len() == 3 && picks.iter().all(|name| model.contains_key(name)));
        if now_ms.is_multiple_of(10) {
            let mut scanned = Vec::new();
            let mut cursor = "0".to_owned();
            while cursor != "0" || scanned.is_empty() {
                let mut page = shard.words(&format!("HSCAN h {cursor} NOVALUES COUNT 20"));
                cursor = page.remove(0);
                scanned.extend(page);
            }
            assert_eq!(scanned, shard.words("HKEYS h"));
            scanned.sort();
            assert!(scanned.iter().eq(model.keys()));
        }
        shard.time.advance(1);
    }
}
