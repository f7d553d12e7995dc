use ring::{DatabaseSet, HashTags};

use super::*;

const SPREAD: KeyHash =
    KeyHash { hash_tags: HashTags::On, colocated: DatabaseSet::EMPTY, database: 0 };

/// Samples a database that has so many keys for each template, in which `#` is the key's number.
fn sample(hash: KeyHash, templates: &[(&str, usize)]) -> Sample {
    sample_with(hash, templates, &[])
}

/// Like [`sample`], if the shards name the slots of the `heavy` hash tags.
fn sample_with(hash: KeyHash, templates: &[(&str, usize)], heavy: &[&str]) -> Sample {
    let mut ring = BTreeMap::new();
    for (template, count) in templates {
        for number in 0..*count {
            let name = Bytes::from(template.replace('#', &number.to_string()));
            ring.insert(hash.point(&name), name);
        }
    }
    let mut sample = Sample::new(hash, hash.database_slot().unwrap_or(RingRange::FULL));
    let page = |start: Point| {
        let mut rest = ring.range(start..);
        let names = rest.by_ref().take(PAGE_KEYS).map(|(_, name)| name.clone()).collect();
        Found { names, next: rest.next().map(|(point, _)| *point) }
    };
    while let Some(start) = sample.next_page() {
        sample.add(page(start));
    }
    for slot in heavy.iter().map(|tag| Point::of(tag.as_bytes()).slot()) {
        sample.add_heavy(slot, page(slot.start()));
    }
    sample
}

/// Ranks an estimate in which the keys that start with `export` are far larger than the others.
fn ranked(mut estimate: Estimate) -> Estimate {
    let size = |name: &Bytes| if name.starts_with(b"export") { 50_000 } else { 40 };
    let sizes = estimate.names_to_measure().into_iter().map(|name| (name.clone(), size(&name)));
    estimate.rank(&sizes.collect());
    estimate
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
        let estimate = ranked(sample.estimate(0, b':', 13_000));
        assert_prefixes(&estimate, &[("a:", 8_000), ("b:", 3_000)]);
        assert_eq!(estimate.n_unsampled(13_000), 0);
        let names = estimate.names_to_measure();
        let sizes: BTreeMap<_, _> = names.into_iter().map(|name| (name, 10)).collect();
        assert_near(estimate.other.n_bytes(&sizes).unwrap(), 20_000);
        assert_eq!(estimate.other.n_bytes(&BTreeMap::new()), None);
    }
}

#[test]
fn a_large_hash_tag_does_not_distort_the_other_prefixes() {
    // The slot of `a` is near the start of the ring, and that of `e` near its end.
    let sample = sample(SPREAD, &[("k:#", 10_000), ("q:{a}#", 6_000), ("r:{e}#", 8_000)]);
    let estimate = ranked(sample.estimate(0, b':', 24_000));
    assert_prefixes(&estimate, &[("k:", 10_000), ("q:", 6_000)]);
    assert_near(estimate.n_unsampled(24_000), 8_000);
}

#[test]
fn many_hash_tags_are_extrapolated_together_but_not_one_by_one() {
    let templates: Vec<_> = (0..40).map(|tag| format!("t:{{{tag}}}:#")).collect();
    let templates: Vec<_> = templates.iter().map(|it| (it.as_str(), 400)).collect();
    let sample = sample(SPREAD, &templates);
    assert_prefixes(&ranked(sample.estimate(0, b':', 16_000)), &[("t:", 16_000)]);
    let tags = ranked(sample.estimate("t:".len(), b':', 16_000)).prefixes;
    assert_eq!(tags.len(), MAX_PAGES);
    for (_, group) in tags {
        assert_near(group.n_keys(), 400);
    }
}

#[test]
fn prefixes_and_long_names_are_limited() {
    let estimate = ranked(sample(SPREAD, &[("#:a", MAX_PREFIXES + 3)]).estimate(0, b':', 0));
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

#[test]
fn the_prefix_with_the_most_bytes_comes_first_however_few_keys_it_has() {
    let small = Vec::from_iter((0..60).map(|number| format!("p{number}:#")));
    for (n_small, n_large) in [(330, 200), (10, 5), (330, 12)] {
        let mut templates = Vec::from_iter(small.iter().map(|it| (it.as_str(), n_small)));
        templates.push(("export:#", n_large));
        let estimate = ranked(sample(SPREAD, &templates).estimate(0, b':', 0));
        assert_eq!(estimate.prefixes[0].0, "export:", "{n_small} and {n_large}");
    }
}

#[test]
fn a_heavy_slot_counts_once_wherever_it_lies() {
    let templates = [("k:#", 14_000), ("q:{a}#", 100), ("r:{e}#", 8_000)];
    let estimate = ranked(sample_with(SPREAD, &templates, &["a", "e"]).estimate(0, b':', 22_100));
    assert_prefixes(&estimate, &[("k:", 14_000), ("r:", 8_000), ("q:", 100)]);
    assert_eq!(estimate.n_unsampled(22_100), 0);
}
