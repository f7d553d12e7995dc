//! Shell. The scrub thread. It verifies the checksums of all files in a slow cycle, so that damage
//! to data that no client reads is found while a backup or another replica still has that data.

use std::time::Duration;

use shell::rng::{OsRng, Rng as _};

use super::{BackgroundState, Shared};
use crate::StoreError;
use crate::tables::Verifier;

/// A pass takes about this long, as far as the bounds of a step allow.
const PASS_TIME: Duration = Duration::from_hours(6);
/// With [`STEP_PAUSE`], the upper bound is a quarter of the pacer's rate of reads.
const MIN_STEP_BYTES: u64 = 512 << 10;
const MAX_STEP_BYTES: u64 = 8 << 20;
const STEP_PAUSE: Duration = Duration::from_secs(4);
/// The least that a read counts for, which limits the files in a step.
const MIN_READ_BYTES: u64 = 64 << 10;
/// The pause before each pass.
const PASS_PAUSE: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Scrubber {
    verifier: Verifier,
    /// The latest damage. It is reported again after each step until its file is gone or a whole
    /// pass succeeds, because a pass can take longer than the alert on failed reads lasts.
    damage: Option<StoreError>,
    has_pass_failed: bool,
}

impl Shared {
    pub(super) fn run_scrubber(&self) -> Result<(), StoreError> {
        let verifier = Verifier::starting_at(OsRng.next_u64());
        let mut scrubber = Scrubber { verifier, ..Scrubber::default() };
        let mut pause = PASS_PAUSE;
        let is_open = |work: &mut BackgroundState| work.stop_reason.is_none();
        while self.changed.wait_while_for(&mut self.background.lock(), is_open, pause).timed_out() {
            pause = scrubber.step(self);
        }
        Ok(())
    }
}

impl Scrubber {
    /// Verifies the next files, and returns the pause before the next step.
    fn step(&mut self, shared: &Shared) -> Duration {
        self.damage
            .take_if(|it| matches!(it, StoreError::Unreadable { path, .. } if !path.exists()));
        let step_bytes = step_bytes(shared.tables.statistics(0).n_bytes);
        let mut n_bytes = 0;
        let mut pause = STEP_PAUSE;
        while n_bytes < step_bytes {
            match shared.tables.verify(&mut self.verifier, step_bytes - n_bytes) {
                Ok(verified) if verified.is_pass_complete => {
                    if !std::mem::take(&mut self.has_pass_failed) {
                        self.damage = None;
                    }
                    pause = PASS_PAUSE;
                    break;
                }
                Ok(verified) => n_bytes += verified.n_bytes.max(MIN_READ_BYTES),
                Err(error) => {
                    self.damage = Some(error);
                    self.has_pass_failed = true;
                    n_bytes = step_bytes;
                }
            }
        }
        if let Some(error) = &self.damage {
            shared.read_failures.record(error);
        }
        pause.max(shared.pacer.pause_after_read(n_bytes))
    }
}

/// What a step reads in a store of this size.
fn step_bytes(store_bytes: u64) -> u64 {
    let n_steps = PASS_TIME.as_secs() / STEP_PAUSE.as_secs();
    (store_bytes / n_steps).clamp(MIN_STEP_BYTES, MAX_STEP_BYTES)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{
        Change, ColumnFamily, DiskEngine, Durability, Engine as _, OnFailure, ReplicaEngine as _,
        StoreConfig,
    };

    #[test]
    fn two_minutes_read_a_hundredth_of_a_large_store_at_most() {
        let n_steps = 120 / STEP_PAUSE.as_secs();
        for store_bytes in [1_600 << 20, 16_000 << 20, 160_000 << 20] {
            assert!(n_steps * step_bytes(store_bytes) <= store_bytes / 100, "{store_bytes}");
        }
        assert_eq!([0, 64 << 30].map(step_bytes), [MIN_STEP_BYTES, MAX_STEP_BYTES]);
    }

    #[test]
    fn damage_that_no_client_reads_is_reported_until_a_pass_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            StoreConfig { disk_reserve_bytes: 0, ..StoreConfig::small(Durability::Always) };
        let on_failure: OnFailure = std::sync::Arc::new(|error| panic!("{error}"));
        let engine = DiskEngine::open(dir.path(), config, &on_failure).unwrap();
        let put = Change::Put(ColumnFamily::Records, "key".into(), "value".into());
        engine.commit(&[put], false).unwrap();
        engine.flush(engine.last_position()).unwrap();
        drop(engine);

        let engine = DiskEngine::without_threads(dir.path(), config).unwrap();
        let table = fs::read_dir(dir.path().join("1/tables")).unwrap().next().unwrap().unwrap();
        let flip = || {
            let mut bytes = fs::read(table.path()).unwrap();
            bytes[40] ^= 1;
            fs::write(table.path(), bytes).unwrap();
        };
        let mut scrubber = Scrubber::default();
        let mut step = || (scrubber.step(&engine.shared), engine.read_failures().count().get());
        assert_eq!(step(), (PASS_PAUSE, 0));
        flip();
        assert_eq!([step(), step()], [(STEP_PAUSE, 1), (PASS_PAUSE, 2)]);
        assert!(engine.read_failures().last().unwrap().contains("checksum mismatch"));
        flip();
        assert_eq!(step(), (PASS_PAUSE, 2));
    }
}
