//! Tests of loading decisions from the store and from the legacy files.

use std::fs;

use handoff::{ClusterId, Decisions, RequestHeader};
use shell::rng::OsRng;
use store::{Durability, MetaKey, Store, StoreConfig};
use tempfile::TempDir;

use super::volume::VolumeError;
use super::{open_decisions, persistence};

/// A decisions file of store format 5 or earlier, with stamp 9.
const LEGACY: &[u8] = include_bytes!("fixtures/decisions-v1.bin");
const LEGACY_HEAD_BYTES: usize = 9;
const LEGACY_STAMP: u64 = 9;
const FILES: [&str; 2] = ["decisions.a", "decisions.b"];

const CLUSTER: ClusterId = ClusterId(0xc1);

struct Volume {
    store: Store,
    dir: TempDir,
}

impl Volume {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let config = StoreConfig::small(Durability::Always);
        let store = Store::open(&dir.path().join("store"), config).unwrap();
        Self { store, dir }
    }

    /// Creates a volume with these legacy files, whose store has the stamp `known`.
    fn legacy(known: u64, files: [&[u8]; 2]) -> Self {
        let volume = Self::new();
        volume.store.put_meta(MetaKey::Stamp, known.to_be_bytes().to_vec().into()).unwrap();
        for (name, bytes) in FILES.iter().zip(files) {
            fs::write(volume.dir.path().join(name), bytes).unwrap();
        }
        volume
    }

    fn open_as(&self, cluster: ClusterId, name: &str) -> Result<Decisions, VolumeError> {
        open_decisions(self.dir.path(), cluster, name, &self.store, &OsRng)
    }

    fn open(&self) -> Result<Decisions, VolumeError> {
        self.open_as(CLUSTER, "kv-0")
    }

    fn check_refused(&self, expected: &[&str]) {
        let error = self.open().unwrap_err().to_string();
        for part in expected {
            assert!(error.contains(part), "{error:?} does not contain {part:?}");
        }
    }
}

/// Encodes a legacy file with this stamp and term.
fn file(stamp: u64, term: u64, together: bool) -> Vec<u8> {
    let mut written = legacy_json();
    written["stamp"] = stamp.into();
    written["together"] = together.into();
    written["decisions"]["term"] = term.into();
    let json = serde_json::to_vec(&written).unwrap();
    let length = u32::try_from(json.len()).unwrap();
    [&[1][..], &length.to_be_bytes(), &crc32fast::hash(&json).to_be_bytes(), &json].concat()
}

fn legacy_json() -> serde_json::Value {
    serde_json::Deserializer::from_slice(&LEGACY[LEGACY_HEAD_BYTES..])
        .into_iter()
        .next()
        .unwrap()
        .unwrap()
}

#[test]
fn incarnation_and_decisions_survive_reopening() {
    let volume = Volume::new();
    let mut decisions = volume.open().unwrap();
    let incarnation = decisions.shard().incarnation;
    decisions.accept_header(RequestHeader { term: 7, incarnation }).unwrap();
    persistence::write(&volume.store, &decisions).unwrap();
    assert_eq!(volume.open().unwrap().term(), 7);
    assert_eq!(volume.open().unwrap().shard().incarnation, incarnation);
    assert_ne!(Volume::new().open().unwrap().shard().incarnation, incarnation);
}

#[test]
fn another_cluster_or_shard_is_refused() {
    for volume in [Volume::new(), Volume::legacy(LEGACY_STAMP, [LEGACY; 2])] {
        let name = volume.open().unwrap().shard().name.clone();
        let error = volume.open_as(ClusterId(2), &name).unwrap_err();
        assert!(matches!(error, VolumeError::OtherCluster { .. }), "{error}");
        let error = volume.open_as(CLUSTER, "kv-1").unwrap_err();
        assert!(error.to_string().contains("shard kv-0, not to kv-1"), "{error}");
    }
}

#[test]
fn unreadable_decisions_are_refused() {
    let volume = Volume::new();
    volume.store.put_meta(MetaKey::Decisions, "{}".into()).unwrap();
    volume.check_refused(&["is damaged", "the decisions", "restore"]);
}

#[test]
fn legacy_files_are_migrated_completely() {
    let mut expected = legacy_json()["decisions"].take();
    // This field is obsolete and is ignored on load.
    expected["expiry_floor_ms"] = 0.into();
    for files in [[LEGACY, LEGACY], [LEGACY, b""], [&LEGACY[..30], LEGACY]] {
        let volume = Volume::legacy(LEGACY_STAMP, files);
        for _start in 0..2 {
            assert_eq!(serde_json::to_value(volume.open().unwrap()).unwrap(), expected);
            assert!(FILES.iter().all(|name| !volume.dir.path().join(name).exists()));
        }
    }
}

#[test]
fn newest_committed_legacy_file_wins() {
    let (before, after) = (file(4, 40, false), file(5, 50, false));
    let concurrent = file(5, 50, true);
    for (known, files, term) in [
        (5, [&before, &after], 50),
        (5, [&after, &before], 50),
        // A concurrently written decision counts only if its stamp reached the store.
        (4, [&concurrent, &before], 40),
        (5, [&concurrent, &before], 50),
        // The process crashed before it wrote the next file.
        (6, [&before, &after], 50),
    ] {
        let volume = Volume::legacy(known, files.map(|bytes| &bytes[..]));
        assert_eq!(volume.open().unwrap().term(), term, "{known}");
    }
}

#[test]
fn legacy_files_inconsistent_with_the_store_are_refused() {
    let (before, after) = (file(4, 40, false), file(5, 50, false));
    let concurrent = file(5, 50, true);
    let newer = [&[2][..], &after[1..]].concat();
    for (known, files, expected) in [
        (3, [&before, &after], ["has lost data", "up to 3", "5 were made"]),
        (3, [&before, &concurrent], ["has lost data", "up to 3", "5 were made"]),
        (4, [&concurrent, &after], ["has lost data", "up to 4", "5 were made"]),
        (7, [&before, &after], ["is damaged", "7 decisions is missing", "restore"]),
        (7, [&vec![], &vec![]], ["is damaged", "no intact file", "restore"]),
        (5, [&newer, &before], ["has format 2", "start the version", ""]),
    ] {
        Volume::legacy(known, files.map(|bytes| &bytes[..])).check_refused(&expected);
    }
}

#[test]
fn torn_first_legacy_write_counts_as_a_new_volume() {
    let volume = Volume::legacy(1, [&[1, 0], b""]);
    assert_eq!(volume.open().unwrap(), volume.open().unwrap());
}

#[test]
fn older_releases_are_locked_out_only_once_the_ring_is_upgraded() {
    let volume = Volume::new();
    let (dir, mut decisions) = (volume.dir.path().join("store"), volume.open().unwrap());
    let (id, placement) = (CLUSTER.to_string(), ring::Placement::Classic);
    let newest = ring::RingDocument::bootstrap(&id, placement, 1, [("kv-0", &*id)]).unwrap();
    let mut document = ring::RingDocument { format: 2, ..newest.bootstrapped() };
    let expected = [
        (6, "{"),
        (11, r#"{"with_collections":{"#),
        (13, r#"{"with_summaries":{"#),
        (13, r#"{"with_transactions":{"#),
        (13, r#"{"with_redis_7_4":{"#),
        (13, r#"{"with_chosen_tokens":{"#),
        (13, r#"{"version":15,"decisions":{"#),
        (15, r#"{"version":16,"decisions":{"#),
        (17, r#"{"version":17,"decisions":{"#),
    ];
    for (version, (format, prefix)) in ring::ClusterVersion::all().zip(expected) {
        document = document.upgraded_to(version).unwrap();
        decisions.record_ring(document.clone()).unwrap();
        persistence::write(&volume.store, &decisions).unwrap();
        let stored = || volume.store.get_meta(MetaKey::Decisions);
        assert_eq!(persistence::raise_format(&dir, stored()), format == 17);
        let found = fs::read_to_string(dir.join("FORMAT")).unwrap();
        assert_eq!(found, format!("ringkv store {format}\n"));
        let read_by_older = serde_json::from_slice::<Decisions>(&stored().unwrap().unwrap());
        assert_eq!(read_by_older.is_ok(), format == 6);
        assert!(stored().unwrap().unwrap().starts_with(prefix.as_bytes()), "{version}");
        assert_eq!(volume.open().unwrap().ring(), Some(&document));
    }
}

#[test]
fn decisions_of_a_later_version_are_not_mistaken_for_damage() {
    let volume = Volume::new();
    volume.store.put_meta(MetaKey::Decisions, r#"{"version":99,"decisions":[]}"#.into()).unwrap();
    let error = volume.open().unwrap_err().to_string();
    assert!(error.contains("start the release that finalized the upgrade"), "{error}");
}
