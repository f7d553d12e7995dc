use bytes::Bytes;
use commands::Failure;
use ring::{KeyHash, MIGRATED_PARTS, TagMigration};
use shard_api::{TagAnswer, TagRequest, TagStep, TaggedRecord};

use super::*;

/// Finds a key that migrates with the given part of the ring.
fn key_in(part: u16) -> String {
    let hash = KeyHash { hash_tags: migrating(part), database: 0 };
    let mut keys = (0..).map(|number| format!("{{{number}}}key"));
    keys.find(|key| hash.destination(key.as_bytes()).is_some()).expect("a key")
}

fn migrating(part: u16) -> HashTags {
    HashTags::Migrating(TagMigration { done: part, moving: true })
}

impl Bench {
    fn publish_tags(&mut self, ring_epoch: u64, hash_tags: HashTags) {
        self.publish(&Segments { ring_epoch, hash_tags, ..serving() });
    }

    fn migrate(&mut self, ring_epoch: u64, step: TagStep) -> Result<TagAnswer, Failure> {
        let request = TagRequest { ring_epoch, step };
        let done = self.control(|done| ControlRequest::MigrateTags { request, done });
        done.map(|(answer, _)| answer)
    }
}

#[test]
fn migrated_keys_are_served_before_and_after_the_move() {
    let mut bench = Bench::new();
    bench.publish_tags(1, HashTags::Off);
    let (key, other) = (key_in(9), key_in(10));
    for (line, answer) in [
        (format!("SET {key} value PXAT 99999999999999"), "OK"),
        ("SELECT 3".to_owned(), "OK"),
        (format!("HSET {key} field 7"), "1"),
        ("SELECT 0".to_owned(), "OK"),
        (format!("SET {other} stays"), "OK"),
    ] {
        assert_eq!(bench.ask(&line), answer, "{line}");
    }
    bench.publish_tags(2, migrating(9));
    for command in ["GET", "DEL", "TTL"] {
        let line = format!("{command} {key}");
        assert!(matches!(bench.run(&line), Verdict::Hold(Hold::Segments(_))), "{line}");
        assert!(bench.ask_as_router(&line).contains("FROZEN"), "{line}");
    }
    let flush = format!("RINGKV.FLUSH {} 9", range_text(RingRange::FULL));
    assert!(bench.ask_as_router(&flush).contains("FROZEN"));
    bench.router.resume(RingRange::FULL);
    assert_eq!(bench.ask(&format!("GET {other}")), "\"stays\"");
    let taken = bench.migrate(2, TagStep::Take { from: Point::MIN }).expect("taken");
    assert_eq!((taken.records.len(), taken.next), (2, None));
    for _ in 0..2 {
        bench.migrate(2, TagStep::Put(taken.records.clone())).expect("put");
    }
    bench.migrate(2, TagStep::Remove(taken.records)).expect("removed");
    let rest = bench.migrate(2, TagStep::Take { from: Point::MIN }).expect("taken");
    assert_eq!(rest, TagAnswer::default());

    bench.publish_tags(3, migrating(10));
    assert_eq!(bench.ask(&format!("GET {key}")), "\"value\"");
    assert_eq!(bench.ask(&format!("PEXPIRETIME {key}")), "99999999999999");
    bench.ask("SELECT 3");
    assert_eq!(bench.ask(&format!("HGET {key} field")), "\"7\"");
    assert!(matches!(bench.run("FLUSHALL"), Verdict::Walk(_)));
}

#[test]
fn invalid_migration_steps_are_rejected() {
    let mut bench = Bench::new();
    let (key, other) = (key_in(0), key_in(MIGRATED_PARTS - 1));
    let record = |key: &str, hash_tags| {
        let point = KeyHash { hash_tags, database: 0 }.point(key.as_bytes());
        let content = Record { version: 1, expiry_ms: None, kind: Default::default(), value: None };
        let (key, content) = (Bytes::copy_from_slice(key.as_bytes()), content.encode());
        TaggedRecord { point, key, content }
    };
    let put = |record| TagStep::Put(vec![record]);
    bench.publish_tags(4, migrating(0));
    for (ring_epoch, step, says) in [
        (3, TagStep::Take { from: Point::MIN }, "different ring"),
        (5, TagStep::Take { from: Point::MIN }, "different ring"),
        (4, put(record(&key, HashTags::Off)), "not migrating"),
        (4, put(record(&other, HashTags::On)), "not migrating"),
        (4, put(record(&key, HashTags::On)), "not migrating"),
        (4, put(TaggedRecord { content: Bytes::new(), ..record(&key, HashTags::On) }), "short"),
        (4, TagStep::Remove(vec![record(&other, HashTags::On)]), "not migrating"),
    ] {
        let refused = bench.migrate(ring_epoch, step.clone()).expect_err("refused");
        assert!(refused.into_text().contains(says), "{step:?}");
    }
}
