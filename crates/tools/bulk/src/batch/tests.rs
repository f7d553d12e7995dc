use resp::{CommandDecoder, Decoded, Limits};

use super::*;

const NOW_MS: u64 = 1_000;
const OK: Reply = Reply::Simple(Bytes::from_static(b"OK"));

fn entry(database: u32, key: &'static str, expiry_ms: Option<u64>) -> Entry {
    Entry { database, key: key.into(), expiry_ms, value: rdb::Value::String("v".into()) }
}

fn insert_of(n_bytes: usize) -> Write {
    Write::Insert(Entry {
        value: rdb::Value::String(vec![0; n_bytes].into()),
        ..entry(0, "", None)
    })
}

fn commands(batch: &Batch) -> Vec<String> {
    let (mut input, mut decoder) =
        (BytesMut::from(&batch.body[..]), CommandDecoder::new(Limits::default()));
    let mut lines = Vec::new();
    while let Some(Decoded::Command(command)) = decoder.decode(&mut input).unwrap() {
        lines.push(command.args().map(String::from_utf8_lossy).collect::<Vec<_>>().join(" "));
    }
    lines
}

fn mixed_writes() -> Vec<Write> {
    vec![
        Write::Insert(entry(0, "a", None)),
        Write::Insert(entry(0, "b", Some(NOW_MS + 1))),
        Write::Insert(entry(2, "c", Some(NOW_MS + 1))),
        Write::Insert(entry(2, "d", Some(NOW_MS))),
        Write::Replace(entry(2, "e", None)),
        Write::Replace(entry(2, "f", Some(NOW_MS))),
        Write::Delete { database: 0, key: "g".into() },
    ]
}

#[test]
fn writes_become_idempotent_commands() {
    let batch = Batch::new(&mixed_writes(), NOW_MS, true);
    let rest = ["SELECT 2", "SET c v NX PXAT 1001", "SET e v", "DEL f", "SELECT 0", "DEL g"];
    assert_eq!(commands(&batch), [&["RINGKV.INSERT a v 0 b v 1001"][..], &rest].concat());
    let single = commands(&Batch::new(&mixed_writes(), NOW_MS, false));
    assert_eq!(single, [&["SET a v NX", "SET b v NX PXAT 1001"][..], &rest].concat());
    assert!(batch.overwrites());
    assert!(!Batch::new(&[insert_of(1)], NOW_MS, true).overwrites());
}

#[test]
fn replies_are_counted_up_to_the_first_error() {
    let batch = Batch::new(&mixed_writes(), NOW_MS, true);
    let one = Reply::Integer(1);
    let replies = [one.clone(), OK, Reply::Bulk(None), OK, one.clone(), OK, one];
    let written = Written { written: 3, skipped_existing: 2, expired: 2 };
    assert_eq!(
        batch.outcome(&replies).unwrap(),
        Outcome { n_done: 7, written, ..Outcome::default() }
    );
    for (position, n_done) in [0, 2, 2, 4, 5, 6, 6].into_iter().enumerate() {
        let mut replies = replies.clone();
        *replies.get_mut(position).unwrap() = Reply::Error("TRYAGAIN".into());
        let outcome = batch.outcome(&replies).unwrap();
        assert_eq!((outcome.n_done, outcome.is_group_error), (n_done, position == 0));
        assert_eq!(outcome.error.unwrap(), "TRYAGAIN");
        let Written { written, skipped_existing, expired } = outcome.written;
        assert_eq!(written + skipped_existing + expired, n_done as u64);
    }
    assert!(batch.outcome(&[Reply::Integer(1)]).is_err(), "replies are missing");
    assert!(batch.outcome(&[Reply::Integer(3)]).is_err(), "more keys than were sent");
}

#[test]
fn batches_and_groups_are_bounded() {
    let steps = |n_writes, n_bytes| Batch::new(&vec![insert_of(n_bytes); n_writes], 0, true).steps;
    let full = vec![Step::Group(MAX_GROUP_KEYS); MAX_BATCH_WRITES / MAX_GROUP_KEYS];
    assert_eq!(steps(MAX_BATCH_WRITES + 1, 1), full);
    assert_eq!(steps(2, MAX_GROUPED_VALUE_BYTES), [Step::Group(2)]);
    assert_eq!(steps(2, MAX_GROUPED_VALUE_BYTES + 1), [Step::Insert; 2]);
    assert_eq!(steps(3, MAX_BATCH_BYTES / 2), [Step::Insert; 2]);
    assert_eq!(steps(2, MAX_BATCH_BYTES + 1), [Step::Insert]);
}

fn parts(expiry_ms: Option<u64>, n_elements: usize) -> [Write; 2] {
    let value = Value::List(vec!["x".into(); n_elements]);
    [(0, false), (n_elements as u64, true)].map(|(offset, is_last)| {
        let entry = Entry { value: value.clone(), ..entry(0, "k", expiry_ms) };
        Write::Part {
            part: Part { entry, offset, is_last },
            nonce: 7,
            on_conflict: OnConflict::Keep,
        }
    })
}

#[test]
fn a_key_in_parts_is_counted_once_and_expires_only_as_a_whole() {
    let batch = Batch::new(&parts(Some(NOW_MS + 1), 1), NOW_MS, true);
    let lines = commands(&batch);
    let id = lines.first().and_then(|line| line.split(' ').nth(2)).unwrap();
    let line = |rest| format!("RINGKV.LOAD k {id} {rest} DATA \x01\x01\x01x");
    assert_eq!(lines, ["0", "1 LAST 1001"].map(line));
    let outcome = batch.outcome(&[OK, OK]).unwrap();
    assert_eq!(
        (outcome.n_done, outcome.written),
        (2, Written { written: 1, ..Written::default() })
    );

    let outcome = Batch::new(&parts(Some(NOW_MS), 1), NOW_MS, true).outcome(&[]).unwrap();
    assert_eq!(
        (outcome.n_done, outcome.written),
        (2, Written { expired: 1, ..Written::default() })
    );
}

#[test]
fn the_elements_in_a_batch_are_bounded() {
    let steps = |n_elements| Batch::new(&parts(None, n_elements), 0, true).steps;
    assert_eq!(steps(MAX_BATCH_ELEMENTS / 2), [Step::Stage, Step::Insert]);
    assert_eq!(steps(MAX_BATCH_ELEMENTS / 2 + 1), [Step::Stage]);
}

#[test]
fn keys_cannot_be_written_to_the_reserved_databases() {
    assert!(Write::Replace(entry(15, "k", None)).check_database().is_ok());
    assert!(Write::Script("return 1".into()).check_database().is_ok());
    let error = Write::Replace(entry(16, "k", None)).check_database().unwrap_err().to_string();
    assert!(error.starts_with("cannot write key \"k\" in database 16: "), "{error}");
}

#[test]
fn a_reset_spares_the_existing_key_if_its_value_could_arrive_expired() {
    let end_ms = 2 * MAX_FLIGHT_MS;
    let part = Part { entry: entry(0, "k", Some(end_ms)), offset: 1, is_last: true };
    let on_conflict = OnConflict::Reset { end_ms: Some(end_ms) };
    let writes = [Write::Reset(part.entry.clone()), Write::Part { part, nonce: 7, on_conflict }];
    for (now_ms, step) in
        [(MAX_FLIGHT_MS - 1, Step::Overwrite), (MAX_FLIGHT_MS, Step::Insert), (end_ms, Step::Skip)]
    {
        assert_eq!(Batch::new(&writes, now_ms, true).steps, [step; 2]);
    }
}
