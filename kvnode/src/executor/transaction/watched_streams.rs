//! Pure. Lets WATCH ignore the consumers of a stream, whose commands also give it a new version.
//!
//! WATCH keeps getting the same version of a stream until its content changes. Forgetting that
//! version is always safe, because the current one then takes its place.

use std::collections::BTreeMap;

use handoff::Version;
use store::RecordKey;

/// All versions are forgotten once their keys take this much memory.
const MAX_BYTES: usize = 1 << 20;

/// For each watched stream, a version since which its content has not changed.
#[derive(Debug, Default)]
pub(crate) struct WatchedStreams {
    versions: BTreeMap<RecordKey, Version>,
    n_bytes: usize,
}

impl WatchedStreams {
    /// Returns the version that WATCH compares for a stream whose record has version `current`.
    pub(super) fn watch(&mut self, key: &RecordKey, current: Version) -> Version {
        if let Some(version) = self.versions.get(key) {
            return *version;
        }
        if self.n_bytes >= MAX_BYTES {
            self.clear();
        }
        self.n_bytes += entry_bytes(key);
        self.versions.insert(key.clone(), current);
        current
    }

    /// Must be called whenever the content of a key changes.
    #[inline]
    pub(super) fn changed(&mut self, key: &RecordKey) {
        if !self.versions.is_empty() && self.versions.remove(key).is_some() {
            self.n_bytes -= entry_bytes(key);
        }
    }

    /// Must be called at a flush, and before another shard may change any of the streams.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

fn entry_bytes(key: &RecordKey) -> usize {
    size_of::<(RecordKey, Version)>() + key.as_bytes().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_forgotten_at_the_memory_limit() {
        let mut streams = WatchedStreams::default();
        let key = |byte| RecordKey::new(&vec![byte; MAX_BYTES / 32]);
        assert_eq!([1, 2].map(|version| streams.watch(&key(0), version)), [1, 1]);
        for byte in 1..=32 {
            streams.watch(&key(byte), 3);
        }
        assert_eq!(streams.watch(&key(0), 2), 2);
    }
}
