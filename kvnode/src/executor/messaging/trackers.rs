//! Pure. Collects the keys that are written in a batch, for the feeds whose clients cache keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use commands::client_database;
use router_protocol::feed::Event;
use store::RecordKey;

/// An event ends with the key that takes it past this many bytes.
const MAX_EVENT_BYTES: usize = 32 << 10;
/// What each key adds to an event, besides its name.
const KEY_OVERHEAD_BYTES: usize = 16;

#[derive(Default)]
pub(crate) struct Trackers {
    /// The prefixes that each feed tracks.
    prefixes: BTreeMap<u64, Vec<Bytes>>,
    /// The keys written since the last batch was sealed, each with its origin and database.
    written: Vec<(u64, u8, RecordKey)>,
}

impl Trackers {
    /// Replaces the prefixes of a feed.
    pub(crate) fn track(&mut self, feed: u64, prefixes: Vec<Bytes>) {
        if prefixes.is_empty() {
            self.prefixes.remove(&feed);
        } else {
            self.prefixes.insert(feed, prefixes);
        }
    }

    pub(crate) fn feeds(&self) -> impl Iterator<Item = u64> {
        self.prefixes.keys().copied()
    }

    /// The feeds that hear of a write to this key.
    #[inline]
    pub(crate) fn feeds_of(&self, key: &RecordKey) -> impl Iterator<Item = u64> {
        let tracking = self
            .prefixes
            .iter()
            .filter(|(_, prefixes)| client_database(key).is_some() && is_tracked(key, prefixes));
        tracking.map(|(feed, _)| *feed)
    }

    #[inline]
    pub(crate) fn is_tracked(&self, key: &RecordKey) -> bool {
        self.feeds_of(key).next().is_some()
    }

    /// Notes a write by the client with the ID `origin`, which is 0 if it is unknown.
    #[inline]
    pub(crate) fn on_write(&mut self, key: &RecordKey, origin: impl FnOnce() -> u64) {
        if !self.prefixes.is_empty()
            && let Some(database) = client_database(key)
        {
            self.written.push((origin(), database, key.clone()));
        }
    }

    #[inline]
    pub(crate) const fn has_writes(&self) -> bool {
        !self.written.is_empty()
    }

    /// Returns the events for the writes so far, each with its feed.
    pub(crate) fn take_events(&mut self) -> Vec<(u64, Event)> {
        let written = std::mem::take(&mut self.written);
        let mut events = Vec::new();
        for (feed, prefixes) in &self.prefixes {
            let mut n_bytes = MAX_EVENT_BYTES;
            for (writer, number, key) in written.iter().filter(|it| is_tracked(&it.2, prefixes)) {
                let key = key.as_bytes().slice_ref(key.key());
                let key_bytes = key.len() + KEY_OVERHEAD_BYTES;
                match events.last_mut() {
                    Some((_, Event::Invalidated { origin, database, keys }))
                        if origin == writer && database == number && n_bytes < MAX_EVENT_BYTES =>
                    {
                        n_bytes += key_bytes;
                        keys.push(key);
                    }
                    _ => {
                        n_bytes = key_bytes;
                        let keys = vec![key];
                        let event = Event::Invalidated { origin: *writer, database: *number, keys };
                        events.push((*feed, event));
                    }
                }
            }
        }
        events
    }
}

fn is_tracked(key: &RecordKey, prefixes: &[Bytes]) -> bool {
    prefixes.iter().any(|prefix| key.key().starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invalidated(origin: u64, keys: &[&'static str]) -> Event {
        Event::Invalidated {
            origin,
            database: 0,
            keys: keys.iter().map(|key| Bytes::from(*key)).collect(),
        }
    }

    #[test]
    fn each_feed_hears_of_its_prefixes_grouped_by_writer() {
        let mut trackers = Trackers::default();
        trackers.on_write(&RecordKey::new(b"a0"), || 0);
        trackers.track(1, vec!["".into()]);
        trackers.track(2, vec!["a".into(), "c".into()]);
        for (key, origin) in [("a1", 0), ("b1", 0), ("a2", 7)] {
            trackers.on_write(&RecordKey::new(key.as_bytes()), || origin);
        }
        let expected = [
            (1, invalidated(0, &["a1", "b1"])),
            (1, invalidated(7, &["a2"])),
            (2, invalidated(0, &["a1"])),
            (2, invalidated(7, &["a2"])),
        ];
        assert_eq!(trackers.take_events(), expected);
        assert!(!trackers.has_writes());
    }

    #[test]
    fn a_large_batch_takes_several_events() {
        let mut trackers = Trackers::default();
        trackers.track(1, vec!["".into()]);
        for _ in 0..5 {
            trackers.on_write(&RecordKey::new(&[b'k'; MAX_EVENT_BYTES / 2]), || 0);
        }
        assert_eq!(trackers.take_events().len(), 3);
    }

    #[test]
    fn events_name_their_database() {
        let mut trackers = Trackers::default();
        trackers.track(1, vec!["".into()]);
        for database in [1, 2] {
            let hash = ring::KeyHash { database, ..ring::KeyHash::default() };
            trackers.on_write(&RecordKey::of(hash, b"k"), || 0);
        }
        let written = |database| Event::Invalidated { origin: 0, database, keys: vec!["k".into()] };
        let events = trackers.take_events().into_iter();
        let received = events.filter_map(|(_, event)| Event::parse(&event.encode()));
        assert_eq!(Vec::from_iter(received), [written(1), written(2)]);
    }
}
