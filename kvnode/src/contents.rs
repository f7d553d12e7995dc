//! Shell. Creates a sample data directory and reads it back through the normal startup and read
//! paths. Corruption tests compare the results before and after damaging a file.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use handoff::ClusterId;
use ring::RingRange;
use store::{Durability, Kind, Op, Record, RecordKey, StoreConfig, StoreError, Sweeper};

use crate::config::{Addresses, Config};
use crate::control::Opened;
use crate::ownership::RingSource;
use crate::unreplicated;

/// Number of times the store is opened. The last run's records stay in the WAL, the rest in tables.
const N_LIVES: u32 = 3;
const KEYS_A_LIFE: u32 = 400;
const EXPIRY_MS: Option<u64> = Some(1 << 46);
/// Number of each run's keys that the next run overwrites.
const N_OVERWRITTEN: u32 = 100;

/// The result of one read: the value in `Debug` format, or the error message.
pub type Answer = Result<String, String>;

/// Creates a data directory with records in tables and in the WAL. Some records have an expiry that
/// was set after the value was written.
///
/// # Errors
/// Returns a message if the directory cannot be opened or written.
pub fn make(dir: &Path) -> Result<(), String> {
    for life in 0..N_LIVES {
        let Opened { store, clock, .. } = open(dir)?;
        let first = life * (KEYS_A_LIFE - N_OVERWRITTEN);
        for number in first..first + KEYS_A_LIFE {
            let record = |expiry_ms| {
                let value = Some(format!("{life} {number:0300}").into());
                Record { version: clock.next_version(), expiry_ms, kind: Kind::String, value }
                    .encode()
            };
            let mut ops = vec![Op::Put(key(number), record(None))];
            if number.is_multiple_of(3) {
                ops.push(Op::PutHead(key(number), record(EXPIRY_MS), None));
            }
            for op in ops {
                store.commit(&[op]).map_err(text)?;
            }
        }
    }
    Ok(())
}

/// Opens a directory created by [`make`] and reads everything in it.
///
/// # Errors
/// Returns a message if the directory cannot be opened.
pub fn read(dir: &Path) -> Result<Vec<Answer>, String> {
    let Opened { store, clock, decisions, .. } = &open(dir)?;
    let n_keys = N_LIVES * (KEYS_A_LIFE - N_OVERWRITTEN) + N_OVERWRITTEN;
    let mut answers: Vec<Answer> =
        (0..n_keys).map(|number| shown(store.get(&key(number)))).collect();
    answers.push(shown(store.scan(RingRange::FULL, None).collect::<Result<Vec<_>, _>>()));
    answers.push(shown(Sweeper::new(store.clone()).next(u64::MAX, usize::MAX)));
    answers.push(shown(store.max_version().map(|highest| clock.next_version() > highest)));
    answers.push(Ok(format!("{decisions:?}")));
    Ok(answers)
}

fn shown(result: Result<impl std::fmt::Debug, StoreError>) -> Answer {
    result.map(|found| format!("{found:?}")).map_err(text)
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn open(dir: &Path) -> Result<Opened, String> {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let ring_source = RingSource::Coordinator(String::new());
    let addresses = Addresses { resp: any, http: any, peer: any, ring_source };
    let mut config = Config::new("kv-0".to_owned(), ClusterId(1), dir.to_owned(), addresses);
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
