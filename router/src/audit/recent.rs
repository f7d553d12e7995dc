//! Pure. The latest entries of the audit log, which the console shows to admins.

use std::collections::VecDeque;

use serde::Serialize;

use super::Entry;

/// The number of entries that a router keeps.
const MAX_RECENT_ENTRIES: usize = 100;
/// How much of an entry's object is kept, since every poll of a console carries all entries.
const MAX_OBJECT_BYTES: usize = 256;

/// An [`Entry`] as the console shows it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RecentEntry {
    at_ms: u64,
    user: String,
    client: String,
    protocol: &'static str,
    action: String,
    object: String,
    database: Option<u8>,
    outcome: String,
    count: u64,
}

#[derive(Debug, Default)]
pub(super) struct Recent(VecDeque<RecentEntry>);

impl Recent {
    /// Adds entries, which are ordered from the oldest to the newest.
    pub(super) fn add(&mut self, entries: &[Entry], at_ms: u64) {
        let n_skipped = entries.len().saturating_sub(MAX_RECENT_ENTRIES);
        for Entry { caller, action, outcome, count } in entries.iter().skip(n_skipped) {
            let end = action.object.floor_char_boundary(MAX_OBJECT_BYTES);
            let (start, rest) = action.object.split_at(end);
            self.0.push_front(RecentEntry {
                at_ms,
                user: caller.user.clone(),
                client: caller.address.clone(),
                protocol: caller.protocol,
                action: action.name.clone(),
                object: if rest.is_empty() { start.to_owned() } else { format!("{start}…") },
                database: action.database,
                outcome: outcome.clone(),
                count: *count,
            });
        }
        self.0.truncate(MAX_RECENT_ENTRIES);
    }

    pub(super) fn newest_first(&self) -> Vec<RecentEntry> {
        self.0.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::{Action, Caller};

    #[test]
    fn only_the_latest_entries_and_the_start_of_their_objects_are_kept() {
        let entry = |count| Entry {
            caller: Caller::default(),
            action: Action { object: "€".repeat(MAX_OBJECT_BYTES), ..Action::default() },
            outcome: String::new(),
            count,
        };
        let mut recent = Recent::default();
        recent.add(&Vec::from_iter((0..2 * MAX_RECENT_ENTRIES as u64).map(entry)), 1);
        recent.add(&[entry(7)], 2);
        let kept = recent.newest_first();
        assert_eq!((kept.len(), kept[0].count), (MAX_RECENT_ENTRIES, 7));
        assert_eq!(kept[1].count, 2 * MAX_RECENT_ENTRIES as u64 - 1);
        assert_eq!(kept[0].object, "€".repeat(MAX_OBJECT_BYTES / 3) + "…");
    }
}
