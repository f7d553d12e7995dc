//! Pure. A router's recent refusals for ACL LOG, and their numbers for INFO.

use std::collections::VecDeque;

use resp::redis::{Reply, format_double};
use router_protocol::script_report::Reason;

/// The number of entries that are kept, as in Redis.
const MAX_ENTRIES: usize = 128;
/// Equal refusals share an entry unless they are further apart than this.
const GROUPING_MS: u64 = 60_000;

/// One refusal.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: Reason,
    /// `toplevel`, `multi`, `lua` or `http`.
    pub(crate) context: &'static str,
    /// The command, key or channel.
    pub(crate) object: String,
    /// The client's line in CLIENT LIST.
    pub(crate) client_info: String,
    /// The Unix time in milliseconds.
    pub(crate) now_ms: u64,
}

#[derive(Debug)]
struct Group {
    id: u64,
    user: String,
    latest: Refusal,
    count: u64,
    created_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The latest comes first.
    groups: VecDeque<Group>,
    next_id: u64,
    /// The number of refusals for each of [`Reason::ALL`].
    pub(crate) totals: [u64; Reason::ALL.len()],
}

impl Refusals {
    /// Records `count` equal refusals.
    pub(super) fn record(&mut self, user: &str, latest: Refusal, count: u64) {
        if let Some(total) = self.totals.get_mut(latest.reason as usize) {
            *total = total.saturating_add(count);
        }
        let position =
            self.groups.iter().position(|Group { user: known, latest: other, .. }| {
                (other.reason, other.context) == (latest.reason, latest.context)
                    && (known.as_str(), &other.object) == (user, &latest.object)
                    && latest.now_ms.abs_diff(other.now_ms) <= GROUPING_MS
            });
        let group = match position.and_then(|position| self.groups.remove(position)) {
            Some(group) => Group { latest, count: group.count.saturating_add(count), ..group },
            None => {
                let (id, created_ms) = (self.next_id, latest.now_ms);
                self.next_id += 1;
                Group { id, user: user.to_owned(), latest, count, created_ms }
            }
        };
        self.groups.push_front(group);
        self.groups.truncate(MAX_ENTRIES);
    }

    pub(crate) fn clear(&mut self) {
        self.groups.clear();
    }

    /// The reply to ACL LOG at the Unix time `now_ms`.
    pub(crate) fn describe(&self, max_entries: usize, now_ms: u64) -> Reply {
        let integer = |number: u64| Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX));
        let entries = self.groups.iter().take(max_entries).map(|group| {
            let Refusal { reason, context, object, client_info, now_ms: at_ms } = &group.latest;
            let age_seconds = now_ms.saturating_sub(*at_ms) as f64 / 1_000.0;
            Reply::fields([
                ("count", integer(group.count)),
                ("reason", Reply::text(reason.as_str())),
                ("context", Reply::text(*context)),
                ("object", Reply::text(object.as_str())),
                ("username", Reply::text(group.user.as_str())),
                ("age-seconds", Reply::Double(format_double(age_seconds).into())),
                ("client-info", Reply::text(client_info.trim_end())),
                ("entry-id", integer(group.id)),
                ("timestamp-created", integer(group.created_ms)),
                ("timestamp-last-updated", integer(*at_ms)),
            ])
        });
        Reply::Array(entries.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_refusals_share_an_entry_and_the_entries_are_limited() {
        let mut refusals = Refusals::default();
        let mut record = |key: usize, now_ms| {
            let (reason, object, client_info) = (Reason::Key, key.to_string(), String::new());
            refusals.record(
                "shop",
                Refusal { reason, context: "multi", object, client_info, now_ms },
                1,
            );
        };
        (0..2 * MAX_ENTRIES).for_each(|key| record(key, 0));
        [1, GROUPING_MS, 3 * GROUPING_MS].into_iter().for_each(|now_ms| record(200, now_ms));
        let counts = Vec::from_iter(refusals.groups.iter().map(|group| group.count));
        assert_eq!((&counts[..3], counts.len()), (&[1, 3, 1][..], MAX_ENTRIES));
        assert_eq!(refusals.totals, [0, 0, 2 * MAX_ENTRIES as u64 + 3, 0]);
    }
}
