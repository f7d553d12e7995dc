//! Pure. A router's recent refusals for ACL LOG, and their numbers for INFO.

use std::collections::VecDeque;

use resp::commands::Denial;
use resp::redis::{Reply, format_double};

/// The number of entries that are kept, as in Redis.
const MAX_ENTRIES: usize = 128;
/// Equal refusals share an entry unless they are further apart than this.
const GROUPING_MS: u64 = 60_000;

/// What was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Auth,
    Command,
    Key,
    Channel,
}

/// One refusal.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: Reason,
    /// `toplevel`, `multi` or `http`.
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

impl Reason {
    pub(crate) const ALL: [Self; 4] = [Self::Auth, Self::Command, Self::Key, Self::Channel];

    /// The reason and the object of a denial. A mistyped subcommand has none.
    pub(crate) fn of(denial: Denial) -> Option<(Self, String)> {
        Some(match denial {
            Denial::Command(operation) => (Self::Command, operation.to_string()),
            Denial::Key(key) => (Self::Key, key),
            Denial::Channel(channel) => (Self::Channel, channel),
            Denial::Database(database, _) => (Self::Key, format!("database {database}")),
            Denial::SortPattern => (Self::Key, "*".to_owned()),
            Denial::UnknownSubcommand(_) => return None,
        })
    }

    /// The name in ACL LOG.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command => "command",
            Self::Key => "key",
            Self::Channel => "channel",
        }
    }

    /// The field of INFO that counts these refusals.
    pub(crate) const fn info_field(self) -> &'static str {
        match self {
            Self::Auth => "acl_access_denied_auth",
            Self::Command => "acl_access_denied_cmd",
            Self::Key => "acl_access_denied_key",
            Self::Channel => "acl_access_denied_channel",
        }
    }
}

impl Refusals {
    pub(super) fn record(&mut self, user: &str, latest: Refusal) {
        self.totals.get_mut(latest.reason as usize).into_iter().for_each(|total| *total += 1);
        let position =
            self.groups.iter().position(|Group { user: known, latest: other, .. }| {
                (other.reason, other.context) == (latest.reason, latest.context)
                    && (known.as_str(), &other.object) == (user, &latest.object)
                    && latest.now_ms.abs_diff(other.now_ms) <= GROUPING_MS
            });
        let group = match position.and_then(|position| self.groups.remove(position)) {
            Some(group) => Group { latest, count: group.count + 1, ..group },
            None => {
                let (id, created_ms) = (self.next_id, latest.now_ms);
                self.next_id += 1;
                Group { id, user: user.to_owned(), latest, count: 1, created_ms }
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
            refusals
                .record("shop", Refusal { reason, context: "multi", object, client_info, now_ms });
        };
        (0..2 * MAX_ENTRIES).for_each(|key| record(key, 0));
        [1, GROUPING_MS, 3 * GROUPING_MS].into_iter().for_each(|now_ms| record(200, now_ms));
        let counts = Vec::from_iter(refusals.groups.iter().map(|group| group.count));
        assert_eq!((&counts[..3], counts.len()), (&[1, 3, 1][..], MAX_ENTRIES));
        assert_eq!(refusals.totals, [0, 0, 2 * MAX_ENTRIES as u64 + 3, 0]);
    }
}
