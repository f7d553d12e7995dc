//! Tests of what follows from the names of manifests.

use std::collections::BTreeSet;

use ring::DatabaseSet;
use shell::rng::SplitMix64;

use super::{id, name};
use crate::archive::format_time;
use crate::archive::names::PointName;
use crate::archive::timeline::{IDLE_INTERVAL_MS, MAX_DISTANCE_MS, Timeline};

fn intervals(timeline: &Timeline) -> Vec<(u64, u64)> {
    timeline.intervals().iter().map(|it| (it.first.unix_ms(), it.last.unix_ms())).collect()
}

#[test]
fn a_time_in_a_gap_is_refused_unless_another_archiver_covers_it() {
    let after_gap = PointName { follows_gap: true, ..name(50, 20, 1) };
    let mut points = vec![name(10, 0, 1), name(20, 10, 1), after_gap, name(60, 50, 1)];
    let alone = Timeline::new(points.clone());
    assert_eq!(intervals(&alone), [(10, 20), (50, 60)]);
    let end_ms = 60 + IDLE_INTERVAL_MS + MAX_DISTANCE_MS;
    assert_eq!([19, 20, 50, end_ms].map(|ms| alone.at(ms).unwrap().unix_ms()), [10, 20, 50, 60]);
    assert_eq!([9, 21, 49, end_ms + 1].map(|ms| alone.at(ms)), [None; 4]);
    assert_eq!([9, 49, end_ms + 1].map(|ms| alone.until(ms)), [None, Some(id(20)), Some(id(60))]);
    let gap = alone.gap_after(id(20)).unwrap();
    assert!(gap.ends_with(&format!("from {} to {}", format_time(20), format_time(50))), "{gap}");
    assert_eq!([10, 50, 60].map(|ms| alone.gap_after(id(ms)).is_some()), [false; 3]);

    points.extend([name(15, 10, 1), name(35, 15, 1), name(55, 35, 1)]);
    let both = Timeline::new(points);
    assert_eq!(intervals(&both), [(10, 60)]);
    assert_eq!(both.at(49), Some(id(35)));
    assert_eq!(both.gap_after(id(20)), None);
}

#[test]
fn a_missing_manifest_is_a_gap_until_the_next_base() {
    let points = vec![name(10, 0, 1), name(30, 20, 1), name(40, 30, 1), name(50, 40, 20)];
    assert_eq!(intervals(&Timeline::new(points)), [(10, 10), (50, 50)]);
}

#[test]
fn a_flush_counts_once_even_if_it_spans_points_or_two_archivers_see_it() {
    // One archiver has the multiples of ten.
    let points =
        [(10, 0), (15, 0), (20, 1), (25, 1), (30, 3), (40, 0), (50, 1)].map(|(ms, bits)| {
            PointName { flushed: DatabaseSet::from_bits(bits), ..name(ms, ms - 10, 5) }
        });
    let flushes = Timeline::new(points.into()).flushes();
    let flushes = flushes.iter().map(|it| (it.databases.bits(), it.before.unix_ms()));
    assert_eq!(Vec::from_iter(flushes), [(1, 10), (2, 20), (1, 40)]);
}

#[test]
fn flushes_on_both_sides_of_a_gap_count_separately() {
    let flushed = DatabaseSet::from_bits(1);
    let first = PointName { flushed, ..name(20, 10, 1) };
    let second = PointName { flushed, follows_gap: true, ..name(90, 20, 1) };
    let flushes = Timeline::new(vec![name(10, 0, 1), first, second]).flushes();
    assert_eq!(Vec::from_iter(flushes.iter().map(|it| it.before.unix_ms())), [10, 20]);
}

#[test]
fn a_cache_is_not_held_but_an_accident_is_however_many_flushes_follow_it() {
    const STEP_MS: u64 = 5 * 60_000;
    const STEPS_PER_DAY: u64 = 288;
    const STEPS_PER_BASE: u64 = 24;
    const ACCIDENT: u64 = 300;
    let mut points = Vec::new();
    for step in 1..=6 * STEPS_PER_DAY {
        // Database 1 is a cache. Database 0 is flushed just as often, from the accident on.
        let bits = if step >= ACCIDENT { 3 } else { 2 };
        let flushed = DatabaseSet::from_bits(if step.is_multiple_of(2) { bits } else { 0 });
        let since_ms = (step - 1) / STEPS_PER_BASE * STEPS_PER_BASE * STEP_MS;
        points.push(PointName { flushed, ..name(step * STEP_MS, (step - 1) * STEP_MS, since_ms) });
        if step.is_multiple_of(11) {
            let keep_ms = step.saturating_sub(STEPS_PER_DAY) * STEP_MS;
            let (kept, _) = Timeline::new(points.clone()).kept(keep_ms, 0);
            points.retain(|point| kept.contains(point.unix_ms()));
        }
    }
    let timeline = Timeline::new(points);
    assert!(timeline.is_restorable(id((ACCIDENT - 1) * STEP_MS)));
    let steps = intervals(&timeline).into_iter().map(|(_, last_ms)| last_ms / STEP_MS);
    // The first five flushes of each database are held, and then comes the last day.
    assert_eq!(Vec::from_iter(steps), [10, ACCIDENT + 8, 6 * STEPS_PER_DAY]);
    assert!(timeline.restorable().count() < 2 * STEPS_PER_DAY as usize);
}

/// Two archivers that replace their bases, resume each other's points, and lose some manifests.
fn random_points(random: &mut SplitMix64) -> Vec<PointName> {
    let mut points = vec![name(1, 0, 0)];
    let mut heads = [points[0]; 2];
    for unix_ms in 2..100 {
        let head = &mut heads[random.below(2) as usize];
        match random.below(10) {
            0 => *head = *points.last().unwrap(),
            1..4 => head.since_ms += random.below(unix_ms - head.since_ms),
            _ => {}
        }
        let flushed = DatabaseSet::from_bits((random.below(25) == 0).into());
        *head = PointName { flushed, ..name(unix_ms, head.unix_ms(), head.since_ms) };
        points.extend((random.below(60) > 0).then_some(*head));
    }
    points
}

#[test]
fn pruning_keeps_what_it_must_and_leaves_no_listed_point_without_its_files() {
    let mut n_pruned = 0;
    for seed in 0..200 {
        let mut random = SplitMix64::new(seed);
        let mut points = random_points(&mut random);
        let mut segments = BTreeSet::from_iter(0..100_u64);
        for _ in 0..3 {
            let keep_ms = random.below(120);
            let hold_ms = random.below(120);
            let before = Timeline::new(points.clone());
            let (kept_manifests, kept_segments) = before.kept(keep_ms, hold_ms);
            points.retain(|point| kept_manifests.contains(point.unix_ms()));
            segments.retain(|ms| kept_segments.contains(*ms));
            n_pruned += before.points().len() - points.len();

            let after = Timeline::new(points.clone());
            for point in after.restorable() {
                let mut times = point.since_ms..=point.unix_ms();
                assert!(times.all(|ms| segments.contains(&ms)), "seed {seed}: {point}");
                assert!(after.chain(*point).eq(before.chain(*point)), "seed {seed}: {point}");
            }
            let held = before.flushes().into_iter().filter(|it| it.after.unix_ms() >= hold_ms);
            let held = held.filter(|it| !it.is_routine);
            let recent = before.restorable().map(|it| it.id).filter(|it| it.unix_ms() >= keep_ms);
            let wanted = held.flat_map(|it| [it.before, it.after]).chain(recent);
            for id in wanted.chain(before.at(keep_ms)) {
                assert_eq!(after.is_restorable(id), before.is_restorable(id), "seed {seed}: {id}");
            }
        }
    }
    assert!(n_pruned > 0);
}
