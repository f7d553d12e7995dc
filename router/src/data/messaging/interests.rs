//! Pure. Which of a worker's clients must hear of a write to which key.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher as _};

use bytes::Bytes;
use shard_api::router_protocol::feed::MAX_TRACKED_PREFIXES;

/// The memory that a client's interest in one key takes, in bytes.
pub(super) const ENTRY_BYTES: usize = 64;

/// Keys are remembered by their hashes, since the shard names a key when it is written. As in
/// Redis, keys of the same name in different databases are not told apart.
#[derive(Default)]
pub(super) struct Interests {
    /// Pairs of a key's hash and the ID of a client that has read it.
    readers: BTreeSet<(u64, u64)>,
    /// The hashes of the keys that each client has read. Only clients with keys have an entry.
    keys: BTreeMap<u64, BTreeSet<u64>>,
    /// The clients that hear of all keys with a prefix.
    prefixes: BTreeMap<Bytes, BTreeSet<u64>>,
}

impl Interests {
    /// The number of pairs of a key and a client.
    pub(super) fn n_entries(&self) -> usize {
        self.readers.len()
    }

    pub(super) fn n_prefixes(&self) -> usize {
        self.prefixes.len()
    }

    pub(super) fn has_keys(&self, client: u64) -> bool {
        self.keys.contains_key(&client)
    }

    /// The client with the most keys.
    pub(super) fn largest(&self) -> Option<u64> {
        self.keys.iter().max_by_key(|(_, keys)| keys.len()).map(|(client, _)| *client)
    }

    pub(super) fn add_key(&mut self, client: u64, key: &[u8]) {
        let hash = hash_of(key);
        self.readers.insert((hash, client));
        self.keys.entry(client).or_default().insert(hash);
    }

    /// Returns whether the client had read the key.
    pub(super) fn remove_key(&mut self, client: u64, key: &[u8]) -> bool {
        self.remove(client, hash_of(key))
    }

    fn remove(&mut self, client: u64, hash: u64) -> bool {
        if self.keys.get_mut(&client).is_some_and(|own| own.remove(&hash) && own.is_empty()) {
            self.keys.remove(&client);
        }
        self.readers.remove(&(hash, client))
    }

    pub(super) fn remove_keys(&mut self, client: u64) {
        for hash in self.keys.remove(&client).unwrap_or_default() {
            self.readers.remove(&(hash, client));
        }
    }

    /// Replaces a client's prefixes.
    pub(super) fn set_prefixes(&mut self, client: u64, prefixes: &BTreeSet<Bytes>) {
        self.prefixes.retain(|_, clients| {
            clients.remove(&client);
            !clients.is_empty()
        });
        for prefix in prefixes {
            self.prefixes.entry(prefix.clone()).or_default().insert(client);
        }
    }

    /// The prefixes to ask the shards for. A client that tracks its reads may read any key.
    pub(super) fn wanted_prefixes(&self, tracks_reads: bool) -> Vec<Bytes> {
        if tracks_reads || self.prefixes.len() > MAX_TRACKED_PREFIXES {
            return vec![Bytes::new()];
        }
        self.prefixes.keys().cloned().collect()
    }

    /// Returns the invalidations for these written keys, each with its client. A client that has
    /// read a key hears of it only once, until it reads the key again.
    pub(super) fn invalidate(&mut self, keys: &[Bytes]) -> Vec<(u64, Vec<Bytes>)> {
        let mut read: BTreeMap<u64, Vec<Bytes>> = BTreeMap::new();
        for key in keys {
            let hash = hash_of(key);
            let readers = Vec::from_iter(self.readers.range((hash, 0)..=(hash, u64::MAX)).copied());
            for (_, client) in readers {
                self.remove(client, hash);
                read.entry(client).or_default().push(key.clone());
            }
        }
        let mut invalidations = Vec::from_iter(read);
        for (prefix, clients) in &self.prefixes {
            let matching = BTreeSet::from_iter(keys.iter().filter(|key| key.starts_with(prefix)));
            let matching = Vec::from_iter(matching.into_iter().cloned());
            if !matching.is_empty() {
                invalidations.extend(clients.iter().map(|client| (*client, matching.clone())));
            }
        }
        invalidations
    }
}

fn hash_of(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &[&'static str]) -> Vec<Bytes> {
        names.iter().map(|name| Bytes::from(*name)).collect()
    }

    #[test]
    fn a_reader_hears_of_a_key_once_and_a_prefix_every_time() {
        let mut interests = Interests::default();
        for (client, key) in [(1, "a1"), (1, "b"), (2, "a1")] {
            interests.add_key(client, key.as_bytes());
        }
        interests.set_prefixes(3, &BTreeSet::from(["a".into()]));
        assert_eq!(interests.largest(), Some(1));
        let written = keys(&["a1", "c", "a2", "a1"]);
        let expected = [(1, keys(&["a1"])), (2, keys(&["a1"])), (3, keys(&["a1", "a2"]))];
        assert_eq!(interests.invalidate(&written), expected);
        assert_eq!(interests.invalidate(&written), expected[2..]);
        assert!(interests.has_keys(1) && !interests.has_keys(2));
        interests.remove_keys(1);
        interests.set_prefixes(3, &BTreeSet::new());
        assert_eq!((interests.n_entries(), interests.n_prefixes()), (0, 0));
    }

    #[test]
    fn too_many_prefixes_become_the_empty_one() {
        let mut interests = Interests::default();
        let prefixes = |count| (0..count).map(|it: usize| format!("{it}:").into()).collect();
        interests.set_prefixes(1, &prefixes(MAX_TRACKED_PREFIXES));
        assert_eq!(interests.wanted_prefixes(false).len(), MAX_TRACKED_PREFIXES);
        assert_eq!(interests.wanted_prefixes(true), [""]);
        interests.set_prefixes(1, &prefixes(MAX_TRACKED_PREFIXES + 1));
        assert_eq!(interests.wanted_prefixes(false), [""]);
    }
}
