//! Tests of the row cache's consistency, memory use and eviction.

use std::collections::HashMap;
use std::ops::Range;

use shell::rng::SplitMix64;

use super::partition::{ADMISSION_INTERVAL, MAX_VALUE_BYTES};
use super::*;

const MAX_BYTES: u64 = 1 << 20;

fn record(key: &[u8]) -> Lookup<'_> {
    Lookup::new(ColumnFamily::Records, key)
}

fn cached(cache: &RowCache, key: u64) -> Option<Bytes> {
    cache.get(record(&key.to_be_bytes()), Form::Value).ok().map(|(_, value)| value)
}

fn n_cached(cache: &RowCache, keys: Range<u64>) -> usize {
    keys.filter_map(|key| cached(cache, key)).count()
}

/// Reads a key whose value in the SSTs is `value`.
fn read(cache: &RowCache, key: u64, value: &[u8], admission: Admission) {
    let key = key.to_be_bytes();
    if let Err(miss) = cache.get(record(&key), Form::Value) {
        cache.offer(miss, record(&key), Form::Value, value, admission);
    }
}

fn flush(cache: &RowCache, key: u64, value: Option<&[u8]>) {
    cache.apply_flush([(record(&key.to_be_bytes()), value)]);
}

fn n_bytes(cache: &RowCache) -> u64 {
    cache.0.lock().partitions.iter().map(|it| it.n_bytes() as u64).sum()
}

#[test]
fn a_row_matches_only_its_own_key_column_family_and_form() {
    let cache = RowCache::new(MAX_BYTES);
    let key = record(b"key");
    let miss = cache.get(key, Form::Reference).unwrap_err();
    cache.offer(miss, key, Form::Reference, b"value", Admission::Always);
    assert_eq!(cache.get(key, Form::Reference), Ok((Form::Reference, "value".into())));
    assert!(cache.get(key, Form::Value).is_err());
    assert!(cache.get(Lookup::new(ColumnFamily::Headers, b"key"), Form::Reference).is_err());
    for same_hash in ["ke", "kez", "keyv"] {
        let other = Lookup { key: same_hash.as_bytes(), ..key };
        assert!(cache.get(other, Form::Reference).is_err(), "{same_hash}");
    }
    cache.apply_flush([(key, Some(&[1; MAX_VALUE_BYTES][..]))]);
    assert!(cache.get(key, Form::Reference).is_err(), "nobody has asked for the value");
}

#[test]
fn a_read_that_a_flush_overtakes_is_not_cached() {
    for newer in [None, Some(&b"new"[..])] {
        let cache = RowCache::new(MAX_BYTES);
        let key = 1_u64.to_be_bytes();
        let miss = cache.get(record(&key), Form::Value).unwrap_err();
        flush(&cache, 1, newer);
        cache.offer(miss, record(&key), Form::Value, b"old", Admission::Always);
        assert_eq!(cached(&cache, 1).as_deref(), newer);
    }
}

#[test]
fn long_values_are_not_cached_but_still_remove_their_predecessor() {
    let cache = RowCache::new(MAX_BYTES);
    flush(&cache, 1, Some(&[1; MAX_UNREAD_VALUE_BYTES + 1]));
    assert_eq!(cached(&cache, 1), None);
    for length in [MAX_UNREAD_VALUE_BYTES, MAX_VALUE_BYTES] {
        flush(&cache, 1, Some(&vec![1; length]));
        assert_eq!(cached(&cache, 1).unwrap().len(), length);
    }
    flush(&cache, 1, Some(&vec![1; MAX_VALUE_BYTES + 1]));
    assert_eq!(cached(&cache, 1), None);
}

#[test]
fn a_full_cache_admits_no_written_keys_and_few_read_ones() {
    let cache = RowCache::new(MAX_BYTES);
    (0..10_000).for_each(|key| flush(&cache, key, Some(&[1; 100])));
    assert_eq!(n_cached(&cache, 6_900..7_000), 100, "a row takes at most 150 bytes");
    assert_eq!(n_cached(&cache, 9_000..10_000), 0);
    let more = 10_000..10_000 + 100 * ADMISSION_INTERVAL;
    more.clone().for_each(|key| read(&cache, key, &[1; 100], Admission::Sampled));
    assert_eq!(n_cached(&cache, more), 100);
}

#[test]
fn hot_keys_survive_a_stream_of_cold_ones() {
    let cache = RowCache::new(MAX_BYTES);
    (0..100).for_each(|key| read(&cache, key, &[1; 1_000], Admission::Always));
    for cold in 100..5_000 {
        read(&cache, cold, &[2; 1_000], Admission::Always);
        assert!(cached(&cache, cold % 100).is_some(), "after {cold} keys");
    }
    assert_eq!(n_cached(&cache, 100..3_000), 0);
    assert_eq!(n_cached(&cache, 4_900..5_000), 100);
}

#[test]
fn a_costly_row_is_admitted_even_if_all_others_are_hot() {
    let cache = RowCache::new(MAX_BYTES);
    for key in 0..3_000 {
        read(&cache, key, &[1; 1_000], Admission::Always);
        assert!(cached(&cache, key).is_some(), "{key}");
    }
}

#[test]
fn rewriting_rows_reuses_their_space_and_evicts_nothing() {
    let cache = RowCache::new(MAX_BYTES);
    flush(&cache, 100, Some(b"never read"));
    for length in 900..1_000 {
        (0..100).for_each(|key| flush(&cache, key, Some(&vec![1; length])));
    }
    assert_eq!(n_cached(&cache, 0..101), 101);
    assert!(n_bytes(&cache) < MAX_BYTES / 3, "{}", n_bytes(&cache));
}

#[test]
fn random_operations_never_return_a_stale_row_or_exceed_the_limit() {
    for max_bytes in [0, 1 << 10, 32 << 10, 3 * MAX_PARTITION_BYTES] {
        let mut random = SplitMix64::new(max_bytes);
        let cache = RowCache::new(max_bytes);
        let mut stored = HashMap::new();
        let mut limit = max_bytes;
        for step in 0..20_000_u32 {
            let key = random.next_u64() % 500;
            match random.next_u64() % 100 {
                0 => {
                    limit = max_bytes / (1 + random.next_u64() % 8);
                    cache.resize(limit);
                }
                1..10 => {
                    stored.remove(&key);
                    flush(&cache, key, None);
                }
                10..50 => {
                    let value = step.to_be_bytes().repeat(random.next_u64() as usize % 8 * 9);
                    flush(&cache, key, Some(&value));
                    stored.insert(key, value);
                }
                _ => stored.get(&key).map_or((), |it| read(&cache, key, it, Admission::Always)),
            }
            if let Some(value) = cached(&cache, key) {
                assert_eq!(Some(&value.to_vec()), stored.get(&key), "{max_bytes}, step {step}");
            }
            assert!(n_bytes(&cache) <= limit, "{max_bytes}, step {step}");
        }
    }
}
