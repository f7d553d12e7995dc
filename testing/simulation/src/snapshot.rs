//! Pure. Checks that a snapshot of the cluster is one instant. A client writes the keys of steps
//! 1, 2, 3 and so on, one at a time, so every state of the cluster has a prefix of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{bail, ensure};
use rdb::Entry;
use ring::RangeSet;
use shard_api::ShardSnapshot;

/// Returns the key of a step. Its hash tag puts it on a random shard.
pub(crate) fn step_key(step: u64) -> String {
    format!("step-{{{step}}}")
}

fn step_of(key: &[u8]) -> Option<u64> {
    std::str::from_utf8(key).ok()?.strip_prefix("step-{")?.strip_suffix('}')?.parse().ok()
}

/// Checks a snapshot's ranges and entries. `steps` extends from the last step acknowledged before
/// the request to the last step sent before the response. Lost keys may be missing.
pub(crate) fn check(
    shards: &[ShardSnapshot],
    entries: &[Entry],
    steps: RangeInclusive<u64>,
    is_lost: impl Fn(&str) -> bool,
) -> anyhow::Result<()> {
    let mut keys = BTreeSet::new();
    for Entry { database, key, .. } in entries {
        ensure!(keys.insert((database, key)), "the snapshot has {key:?} twice");
    }
    let found: BTreeSet<u64> = entries.iter().filter_map(|entry| step_of(&entry.key)).collect();
    let last = found.last().copied().unwrap_or(0);
    ensure!(last <= *steps.end(), "the snapshot has step {last}, which was sent after it");
    let mut required = 1..=last.max(*steps.start());
    if let Some(step) = required.find(|step| !found.contains(step) && !is_lost(&step_key(*step))) {
        bail!("the snapshot lacks step {step}; it ends at {last}, and should end in {steps:?}");
    }
    let covered: RangeSet = shards.iter().flat_map(|shard| shard.ranges.iter().copied()).collect();
    ensure!(covered == RangeSet::full(), "the snapshot lacks {:?}", covered.complement());
    Ok(())
}

/// Checks that a restore point agrees with the snapshots before and after it on each key on which
/// those agree with each other, including the keys that both lack.
pub(crate) fn check_between(
    before: &[Entry],
    point: &[Entry],
    after: &[Entry],
) -> anyhow::Result<()> {
    let [before, point, after] = [before, point, after].map(by_key);
    for key in before.keys().chain(point.keys()) {
        let expected = before.get(key);
        let found = point.get(key);
        let is_explained = found == expected || after.get(key) != expected;
        ensure!(is_explained, "the point has {found:?}, but the snapshots have {expected:?}");
    }
    Ok(())
}

fn by_key(entries: &[Entry]) -> BTreeMap<(u32, &[u8]), &Entry> {
    entries.iter().map(|entry| ((entry.database, &entry.key[..]), entry)).collect()
}

#[cfg(test)]
mod tests {
    use ring::RingRange;

    use super::*;

    #[test]
    fn a_point_may_differ_from_the_snapshots_only_where_they_differ() {
        let passes = |values: [Option<&'static str>; 3]| {
            let entry = |value: &'static str| Entry {
                database: 0,
                key: "k".into(),
                expiry_ms: None,
                value: rdb::Value::String(value.into()),
            };
            let [before, point, after] = values.map(|value| value.map(entry));
            check_between(before.as_slice(), point.as_slice(), after.as_slice()).is_ok()
        };
        let [a, b] = [Some("a"), Some("b")];
        assert_eq!([[a, a, a], [a, None, None], [None, a, b]].map(passes), [true; 3]);
        assert_eq!([[a, b, a], [a, None, a], [None, a, None]].map(passes), [false; 3]);
    }

    #[test]
    fn only_a_prefix_that_ends_during_the_request_passes() {
        let shards = [ShardSnapshot { name: "kv-0".to_owned(), ranges: vec![RingRange::FULL] }];
        let passes = |shards: &[ShardSnapshot], steps: &[u64]| {
            let entry = |step: &u64| Entry {
                database: 0,
                key: step_key(*step).into(),
                expiry_ms: None,
                value: rdb::Value::String("x".into()),
            };
            let entries: Vec<Entry> = steps.iter().map(entry).collect();
            check(shards, &entries, 3..=4, |key| key == step_key(1)).is_ok()
        };
        for steps in [&[1, 2, 3][..], &[4, 3, 2, 1], &[2, 3]] {
            assert!(passes(&shards, steps), "{steps:?}");
        }
        for steps in [&[1, 2][..], &[1, 2, 4], &[1, 2, 3, 3], &[1, 2, 3, 4, 5]] {
            assert!(!passes(&shards, steps), "{steps:?}");
        }
        assert!(!passes(&[], &[1, 2, 3]));
    }
}
