//! Pure. The cluster's setting `notify-keyspace-events`.

use bytes::Bytes;
use resp::redis::EventClasses;
use serde::{Deserialize, Serialize};

/// A value of the setting. Every shard stores one and shows it in its view. Routers send the
/// greatest that they know to all shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "(u64, u16)", into = "(u64, u16)")]
pub struct NotificationSetting {
    /// Orders the changes. It is 0 until the first one.
    pub version: u64,
    /// The events to publish.
    pub classes: EventClasses,
}

impl From<(u64, u16)> for NotificationSetting {
    fn from((version, bits): (u64, u16)) -> Self {
        Self { version, classes: EventClasses(bits) }
    }
}

impl From<NotificationSetting> for (u64, u16) {
    fn from(setting: NotificationSetting) -> Self {
        (setting.version, setting.classes.0)
    }
}

impl NotificationSetting {
    /// Whether the setting has never been changed.
    pub const fn is_initial(&self) -> bool {
        self.version == 0
    }

    /// The setting that replaces this one at the Unix time `now_ms`. The time orders a change after
    /// one that only a shard that is unreachable now has seen.
    #[must_use]
    pub fn changed_to(self, classes: EventClasses, now_ms: u64) -> Self {
        Self { version: self.version.saturating_add(1).max(now_ms), classes }
    }

    /// The stored form.
    pub fn encode(self) -> Bytes {
        [&self.version.to_be_bytes()[..], &self.classes.0.to_be_bytes()].concat().into()
    }

    /// Decodes the stored form. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, classes) = bytes.split_first_chunk()?;
        Some((u64::from_be_bytes(*version), u16::from_be_bytes(classes.try_into().ok()?)).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let stored = b"\0\0\0\0\0\0\x01\x02\x10\x40";
        let classes = EventClasses::parse(b"Ex").unwrap();
        let setting = NotificationSetting { version: 258, classes };
        assert_eq!(NotificationSetting::decode(stored), Some(setting));
        assert_eq!(setting.encode(), stored[..]);
        assert_eq!(NotificationSetting::decode(&stored[1..]), None);
    }

    #[test]
    fn a_change_wins_even_if_the_clock_is_behind() {
        let first = NotificationSetting::default().changed_to(EventClasses::HASH, 1_000);
        assert!(first.changed_to(EventClasses::default(), 5) > first);
    }
}
