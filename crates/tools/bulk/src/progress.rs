//! Pure. The progress of a transfer, which its workers update and a display reads.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A handle to the progress of one transfer. Clones share their state. Each update takes a lock, so
/// report batches rather than single keys.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<Reading>>);

/// The state of a transfer's current phase.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// What the transfer is doing, such as `exporting`. Empty before the first phase.
    pub phase: &'static str,
    /// Increases with each phase, even if a phase is repeated.
    pub phase_number: u64,
    /// The phase's units of work, if known.
    pub total: Option<u64>,
    /// The units of work that are done.
    pub done: u64,
    /// The keys processed in this phase.
    pub keys: u64,
    /// The bytes processed in this phase.
    pub bytes: u64,
    /// Additional text for the display, or empty.
    pub note: String,
    /// What the user should know even if the transfer succeeds, from all phases so far.
    pub warnings: Vec<String>,
}

impl Progress {
    /// Creates the progress of a transfer that has not started.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a phase of `total` units of work, and resets the counters and the note.
    pub fn set_phase(&self, phase: &'static str, total: Option<u64>) {
        let mut reading = self.lock();
        let phase_number = reading.phase_number + 1;
        let warnings = std::mem::take(&mut reading.warnings);
        *reading = Reading { phase, phase_number, total, warnings, ..Reading::default() };
    }

    /// Records finished units of work.
    pub fn advance(&self, units: u64) {
        let mut reading = self.lock();
        reading.done = reading.done.saturating_add(units);
    }

    /// Records processed keys and bytes.
    pub fn add(&self, keys: u64, bytes: u64) {
        let mut reading = self.lock();
        reading.keys = reading.keys.saturating_add(keys);
        reading.bytes = reading.bytes.saturating_add(bytes);
    }

    /// Adds a warning, unless it has been given before.
    pub fn warn(&self, warning: impl Into<String>) {
        let warning = warning.into();
        let warnings = &mut self.lock().warnings;
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// Sets the additional text for the display.
    pub fn set_note(&self, note: String) {
        self.lock().note = note;
    }

    /// Returns the current state.
    pub fn reading(&self) -> Reading {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Reading> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
