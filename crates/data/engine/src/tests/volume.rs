//! The contract of [`Volume`] and [`ReplicaEngine`], checked on both implementations, and the
//! faults of the simulated one.

use std::collections::BTreeSet;

use super::*;

/// Runs the check on two new volumes of each implementation.
fn on_both(check: impl Fn(&dyn Volume, &dyn Volume)) {
    let run = |volume: &dyn Volume, other: &dyn Volume| {
        println!("checking {}", volume.path().display());
        volume.create().unwrap();
        other.create().unwrap();
        check(volume, other);
    };
    let dir = tempfile::tempdir().unwrap();
    run(&DiskVolume::new(dir.path().join("a")), &DiskVolume::new(dir.path().join("b")));
    run(&SimulatedVolume::new(1), &SimulatedVolume::new(2));
}

fn on_failure() -> OnFailure {
    Arc::new(|error| panic!("{error}"))
}

fn start(volume: &dyn Volume) -> (Arc<dyn ReplicaEngine>, RecoveredLog) {
    volume.open_replica(SMALL, &on_failure(), |changes| changes == [put("marked", "v")]).unwrap()
}

const fn at(index: u64) -> Position {
    Position { index, term: 1 }
}

fn append(engine: &dyn ReplicaEngine, position: Position, key: &str) -> FrameLocation {
    let mut body = Vec::new();
    encode_changes(&[put(key, "v")], &mut body);
    engine.append_entry(position, &body, false).unwrap()
}

fn append_and_apply(engine: &dyn ReplicaEngine, index: u64, key: &str) -> FrameLocation {
    let location = append(engine, at(index), key);
    engine.apply(&[put(key, "v")], at(index)).unwrap();
    location
}

fn filling() -> Change {
    put("large", &"v".repeat(SMALL.memtable_bytes as usize))
}

fn keys(engine: &dyn Engine) -> Vec<Bytes> {
    let entries = engine.scan(ColumnFamily::Records, Bound::Unbounded, Bound::Unbounded);
    entries.map(|entry| entry.unwrap().0).collect()
}

fn positions(log: &RecoveredLog) -> Vec<Position> {
    log.entries.iter().map(|(position, _)| *position).collect()
}

#[test]
fn files_and_the_store_last_until_they_are_removed() {
    on_both(|volume, _| {
        for contents in [b"old", b"new"] {
            volume.replace_file("vote", contents).unwrap();
            volume.replace_file("marker", contents).unwrap();
        }
        assert!(!volume.has_store());
        append(&*start(volume).0, at(1), "a");
        assert!(volume.has_store());
        assert_eq!(volume.read_file("vote").unwrap().unwrap(), b"new");
        for _ in 0..2 {
            volume.remove_file("marker").unwrap();
            assert_eq!(volume.read_file("marker").unwrap(), None);
        }
        volume.remove().unwrap();
        assert!(!volume.has_store());
        assert_eq!(volume.read_file("vote").unwrap(), None);
        volume.create().unwrap();
        assert!(start(volume).1.entries.is_empty());
    });
}

#[test]
fn a_restart_keeps_the_log_in_write_order_but_only_flushed_changes() {
    on_both(|volume, _| {
        let engine = start(volume).0;
        append_and_apply(&*engine, 1, "a");
        engine.checkpoint().unwrap();
        append_and_apply(&*engine, 2, "b");
        append(&*engine, at(3), "marked");
        append(&*engine, at(4), "d");
        let replacement = Position { index: 3, term: 2 };
        let location = append(&*engine, replacement, "c");
        assert_eq!(keys(&*engine), ["a", "b"]);
        drop(engine);

        let (engine, log) = start(volume);
        assert_eq!(keys(&*engine), ["a"]);
        assert_eq!(log.flushed_position, at(1));
        assert_eq!(positions(&log), [at(1), at(2), at(3), at(4), replacement]);
        assert_eq!(log.marked, [at(3)]);
        assert_eq!(log.entries.last(), Some(&(engine.last_position(), location)));
        assert_eq!(
            decode_changes(engine.read_entries(location).unwrap().remove(0)).unwrap(),
            [put("c", "v")]
        );
        assert!(append(&*engine, replacement.next(), "d").wal_number > location.wal_number);
    });
}

#[test]
fn a_full_memtable_is_flushed_and_its_wal_file_is_kept_only_while_retained() {
    on_both(|volume, _| {
        let engine = start(volume).0;
        let first = append(&*engine, at(1), "large");
        engine.apply(&[filling()], at(1)).unwrap();
        // This entry is in the first file, but its changes are in the second memtable.
        assert_eq!(append_and_apply(&*engine, 2, "b").wal_number, first.wal_number);
        let third = append_and_apply(&*engine, 3, "c");
        assert_eq!(third.wal_number, first.wal_number + 1);
        assert!(eventually(|| {
            engine.manage_space(false).unwrap();
            engine.flushed_position().unwrap() == at(1)
        }));
        assert!(engine.read_entries(first).is_ok());
        engine.retain_wals_from(third.wal_number);
        engine.checkpoint().unwrap();
        assert!(engine.read_entries(first).is_err());
        drop(engine);
        assert_eq!(positions(&start(volume).1), [at(3)]);
    });
}

#[test]
fn only_a_complete_and_installed_checkpoint_replaces_the_tables_and_the_log() {
    on_both(|volume, other| {
        let leader = start(other).0;
        append_and_apply(&*leader, 1, "a");
        append(&*leader, at(2), "b");
        let mut checkpoint = leader.checkpoint().unwrap();
        leader.apply(&[put("b", "v")], at(2)).unwrap();
        let chunks: Vec<_> = std::iter::from_fn(|| checkpoint.next_chunk().unwrap()).collect();
        let stage = |chunks: &[CheckpointChunk]| {
            let mut staged = volume.stage(1)?;
            chunks.iter().try_for_each(|chunk| staged.add(chunk.clone()))?;
            staged.finish().map(|()| staged)
        };
        append(&*start(volume).0, at(1), "old");
        assert!(stage(&chunks[..chunks.len() - 1]).is_err());
        drop(stage(&chunks).unwrap());

        let (engine, log) = start(volume);
        assert_eq!(positions(&log), [at(1)]);
        engine.apply(&[put("old", "v")], at(1)).unwrap();
        engine.checkpoint().unwrap();
        stage(&chunks).unwrap().install().unwrap();
        assert_eq!(keys(&*engine), ["old"]);
        drop(engine);

        let (engine, log) = start(volume);
        assert_eq!(keys(&*engine), ["a"]);
        assert_eq!(log.flushed_position, at(1));
        assert!(log.entries.is_empty());
    });
}

#[test]
fn an_unreplicated_store_replays_its_log_and_becomes_a_replica() {
    on_both(|volume, _| {
        drop(start(volume));
        let open = || volume.open_unreplicated(SMALL, &on_failure()).unwrap();
        open().commit(&[put("a", "v")], false).unwrap();
        assert_eq!(open().last_position(), Position { index: 1, term: 0 });
        open().flush(at(1)).unwrap();
        let (engine, log) = start(volume);
        assert_eq!(keys(&*engine), ["a"]);
        assert_eq!(log.flushed_position, at(1));
        assert!(log.entries.is_empty());
    });
}

/// The distinct results of a scenario over many seeds.
fn outcomes<T: Ord>(scenario: impl Fn(&SimulatedVolume) -> T) -> Vec<T> {
    let results = (0..100).map(|seed| scenario(&SimulatedVolume::new(seed)));
    results.collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn only_a_power_loss_destroys_unsynced_writes() {
    let after = |fault: fn(&SimulatedVolume)| {
        outcomes(|volume| {
            let engine = start(volume).0;
            let boot_id = volume.boot_id();
            volume.replace_file("marker", b"").unwrap();
            volume.remove_file("marker").unwrap();
            append(&*engine, at(1), "a");
            engine.sync().unwrap();
            append(&*engine, at(2), "b");
            volume.crash();
            fault(volume);
            let has_marker = volume.read_file("marker").unwrap().is_some();
            (volume.boot_id() != boot_id, start(volume).1.entries.len(), has_marker)
        })
    };
    assert_eq!(after(SimulatedVolume::crash), [(false, 2, false)]);
    assert_eq!(
        after(SimulatedVolume::lose_power),
        [(true, 1, false), (true, 1, true), (true, 2, false), (true, 2, true)]
    );
}

#[test]
fn an_interrupted_flush_leaves_records_ahead_of_the_position_but_not_of_the_log() {
    let found = outcomes(|volume| {
        let engine = start(volume).0;
        append(&*engine, at(1), "large");
        engine.apply(&[filling()], at(1)).unwrap();
        let frozen = volume.applied_state().unwrap();
        append_and_apply(&*engine, 2, "b");
        assert_eq!(keys(&*frozen), ["large"]);
        volume.lose_power();
        let (engine, log) = start(volume);
        assert!(volume.applied_state().is_none());
        let n_keys = keys(&*engine).len();
        assert!(n_keys <= log.entries.len());
        (volume.applied_index(), n_keys)
    });
    assert_eq!(found, [(0, 0), (0, 1), (1, 1)]);
}
