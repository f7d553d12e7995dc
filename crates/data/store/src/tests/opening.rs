//! Tests of opening a store's directory, and of the errors that reject one.

use std::{fs, io};

use super::*;

fn open(dir: &Path) -> Result<Store, OpenError> {
    Store::open(dir, StoreConfig::small(Durability::Always))
}

fn open_error_message(dir: &Path) -> String {
    open(dir).err().unwrap().to_string()
}

fn created() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).unwrap());
    dir
}

fn put(store: &Store) {
    store.commit(&[Op::Put(RecordKey::new(b"key"), record(1, "v"))]).unwrap();
}

#[test]
fn a_store_can_be_reopened_but_not_opened_twice() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("made/on/the/way");
    let store = open(&path).unwrap();
    put(&store);
    assert!(open_error_message(&path).contains("stop that process first"));
    drop(store);
    assert_eq!(all(&open(&path).unwrap()).len(), 1);
}

#[test]
fn foreign_directories_are_rejected_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("letter.txt"), "dear").unwrap();
    let text = open_error_message(dir.path());
    assert!(text.contains("letter.txt") && text.contains("choose an empty directory"), "{text}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    for (dir, format, expected) in [
        (tempfile::tempdir().unwrap(), "rocksdb\n", "is not a ringkv store"),
        (created(), "ringkv store 19\n", "use the version of ringkv that wrote it"),
        (created(), "ringkv stone 3\n", "FORMAT is damaged"),
        (created(), "ringkv store 7\n", "FORMAT is damaged"),
        (created(), "", "FORMAT is damaged"),
    ] {
        fs::write(dir.path().join("FORMAT"), format).unwrap();
        let text = open_error_message(dir.path());
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn an_interrupted_creation_is_redone() {
    let dir = created();
    fs::remove_file(dir.path().join("FORMAT")).unwrap();
    fs::remove_file(dir.path().join("engine/1/current")).unwrap();
    fs::write(dir.path().join("CREATING"), "").unwrap();
    drop(open(dir.path()).unwrap());
    assert!(!dir.path().join("CREATING").exists());
    // A creation that was interrupted at its first step.
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("CREATING.new"), "").unwrap();
    drop(open(dir.path()).unwrap());
}

#[test]
fn stray_files_are_not_treated_as_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let leave = |place: &str| {
        let place = dir.path().join(place);
        for name in [".nfs0000001", ".DS_Store", "Thumbs.db", "._12"] {
            fs::write(place.join(name), "").unwrap();
        }
        fs::create_dir(place.join("lost+found")).unwrap();
    };
    leave("");
    put(&open(dir.path()).unwrap());
    drop(open(dir.path()).unwrap());
    ["engine", "engine/1", "engine/1/tables"].into_iter().for_each(leave);
    for _start in 0..2 {
        assert_eq!(all(&open(dir.path()).unwrap()).len(), 1);
    }
}

#[test]
fn missing_engine_files_are_reported_instead_of_recreated() {
    let dir = created();
    fs::remove_file(dir.path().join("engine/1/current")).unwrap();
    assert!(open_error_message(dir.path()).contains("is damaged"));
    fs::remove_dir_all(dir.path().join("engine")).unwrap();
    assert!(open_error_message(dir.path()).contains("is damaged"));
}

#[test]
fn io_errors_suggest_a_remedy() {
    for (kind, remedy) in [
        (io::ErrorKind::PermissionDenied, "read and write access"),
        (io::ErrorKind::ReadOnlyFilesystem, "read and write access"),
        (io::ErrorKind::StorageFull, "enlarge the volume"),
        (io::ErrorKind::Other, "check the disk"),
    ] {
        assert!(OpenError::from_io("/data", kind.into()).to_string().contains(remedy));
    }
}
