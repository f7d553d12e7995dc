//! Pure. The entries that wait to be written, and the sums of those that repeat.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use tokio::time::Instant;

use super::{Action, Caller, Entry};

/// The maximum number of waiting entries.
const MAX_ENTRIES: usize = 4_096;
/// Entries that are not important use only this much of the queue.
const MAX_ORDINARY_ENTRIES: usize = MAX_ENTRIES / 2;
/// After its first occurrence, a repeated entry is written at most once in this time.
const SUM_INTERVAL: Duration = Duration::from_secs(60);
/// Beyond this many kinds of repeated entries, only actions and outcomes are told apart.
const MAX_SUMS: usize = 256;

/// How an entry is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// It gets its own line, and no flood of other entries can displace it.
    Important,
    /// It gets its own line if there is room.
    Ordinary,
    /// It is summed with those of the same user, host, client name, action and outcome.
    Repeated,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    entries: Vec<Entry>,
    /// The latest entry of each kind with the number of unwritten occurrences, and when the kind
    /// was last written.
    sums: BTreeMap<[String; 5], (Entry, Instant)>,
}

impl Queue {
    /// Returns false if the entry has been dropped.
    pub(super) fn push(&mut self, mut entry: Entry, class: Class, now: Instant) -> bool {
        if class == Class::Repeated {
            if self.sums.len() >= MAX_SUMS && !self.sums.contains_key(&kind_of(&entry)) {
                entry.caller = Caller { protocol: entry.caller.protocol, ..Caller::default() };
                entry.action = Action::named(&entry.action.name);
            }
            if let Some((sum, _)) = self.sums.get_mut(&kind_of(&entry)) {
                *sum = Entry { count: sum.count.saturating_add(entry.count), ..entry };
                return true;
            }
            self.sums.insert(kind_of(&entry), (Entry { count: 0, ..entry.clone() }, now));
        }
        let limit = if class == Class::Important { MAX_ENTRIES } else { MAX_ORDINARY_ENTRIES };
        let has_room = self.entries.len() < limit;
        self.entries.extend(has_room.then_some(entry));
        has_room
    }

    pub(super) fn has_sums(&self) -> bool {
        !self.sums.is_empty()
    }

    /// Takes the entries, and the sums that are due at the time `now`. Without one, all are.
    pub(super) fn take(&mut self, now: Option<Instant>) -> Vec<Entry> {
        let mut entries = take(&mut self.entries);
        self.sums.retain(|_, (sum, written_at)| {
            if now.is_some_and(|now| now < *written_at + SUM_INTERVAL) {
                return true;
            }
            let count = take(&mut sum.count);
            entries.extend((count > 0).then(|| Entry { count, ..sum.clone() }));
            *written_at = now.unwrap_or(*written_at);
            count > 0
        });
        entries
    }
}

fn kind_of(Entry { caller, action, outcome, .. }: &Entry) -> [String; 5] {
    [&caller.user, caller.host(), &caller.name, &action.name, outcome].map(str::to_owned)
}

#[cfg(test)]
mod tests;
