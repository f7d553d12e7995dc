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
    server: usize,
    /// Send time in nanoseconds, on the clock shared by all writers.
    sent: u64,
    /// Acknowledgement time, or `None` if the outcome is unknown.
    acknowledged: Option<u64>,
}

/// The writes to one key since the last check.
#[derive(Clone, Debug)]
struct Page {
    /// The state at the last check, known to be durable.
    certain: State,
    steps: Vec<Step>,
    /// Whether the last write is in flight.
    is_open: bool,
}

/// The window of writes that a shard may lose in a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Loss {
    /// Index of the shard.
    pub(super) server: usize,
    /// Writes acknowledged before this time must survive.
    pub(super) kept_until: u64,
}

/// Write counts from checking all keys after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    /// Acknowledged writes that survived.
    pub(super) kept: u64,
    /// Acknowledged writes that were lost within the permitted window.
    pub(super) lost: u64,
    /// Unacknowledged writes, by whether they turned out to be applied.
    pub(super) applied: u64,
    pub(super) not_applied: u64,
}

impl AddAssign for Found {
    fn add_assign(&mut self, other: Self) {
        self.kept += other.kept;
        self.lost += other.lost;
        self.applied += other.applied;
        self.not_applied += other.not_applied;
    }
}

/// The write history of a set of keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Book {
    pages: BTreeMap<String, Page>,
}

impl Book {
    /// Adds a key that does not exist yet.
    pub(super) fn add_key(&mut self, key: String) {
        self.pages.insert(key, Page { certain: State::Absent, steps: Vec::new(), is_open: false });
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.pages.keys().map(String::as_str)
    }

    /// Counts the keys that exist and have no write in flight.
    pub(super) fn n_present(&self) -> usize {
        let known = self.pages.keys().filter_map(|key| self.known(key));
        known.filter(|state| **state != State::Absent).count()
    }

    /// Returns a key's current state, or `None` if the outcome of its last write is unknown.
    pub(super) fn known(&self, key: &str) -> Option<&State> {
        let page = self.pages.get(key)?;
        if page.is_open {
            return None;
        }
        Some(page.steps.last().map_or(&page.certain, |step| &step.state))
    }

    /// Whether the key has had this state since the last check.
    pub(super) fn had(&self, key: &str, state: &State) -> bool {
        let page = self.pages.get(key);
        page.is_some_and(|page| {
            page.certain == *state || page.steps.iter().any(|step| step.state == *state)
        })
    }

    /// Records that a write was sent that would leave the key in `state`.
    pub(super) fn sent(&mut self, key: &str, state: State, server: usize, now: u64) {
        if let Some(page) = self.pages.get_mut(key) {
            page.steps.push(Step { state, server, sent: now, acknowledged: None });
            page.is_open = true;
        }
    }

    /// Records that the key's last write was acknowledged.
    pub(super) fn acknowledged(&mut self, key: &str, now: u64) {
        if let Some(page) = self.pages.get_mut(key)
            && let Some(step) = page.steps.last_mut()
        {
            step.acknowledged = Some(now);
            page.is_open = false;
        }
    }

    /// Records that the key's last write was refused, which guarantees that it was not applied.
    pub(super) fn refused(&mut self, key: &str) {
        if let Some(page) = self.pages.get_mut(key) {
            page.steps.pop();
            page.is_open = false;
        }
    }

    /// Checks the state read after a crash against the history, then makes it the new baseline.
    /// Fails if an acknowledged write was lost outside `losses` or before a surviving write, or if
    /// a key holds a value that was never written or was refused.
    pub(super) fn check(
        &mut self,
        seen: &BTreeMap<String, State>,
        losses: &[Loss],
    ) -> Result<Found, String> {
        let mut found = Found::default();
        let mut lost = Vec::new();
        // For each shard, the send time and key of the latest write that certainly survived.
        let mut latest: BTreeMap<usize, (u64, String)> = BTreeMap::new();
        for (key, page) in &self.pages {
            let state = seen.get(key).ok_or_else(|| format!("{key} was not read"))?;
            let (n_sure, n_there) = n_there(page, state).ok_or_else(|| {
                format!("{key} is {state:?}, which matches no state in its history: {page:?}")
            })?;
            let (there, gone) = page.steps.split_at(n_there);
            for (index, step) in there.iter().enumerate() {
                match step.acknowledged {
                    Some(_) => found.kept += 1,
                    None => found.applied += 1,
                }
                let last = latest.entry(step.server).or_default();
                if index < n_sure && step.sent > last.0 {
                    *last = (step.sent, key.clone());
                }
            }
            for step in gone {
                match step.acknowledged {
                    Some(at) => lost.push((key, step, at)),
                    None => found.not_applied += 1,
                }
            }
        }
        for (key, step, at) in lost {
            let loss = losses.iter().find(|loss| loss.server == step.server);
            let Some(loss) = loss.filter(|loss| at >= loss.kept_until) else {
                return Err(format!(
                    "lost: {key} should be {:?}, acknowledged at {at}",
                    step.state
                ));
            };
            if let Some((sent, later)) = latest.get(&step.server).filter(|(sent, _)| *sent > at) {
                return Err(format!(
                    "a hole: {key} lost what was acknowledged at {at}, although a write of {later} \
                     that was sent at {sent} is there; allowed {loss:?}"
                ));
            }
            found.lost += 1;
        }
        for (key, page) in &mut self.pages {
            if let Some(state) = seen.get(key) {
                *page = Page { certain: state.clone(), steps: Vec::new(), is_open: false };
            }
        }
        Ok(found)
    }
}

/// Returns the minimum and maximum number of applied writes that explain `state`. They can differ
/// because an absent key may never have been written, or may have been deleted again.
fn n_there(page: &Page, state: &State) -> Option<(usize, usize)> {
    let states = || std::iter::once(&page.certain).chain(page.steps.iter().map(|step| &step.state));
    let least = states().position(|known| known == state)?;
    let most = states().enumerate().filter(|(_, known)| *known == state).last()?.0;
    Some((least, most))
}

#[cfg(test)]
mod tests;
