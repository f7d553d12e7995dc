//! Examples of retention and of `latest`.

mod histories;

use ring::DatabaseSet;

use super::*;
use crate::layout::BackupId;
use crate::lineage::{Lineage, Owner, Record, Restoration};
use crate::loss::tests::lost;

fn backup(day: u64, cluster: &str, state: State) -> Listed {
    let id = BackupId::new(day * DAY_MS, 0).unwrap();
    Listed { path: BackupPath { id, cluster_id: cluster.to_owned() }, state }
}

fn complete(name: Option<&str>, keys: u64) -> State {
    let cluster_name = name.map(str::to_owned);
    State::Complete(Summary { cluster_name, keys, ..Summary::default() })
}

fn day(backup: &Listed) -> u64 {
    backup.path.id.unix_ms() / DAY_MS
}

fn latest(backups: &[Listed]) -> Result<u64, String> {
    let latest = super::latest(backups, 30 * DAY_MS).map_err(|doubt| doubt.to_string())?;
    Ok(latest.path.id.unix_ms() / DAY_MS)
}

#[test]
fn a_backup_from_the_future_neither_displaces_others_nor_is_the_latest() {
    let backups = [1, 2, 900].map(|day| backup(day, "a", complete(None, 1)));
    let retention = Retention { keep_last: Some(1), ..Retention::default() };
    let deleted = |now_ms| retention.apply(&backups, now_ms).pruned;
    assert_eq!(deleted(30 * DAY_MS), backups[..1]);
    assert_eq!(deleted(900 * DAY_MS - MAX_CLOCK_SKEW_MS), backups[..2]);
    assert!(latest(&backups).unwrap_err().contains("dated in the future"));
}

#[test]
fn retention_deletes_only_what_no_rule_keeps() {
    let backups = vec![
        backup(1, "a", State::Unreadable(Defect::NewerFormat(2))),
        backup(2, "a", State::Unfinished),
        backup(10, "a", complete(None, 1)),
        backup(20, "a", complete(None, 1)),
        backup(25, "a", complete(None, 1)),
        backup(26, "a", State::Unreadable(Defect::corrupt("a flipped bit"))),
        backup(27, "a", State::Unfinished),
    ];
    let cases: [(_, _, &[u64]); 8] = [
        (None, None, &[2]),
        (Some(3), None, &[2]),
        (Some(2), None, &[2, 10]),
        (Some(0), None, &[2]),
        (None, Some(11), &[2, 10]),
        (None, Some(0), &[2]),
        (Some(1), Some(11), &[2, 10]),
        (Some(2), Some(1), &[2, 10]),
    ];
    for (keep_last, keep_days, expected) in cases {
        let retention = Retention { keep_last, keep_days, ..Retention::default() };
        let deleted = retention.apply(&backups, 30 * DAY_MS).pruned;
        assert_eq!(deleted.iter().map(day).collect::<Vec<_>>(), expected, "{retention:?}");
    }
}

#[test]
fn a_cluster_tells_its_own_backups_from_those_of_a_copy() {
    let mut backups = vec![
        backup(1, "a", complete(Some("prod/x"), 5)),
        backup(2, "a", complete(Some("staging/x"), 5)),
    ];
    assert!(latest(&backups).unwrap_err().contains("several clusters"));
    backups.retain(|it| !it.is_foreign_to("prod/x"));
    assert_eq!(latest(&backups), Ok(1));
    let unreadable = backup(3, "a", State::Unreadable(Defect::NewerFormat(9)));
    assert!(!unreadable.is_foreign_to("prod/x"), "it must not be skipped silently");
}

#[test]
fn latest_follows_a_name_across_clusters_and_skips_only_unfinished_backups() {
    let mut backups = vec![
        backup(1, "a", complete(Some("n/x"), 5)),
        backup(2, "b", complete(Some("n/x"), 5)),
        backup(3, "c", State::Unfinished),
    ];
    assert_eq!(latest(&backups), Ok(2));
    assert!(latest(&backups[2..]).unwrap_err().contains("no complete backup"));
    backups.push(backup(4, "b", State::Unreadable(Defect::NewerFormat(2))));
    assert_eq!(latest(&backups), Ok(4));
}

#[test]
fn latest_lists_the_choices_if_it_is_in_doubt() {
    for (old, new) in [
        (complete(Some("n/x"), 5), complete(Some("n/y"), 5)),
        (complete(None, 5), complete(None, 5)),
        (complete(Some("n/x"), 5), complete(Some("n/x"), 0)),
    ] {
        let backups = [backup(1, "a", old), backup(2, "b", new)];
        let error = latest(&backups).unwrap_err();
        assert!(backups.iter().all(|backup| error.contains(&backup.path.id.to_string())));
    }
    let flushed = [backup(1, "a", complete(None, 5)), backup(2, "a", complete(None, 0))];
    assert!(latest(&flushed).unwrap_err().contains(&flushed[0].path.id.to_string()));
}

#[test]
fn a_sharp_drop_is_held_for_the_stated_time_even_if_new_keys_arrive() {
    let history = [(1, 100), (2, 100), (3, 49), (4, 60), (5, 100)];
    let backups = history.map(|(day, keys)| backup(day, "a", complete(None, keys)));
    let retention = Retention { keep_last: Some(1), keep_days: None, hold_days: 10 };
    let kept = |now_ms| Vec::from_iter(retention.apply(&backups, now_ms).kept.iter().map(day));
    assert_eq!(kept(13 * DAY_MS - 1), [2, 3, 5]);
    assert_eq!(kept(13 * DAY_MS), [5]);
    assert!(latest(&backups[..3]).unwrap_err().contains("less than half"));
    let warnings = super::latest(&backups, 5 * DAY_MS).unwrap().warnings;
    assert!(warnings[0].contains("fell from 100"), "{warnings:?}");
}

#[test]
fn an_unfinished_import_does_not_displace_a_larger_backup() {
    let partial = Summary { keys: 9, during_import: true, ..Summary::default() };
    let backups = [backup(1, "a", complete(None, 10)), backup(2, "a", State::Complete(partial))];
    let retention = Retention { keep_last: Some(1), ..Retention::default() };
    assert_eq!(retention.apply(&backups, 2 * DAY_MS).kept, backups);
}

#[test]
fn backups_without_a_lineage_are_continued_only_on_evidence_and_never_displaced() {
    for backed_up_ms in [None, Some(DAY_MS - 1), Some(DAY_MS)] {
        let owner = Owner { cluster_id: "a".to_owned(), name: None, instance: None };
        let lineage = Some(Record::next(None, owner, backed_up_ms, 7).into_lineage(None));
        let upgraded = State::Complete(Summary { keys: 5, lineage, ..Summary::default() });
        let backups = [backup(1, "a", complete(None, 5)), backup(2, "a", upgraded)];
        assert_eq!(latest(&backups).is_ok(), backed_up_ms == Some(DAY_MS));
        let retention = Retention { keep_last: Some(1), ..Retention::default() };
        let pruning = retention.apply_to_newest(&backups, 2 * DAY_MS);
        assert!(pruning.pruned.is_empty() && pruning.warnings[0].contains("another lineage"));
    }
}

#[test]
fn an_emptied_database_is_noticed_next_to_a_larger_one() {
    for (from, to, is_loss) in [(10, 0, true), (9, 0, false), (50, 5, true), (50, 6, false)] {
        let backups = [(1, from), (2, to)].map(|(day, keys)| {
            let summary =
                Summary { keys: 900 + keys, database_keys: vec![900, keys], ..Summary::default() };
            backup(day, "a", State::Complete(summary))
        });
        let retention = Retention { keep_last: Some(1), ..Retention::default() };
        assert_eq!(retention.apply(&backups, 2 * DAY_MS).pruned.is_empty(), is_loss);
        let warnings = super::latest(&backups, 2 * DAY_MS).unwrap().warnings;
        assert_eq!(warnings.concat().contains("in database 1 fell"), is_loss);
    }
}

fn cohort(database: u32, keys: u64, bytes: u64) -> Cohort {
    Cohort { database, amount: Amount { keys, bytes }, ..Cohort::default() }
}

#[test]
fn lost_bytes_count_but_expiry_and_eviction_do_not() {
    let base = cohort(0, 100, 100);
    let large = cohort(0, 100, 1 << 30);
    let cache = Cohort { evictable: true, ..cohort(1, 9_000, 1 << 30) };
    let expiring = |ttl_ms| Cohort { min_ttl_ms: Some(ttl_ms), ..cohort(1, 9_000, 1 << 30) };
    let due_ms = u64::midpoint(DAY_MS, MIN_REMAINING_TTL_MS);
    let sessions = |keys| Cohort { min_ttl_ms: Some(1), ..cohort(0, keys, keys) };
    for (before, after, is_held, is_in_doubt) in [
        (vec![cohort(0, 101, MIN_LOST_BYTES + 100)], vec![base], true, false),
        (vec![cohort(0, 101, MIN_LOST_BYTES + 99)], vec![base], false, false),
        (vec![large, cohort(1, 1, MIN_LOST_BYTES)], vec![large], true, false),
        (vec![base, cache], vec![base], false, false),
        (vec![base, cache], vec![cohort(0, 40, 40), cache], false, false),
        (vec![base, sessions(9_000)], vec![sessions(600)], true, true),
        (vec![sessions(9_000)], vec![sessions(1)], true, true),
        (vec![cache], vec![base], true, true),
        (vec![base, Cohort { evictable: false, ..cache }], vec![base, cache], false, false),
        (vec![base, expiring(due_ms)], vec![base], false, false),
        (vec![base, expiring(due_ms + 1)], vec![base], true, true),
        (vec![base], vec![cohort(1, 100, 100)], true, false),
        (vec![cache], vec![], true, true),
    ] {
        let backups = [(1, before), (2, after)].map(|(day, cohorts)| {
            let keys = cohorts.iter().map(|it| it.amount.keys).sum();
            let summary = Summary { keys, cohorts: Some(cohorts), ..Summary::default() };
            backup(day, "a", State::Complete(summary))
        });
        let retention = Retention { keep_last: Some(1), ..Retention::default() };
        assert_eq!(retention.apply(&backups, 2 * DAY_MS).pruned.is_empty(), is_held, "{backups:?}");
        assert_eq!(latest(&backups).is_err(), is_in_doubt, "{backups:?}");
    }
}

#[test]
fn an_unverified_backup_that_is_much_smaller_or_no_longer_encrypted_displaces_none() {
    let small = Summary { keys: 1, ..Summary::default() };
    for (before, warning) in [
        (Summary { bytes: MIN_LOST_BYTES, ..small.clone() }, "bytes fell"),
        (Summary { encrypted: true, ..small.clone() }, "--key-file"),
    ] {
        let backups = [(1, before), (2, small.clone())]
            .map(|(day, summary)| backup(day, "a", State::Complete(summary)));
        let retention = Retention { keep_last: Some(1), ..Retention::default() };
        let pruning = retention.apply_to_newest(&backups, 2 * DAY_MS);
        assert!(pruning.pruned.is_empty() && pruning.warnings[0].contains(warning), "{pruning:?}");
    }
}

#[test]
fn the_last_encrypted_backup_is_held_like_one_before_a_loss() {
    let backups = [1, 2, 3, 4].map(|day| {
        let summary = Summary { keys: 1, encrypted: day == 1, ..Summary::default() };
        backup(day, "a", State::Complete(summary))
    });
    let retention = Retention { keep_last: Some(1), keep_days: None, hold_days: 10 };
    let kept = |now_ms| Vec::from_iter(retention.apply(&backups, now_ms).kept.iter().map(day));
    assert_eq!(kept(12 * DAY_MS - 1), [1, 2, 4]);
    assert_eq!(kept(12 * DAY_MS), [4]);
}

#[test]
fn keep_last_prunes_no_point_until_there_are_that_many_backups() {
    let backups = [10, 20, 900].map(|day| backup(day, "a", complete(None, 1)));
    for (keep_last, keep_days, oldest_day) in [
        (Some(0), None, None),
        (Some(1), None, Some(20)),
        (Some(2), None, Some(10)),
        (Some(3), None, None),
        (Some(3), Some(25), Some(5)),
        (Some(3), Some(1), Some(10)),
        (None, Some(1), Some(29)),
    ] {
        let retention = Retention { keep_last, keep_days, ..Retention::default() };
        let oldest_ms = retention.oldest_kept_ms(&backups, 30 * DAY_MS);
        assert_eq!(oldest_ms.map(|ms| ms / DAY_MS), oldest_day, "{retention:?}");
    }
}

#[test]
fn the_backups_around_an_accepted_loss_are_held_however_small_it_is() {
    let backups = [1, 2, 3, 4].map(|day| {
        let losses = Some(Vec::from_iter((day > 2).then(|| lost("kv-9", 1))));
        backup(day, "a", State::Complete(Summary { keys: 9, losses, ..Summary::default() }))
    });
    let retention = Retention { keep_last: Some(1), keep_days: None, hold_days: 10 };
    let kept = |now_ms| Vec::from_iter(retention.apply(&backups, now_ms).kept.iter().map(day));
    assert_eq!(kept(13 * DAY_MS - 1), [2, 3, 4]);
    assert_eq!(kept(13 * DAY_MS), [4]);
}

#[test]
fn only_a_restore_that_watches_an_emptied_database_is_refused() {
    let state = |keys, is_uncounted| {
        let database_keys = vec![900, keys];
        State::Complete(Summary {
            keys: 900 + keys,
            database_keys,
            is_uncounted,
            ..Summary::default()
        })
    };
    let states = [(1, 50, false), (2, 0, false), (3, 0, true), (4, 50, false)]
        .map(|(day, keys, is_point)| backup(day, "a", state(keys, is_point)));
    let is_refused = |n_states: usize, database: Option<u8>| {
        let watched = database.map(|it| DatabaseSet::from_iter([it]));
        newest(&states[..n_states], 4 * DAY_MS, watched).is_err()
    };
    assert_eq!([2, 3, 4].map(|n_states| is_refused(n_states, Some(1))), [true, true, false]);
    assert!(!is_refused(2, Some(0)) && !is_refused(2, None));
}

#[test]
fn a_recent_restore_of_older_data_is_a_detour() {
    for (source_day, newest_day, is_detour) in
        [(1, 5, true), (2, 5, false), (3, 5, false), (1, 18, false)]
    {
        let source = BackupId::new(source_day * DAY_MS, 0).unwrap();
        let restored = Some(Restoration { backup: source, at_ms: 4 * DAY_MS });
        let lineage = Lineage { id: "b".to_owned(), parent: None, restored, repaired: Vec::new() };
        let heir = Summary { keys: 5, lineage: Some(lineage), ..Summary::default() };
        let states =
            [backup(2, "a", complete(None, 5)), backup(newest_day, "a", State::Complete(heir))];
        assert_eq!(newest(&states, 30 * DAY_MS, None).unwrap().1.is_some(), is_detour);
    }
}

#[test]
fn a_cluster_is_found_by_its_name_or_else_by_its_id() {
    let unreadable = || State::Unreadable(Defect::NewerFormat(9));
    let mut states = vec![
        backup(1, "a", complete(Some("n/x"), 1)),
        backup(2, "b", complete(Some("n/y"), 1)),
        backup(3, "b", unreadable()),
        backup(4, "a", State::Unfinished),
    ];
    let found = |states: &[Listed], id, name| newest_of(states, id, name).map(day);
    assert_eq!(found(&states, "new", Some("n/x")), Some(1));
    assert_eq!(found(&states, "a", Some("n/z")), None);
    assert_eq!([found(&states, "b", None), found(&states, "new", None)], [Some(3), None]);
    states.push(backup(5, "c", unreadable()));
    assert_eq!(found(&states, "new", Some("n/z")), Some(5));
}

#[test]
fn a_backup_hides_the_data_that_it_does_not_continue() {
    let state = |day, name: &str, lineage: &str, keys: Option<u64>, source_day: Option<u64>| {
        let source = source_day.map(|day| BackupId::new(day * DAY_MS, 0).unwrap());
        let restored = source.map(|backup| Restoration { backup, at_ms: 8 * DAY_MS });
        let summary = Summary {
            cluster_name: Some(name.to_owned()),
            lineage: Some(Lineage {
                id: lineage.to_owned(),
                parent: None,
                restored,
                repaired: vec![],
            }),
            keys: keys.unwrap_or(0),
            is_uncounted: keys.is_none(),
            ..Summary::default()
        };
        backup(day, lineage, State::Complete(summary))
    };
    let saved = |day, keys| state(day, "x", "old", Some(keys), None);
    let point = |day, lineage| state(day, "x", lineage, None, None);
    let new = |keys, source_day| state(9, "x", "new", Some(keys), source_day);
    let foreign = state(1, "y", "other", Some(9), None);
    for (states, new, hidden_day) in [
        (vec![], new(0, None), None),
        (vec![saved(1, 0)], new(0, None), None),
        (vec![saved(1, 9)], saved(9, 5), None),
        (vec![saved(1, 9)], saved(9, 4), Some(1)),
        (vec![saved(1, 9), saved(2, 0)], saved(9, 0), Some(1)),
        (vec![saved(1, 9)], new(0, None), Some(1)),
        (vec![saved(1, 9)], new(99, None), Some(1)),
        (vec![saved(1, 9), point(8, "new")], new(99, None), Some(1)),
        (vec![point(8, "new")], new(0, None), None),
        (vec![point(2, "old")], new(9, None), Some(2)),
        (vec![saved(1, 9), point(2, "old")], new(9, Some(2)), None),
        (vec![saved(1, 9), point(2, "old")], new(9, Some(1)), Some(2)),
        (vec![saved(1, 9)], new(9, Some(3)), None),
        (vec![foreign.clone()], new(0, None), Some(1)),
        (vec![foreign], new(1, None), None),
    ] {
        let found = hidden_by(&new, &states).map(|id| id.unix_ms() / DAY_MS);
        assert_eq!(found, hidden_day, "{new:?} after {states:?}");
    }
}
