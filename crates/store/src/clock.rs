//! Shell. The hybrid clock that versions records, and the time by which they expire.
//!
//! Versions never fall. Time is that of the wall clock and may fall with it: see [`WallTime`].
//!
//! A version is 48 bits of Unix milliseconds and 16 bits of counter. It is above every version
//! that this server gave or saw, in this life or an earlier one: versions are only given below a
//! limit that is on disk in the store, and a restart begins at that limit.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use engine::durable_file::if_there;
use engine::{OpenError, StoreError, fatal};
use parking_lot::Mutex;
use shell::clock::Clock;

use super::wall_time::{STEP_MS, WallTime};
use super::{Fact, Store};

/// Where the limit is beside stores up to format 5, and the format of that file.
const FORMER_FILE: &str = "clock";
const FORMER_FORMAT: u8 = 1;
/// Versions for a millisecond.
const COUNTER_BITS: u32 = 16;
/// How far ahead versions are reserved.
const RESERVED: u64 = 10_000 << COUNTER_BITS;
/// Later than any sound clock says (the year 6429), and far from overflow.
const MAX_UNIX_MS: u64 = 1 << 47;
/// Stands for the latest look at the wall clock while that is in doubt; no time is near it.
const IN_DOUBT: u64 = 1 << 63;

/// When a version was given, about.
pub const fn unix_ms_of(version: u64) -> u64 {
    version >> COUNTER_BITS
}

/// Issues increasing versions and the time by which records expire.
/// Cheap to clone; usable from any thread.
#[derive(Clone)]
pub struct HybridClock(Arc<Inner>);

struct Inner {
    store: Store,
    wall: Arc<dyn Clock>,
    /// The highest version given or seen.
    last: AtomicU64,
    /// Versions up to this one may be given.
    reserved: AtomicU64,
    /// Held by whoever moves the limit.
    reserving: Mutex<()>,
    time: Mutex<WallTime>,
    /// When `time` was asked last, in Unix milliseconds, and had no doubt; else [`IN_DOUBT`].
    asked_ms: AtomicU64,
}

impl HybridClock {
    /// Opens the clock of the server in this directory, which has this store. Where no limit is
    /// known it begins above the highest version there.
    pub fn open(dir: &Path, store: &Store, wall: Arc<dyn Clock>) -> Result<Self, OpenError> {
        let failed = |error: StoreError| match error {
            StoreError::Io(error) => OpenError::from_io(dir, error),
            error => OpenError::damaged(dir, error.to_string()),
        };
        let former = dir.join(FORMER_FILE);
        let limit = match store.fact(Fact::VersionLimit).map_err(failed)? {
            Some(limit) => limit[..].try_into().map(u64::from_be_bytes).map_err(|_| {
                OpenError::damaged(dir, "the limit of versions has an impossible length")
            })?,
            None => match read_former(&former).map_err(|error| failed(error.into()))? {
                Some(limit) => limit,
                None => store.max_version().map_err(failed)?,
            },
        };
        let time = WallTime::new(wall.unix_ms(), running_ms(&*wall));
        let opened = Self(Arc::new(Inner {
            store: store.clone(),
            wall,
            last: AtomicU64::new(limit),
            reserved: AtomicU64::new(limit),
            reserving: Mutex::default(),
            time: Mutex::new(time),
            asked_ms: AtomicU64::new(0),
        }));
        opened.reserve(1).map_err(failed)?;
        if_there(std::fs::remove_file(&former)).map_err(|error| failed(error.into()))?;
        Ok(opened)
    }

    /// A version above every one given or seen before.
    #[inline]
    pub fn next_version(&self) -> u64 {
        let now = self.wall_version();
        let next = |last: u64| now.max(last.saturating_add(1));
        let given =
            self.0.last.fetch_update(Ordering::AcqRel, Ordering::Acquire, |last| Some(next(last)));
        let (Ok(last) | Err(last)) = given;
        self.wait_until_reserved(next(last));
        next(last)
    }

    /// From now on versions are above this one, also after a restart. Waits for the disk where the
    /// version is above the reserved ones. Fails where no sound clock can have given it.
    pub fn observe(&self, version: u64) -> anyhow::Result<()> {
        let is_plausible = version >> COUNTER_BITS < MAX_UNIX_MS;
        anyhow::ensure!(is_plausible, "version {version} lies impossibly far in the future");
        self.0.last.fetch_max(version, Ordering::AcqRel);
        self.wait_until_reserved(version);
        Ok(())
    }

    /// Reserves more versions once half of them are used, so that nobody waits for the disk who
    /// needs one. To be called about once a second.
    pub fn reserve_ahead(&self) {
        // A failure shows when all are used, if it lasts until then.
        if let Err(error) = self.reserve(RESERVED / 2) {
            tracing::warn!(%error, "cannot reserve versions yet");
        }
    }

    /// The highest version given or seen.
    #[inline]
    pub fn last_version(&self) -> u64 {
        self.0.last.load(Ordering::Acquire)
    }

    /// The time by which records expire, in Unix milliseconds. It may fall: who answers that a
    /// record has expired removes it.
    #[inline]
    pub fn expiry_now(&self) -> u64 {
        let clock = &*self.0;
        let unix_ms = clock.wall.unix_ms();
        // So shortly after the last look there is no step; this spares a look at a second clock.
        if unix_ms.wrapping_sub(clock.asked_ms.load(Ordering::Relaxed)) < STEP_MS {
            return unix_ms;
        }
        let mut time = clock.time.lock();
        let stepped_ms = time.stepped_ms();
        let now_ms = time.now_ms(unix_ms, running_ms(&*clock.wall));
        let asked_ms = if time.is_in_doubt() { IN_DOUBT } else { unix_ms };
        clock.asked_ms.store(asked_ms, Ordering::Relaxed);
        if time.stepped_ms() != stepped_ms {
            tracing::warn!(now_ms, "the wall clock was set; records expire by its new time");
        }
        now_ms
    }

    /// Whether the wall clock shows a step that does not count yet.
    #[inline]
    pub fn is_in_doubt(&self) -> bool {
        self.0.asked_ms.load(Ordering::Relaxed) == IN_DOUBT
    }

    /// How far all steps that counted have moved the time, in milliseconds; below zero it wraps
    /// around.
    #[inline]
    pub fn stepped_ms(&self) -> u64 {
        self.0.time.lock().stepped_ms()
    }

    #[inline]
    fn wall_version(&self) -> u64 {
        self.expiry_now().min(MAX_UNIX_MS - 1) << COUNTER_BITS
    }

    fn wait_until_reserved(&self, version: u64) {
        if version > self.0.reserved.load(Ordering::Acquire)
            && let Err(error) = self.reserve(0)
        {
            fatal(&error);
        }
    }

    /// Moves the limit ahead, on disk first, unless so many versions are left.
    fn reserve(&self, n_left: u64) -> Result<(), StoreError> {
        let _reserving = self.0.reserving.lock();
        let last = self.last_version();
        if last.saturating_add(n_left) <= self.0.reserved.load(Ordering::Acquire) {
            return Ok(());
        }
        let limit = last.max(self.wall_version()).saturating_add(RESERVED);
        let bytes = Bytes::copy_from_slice(&limit.to_be_bytes());
        self.0.store.record(Fact::VersionLimit, bytes)?;
        self.0.reserved.store(limit, Ordering::Release);
        Ok(())
    }
}

fn running_ms(clock: &dyn Clock) -> u64 {
    u64::try_from(clock.monotonic().as_millis()).unwrap_or(u64::MAX)
}

fn read_former(path: &Path) -> io::Result<Option<u64>> {
    let Some(bytes) = if_there(std::fs::read(path))? else { return Ok(None) };
    let found = parse_former(&bytes);
    if found.is_none() {
        tracing::warn!(path = %path.display(), "the file of the clock is damaged");
    }
    Ok(found)
}

/// Format version, limit (8 bytes), 8 bytes that are not used any more, CRC-32 of all before. All
/// are big-endian.
fn parse_former(bytes: &[u8]) -> Option<u64> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    if crc32fast::hash(body) != u32::from_be_bytes(*crc) {
        return None;
    }
    let (&FORMER_FORMAT, numbers) = body.split_first()? else { return None };
    let (limit, _) = numbers.split_first_chunk::<8>()?;
    Some(u64::from_be_bytes(*limit))
}
