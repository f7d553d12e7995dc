use ring::{DatabaseSet, HashTags};

use super::*;

const SPREAD: KeyHash =
    KeyHash { hash_tags: HashTags::On, colocated: DatabaseSet::EMPTY, database: 0 };

/// Samples a database that has so many keys for each template, in which `#` is the key's number.
fn sample(hash: KeyHash, templates: &[(&str, usize)]) -> Sample {
    let mut ring = BTreeMap::new();
    for (template, count) in templates {
        for number in 0..*count {
            let name = Bytes::from(template.replace('#', &number.to_string()));
            ring.insert(hash.point(&name), name);
        }
    }
    let mut sample = Sample::new(hash, hash.database_slot().unwrap_or(RingRange::FULL));
    while let Some(start) = sample.next_page() {
        let mut rest = ring.range(start..);
        let names = rest.by_ref().take(PAGE_KEYS).map(|(_, name)| name.clone()).collect();
        sample.add(Found { names, next: rest.next().map(|(point, _)| *point) });
    }
    sample
}

#[track_caller]
fn assert_near(actual: u64, expected: u64) {
    assert!(actual.abs_diff(expected) <= expected / 5, "{actual} is far from {expected}");
}

#[track_caller]
fn assert_prefixes(estimate: &Estimate, expected: &[(&str, u64)]) {
    assert_eq!(estimate.prefixes.len(), expected.len());
    for ((prefix, group), (name, n_keys)) in estimate.prefixes.iter().zip(expected) {
        assert_eq!(prefix, name);
        assert_near(group.n_keys(), *n_keys);
    }
}

#[test]
fn a_limited_sample_estimates_spread_and_colocated_databases() {
    for hash in [SPREAD, KeyHash { colocated: DatabaseSet::from_bits(1), ..SPREAD }] {
        let sample = sample(hash, &[("a:#", 8_000), ("b:#", 3_000), ("#:unique", 2_000)]);
        assert_eq!(sample.n_keys(), MAX_PAGES * PAGE_KEYS);
        assert!(!sample.is_complete());
        let estimate = sample.estimate(0, b':', 13_000);
        assert_prefixes(&estimate, &[("a:", 8_000), ("b:", 3_000)]);
        assert_eq!(estimate.n_unsampled(13_000), 0);
        let names = estimate.names_to_measure();
        assert!(names.len() <= MAX_MEASURED_KEYS);
        let sizes: BTreeMap<_, _> = names.into_iter().map(|name| (name, 10)).collect();
        assert_near(estimate.other.n_bytes(&sizes).unwrap(), 20_000);
        assert_eq!(estimate.other.n_bytes(&BTreeMap::new()), None);
    }
}

#[test]
fn a_large_hash_tag_does_not_distort_the_other_prefixes() {
    // The slot of `a` is near the start of the ring, and that of `e` near its end.
    let sample = sample(SPREAD, &[("k:#", 10_000), ("q:{a}#", 6_000), ("r:{e}#", 8_000)]);
    let estimate = sample.estimate(0, b':', 24_000);
    assert_prefixes(&estimate, &[("k:", 10_000), ("q:", 6_000)]);
    assert_near(estimate.n_unsampled(24_000), 8_000);
}

#[test]
fn many_hash_tags_are_extrapolated_together_but_not_one_by_one() {
    let templates: Vec<_> = (0..40).map(|tag| format!("t:{{{tag}}}:#")).collect();
    let templates: Vec<_> = templates.iter().map(|it| (it.as_str(), 400)).collect();
    let sample = sample(SPREAD, &templates);
    assert_prefixes(&sample.estimate(0, b':', 16_000), &[("t:", 16_000)]);
    let tags = sample.estimate("t:".len(), b':', 16_000).prefixes;
    assert_eq!(tags.len(), MAX_PAGES);
    for (_, group) in tags {
        assert_near(group.n_keys(), 400);
    }
}

#[test]
fn prefixes_and_long_names_are_limited() {
    let estimate = sample(SPREAD, &[("#:a", MAX_PREFIXES + 3)]).estimate(0, b':', 0);
    assert_eq!((estimate.prefixes.len(), estimate.other.n_keys()), (MAX_PREFIXES, 3));
    let long = format!("#{}", "x".repeat(MAX_NAMES_BYTES / PAGE_KEYS));
    assert_eq!(sample(SPREAD, &[(long.as_str(), PAGE_KEYS + 1)]).n_keys(), PAGE_KEYS);
}

#[test]
fn a_large_key_counts_once_whether_or_not_it_was_sampled() {
    let sample = sample(SPREAD, &[("a:#", 20_000)]);
    let mut estimate = sample.estimate(0, b':', 20_000);
    let mut sizes: BTreeMap<_, _> =
        estimate.names_to_measure().into_iter().map(|name| (name, 10)).collect();
    let sampled = sizes.keys().next().unwrap().clone();
    sizes.insert(sampled.clone(), 1_000_000);
    for name in [sampled, "queue:mail".into(), "plain".into()] {
        estimate.add_large_key(&name, 1_000_000, 0, b':');
    }
    assert_prefixes(&estimate, &[("a:", 20_000), ("queue:", 1)]);
    assert_near(estimate.prefixes[0].1.n_bytes(&sizes).unwrap(), 1_200_000);
    for group in [&estimate.prefixes[1].1, &estimate.other] {
        assert_eq!(group.n_bytes(&sizes), Some(1_000_000));
    }
}
