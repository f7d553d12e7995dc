//! Opens a data directory of store format 5, which has the decisions and the version limit in
//! separate files and a WAL of format 1. The fixture holds keys 0 to 29.

use std::fs;
use std::path::Path;

use handoff::ClusterId;
use store::{Durability, RecordKey, StoreConfig};
use testkit::copy_directory;

use crate::config::Config;
use crate::control::OpenedVolume;
use crate::unreplicated;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/fixtures/server_of_format_5");
const INCARNATION: u128 = 0x407b_7a32_22d6_73a6_21a8_2db2_2f49_8747;
/// The highest version that the fixture's shard may have issued.
const LAST_VERSION: u64 = 117_836_802_449_473_556;

#[test]
fn format_5_directory_is_migrated_without_loss() {
    let dir = tempfile::tempdir().unwrap();
    copy_directory(Path::new(FIXTURE), dir.path()).unwrap();
    // Git does not track empty directories.
    fs::create_dir_all(dir.path().join("store/engine/4/tables")).unwrap();
    let mut config = Config::for_directory("kv-0".into(), ClusterId(0xc1), dir.path().into());
    config.store =
        StoreConfig { disk_reserve_bytes: 0, ..StoreConfig::small(Durability::EverySec) };
    let mut highest = LAST_VERSION;
    for _start in 0..3 {
        let OpenedVolume { store, clock, decisions, .. } = unreplicated::open(&config).unwrap();
        assert_eq!((decisions.term(), decisions.shard().incarnation.0), (8, INCARNATION));
        for n in 0..30 {
            let record = store.get(&RecordKey::new(format!("key:{n}").as_bytes())).unwrap();
            let value = format!("{} {n}", u32::from(n >= 10));
            assert_eq!(record.unwrap().value.as_deref(), Some(value.as_bytes()));
        }
        assert!(clock.next_version() > highest);
        highest = clock.last_version();
        let mut left = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        assert!(left.all(|name| name == "LOCK" || name == "store"));
    }
}
