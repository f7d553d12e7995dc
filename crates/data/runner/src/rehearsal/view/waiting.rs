//! Shell. Lets a run wait for what it misses, instead of guessing.

use commands::CommandError;
use store::RecordKey;
use transactions::Extent;

use super::{Lookup, RequestView};
use crate::call::Call;
use crate::rehearsal::hints::extent_of;
use crate::rehearsal::lookahead::Lookahead;
use crate::rehearsal::misses::Misses;
use crate::rehearsal::round::{Fetch, MAX_PART_KEYS};

/// The state of a run that has a thread to itself.
pub(super) struct Waiting<'a> {
    fetch: Fetch<'a>,
    pub(super) lookahead: Lookahead,
}

impl<'a> RequestView<'a> {
    pub(in crate::rehearsal) fn wait_with(&mut self, fetch: Fetch<'a>) {
        let mut lookahead = Lookahead::default();
        for Call { command, .. } in self.request.calls().filter(|call| call.spec.is_script()) {
            lookahead.remember((3..command.len()).filter_map(|at| command.arg_bytes(at)).collect());
        }
        self.waiting = Some(Waiting { fetch, lookahead });
    }

    /// Handles the miss that `note` records. Returns true if it has been fetched, and false if the
    /// caller must guess.
    pub(super) fn miss(&mut self, note: impl Fn(&mut Misses)) -> Result<bool, CommandError> {
        if self.waiting.is_some() {
            let mut wanted = Misses::default();
            note(&mut wanted);
            if self.fetch(wanted)? {
                return Ok(true);
            }
        }
        note(&mut self.misses);
        Ok(false)
    }

    /// Fetches the keys of a command at once, with those that are likely to follow.
    pub(super) fn prefetch(&mut self, call: Call<'_>) -> Result<(), CommandError> {
        let mut wanted = Misses::default();
        for (index, key) in call.keys.iter().enumerate().take(MAX_PART_KEYS) {
            let extent = extent_of(call, index);
            if self.add_if_unknown(&mut wanted, key, extent)
                && !self.copies.has_dropped_values
                && let Some(Waiting { lookahead, .. }) = &mut self.waiting
            {
                for name in lookahead.predict(key.key()) {
                    let key = RecordKey::of(self.hash, &name);
                    self.add_if_unknown(&mut wanted, &key, extent);
                }
            }
            if wanted.n_keys() >= MAX_PART_KEYS {
                break;
            }
        }
        if wanted.is_empty() { Ok(()) } else { self.fetch(wanted).map(drop) }
    }

    /// Adds a key that would be missed. Half of the budget is left for those that are certain.
    fn add_if_unknown(&self, wanted: &mut Misses, key: &RecordKey, extent: Extent) -> bool {
        let Lookup::Unknown(extent, value_bytes) = self.find(key, extent) else { return false };
        let n_bytes = self.copies.n_bytes() + wanted.n_bytes + value_bytes.unwrap_or(0);
        let is_added = extent != Extent::Nothing && n_bytes <= self.budget.max_fetched_bytes / 2;
        if is_added {
            wanted.add_key(key, extent, value_bytes);
        }
        is_added
    }

    /// Runs a round. Returns false if its results would not fit.
    fn fetch(&mut self, mut wanted: Misses) -> Result<bool, CommandError> {
        let room = self.budget.max_fetched_bytes.saturating_sub(self.copies.n_bytes());
        let Some(waiting) = self.waiting.as_ref().filter(|_| wanted.n_bytes < room) else {
            return Ok(false);
        };
        self.copies.read_ahead(&mut wanted, room / 2);
        let n_bytes = self.copies.memory_bytes() + self.staging.memory_bytes();
        let responses = (waiting.fetch)(wanted.into_needs(), n_bytes);
        self.copies.absorb(responses.ok_or(CommandError::Interrupted)?);
        // The copies may be newer than the run's time.
        self.time.depend_on(self.time.micros);
        Ok(true)
    }
}
