//! Tests of WAL files with compressed frames.

use shell::rng::SplitMix64;

use super::archive::{between, marker};
use super::*;
use crate::format::{Generation, StoreMode};
use crate::position::Position;
use crate::wal::frame::{
    COMPRESSED_BODY_BYTES, FORMAT, HEADER_BYTES, MAX_COMPRESSED_CHANGE_BYTES, WalHeader,
};
use crate::wal::recovery::WalReader;

const CONFIG: StoreConfig = StoreConfig { memtable_bytes: 16 << 20, wal_bytes: 1 << 30, ..SMALL };

/// Returns a store of this generation, and the directory of its engine.
fn new_store(generation: Generation) -> (TempDir, PathBuf) {
    let store = tempfile::tempdir().unwrap();
    format::finish_creation(store.path(), StoreMode::Replicated).unwrap();
    format::raise(store.path(), generation).unwrap();
    let dir = store.path().join(format::ENGINE_DIR);
    (store, dir)
}

fn open_unflushed(dir: &Path) -> DiskEngine {
    DiskEngine::without_threads(dir, CONFIG).unwrap()
}

fn profile(number: usize) -> (String, String) {
    (format!("user:{number:06}"), format!("plan=free email={number}@example.com locale=en-US"))
}

fn profiles(n_changes: usize) -> Vec<Change> {
    (0..n_changes).map(profile).map(|(key, value)| put(&key, &value)).collect()
}

fn append(engine: &DiskEngine, changes: &[Change]) -> (FrameLocation, Bytes) {
    let mut body = Vec::new();
    encode_changes(changes, &mut body);
    (engine.append_entry(engine.last_position().next(), &body, false).unwrap(), body.into())
}

fn is_compressed(engine: &DiskEngine, changes: &[Change]) -> bool {
    let (frame, body) = append(engine, changes);
    assert!(engine.read_entries(frame).unwrap() == [body]);
    frame.n_bytes < frame.n_plain_bytes
}

#[test]
fn a_batch_of_short_records_takes_less_than_half_the_log_and_is_recovered() {
    for n_changes in [500, 5_000] {
        let [before, after] = [Generation::Compressed, Generation::CompressedLog].map(|it| {
            let (_store, dir) = new_store(it);
            open_unflushed(&dir).commit(&profiles(n_changes), false).unwrap();
            assert!(all(&open_unflushed(&dir)) == Vec::from_iter((0..n_changes).map(profile)));
            fs::metadata(wal_path(&dir, 0)).unwrap().len()
        });
        assert!(after < before / 2, "{after} of {before} bytes");
    }
}

#[test]
fn compression_starts_with_the_first_file_after_the_format_is_raised() {
    let (store, dir) = new_store(Generation::Compressed);
    let engine = open(&dir);
    let format_of = |number| WalHeader::decode(&fs::read(wal_path(&dir, number)).unwrap()).unwrap();
    engine.retain_wals_from(0);
    engine.flush(engine.last_position()).unwrap();
    format::raise(store.path(), Generation::CompressedLog).unwrap();
    assert!(!is_compressed(&engine, &profiles(500)));
    engine.flush(engine.last_position()).unwrap();
    assert!(is_compressed(&engine, &profiles(500)));
    assert_eq!([0, 1, 2].map(|number| format_of(number).format), [2, 2, 3]);
}

#[test]
fn only_frames_within_the_limits_are_compressed() {
    let (_store, dir) = new_store(Generation::CompressedLog);
    let engine = open_unflushed(&dir);
    // The header of a change and its key take 8 bytes.
    let batch = |n_changes, n_bytes: usize| vec![put("k", &"v".repeat(n_bytes - 8)); n_changes];
    let (least, most) = (COMPRESSED_BODY_BYTES.start() / 64, COMPRESSED_BODY_BYTES.end() / 64);
    for (changes, expected) in [
        (batch(least - 1, 64), false),
        (batch(least, 64), true),
        (batch(most, 64), true),
        (batch(most + 1, 64), false),
        (batch(100, MAX_COMPRESSED_CHANGE_BYTES - 1), true),
        (batch(100, MAX_COMPRESSED_CHANGE_BYTES), false),
    ] {
        assert_eq!(is_compressed(&engine, &changes), expected, "{} changes", changes.len());
    }
    let mut random = SplitMix64::new(1);
    let mut noise = || (0..32).flat_map(|_| random.next_u64().to_le_bytes()).collect::<Bytes>();
    let changes = (0..100).map(|_| Change::Put(ColumnFamily::Records, noise(), noise()));
    assert!(!is_compressed(&engine, &Vec::from_iter(changes)));
}

#[test]
fn a_replica_finds_the_same_frames_after_a_restart_and_in_an_index() {
    let (_store, dir) = new_store(Generation::CompressedLog);
    let engine = open_unflushed(&dir);
    let (frames, bodies): (Vec<_>, Vec<_>) =
        [500, 1, 5_000].map(|n_changes| append(&engine, &profiles(n_changes))).into_iter().unzip();
    let span = frames.iter().copied().reduce(|span, next| span.joined(next, u64::MAX).unwrap());
    assert!(engine.read_entries(span.unwrap()).unwrap() == bodies);
    assert_eq!(frames[1].joined(frames[2], bodies[2].len() as u64), None, "too much memory");
    let index = engine.index_wal(WalExtent { number: 0, end: None }).unwrap().unwrap();
    drop(engine);
    let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
    let (_engine, log) = DiskEngine::open_replica(&dir, CONFIG, &on_failure, |_| false).unwrap();
    assert_eq!(Vec::from_iter(log.entries.iter().map(|(_, frame)| *frame)), frames);
    assert_eq!(index.entries, log.entries);
}

#[test]
fn an_archiver_finds_markers_in_compressed_frames_and_gets_pages_of_the_usual_size() {
    let (_store, dir) = new_store(Generation::CompressedLog);
    let engine = open_unflushed(&dir);
    let batches = [vec![marker(1)], profiles(20_000), [profiles(20_000), vec![marker(2)]].concat()];
    batches.iter().for_each(|batch| engine.commit(batch, false).unwrap());
    assert!(between(&engine, 1, 2).unwrap() == batches[1..].concat());
    let max_bytes = fs::metadata(wal_path(&dir, 0)).unwrap().len();
    let page = engine.read_log(LogQuery { after: 1, until: 2, next: None, max_bytes });
    assert_eq!(page.unwrap().unwrap().last_index, 2);
}

#[test]
fn compression_does_not_lengthen_a_replay() {
    let (_store, dir) = new_store(Generation::CompressedLog);
    let config = StoreConfig { wal_bytes: 500_000, ..CONFIG };
    let engine = DiskEngine::without_threads(&dir, config).unwrap();
    for _ in 0..3 {
        engine.commit(&vec![put("key", &"v".repeat(100)); 1_000], false).unwrap();
    }
    assert_eq!(list_wal_numbers(&dir).unwrap(), [0, 1, 2]);
}

#[test]
fn a_compressed_frame_is_dropped_if_it_is_torn_and_reported_if_it_was_synced() {
    let (_store, dir) = new_store(Generation::CompressedLog);
    let engine = open_unflushed(&dir);
    engine.commit(&profiles(500), true).unwrap();
    let synced = fs::read(dir.join("SYNCED")).unwrap();
    let (last, _) = append(&engine, &profiles(1_000));
    drop(engine);
    let path = wal_path(&dir, 0);
    flip_bit(&path, HEADER_BYTES as u64 + 100);
    assert!(open_error_message(&dir).contains("is corrupt"));
    flip_bit(&path, HEADER_BYTES as u64 + 100);

    fs::write(dir.join("SYNCED"), synced).unwrap();
    let file = fs::File::options().write(true).open(path).unwrap();
    file.set_len(last.offset + last.n_bytes - 1).unwrap();
    assert_eq!(all(&open_unflushed(&dir)).len(), 500);
}

#[test]
fn the_fixture_of_format_3_is_readable() {
    let fixture = Bytes::from_static(include_bytes!("../fixtures/wal-v3.bin"));
    let reader = WalReader::new(fixture, Position::default()).unwrap();
    assert_eq!(reader.header.format, FORMAT);
    let commits = reader.map(|it| (it.changes, it.location.n_bytes < it.location.n_plain_bytes));
    assert!(Vec::from_iter(commits) == [(profiles(300), true), (profiles(1), false)]);
}
