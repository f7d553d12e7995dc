//! Pure. The cluster's settings that every shard stores: `notify-keyspace-events` and
//! `json-documents`.

use bytes::Bytes;
use resp::redis::EventClasses;
use serde::{Deserialize, Serialize};

/// The setting `notify-keyspace-events`.
pub type NotificationSetting = Setting<EventClasses>;
/// The setting `json-documents`. Until it is changed, the ring document decides (ADR 67).
pub type DocumentSetting = Setting<bool>;

/// A value that is stored and sent as 16 bits.
pub trait Bits: Copy {
    /// Encodes the value.
    fn to_bits(self) -> u16;
    /// Decodes a value.
    fn from_bits(bits: u16) -> Self;
}

impl Bits for EventClasses {
    fn to_bits(self) -> u16 {
        self.0
    }

    fn from_bits(bits: u16) -> Self {
        Self(bits)
    }
}

impl Bits for bool {
    fn to_bits(self) -> u16 {
        self.into()
    }

    fn from_bits(bits: u16) -> Self {
        bits != 0
    }
}

/// A value of a setting. Every shard stores one and shows it in its view. Routers send the
/// greatest that they know to all shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "(u64, u16)", into = "(u64, u16)", bound = "T: Bits")]
pub struct Setting<T> {
    /// Orders the changes. It is 0 until the first one.
    pub version: u64,
    /// What the latest change has set.
    pub value: T,
}

impl<T: Bits> From<(u64, u16)> for Setting<T> {
    fn from((version, bits): (u64, u16)) -> Self {
        Self { version, value: T::from_bits(bits) }
    }
}

impl<T: Bits> From<Setting<T>> for (u64, u16) {
    fn from(setting: Setting<T>) -> Self {
        (setting.version, setting.value.to_bits())
    }
}

impl<T: Bits> Setting<T> {
    /// Whether the setting has never been changed.
    pub const fn is_initial(&self) -> bool {
        self.version == 0
    }

    /// The setting that replaces this one at the Unix time `now_ms`. The time orders a change after
    /// one that only a shard that is unreachable now has seen.
    #[must_use]
    pub fn changed_to(self, value: T, now_ms: u64) -> Self {
        Self { version: self.version.saturating_add(1).max(now_ms), value }
    }

    /// The stored form.
    pub fn encode(self) -> Bytes {
        [&self.version.to_be_bytes()[..], &self.value.to_bits().to_be_bytes()].concat().into()
    }

    /// Decodes the stored form. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, bits) = bytes.split_first_chunk()?;
        Some((u64::from_be_bytes(*version), u16::from_be_bytes(bits.try_into().ok()?)).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let stored = b"\0\0\0\0\0\0\x01\x02\x10\x40";
        let classes = EventClasses::parse(b"Ex").unwrap();
        let setting = NotificationSetting { version: 258, value: classes };
        assert_eq!(NotificationSetting::decode(stored), Some(setting));
        assert_eq!(setting.encode(), stored[..]);
        assert_eq!(NotificationSetting::decode(&stored[1..]), None);
        let documents = DocumentSetting { version: 258, value: true };
        assert_eq!(documents.encode(), b"\0\0\0\0\0\0\x01\x02\0\x01"[..]);
        assert_eq!(DocumentSetting::decode(&documents.encode()), Some(documents));
    }

    #[test]
    fn a_change_wins_even_if_the_clock_is_behind() {
        let first = NotificationSetting::default().changed_to(EventClasses::HASH, 1_000);
        assert!(first.changed_to(EventClasses::default(), 5) > first);
    }
}
