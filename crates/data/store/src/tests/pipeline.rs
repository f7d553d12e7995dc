//! Tests of when batches become released and durable, and of storage failures.

use super::*;

const BOTH: [Durability; 2] = [Durability::Always, Durability::EverySec];

/// Seals a batch that writes `version` to the test key.
fn write(writer: &mut Writer, version: u64) {
    writer.write(Op::Put(RecordKey::new(b"a"), record(version, "value")));
    writer.seal(BlockingLimit::None);
}

/// Returns the version that the writer reads, and the batch that the read depends on.
fn seen(writer: &mut Writer) -> (u64, BatchNo) {
    let (found, batch) = writer.get(&RecordKey::new(b"a")).unwrap();
    (found.unwrap().version, batch)
}

#[test]
fn durability_always_releases_after_the_fsync_and_merges_queued_batches() {
    let (engine, store) = new_memory_store(Durability::Always);
    let mut writer = store.writer().unwrap();
    assert!(store.writer().is_none(), "one writer only");
    writer.seal(BlockingLimit::None);
    assert_eq!((writer.open_batch(), writer.last_batch()), (1, 0), "an empty batch is not sealed");
    engine.hold();
    (1..=9).for_each(|version| write(&mut writer, version));
    assert_eq!((store.released(), store.durable(), writer.open_batch()), (0, 0, 10));
    assert_eq!(seen(&mut writer), (9, 9));
    assert_eq!(store.get(&RecordKey::new(b"a")).unwrap(), None);
    engine.resume();
    wait_for(9, store.released_watch());
    assert_eq!((store.durable(), engine.n_unsynced()), (9, 0));
    assert!(engine.faults().n_syncs <= 2, "queued batches must share one fsync");
    assert_eq!((seen(&mut writer), writer.pending_bytes()), ((9, 0), 0));
}

#[test]
fn the_writer_syncs_inline_only_if_allowed_and_nothing_else_would_block() {
    let engine = Arc::new(FaultyEngine::default());
    let config = StoreConfig::small(Durability::Always);
    let store = Store::without_thread(Arc::clone(&engine) as _, config);
    let mut writer = store.writer().unwrap();
    for (no, blocking, is_busy, is_full, is_inline) in [
        (1, BlockingLimit::OneFsync, false, false, true),
        (2, BlockingLimit::None, false, false, false),
        (3, BlockingLimit::OneFsync, true, false, false),
        (4, BlockingLimit::OneFsync, false, true, false),
        (5, BlockingLimit::OneFsync, false, false, true),
    ] {
        engine.faults().is_busy = is_busy;
        engine.faults().is_full = is_full;
        writer.write(Op::Put(RecordKey::new(b"a"), record(no, "value")));
        writer.seal(blocking);
        assert_eq!(store.released() == no, is_inline, "batch {no}");
        engine.faults().is_full = false;
        store.step();
        assert_eq!((store.released(), store.durable(), engine.n_unsynced()), (no, no, 0));
    }
}

#[test]
fn the_writer_proposes_inline_and_later_commits_wait_for_replication() {
    for durability in BOTH {
        let engine = Arc::new(FaultyEngine::default());
        engine.lease.get_or_init(Arc::default);
        engine.faults().defers_commits = true;
        let store = memory_store(&engine, durability);
        let mut writer = store.writer().unwrap();
        (1..=3).for_each(|version| write(&mut writer, version));
        store.request_sync();
        std::thread::scope(|scope| {
            scope.spawn(|| store.put_meta(MetaKey::Decisions, "all".into()).unwrap());
            assert_eq!((store.released(), store.durable(), seen(&mut writer)), (0, 0, (3, 3)));
            assert!(engine.complete_commit(), "the first batch needs no committer");
        });
        assert_eq!((store.durable(), engine.n_unsynced(), seen(&mut writer)), (3, 0, (3, 0)));
        write(&mut writer, 4);
        engine.complete_commit();
        wait_for(4, store.released_watch());
    }
}

#[test]
fn every_sec_releases_immediately_and_is_durable_after_a_sync() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let mut writer = store.writer().unwrap();
    write(&mut writer, 1);
    assert_eq!((writer.last_batch(), store.released()), (1, 1));
    for _ in 0..2 {
        store.sync().unwrap();
        let n_syncs = engine.faults().n_syncs;
        assert_eq!((store.durable(), engine.n_unsynced(), n_syncs), (1, 0, 1), "must fsync once");
    }
    write(&mut writer, 2);
    wait_for(2, store.durable_watch());
}

#[test]
fn a_busy_engine_never_makes_the_data_thread_wait() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let mut writer = store.writer().unwrap();
    engine.faults().is_busy = true;
    engine.hold();
    (1..=5).for_each(|version| write(&mut writer, version));
    engine.faults().is_busy = false;
    write(&mut writer, 6);
    assert_eq!(store.released(), 0, "batches keep their order");
    store.request_sync();
    engine.resume();
    wait_for(6, store.released_watch());
    assert_eq!(seen(&mut writer).0, 6);
}

#[test]
fn queued_batches_commit_while_a_sync_is_in_progress() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let mut writer = store.writer().unwrap();
    engine.faults().holds_syncs = true;
    write(&mut writer, 1);
    engine.faults().is_busy = true;
    for version in 2..=100 {
        store.request_sync();
        write(&mut writer, version);
        wait_for(version, store.released_watch());
    }
    assert_eq!((store.durable(), engine.faults().n_syncs), (0, 0));
    engine.resume();
    store.sync().unwrap();
    assert_eq!((store.durable(), engine.n_unsynced()), (100, 0));
}

#[test]
fn a_sync_requested_after_seeing_a_write_covers_it() {
    let engine = Arc::new(FaultyEngine::default());
    let config = StoreConfig::small(Durability::EverySec);
    let store = Store::without_thread(Arc::clone(&engine) as _, config);
    let reader = store.clone();
    engine.after_commit.get_or_init(|| Box::new(move || reader.request_sync()));
    write(&mut store.writer().unwrap(), 1);
    store.step();
    assert_eq!((engine.n_unsynced(), engine.faults().n_syncs), (0, 1));
}

#[test]
fn a_failed_commit_is_reported_and_nothing_is_released_after() {
    for durability in BOTH {
        let (engine, store) = new_memory_store(durability);
        let mut writer = store.writer().unwrap();
        engine.faults().fails = true;
        write(&mut writer, 1);
        let error = store.sync().unwrap_err();
        assert!(error.is_fatal(), "{error}");
        assert_eq!((store.released(), store.durable()), (0, 0));
        drop((writer, store));
        assert_eq!(engine.faults().reported_errors, ["storage failed: injected failure"]);
    }
}

#[test]
fn dropping_the_last_handle_syncs_everything() {
    let (engine, store) = new_memory_store(Durability::EverySec);
    let mut writer = store.writer().unwrap();
    engine.faults().is_busy = true;
    (1..=5).for_each(|version| write(&mut writer, version));
    store.commit(&[Op::Put(RecordKey::new(b"b"), record(1, "b"))]).unwrap();
    drop((writer, store));
    assert_eq!(engine.n_unsynced(), 0);
    assert_eq!(all(&memory_store(&engine, Durability::Always)).len(), 2);
}

#[test]
fn writing_metadata_syncs_all_earlier_commits() {
    for durability in BOTH {
        let (engine, store) = new_memory_store(durability);
        assert_eq!(store.get_meta(MetaKey::Decisions).unwrap(), None);
        write(&mut store.writer().unwrap(), 1);
        store.put_meta(MetaKey::Decisions, "all".into()).unwrap();
        let store = memory_store(&engine.after_crash(0), durability);
        let found = store.get_meta(MetaKey::Decisions).unwrap();
        assert_eq!((found.as_deref(), all(&store).len()), (Some(&b"all"[..]), 1));
    }
}

#[test]
fn a_large_write_triggers_an_immediate_free_space_check() {
    let reserve = StoreConfig::small(Durability::Always).disk_reserve_bytes as usize;
    let is_noticed = |n_bytes: usize| {
        let (engine, store) = new_memory_store(Durability::Always);
        assert!(!store.is_disk_full());
        engine.faults().free_bytes = Some(0);
        let value = "v".repeat(n_bytes);
        store.commit(&[Op::Put(RecordKey::new(b"much"), record(1, &value))]).unwrap();
        store.is_disk_full()
    };
    assert!(is_noticed(reserve / 8), "the key takes the write over the threshold");
    // On a slow machine the cached result may expire, which also triggers a check.
    let started = std::time::Instant::now();
    let is_noticed = is_noticed(reserve / 8 - 1_024);
    assert!(!is_noticed || started.elapsed().as_millis() >= 250);
}

#[test]
fn the_disk_counts_as_full_below_the_reserve() {
    let reserve = StoreConfig::small(Durability::Always).disk_reserve_bytes;
    for (free_bytes, is_full) in [(reserve, false), (reserve - 1, true)] {
        let (engine, store) = new_memory_store(Durability::Always);
        engine.faults().free_bytes = Some(free_bytes);
        assert_eq!((store.is_disk_full(), store.free_bytes().unwrap()), (is_full, 0));
    }
}

#[test]
fn a_full_volume_stalls_writes_but_not_reads() {
    for durability in BOTH {
        let (engine, store) = new_memory_store(durability);
        let mut writer = store.writer().unwrap();
        engine.faults().is_full = true;
        (1..=3).for_each(|version| write(&mut writer, version));
        assert_eq!((seen(&mut writer).0, store.released()), (3, 0));
        engine.faults().is_full = false;
        wait_for(3, store.released_watch());
        assert_eq!(seen(&mut writer), (3, 0));
        assert!(engine.faults().reported_errors.is_empty());
    }
}
