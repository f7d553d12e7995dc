use bytes::Bytes;
use commands::CommandError;
use ring::{KeyHash, MIGRATION_PARTS, TagMigration};
use shard_api::{TagRequest, TagResponse, TagStep, TaggedRecord};

use super::*;

/// Finds a key that migrates with the given part of the ring.
fn key_in(part: u16) -> String {
    let hash = KeyHash { hash_tags: migrating(part), database: 0, ..KeyHash::default() };
    let mut keys = (0..).map(|number| format!("{{{number}}}key"));
    keys.find(|key| hash.destination(key.as_bytes()).is_some()).expect("a key")
}

fn migrating(part: u16) -> HashTags {
    HashTags::Migrating(TagMigration { done: part, moving: true })
}

impl Fixture {
    fn publish_tags(&mut self, ring_epoch: u64, hash_tags: HashTags) {
        let is_migrating = matches!(hash_tags, HashTags::Migrating(_));
        let admission = if is_migrating { Admission::Migrating } else { Admission::Admitted };
        self.publish(&RangeTable { admission, ring_epoch, hash_tags, ..serving() });
    }

    fn migrate(&mut self, ring_epoch: u64, step: TagStep) -> Result<TagResponse, CommandError> {
        let request = TagRequest { ring_epoch, step };
        let done = self.control(|done| ControlRequest::MigrateTags { request, done });
        done.map(|(response, _)| response)
    }
}

#[test]
fn keys_move_whole_while_no_client_is_served() {
    let mut fixture = Fixture::new();
    fixture.publish_tags(1, HashTags::Off);
    let (key, other) = (key_in(9), key_in(10));
    for (line, response) in [
        (format!("SET {key} value PXAT 99999999999999"), "OK"),
        ("SELECT 3".to_owned(), "OK"),
        (format!("HSET {key} field 7"), "1"),
        ("SELECT 0".to_owned(), "OK"),
        (format!("SET {other} stays"), "OK"),
    ] {
        assert_eq!(fixture.call(&line), response, "{line}");
    }
    fixture.publish_tags(2, migrating(9));
    let flush = format!("RINGKV.FLUSH {} 9", range_text(RingRange::FULL));
    for line in [format!("GET {other}"), format!("DEL {key}"), flush] {
        fixture.router.resume(RingRange::FULL);
        assert!(fixture.call_as_router(&line).starts_with("LOADING the data is being"), "{line}");
    }
    let taken = fixture.migrate(2, TagStep::Take { from: Point::MIN }).expect("taken");
    assert_eq!((taken.records.len(), taken.next), (2, None));
    for _ in 0..2 {
        fixture.migrate(2, TagStep::Put(taken.records.clone())).expect("put");
    }
    fixture.migrate(2, TagStep::Remove(taken.records)).expect("removed");
    let rest = fixture.migrate(2, TagStep::Take { from: Point::MIN }).expect("taken");
    assert_eq!(rest, TagResponse::default());

    fixture.publish_tags(3, HashTags::On);
    assert_eq!(fixture.call(&format!("GET {key}")), "\"value\"");
    assert_eq!(fixture.call(&format!("PEXPIRETIME {key}")), "99999999999999");
    fixture.call("SELECT 3");
    assert_eq!(fixture.call(&format!("HGET {key} field")), "\"7\"");
}

#[test]
fn invalid_migration_steps_are_rejected() {
    let mut fixture = Fixture::new();
    let (key, other) = (key_in(0), key_in(MIGRATION_PARTS - 1));
    let record = |key: &str, hash_tags| {
        let point = KeyHash { hash_tags, database: 0, ..KeyHash::default() }.point(key.as_bytes());
        let content = Record { version: 1, expiry_ms: None, kind: Default::default(), value: None };
        let (key, content) = (Bytes::copy_from_slice(key.as_bytes()), content.encode());
        TaggedRecord { point, key, content }
    };
    let put = |record| TagStep::Put(vec![record]);
    fixture.publish_tags(4, migrating(0));
    for (ring_epoch, step, expected) in [
        (3, TagStep::Take { from: Point::MIN }, "different ring"),
        (5, TagStep::Take { from: Point::MIN }, "different ring"),
        (4, put(record(&key, HashTags::Off)), "not migrating"),
        (4, put(record(&other, HashTags::On)), "not migrating"),
        (4, put(record(&key, HashTags::On)), "not migrating"),
        (4, put(TaggedRecord { content: Bytes::new(), ..record(&key, HashTags::On) }), "truncated"),
        (4, TagStep::Remove(vec![record(&other, HashTags::On)]), "not migrating"),
    ] {
        let refused = fixture.migrate(ring_epoch, step.clone()).expect_err("refused");
        assert!(refused.into_text().contains(expected), "{step:?}");
    }
}
