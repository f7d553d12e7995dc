//! Pure. Which of a worker's clients must hear of a write to which key.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Bound;

use bytes::Bytes;
use router_protocol::feed::MAX_TRACKED_PREFIXES;

/// The memory that a client's interest in one key takes, in bytes.
pub(super) const ENTRY_BYTES: usize = 64;
/// The memory that a client's interest in one prefix takes besides the prefix itself, in bytes.
const PREFIX_BYTES: usize = 256;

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
    /// The prefixes of each client that has any.
    client_prefixes: BTreeMap<u64, BTreeSet<Bytes>>,
    n_prefix_bytes: usize,
}

impl Interests {
    /// The number of pairs of a key and a client.
    pub(super) fn n_entries(&self) -> usize {
        self.readers.len()
    }

    pub(super) fn n_prefixes(&self) -> usize {
        self.prefixes.len()
    }

    /// The memory that the prefixes of all clients take, in bytes.
    pub(super) const fn n_prefix_bytes(&self) -> usize {
        self.n_prefix_bytes
    }

    /// What [`Self::n_prefix_bytes`] would be if a client had these prefixes.
    pub(super) fn n_prefix_bytes_with(&self, client: u64, prefixes: &BTreeSet<Bytes>) -> usize {
        let size = |all: &BTreeSet<Bytes>| all.iter().map(|it| it.len() + PREFIX_BYTES).sum();
        self.n_prefix_bytes - self.client_prefixes.get(&client).map_or(0, size) + size(prefixes)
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
        self.n_prefix_bytes = self.n_prefix_bytes_with(client, prefixes);
        for prefix in self.client_prefixes.remove(&client).unwrap_or_default() {
            if self.prefixes.get_mut(&prefix).is_some_and(|it| it.remove(&client) && it.is_empty())
            {
                self.prefixes.remove(&prefix);
            }
        }
        if !prefixes.is_empty() {
            self.client_prefixes.insert(client, prefixes.clone());
        }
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
        let mut by_prefix: BTreeMap<&Bytes, BTreeSet<&Bytes>> = BTreeMap::new();
        for key in keys {
            for prefix in self.prefixes_of(key) {
                by_prefix.entry(prefix).or_default().insert(key);
            }
        }
        for (prefix, matching) in by_prefix {
            let matching = Vec::from_iter(matching.into_iter().cloned());
            let clients = self.prefixes.get(prefix).into_iter().flatten();
            invalidations.extend(clients.map(|client| (*client, matching.clone())));
        }
        invalidations
    }

    /// The tracked prefixes of a key, longest first, found without visiting all others.
    fn prefixes_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Bytes> {
        let mut end = Bound::Included(key);
        std::iter::from_fn(move || {
            loop {
                let mut below = self.prefixes.range::<[u8], _>((Bound::Unbounded, end));
                let (nearest, _) = below.next_back()?;
                if key.starts_with(nearest) {
                    end = Bound::Excluded(nearest);
                    return Some(nearest);
                }
                // A longer prefix of the key would sort after `nearest`.
                let n_common = key.iter().zip(nearest).take_while(|(a, b)| a == b).count();
                end = Bound::Included(key.get(..n_common)?);
            }
        })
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
    fn a_key_finds_exactly_its_prefixes() {
        let words = ["", "a", "aa", "ab", "aba", "abb", "b"];
        for subset in 0..1_u32 << words.len() {
            let chosen = words.iter().enumerate().filter(|(bit, _)| subset & (1 << bit) != 0);
            let prefixes = BTreeSet::from_iter(chosen.map(|(_, word)| Bytes::from(*word)));
            let mut interests = Interests::default();
            interests.set_prefixes(1, &prefixes);
            for key in words.into_iter().chain(["abab", "abc", "ac", "c"]).map(str::as_bytes) {
                let expected = prefixes.iter().rev().filter(|prefix| key.starts_with(prefix));
                assert!(interests.prefixes_of(key).eq(expected), "{key:?} in {prefixes:?}");
            }
            interests.set_prefixes(1, &BTreeSet::new());
            assert_eq!((interests.n_prefixes(), interests.n_prefix_bytes()), (0, 0));
        }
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
