//! Tests that deleted data leaves the files, and of what that costs.

use std::collections::{BTreeMap, HashSet};

use shell::rng::SplitMix64;

use super::super::purge::{Cursor, FlushMark};
use super::super::tables::Purged;
use super::*;

const SIZES: [u32; 2] = [1_000, 5_000];
/// No collection runs, because the stores have too little garbage for that.
const PROMPT: StoreConfig =
    StoreConfig { purge_within: Duration::from_millis(200), memtable_bytes: 1 << 20, ..SMALL };

/// The records of a store, and the values that it no longer has.
#[derive(Default)]
struct Model {
    live: BTreeMap<Bytes, Bytes>,
    dead: Vec<Bytes>,
}

/// Incompressible text, which therefore appears in the files as it is.
fn noise(seed: u32, n_bytes: usize) -> String {
    let mut random = SplitMix64::new(seed.into());
    (0..n_bytes).map(|_| char::from(b'0' + (random.next_u64() % 75) as u8)).collect()
}

fn key(number: u32) -> String {
    noise(number, 24)
}

fn value(number: u32) -> String {
    noise(!number, 200)
}

/// The files below a directory with their contents. One that is deleted meanwhile is left out.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        found.extend(files(&path));
        found.extend(fs::read(&path).ok().map(|bytes| (path, bytes)));
    }
    found
}

/// Looks only for the end of the text, because keys are stored without their common prefix.
fn is_stored(dir: &Path, text: &str) -> bool {
    let end = &text[text.len() - 16..];
    files(dir).values().any(|bytes| String::from_utf8_lossy(bytes).contains(end))
}

/// Writes and compacts the keys. The earlier ones end up in deeper levels.
fn loaded(n_keys: u32) -> (TempDir, Tables) {
    let (dir, tables) = new_tables();
    let changes = Vec::from_iter((0..n_keys).map(|number| put(&key(number), &value(number))));
    for memtable in changes.chunks(100) {
        flush_and_cache(&tables, memtable);
        while tables.compact(false).unwrap() {}
    }
    (dir, tables)
}

/// Runs a whole purge, and returns the size of the SSTs that it has written.
fn purge(dir: &Path, tables: &Tables, max_bytes: u64) -> usize {
    let (mut cursor, mut known, mut n_bytes) = (Cursor::default(), files(dir), 0);
    while cursor.stage().is_some() {
        if tables.purge_next(&mut cursor, FlushMark::default(), max_bytes).unwrap()
            != Purged::Nothing
        {
            let earlier = std::mem::replace(&mut known, files(dir));
            let new = known.iter().filter(|(path, _)| !earlier.contains_key(*path));
            let new = new.filter(|(path, _)| path.parent().unwrap().ends_with("tables"));
            n_bytes += new.map(|(_, bytes)| bytes.len()).sum::<usize>();
        }
    }
    n_bytes
}

fn start(dir: &Path, config: StoreConfig) -> DiskEngine {
    let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
    DiskEngine::open(dir, config, &on_failure).unwrap()
}

#[test]
fn a_purge_rewrites_only_the_tables_with_deleted_data() {
    for n_keys in SIZES {
        let (dir, tables) = loaded(n_keys);
        assert_eq!(purge(dir.path(), &tables, u64::MAX), 0);
        let table_bytes =
            table_files(dir.path()).into_iter().map(|it| it.metadata().unwrap().len());
        let largest_bytes = table_bytes.max().unwrap() as usize;
        assert!(n_keys == SIZES[0] || tables.n_bytes() as usize > 10 * largest_bytes);
        for number in [0, n_keys * 9 / 10, n_keys - 1] {
            flush_memtable(&tables, &[remove(&key(number))]);
            assert_eq!(purge(dir.path(), &tables, 0), 0, "there is no room");
            assert!(is_stored(dir.path(), &value(number)));
            let n_bytes = purge(dir.path(), &tables, u64::MAX);
            assert!((1..=2 * largest_bytes).contains(&n_bytes), "{n_bytes} for {n_keys} keys");
            assert!(!is_stored(dir.path(), &value(number)) && !is_stored(dir.path(), &key(number)));
        }
        assert_eq!(purge(dir.path(), &tables, u64::MAX), 0);
        assert_eq!(all_of(&tables).count(), n_keys as usize - 3);
    }
}

#[test]
fn a_purge_between_flushes_compactions_and_restarts_removes_exactly_the_dead_entries() {
    let (dir, mut tables) = new_tables();
    let [mut random, mut schedule] = [1, 2].map(SplitMix64::new);
    let mut below = |end: u32| (random.next_u64() % u64::from(end)) as u32;
    // Each value ends with a mark, which makes it cheap to find.
    let mut change = || {
        let n_bytes = if below(40) == 0 { 5_000 } else { 300 };
        let value = (below(4) > 0).then(|| noise(below(u32::MAX), n_bytes) + "~");
        (key(below(1_500)), value)
    };
    let mut write = |tables: &Tables, n_changes, model: &mut Model| {
        let memtable = Memtable::new(0);
        for (key, value) in std::iter::repeat_with(&mut change).take(n_changes) {
            memtable.apply(&[value.as_ref().map_or_else(|| remove(&key), |it| put(&key, it))]);
            model.dead.extend(model.live.remove(key.as_bytes()));
            model.live.extend(value.map(|value| (key.into(), value.into())));
        }
        memtable.seal(Position::default());
        tables.raise_generation(format::Generation::Summaries);
        tables.flush_memtable(&memtable, false, || Ok(())).unwrap();
        tables.compact(false).unwrap();
    };
    let (mut model, mut purged) = (Model::default(), FlushMark::default());
    for n_flushes in [25, 2] {
        (0..n_flushes).for_each(|_| write(&tables, 80, &mut model));
        let (target, due) = (tables.flush_mark(), std::mem::take(&mut model.dead));
        let mut cursor = Cursor::default();
        while cursor.stage().is_some() {
            tables.purge_next(&mut cursor, purged, u64::MAX).unwrap();
            match schedule.next_u64() % 8 {
                0 => {
                    drop(tables);
                    tables = Tables::open(dir.path(), SMALL).unwrap();
                }
                1 | 2 => write(&tables, 10, &mut model),
                _ => {}
            }
        }
        purged = target;
        assert!(all_of(&tables).eq(model.live.clone()));
        let files = files(dir.path());
        let parts = files.values().flat_map(|bytes| bytes.split_inclusive(|byte| *byte == b'~'));
        let ends: HashSet<_> = parts.filter_map(<[u8]>::last_chunk::<16>).collect();
        let is_stored = |value: &&Bytes| ends.contains(value.last_chunk::<16>().unwrap());
        assert_eq!(due.iter().find(is_stored), None);
        assert!(model.live.values().filter(is_stored).count() > model.live.len() / 2);
        assert!(!due.is_empty() && tables.n_blobs() > 0);
    }
}

#[test]
fn a_quiet_store_purges_its_log_tables_and_blobs_however_often_it_restarts() {
    let (dir, tables) = loaded(SIZES[0]);
    tables.raise_generation(format::Generation::Summaries);
    let blobs = Vec::from_iter((0..40).map(|number| noise(1 << 20 | number, 5_000)));
    flush_memtable(&tables, &Vec::from_iter(blobs.iter().map(|it| put(&it[..20], it))));
    drop(tables);
    let config = StoreConfig { purge_within: Duration::from_secs(2), ..PROMPT };
    let engine = start(dir.path(), config);
    engine.commit(&[put("brief", &value(1 << 21))], true).unwrap();
    let changes = [remove("brief"), remove(&key(1)), put(&key(2), "new"), remove(&blobs[0][..20])];
    engine.commit(&changes, true).unwrap();
    let expected = all(&engine);
    drop(engine);
    let deleted = [value(1 << 21), key(1), value(1), value(2), blobs[0].clone()];
    let state = || fs::read(dir.path().join("PURGE")).ok();
    assert!(eventually(|| {
        // Each process ends as soon as it has stored any progress.
        let before = state();
        let engine = start(dir.path(), config);
        assert!(eventually(|| state() != before));
        drop(engine);
        deleted.iter().all(|text| !is_stored(dir.path(), text))
    }));
    assert_eq!(all(&start(dir.path(), config)), expected);
}

#[test]
fn a_replica_purges_what_it_has_applied_and_stops_holding_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let on_failure: OnFailure = Arc::new(|error| panic!("{error}"));
    let (engine, _) = DiskEngine::open_replica(dir.path(), PROMPT, &on_failure, |_| false).unwrap();
    engine.hold_wals_from(0, false);
    for (index, change) in (1..).zip([put(&key(1), &value(1)), remove(&key(1))]) {
        let (position, changes, mut body) = (Position { index, term: 1 }, [change], Vec::new());
        encode_changes(&changes, &mut body);
        let file = engine.append_entry(position, &body, false).unwrap().wal_number;
        engine.apply(&changes, position).unwrap();
        assert!(eventually(|| engine.first_unexpired_wal() > file));
    }
    assert!(is_stored(dir.path(), &value(1)), "Raft has not released the log");
    engine.retain_wals_from(engine.first_unexpired_wal());
    assert!(eventually(|| !is_stored(dir.path(), &value(1)) && !is_stored(dir.path(), &key(1))));
}

#[test]
fn a_purge_finishes_and_changes_no_value_while_writes_continue() {
    let (dir, tables) = loaded(SIZES[0]);
    drop(tables);
    let config = StoreConfig { purge_within: PROMPT.purge_within, ..SMALL };
    let engine = start(dir.path(), config);
    let mut model = BTreeMap::from_iter(all(&engine));
    let mut numbers = 0..;
    // One key is never written again, and the others in turn.
    engine.commit(&[remove(&key(0))], false).unwrap();
    model.remove(&key(0));
    assert!(eventually(|| {
        for number in numbers.by_ref().take(300) {
            let key = key(1 + number % (SIZES[0] - 1));
            let value = (number % 7 > 0).then(|| value(SIZES[0] + number));
            let change = value.as_ref().map_or_else(|| remove(&key), |it| put(&key, it));
            engine.commit(&[change], false).unwrap();
            model.remove(&key);
            model.extend(value.map(|value| (key, value)));
        }
        numbers.start > 2 * SIZES[0] && !is_stored(dir.path(), &key(0))
    }));
    drop(engine);
    assert_eq!(all(&open(dir.path())), Vec::from_iter(model));
}
