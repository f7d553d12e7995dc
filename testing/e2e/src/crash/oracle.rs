//! Pure. The oracle for the crash tests. Records each key's writes and their acknowledgements, and
//! decides which of them a crash is allowed to lose.
//!
//! Each key has one writer with at most one write in flight, so its states form a sequence. Apart
//! from absence, a key never has the same state twice.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

/// The state of a key as a client sees it.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum State {
    /// The key does not exist.
    Absent,
    /// A value, and whether it has a TTL.
    Value { bytes: Vec<u8>, expires: bool },
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const BYTES_SHOWN: usize = 48;
        match self {
            Self::Absent => f.write_str("absent"),
            Self::Value { bytes, expires } => {
                let shown = bytes.get(..BYTES_SHOWN).unwrap_or(bytes);
                write!(f, "{:?}", shown.escape_ascii().to_string())?;
                write!(f, " ({} bytes{})", bytes.len(), if *expires { ", expires" } else { "" })
            }
        }
    }
}

/// One write to a key, and the resulting state.
#[derive(Clone, Debug)]
struct Step {
    state: State,
    /// Index of the shard that the write was sent to.
    shard: usize,
    /// Send time in nanoseconds, on the clock shared by all writers.
    sent: u64,
    /// Acknowledgement time, or `None` if the outcome is unknown.
    acknowledged: Option<u64>,
}

/// The writes to one key since the last check.
#[derive(Clone, Debug)]
struct KeyHistory {
    /// The state at the last check, known to be durable.
    baseline: State,
    steps: Vec<Step>,
    /// Whether the last write is in flight.
    is_in_flight: bool,
}

/// The window of writes that a shard may lose in a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LossWindow {
    /// Index of the shard.
    pub(super) shard: usize,
    /// Writes acknowledged before this time must survive.
    pub(super) durable_until: u64,
}

/// Write counts from checking all keys after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WriteCounts {
    /// Acknowledged writes that survived.
    pub(super) kept: u64,
    /// Acknowledged writes that were lost within the permitted window.
    pub(super) lost: u64,
    /// Unacknowledged writes, by whether they turned out to be applied.
    pub(super) applied: u64,
    pub(super) not_applied: u64,
}

impl AddAssign for WriteCounts {
    fn add_assign(&mut self, other: Self) {
        self.kept += other.kept;
        self.lost += other.lost;
        self.applied += other.applied;
        self.not_applied += other.not_applied;
    }
}

/// The write history of a set of keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Oracle {
    histories: BTreeMap<String, KeyHistory>,
}

impl Oracle {
    /// Adds a key that does not exist yet.
    pub(super) fn add_key(&mut self, key: String) {
        self.histories.insert(
            key,
            KeyHistory { baseline: State::Absent, steps: Vec::new(), is_in_flight: false },
        );
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.histories.keys().map(String::as_str)
    }

    /// Counts the keys that exist and have no write in flight.
    pub(super) fn n_present(&self) -> usize {
        let known = self.histories.keys().filter_map(|key| self.known(key));
        known.filter(|state| **state != State::Absent).count()
    }

    /// Returns a key's current state, or `None` if the outcome of its last write is unknown.
    pub(super) fn known(&self, key: &str) -> Option<&State> {
        let history = self.histories.get(key)?;
        if history.is_in_flight {
            return None;
        }
        Some(history.steps.last().map_or(&history.baseline, |step| &step.state))
    }

    /// Whether the key has had this state since the last check.
    pub(super) fn had(&self, key: &str, state: &State) -> bool {
        let history = self.histories.get(key);
        history.is_some_and(|history| {
            history.baseline == *state || history.steps.iter().any(|step| step.state == *state)
        })
    }

    /// Records that a write was sent that would leave the key in `state`.
    pub(super) fn sent(&mut self, key: &str, state: State, shard: usize, now: u64) {
        if let Some(history) = self.histories.get_mut(key) {
            history.steps.push(Step { state, shard, sent: now, acknowledged: None });
            history.is_in_flight = true;
        }
    }

    /// Records that the key's last write was acknowledged.
    pub(super) fn acknowledged(&mut self, key: &str, now: u64) {
        if let Some(history) = self.histories.get_mut(key)
            && let Some(step) = history.steps.last_mut()
        {
            step.acknowledged = Some(now);
            history.is_in_flight = false;
        }
    }

    /// Records that the key's last write was refused, which guarantees that it was not applied.
    pub(super) fn refused(&mut self, key: &str) {
        if let Some(history) = self.histories.get_mut(key) {
            history.steps.pop();
            history.is_in_flight = false;
        }
    }

    /// Checks the state read after a crash against the history, then makes it the new baseline.
    /// Fails if a key holds a value that was never written or was refused. An acknowledged write
    /// may be lost only within `losses`, and only if no later write to its shard survived.
    pub(super) fn check(
        &mut self,
        observed: &BTreeMap<String, State>,
        losses: &[LossWindow],
    ) -> Result<WriteCounts, String> {
        let mut found = WriteCounts::default();
        let mut lost = Vec::new();
        // For each shard, the send time and key of the latest write that certainly survived.
        let mut latest: BTreeMap<usize, (u64, String)> = BTreeMap::new();
        for (key, history) in &self.histories {
            let state = observed.get(key).ok_or_else(|| format!("{key} was not read"))?;
            let (min_applied, max_applied) = applied_range(history, state).ok_or_else(|| {
                format!("{key} is {state:?}, which matches no state in its history: {history:?}")
            })?;
            let (survived, missing) = history.steps.split_at(max_applied);
            for (index, step) in survived.iter().enumerate() {
                match step.acknowledged {
                    Some(_) => found.kept += 1,
                    None => found.applied += 1,
                }
                let last = latest.entry(step.shard).or_default();
                if index < min_applied && step.sent > last.0 {
                    *last = (step.sent, key.clone());
                }
            }
            for step in missing {
                match step.acknowledged {
                    Some(at) => lost.push((key, step, at)),
                    None => found.not_applied += 1,
                }
            }
        }
        for (key, step, at) in lost {
            let loss = losses.iter().find(|loss| loss.shard == step.shard);
            let Some(loss) = loss.filter(|loss| at >= loss.durable_until) else {
                return Err(format!(
                    "lost: {key} should be {:?}, acknowledged at {at}",
                    step.state
                ));
            };
            if let Some((sent, later)) = latest.get(&step.shard).filter(|(sent, _)| *sent > at) {
                return Err(format!(
                    "{key} lost a write acknowledged at {at}, although a later write to {later}, \
                     sent at {sent}, survived; the permitted loss is {loss:?}"
                ));
            }
            found.lost += 1;
        }
        for (key, history) in &mut self.histories {
            if let Some(state) = observed.get(key) {
                *history =
                    KeyHistory { baseline: state.clone(), steps: Vec::new(), is_in_flight: false };
            }
        }
        Ok(found)
    }
}

/// Returns the minimum and maximum number of applied writes that explain `state`. They can differ
/// because an absent key may never have been written, or may have been deleted again.
fn applied_range(history: &KeyHistory, state: &State) -> Option<(usize, usize)> {
    let states =
        || std::iter::once(&history.baseline).chain(history.steps.iter().map(|step| &step.state));
    let min = states().position(|known| known == state)?;
    let max = states().enumerate().filter(|(_, known)| *known == state).last()?.0;
    Some((min, max))
}

#[cfg(test)]
mod tests;
