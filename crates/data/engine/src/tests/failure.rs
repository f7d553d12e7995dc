//! Tests of failures in background threads.

use std::sync::mpsc;

use super::*;

#[test]
fn a_background_failure_is_reported_before_the_next_commit() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, failures) = mpsc::channel();
    let on_failure: OnFailure = Arc::new(move |error| sender.send(error.to_string()).unwrap());
    let engine = DiskEngine::open(dir.path(), SMALL, &on_failure).unwrap();
    fs::remove_dir_all(dir.path().join("1/tables")).unwrap();
    let is_first_memtable = || list_wal_numbers(dir.path()).unwrap().len() == 1;
    while is_first_memtable() {
        engine.commit(&[put("key", &"x".repeat(1_000))], false).unwrap();
    }
    let failure = failures.recv_timeout(TEST_TIMEOUT).unwrap();
    assert!(failure.contains("No such file"), "{failure}");
    let refused = engine.commit(&[put("key", "value")], false).unwrap_err();
    assert_eq!(refused.to_string(), failure);
}

/// A replica replays only the entries after the flushed position.
#[test]
fn a_partial_flush_does_not_advance_the_flushed_position() {
    for cf in [ColumnFamily::Records, ColumnFamily::Expiry, ColumnFamily::Headers] {
        let ((dir, tables), memtable) = (new_tables(), Memtable::new(0));
        memtable.apply(&[Change::Put(cf, "key".into(), "value".into())]);
        memtable.seal(Position { index: 1, term: 1 });
        fs::remove_dir_all(dir.path().join(cf.dir()).join("tables")).unwrap();
        tables.flush_memtable(&memtable, false, || Ok(())).unwrap_err();
        assert_eq!(tables.get(ColumnFamily::Meta, memtable::POSITION_KEY).unwrap(), None, "{cf:?}");
    }
}
