//! Shell. Creates a sample data directory and reads it back through the normal startup and read
//! paths. Corruption tests compare the results before and after damaging a file.

use std::path::Path;

use engine::format::{self, Generation};
use handoff::ClusterId;
use ring::RingRange;
use store::{Durability, Kind, Op, Record, RecordKey, StoreConfig, StoreError, Sweeper};

use crate::config::Config;
use crate::control::{OpenedVolume, STORE_DIR};
use crate::unreplicated;

/// Number of times the store is opened. The last run's records stay in the WAL, the rest in tables.
const N_RUNS: u32 = 3;
const KEYS_PER_RUN: u32 = 400;
const EXPIRY_MS: Option<u64> = Some(1 << 46);
/// Number of each run's keys that the next run overwrites.
const N_OVERWRITTEN: u32 = 100;
/// The sizes of consecutive values. Once the format allows it, the second is compressed, and the
/// third becomes a blob.
const VALUE_BYTES: [usize; 10] = [300, 600, 5_000, 300, 300, 300, 300, 300, 300, 300];

/// The result of one read: the value in `Debug` format, or the error message.
pub type ReadResult = Result<String, String>;

/// Creates a data directory with records in tables, in blobs and in the WAL. Some records have an
/// expiry that was set after the value was written.
///
/// # Errors
/// Returns a message if the directory cannot be opened or written.
pub fn create(dir: &Path) -> Result<(), String> {
    for run in 0..N_RUNS {
        let OpenedVolume { store, clock, .. } = open(dir)?;
        if run > 0 {
            format::raise(&dir.join(STORE_DIR), Generation::NEWEST).map_err(text)?;
        }
        let first = run * (KEYS_PER_RUN - N_OVERWRITTEN);
        for number in first..first + KEYS_PER_RUN {
            let record = |expiry_ms| {
                let width = VALUE_BYTES[number as usize % VALUE_BYTES.len()];
                let value = Some(format!("{run} {number:0width$}").into());
                Record { version: clock.next_version(), expiry_ms, kind: Kind::String, value }
                    .encode()
            };
            let mut ops = vec![Op::Put(key(number), record(None))];
            if number.is_multiple_of(3) {
                ops.push(Op::PutHeader(key(number), record(EXPIRY_MS), None));
            }
            for op in ops {
                store.commit(&[op]).map_err(text)?;
            }
        }
    }
    Ok(())
}

/// Opens a directory created by [`create`] and reads everything in it.
///
/// # Errors
/// Returns a message if the directory cannot be opened.
pub fn read(dir: &Path) -> Result<Vec<ReadResult>, String> {
    let OpenedVolume { store, clock, decisions, .. } = &open(dir)?;
    let n_keys = N_RUNS * (KEYS_PER_RUN - N_OVERWRITTEN) + N_OVERWRITTEN;
    let mut results: Vec<ReadResult> =
        (0..n_keys).map(|number| format_result(store.get(&key(number)))).collect();
    results.push(format_result(store.scan(RingRange::FULL, None).collect::<Result<Vec<_>, _>>()));
    results.push(format_result(expiring_keys(Sweeper::new(store.clone()))));
    results.push(format_result(store.max_version().map(|highest| clock.next_version() > highest)));
    results.push(Ok(format!("{decisions:?}")));
    Ok(results)
}

/// Runs a whole round, because the length of a step depends on how fast the reads are.
fn expiring_keys(mut sweeper: Sweeper) -> Result<Vec<RecordKey>, StoreError> {
    let mut keys = Vec::new();
    loop {
        let step = sweeper.next(u64::MAX, usize::MAX)?;
        keys.extend(step.keys);
        if !step.has_more {
            return Ok(keys);
        }
    }
}

fn format_result(result: Result<impl std::fmt::Debug, StoreError>) -> ReadResult {
    result.map(|found| format!("{found:?}")).map_err(text)
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn open(dir: &Path) -> Result<OpenedVolume, String> {
    let mut config = Config::for_directory("kv-0".to_owned(), ClusterId(1), dir.to_owned());
    config.store = StoreConfig {
        memtable_bytes: 30_000,
        cache_bytes: 1 << 20,
        disk_reserve_bytes: 0,
        ..StoreConfig::small(Durability::EverySec)
    };
    unreplicated::open(&config).map_err(text)
}

fn key(number: u32) -> RecordKey {
    RecordKey::new(&number.to_be_bytes())
}
