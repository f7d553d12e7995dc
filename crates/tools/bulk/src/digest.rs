//! Pure. An order-independent digest of keys, for comparing a source with a target.
//!
//! The two sides are read at different times, so keys and fields that expire in between must be
//! left out. The end of the comparison is not known while the first side is read. A digest
//! therefore keeps one sum for each bucket of expiry times, and the buckets widen with their
//! distance from the start.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::mem::discriminant;
use std::ops::AddAssign;

use rdb::{Entry, HashField, Part, Value};

/// The significant bits of a bucket's distance from the start. A bucket spans at most 1/32 of its
/// distance, and a digest has fewer than 2,000 buckets.
const BUCKET_BITS: u32 = 6;

/// A digest of a set of entries. It detects accidental differences in databases, keys, values and
/// expiry times. It is not cryptographic, and is comparable only within one process.
#[derive(Clone, Debug)]
pub struct Digest {
    start_ms: u64,
    persistent: Checksum,
    /// By the earliest expiry time in the bucket, in milliseconds after the start.
    expiring: BTreeMap<u64, Checksum>,
}

/// The number of entries in a set, and the sum of their hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum {
    /// The number of entries. A hash in parts is left out if all fields of its last part expire, so
    /// equal sets can differ in this number.
    pub keys: u64,
    /// The wrapping sum of their hashes, which alone decides whether two sets are equal.
    pub hash: u64,
}

impl AddAssign for Checksum {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.hash = self.hash.wrapping_add(other.hash);
    }
}

impl Digest {
    /// Creates an empty digest. `start_ms` is the Unix time at which the comparison starts. Digests
    /// that are merged or compared must have the same start.
    pub fn new(start_ms: u64) -> Self {
        Self { start_ms, persistent: Checksum::default(), expiring: BTreeMap::new() }
    }

    /// Adds an entry.
    pub fn add(&mut self, entry: &Entry) {
        self.add_elements(entry, 0, true);
    }

    /// Adds a part. All parts of a key add up to the same as the whole entry, however it is cut.
    pub fn add_part(&mut self, part: &Part) {
        self.add_elements(&part.entry, part.offset, part.is_last);
    }

    fn add_elements(&mut self, entry: &Entry, offset: u64, is_last: bool) {
        self.sum_at(entry.end_ms()).keys += u64::from(is_last);
        hash_elements(entry, offset, |expiry_ms, hash| {
            *self.sum_at(expiry_ms) += Checksum { keys: 0, hash };
        });
    }

    fn sum_at(&mut self, expiry_ms: Option<u64>) -> &mut Checksum {
        let Some(expiry_ms) = expiry_ms else { return &mut self.persistent };
        self.expiring.entry(bucket(expiry_ms.saturating_sub(self.start_ms))).or_default()
    }

    /// Adds all entries of another digest.
    pub fn merge(&mut self, other: &Self) {
        self.persistent += other.persistent;
        for (bucket, sum) in &other.expiring {
            *self.expiring.entry(*bucket).or_default() += *sum;
        }
    }

    /// Sums the entries, except those that expire by the Unix time `end_ms` or shortly after it.
    pub fn checksum(&self, end_ms: u64) -> Checksum {
        let first = end_ms.saturating_sub(self.start_ms).saturating_add(1);
        let mut checksum = self.persistent;
        self.expiring.range(first..).for_each(|(_, sum)| checksum += *sum);
        checksum
    }
}

/// Rounds down to [`BUCKET_BITS`] significant bits.
fn bucket(distance_ms: u64) -> u64 {
    let shift = (u64::BITS - distance_ms.leading_zeros()).saturating_sub(BUCKET_BITS);
    distance_ms >> shift << shift
}

/// Passes sums of the hashes of the elements to `add`, each with the time at which they expire.
/// An element is hashed together with its key. Only a list has an order.
fn hash_elements(entry: &Entry, offset: u64, mut add: impl FnMut(Option<u64>, u64)) {
    let key_as = |value: &Value| (&entry.key, entry.database, entry.expiry_ms, discriminant(value));
    let key = key_as(&entry.value);
    let total = match &entry.value {
        Value::String(value) | Value::Json(value) => hash(&(key, fingerprint(value))),
        Value::Hash(fields) => {
            sum(key, fields.iter().map(|(name, it)| (name, fingerprint(it), None::<u64>)))
        }
        Value::ExpiringHash(fields) => {
            // The hash becomes a plain one when the last of its TTLs elapses.
            let key = hash(&key_as(&Value::Hash(Vec::new())));
            for HashField { name, value, expiry_ms } in fields {
                let end_ms = entry.expiry_ms.into_iter().chain(*expiry_ms).min();
                add(end_ms, hash(&(key, (name, fingerprint(value), expiry_ms))));
            }
            return;
        }
        Value::List(elements) => {
            let place = |index: usize| offset.wrapping_add(index as u64);
            sum(key, elements.iter().enumerate().map(|(index, it)| (place(index), fingerprint(it))))
        }
        Value::Set(members) => sum(key, members.iter()),
        Value::SortedSet(members) => {
            // The addition turns -0 into 0, as a shard does.
            sum(key, members.iter().map(|(it, score)| (it, (score + 0.0).to_bits())))
        }
        Value::Stream(items) => sum(key, items.iter()),
    };
    add(entry.expiry_ms, total);
}

fn sum(key: impl Hash, elements: impl Iterator<Item = impl Hash>) -> u64 {
    let key = hash(&key);
    elements.map(|element| hash(&(key, element))).fold(0, u64::wrapping_add)
}

/// The length and the CRC-32. Values make up most of the data, and this is several times faster
/// than SipHash.
fn fingerprint(value: &[u8]) -> u64 {
    ((value.len() as u64) << 32) | u64::from(crc32fast::hash(value))
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_700_000_000_000;

    fn string(key: &'static str, value: &'static str) -> Entry {
        Entry { database: 0, key: key.into(), expiry_ms: None, value: Value::String(value.into()) }
    }

    fn fields(pairs: &[(&'static str, &'static str)]) -> Entry {
        let pairs = pairs.iter().map(|(name, value)| ((*name).into(), (*value).into()));
        Entry { value: Value::Hash(pairs.collect()), ..string("a", "") }
    }

    fn list(elements: &[&'static str]) -> Entry {
        Entry {
            value: Value::List(elements.iter().map(|it| (*it).into()).collect()),
            ..fields(&[])
        }
    }

    fn scored(score: f64) -> Entry {
        Entry { value: Value::SortedSet(vec![("x".into(), score)]), ..fields(&[]) }
    }

    fn expiring(expiry_ms: u64) -> Entry {
        Entry { expiry_ms: Some(expiry_ms), ..string("a", "1") }
    }

    fn digest(entries: &[Entry]) -> Digest {
        let mut digest = Digest::new(START_MS);
        entries.iter().for_each(|entry| digest.add(entry));
        digest
    }

    #[test]
    fn the_order_of_entries_and_fields_does_not_matter() {
        let (plain, later) = (string("b", "2"), expiring(START_MS + 9));
        let one = digest(&[fields(&[("x", "1"), ("y", "2")]), plain.clone(), later.clone()]);
        let mut other = digest(&[plain]);
        other.merge(&digest(&[later, fields(&[("y", "2"), ("x", "1")])]));
        assert_eq!(one.checksum(START_MS), other.checksum(START_MS));
        assert_eq!(one.checksum(START_MS).keys, 3);
    }

    #[test]
    fn the_sign_of_a_score_of_zero_does_not_matter() {
        let checksum = |score| digest(&[scored(score)]).checksum(START_MS);
        assert_eq!(checksum(-0.0), checksum(0.0));
    }

    #[test]
    fn parts_add_up_to_their_key() {
        let mut parts = digest(&[]);
        parts.add_part(&Part { entry: list(&["z"]), offset: 2, is_last: true });
        parts.add_part(&Part { entry: list(&["x", "y"]), offset: 0, is_last: false });
        assert_eq!(parts.checksum(START_MS), digest(&[list(&["x", "y", "z"])]).checksum(START_MS));
    }

    #[test]
    fn every_difference_changes_the_checksum() {
        let sets = [
            vec![],
            vec![string("a", "1")],
            vec![string("a", "2")],
            vec![string("a1", "")],
            vec![Entry { value: Value::Json("1".into()), ..fields(&[]) }],
            vec![Entry { database: 1, ..string("a", "1") }],
            vec![expiring(START_MS + 1_000_000)],
            vec![expiring(START_MS + 1_000_001)],
            vec![string("a", "1"), string("b", "2")],
            vec![string("a", "2"), string("b", "1")],
            vec![fields(&[("x", "1"), ("y", "2")])],
            vec![fields(&[("x", "2"), ("y", "1")])],
            vec![list(&["x"])],
            vec![list(&["x", "y"])],
            vec![list(&["y", "x"])],
            vec![Entry { value: Value::Set(vec!["x".into()]), ..fields(&[]) }],
            vec![scored(1.0)],
            vec![scored(2.0)],
        ];
        let hashes = sets.iter().map(|set| digest(set).checksum(START_MS).hash);
        assert_eq!(hashes.collect::<std::collections::BTreeSet<_>>().len(), sets.len());
    }

    #[test]
    fn keys_that_expire_during_the_comparison_are_left_out() {
        for elapsed_ms in [0, 1, 63, 64, 1_000, 86_400_000] {
            let end_ms = START_MS + elapsed_ms;
            let keys = |expiry_ms| digest(&[expiring(expiry_ms)]).checksum(end_ms).keys;
            assert_eq!([0, START_MS, end_ms].map(keys), [0; 3], "{elapsed_ms}");
            assert_eq!([end_ms + elapsed_ms / 32 + 1, u64::MAX].map(keys), [1; 2], "{elapsed_ms}");
        }
    }

    #[test]
    fn fields_that_expire_during_the_comparison_are_left_out() {
        let checksum = |expiry_ms| {
            let expiring = HashField { name: "y".into(), value: "2".into(), expiry_ms };
            let lasting = HashField { name: "x".into(), value: "1".into(), expiry_ms: None };
            let value = Value::ExpiringHash(vec![lasting, expiring]);
            digest(&[Entry { value, ..fields(&[]) }]).checksum(START_MS + 9)
        };
        assert_eq!(checksum(Some(START_MS + 9)), digest(&[fields(&[("x", "1")])]).checksum(0));
        assert_ne!(checksum(Some(START_MS + 10)), checksum(Some(START_MS + 11)));
        assert_ne!(checksum(Some(START_MS + 10)), checksum(None));
    }

    #[test]
    fn the_number_of_buckets_is_bounded() {
        let distances = (0..64).flat_map(|shift| (0..256_u64).map(move |n| n << shift));
        assert!(distances.map(bucket).collect::<std::collections::BTreeSet<_>>().len() < 2_000);
    }
}
