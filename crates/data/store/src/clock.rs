//! Shell. The hybrid clock that assigns record versions and provides the time for expiry.
//!
//! Versions never decrease. Expiry follows the wall clock, as filtered by [`WallTime`], and can
//! move backwards with it.
//!
//! A version consists of 48 bits of Unix milliseconds and a 16-bit counter. It exceeds every
//! version that this shard has issued or observed, even before a restart: versions are only issued
//! up to a persisted limit, and a restarted clock begins at that limit.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use engine::{OpenError, StoreError, fatal};
use parking_lot::Mutex;
use shell::clock::Clock;
use shell::durable_file::if_exists;

use super::wall_time::{STEP_MS, WallTime};
use super::{MetaKey, Store};

/// The file that held the version limit up to store format 5.
const LEGACY_FILE: &str = "clock";
const LEGACY_FORMAT: u8 = 1;
/// Width of the counter that orders versions within a millisecond.
const COUNTER_BITS: u32 = 16;
/// How far ahead versions are reserved: ten seconds.
const RESERVATION_SPAN: u64 = 10_000 << COUNTER_BITS;
/// Later than any plausible clock reading (the year 6429), yet far from overflowing.
const MAX_UNIX_MS: u64 = 1 << 47;
/// The value of `last_reading_ms` while a step (a jump of the wall clock) has not been accepted
/// yet. No real time is close to it, so `expiry_now` cannot take its fast path.
const STEP_PENDING: u64 = 1 << 63;

/// Returns the approximate time at which a version was issued, in Unix milliseconds.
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
    last: AtomicU64,
    /// The persisted limit up to which versions may be issued.
    version_limit: AtomicU64,
    /// Serializes updates of the limit.
    reserving: Mutex<()>,
    time: Mutex<WallTime>,
    /// The wall clock reading last passed to `time`, in Unix milliseconds, or [`STEP_PENDING`].
    last_reading_ms: AtomicU64,
    /// The last result of [`HybridClock::next_micros`].
    last_micros: AtomicU64,
}

impl HybridClock {
    /// Opens the clock of the shard whose data directory is `dir`. If no limit has been persisted,
    /// the clock starts above the highest version in the store.
    pub fn open(dir: &Path, store: &Store, wall: Arc<dyn Clock>) -> Result<Self, OpenError> {
        let failed = |error: StoreError| match error {
            StoreError::Io(error) => OpenError::from_io(dir, error),
            error => OpenError::corrupt(dir, error.to_string()),
        };
        let legacy = dir.join(LEGACY_FILE);
        let limit = match store.get_meta(MetaKey::VersionLimit).map_err(failed)? {
            Some(limit) => limit[..]
                .try_into()
                .map(u64::from_be_bytes)
                .map_err(|_| OpenError::corrupt(dir, "the version limit has an invalid length"))?,
            None => match read_legacy(&legacy).map_err(|error| failed(error.into()))? {
                Some(limit) => limit,
                None => store.max_version().map_err(failed)?,
            },
        };
        let time = WallTime::new(wall.unix_ms(), monotonic_ms(&*wall));
        let opened = Self(Arc::new(Inner {
            store: store.clone(),
            wall,
            last: AtomicU64::new(limit),
            version_limit: AtomicU64::new(limit),
            reserving: Mutex::default(),
            time: Mutex::new(time),
            last_reading_ms: AtomicU64::new(0),
            last_micros: AtomicU64::new(0),
        }));
        opened.reserve(1).map_err(failed)?;
        if_exists(std::fs::remove_file(&legacy)).map_err(|error| failed(error.into()))?;
        Ok(opened)
    }

    /// Issues a version greater than all versions issued or observed before.
    #[inline]
    pub fn next_version(&self) -> u64 {
        let now = self.wall_version();
        let next = |last: u64| now.max(last.saturating_add(1));
        let updated =
            self.0.last.try_update(Ordering::AcqRel, Ordering::Acquire, |last| Some(next(last)));
        let (Ok(last) | Err(last)) = updated;
        self.wait_until_reserved(next(last));
        next(last)
    }

    /// Ensures that later versions exceed `version`, even after a restart. Blocks on an fsync if it
    /// exceeds the reserved limit. Fails if it is implausibly far in the future.
    pub fn observe(&self, version: u64) -> anyhow::Result<()> {
        let is_plausible = version >> COUNTER_BITS < MAX_UNIX_MS;
        anyhow::ensure!(is_plausible, "version {version} is implausibly far in the future");
        self.0.last.fetch_max(version, Ordering::AcqRel);
        self.wait_until_reserved(version);
        Ok(())
    }

    /// Extends the reservation once half of it is used, so that issuing a version does not have to
    /// wait for an fsync. Call about once per second.
    pub fn reserve_ahead(&self) {
        // If the failure persists, it becomes fatal when the reservation runs out.
        if let Err(error) = self.reserve(RESERVATION_SPAN / 2) {
            tracing::warn!(%error, "cannot reserve versions yet");
        }
    }

    /// Returns how many versions can be issued at this instant without blocking.
    pub fn n_reserved(&self) -> u64 {
        let last = self.last_version().max(self.wall_version());
        self.0.version_limit.load(Ordering::Acquire).saturating_sub(last)
    }

    /// Returns the highest version issued or observed.
    #[inline]
    pub fn last_version(&self) -> u64 {
        self.0.last.load(Ordering::Acquire)
    }

    /// Returns the current time for expiry, in Unix milliseconds. It can move backwards, so a
    /// caller that reports a record as expired must also remove it.
    #[inline]
    pub fn expiry_now(&self) -> u64 {
        let clock = &*self.0;
        let unix_ms = clock.wall.unix_ms();
        // A reading this close to the previous one is not a step, so skip the monotonic clock.
        if unix_ms.wrapping_sub(clock.last_reading_ms.load(Ordering::Relaxed)) < STEP_MS {
            return unix_ms;
        }
        let mut time = clock.time.lock();
        let stepped_ms = time.stepped_ms();
        let now_ms = time.now_ms(unix_ms, monotonic_ms(&*clock.wall));
        let last_reading_ms = if time.has_pending_step() { STEP_PENDING } else { unix_ms };
        clock.last_reading_ms.store(last_reading_ms, Ordering::Relaxed);
        if time.stepped_ms() != stepped_ms {
            tracing::warn!(now_ms, "the wall clock was stepped; expiry now uses the new time");
        }
        now_ms
    }

    /// Refines a result of [`Self::expiry_now`] to Unix microseconds. The calls of one thread get
    /// rising times, unless the clock has stepped back.
    pub fn next_micros(&self, now_ms: u64) -> u64 {
        let first = now_ms.min(MAX_UNIX_MS) * 1_000;
        let read = self.0.wall.unix_micros().clamp(first, first + 999);
        let last = self.0.last_micros.load(Ordering::Relaxed);
        let micros = if (read..read + STEP_MS * 1_000).contains(&last) { last + 1 } else { read };
        self.0.last_micros.store(micros, Ordering::Relaxed);
        micros
    }

    /// Whether the wall clock has jumped, and the new time has not been accepted yet.
    #[inline]
    pub fn has_pending_step(&self) -> bool {
        self.0.last_reading_ms.load(Ordering::Relaxed) == STEP_PENDING
    }

    /// Returns the wrapping sum of all accepted clock steps, in milliseconds.
    #[inline]
    pub fn stepped_ms(&self) -> u64 {
        self.0.time.lock().stepped_ms()
    }

    #[inline]
    fn wall_version(&self) -> u64 {
        self.expiry_now().min(MAX_UNIX_MS - 1) << COUNTER_BITS
    }

    fn wait_until_reserved(&self, version: u64) {
        if version > self.0.version_limit.load(Ordering::Acquire)
            && let Err(error) = self.reserve(0)
        {
            fatal(&error);
        }
    }

    /// Persists and then publishes a higher limit, unless at least `n_left` versions remain.
    fn reserve(&self, n_left: u64) -> Result<(), StoreError> {
        let _reserving = shell::blocking::lock(&self.0.reserving);
        let last = self.last_version();
        if last.saturating_add(n_left) <= self.0.version_limit.load(Ordering::Acquire) {
            return Ok(());
        }
        let limit = last.max(self.wall_version()).saturating_add(RESERVATION_SPAN);
        let bytes = Bytes::copy_from_slice(&limit.to_be_bytes());
        self.0.store.put_meta(MetaKey::VersionLimit, bytes)?;
        self.0.version_limit.store(limit, Ordering::Release);
        Ok(())
    }
}

fn monotonic_ms(clock: &dyn Clock) -> u64 {
    u64::try_from(clock.monotonic().as_millis()).unwrap_or(u64::MAX)
}

fn read_legacy(path: &Path) -> io::Result<Option<u64>> {
    let Some(bytes) = if_exists(std::fs::read(path))? else { return Ok(None) };
    let found = parse_legacy(&bytes);
    if found.is_none() {
        tracing::warn!(path = %path.display(), "ignoring a corrupt clock file");
    }
    Ok(found)
}

/// Parses the legacy clock file: format version (1 byte), limit (8), unused (8), and a CRC-32 of
/// the preceding bytes. Integers are big-endian.
fn parse_legacy(bytes: &[u8]) -> Option<u64> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    if crc32fast::hash(body) != u32::from_be_bytes(*crc) {
        return None;
    }
    let (&LEGACY_FORMAT, numbers) = body.split_first()? else { return None };
    let (limit, _) = numbers.split_first_chunk::<8>()?;
    Some(u64::from_be_bytes(*limit))
}
