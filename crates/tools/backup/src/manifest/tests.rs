//! Checksums, authentication and validation of manifests.

use super::*;
use crate::layout::BackupId;

const SALT: Hex256 = Hex256([5; 32]);

fn key(byte: u8) -> Key {
    Key::parse(&[byte; 32]).unwrap()
}

fn manifest(key: Option<&Key>) -> Manifest {
    let chunk = |last| Chunk {
        last,
        continues: false,
        keys: 80_000,
        rdb_bytes: 8 << 20,
        bytes: 4 << 20,
        sha256: SALT,
    };
    let shard = |name: &str, start, last| Shard {
        name: name.to_owned(),
        ranges: vec![RingRange::new(Point(start), Point(last)).unwrap()],
        chunks: vec![chunk(Point(7)), chunk(Point::MAX)],
    };
    Manifest {
        format: FORMAT,
        path: BackupPath { id: BackupId::new(1, 2).unwrap(), cluster_id: "c".repeat(32) },
        cluster_name: Some("shop/cache".to_owned()),
        lineage: None,
        colocated_databases: DatabaseSet::from_iter([2]),
        during_import: false,
        database_keys: Vec::new(),
        cohorts: None,
        settings: None,
        losses: None,
        users: None,
        encryption: key.map(|key| Encryption { key_fingerprint: key.fingerprint(), salt: SALT }),
        shards: vec![shard("kv-0", 0, 99), shard("kv-1", 100, u128::MAX)],
    }
}

fn signed(key: &Key) -> Vec<u8> {
    manifest(Some(key)).encode(Some(&Cipher::derive(key, SALT))).unwrap()
}

fn authenticate(file: &[u8], key: Option<&Key>) -> Result<bool, Defect> {
    Ok(Manifest::decode(file)?.authenticate(file, key)?.is_some())
}

#[test]
fn every_flipped_bit_and_every_truncation_is_detected_without_the_key() {
    let file = signed(&key(1));
    assert_eq!(Manifest::decode(&file), Ok(manifest(Some(&key(1)))));
    for bit in 0..file.len() * 8 {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(Manifest::decode(&damaged).is_err(), "bit {bit}");
    }
    for length in 0..file.trim_ascii_end().len() {
        assert!(Manifest::decode(&file[..length]).is_err(), "{length} bytes");
    }
}

#[test]
fn only_the_right_key_authenticates_a_manifest() {
    let (file, plain) = (signed(&key(1)), manifest(None).encode(None).unwrap());
    assert_eq!(authenticate(&file, Some(&key(1))), Ok(true));
    assert_eq!(authenticate(&plain, None), Ok(false));
    assert_eq!(authenticate(&file, None), Err(Defect::KeyRequired(key(1).fingerprint())));
    assert!(matches!(authenticate(&file, Some(&key(2))), Err(Defect::WrongKey { .. })));
    assert_eq!(authenticate(&plain, Some(&key(1))), Err(Defect::NotEncrypted));

    let fields = str::from_utf8(without_checksum(&file).unwrap()).unwrap();
    let edited = with_checksum(fields.replace("shop/cache", "shop/other").into());
    let unsigned = manifest(Some(&key(1))).encode(None).unwrap();
    for file in [edited, unsigned] {
        assert!(Manifest::decode(&file).is_ok());
        assert!(matches!(authenticate(&file, Some(&key(1))), Err(Defect::Corrupt(_))));
    }
}

#[test]
fn a_newer_format_is_named_whatever_else_it_contains() {
    assert_eq!(Manifest::decode(br#"{"format":5,"shards":7}"#), Err(Defect::NewerFormat(5)));
}

#[test]
fn an_inconsistent_manifest_is_refused_despite_its_checksum() {
    let changes: [fn(&mut Manifest); 10] = [
        |manifest| manifest.path.cluster_id = "..".to_owned(),
        |manifest| manifest.shards[0].name = "../kv-0".to_owned(),
        |manifest| manifest.shards[0].name = "kv-1".to_owned(),
        |manifest| manifest.shards.truncate(1),
        |manifest| manifest.shards[0].ranges = vec![RingRange::FULL],
        |manifest| manifest.shards[0].chunks.truncate(1),
        |manifest| manifest.shards[0].chunks[0].last = Point::MAX,
        |manifest| manifest.shards[0].chunks[1].continues = true,
        |manifest| manifest.shards[0].chunks[0].bytes = MAX_CHUNK_BYTES + 1,
        |manifest| manifest.shards[0].chunks[0].rdb_bytes = MAX_CHUNK_BYTES + 1,
    ];
    for (number, change) in changes.iter().enumerate() {
        let mut manifest = manifest(None);
        change(&mut manifest);
        let decoded = Manifest::decode(&manifest.encode(None).unwrap());
        assert!(matches!(decoded, Err(Defect::Corrupt(_))), "change {number}: {decoded:?}");
    }
}

#[test]
fn chunks_that_share_a_key_form_one_sequence() {
    let mut manifest = manifest(None);
    let continued = Chunk { continues: true, ..manifest.shards[0].chunks[0] };
    manifest.shards[0].chunks.splice(..0, [continued; 2]);
    assert_eq!(manifest.check_chunks(), Ok(()));
    let names = manifest.sequences().map(|chunks| Vec::from_iter(chunks.map(|(name, _)| name)));
    let expected = [("kv-0", 0..3), ("kv-1", 0..1), ("kv-1", 1..2), ("kv-0", 3..4)]
        .map(|(shard, numbers)| Vec::from_iter(numbers.map(|number| chunk_name(shard, number))));
    assert_eq!(Vec::from_iter(names), expected);
}

#[test]
fn the_size_limit_leaves_room_for_the_most_chunks() {
    let chunk = manifest(None).shards[0].chunks[0];
    let chunks = MAX_MANIFEST_BYTES / (serde_json::to_vec(&chunk).unwrap().len() as u64 + 1);
    assert!(chunks > MAX_CHUNKS as u64, "{chunks} chunks");
}

#[test]
fn settings_that_release_0_5_0_lacks_are_recorded_only_if_they_are_used() {
    let recorded = |listed: &str| {
        let settings = Settings::from(serde_json::from_str::<Values>(listed).unwrap());
        serde_json::to_string(&settings).unwrap()
    };
    assert_eq!(
        recorded(r#"{"notify-keyspace-events":"xE","slowlog-log-slower-than":"default"}"#),
        r#"{"standalone_databases":[],"notify_keyspace_events":"xE"}"#
    );
    let stored = concat!(
        r#"{"standalone_databases":[2],"notify_keyspace_events":"","json_documents":true,"#,
        r#""others":{"json-documents@3":"no","slowlog-log-slower-than":"77"}}"#
    );
    let listed = r#"{"json-documents":"yes","json-documents@3":"no",
        "slowlog-log-slower-than":"77","standalone-databases":"2"}"#;
    assert_eq!(recorded(listed), stored);
    let values = serde_json::from_str::<Settings>(stored).unwrap().into_values();
    assert_eq!([2, 3].map(|database| values.get(&DOCUMENTS, database)), [Some(1), Some(0)]);
}
