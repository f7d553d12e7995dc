//! Random histories of clusters that share a location, and are copied, recreated, restored and
//! flushed. The model knows which cluster made each backup, and what its data descends from.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use crate::layout::{BackupId, BackupPath};
use crate::lineage::{Owner, Record, Restoration};
use crate::manifest::Summary;
use crate::policy::{DAY_MS, DEFAULT_HOLD_DAYS, Listed, Retention, State, latest};

const HOLD_MS: u64 = DEFAULT_HOLD_DAYS as u64 * DAY_MS;

#[derive(Clone, Copy, Debug)]
enum Event {
    BackUp,
    /// `ringkv backup prune`.
    Prune,
    Write(u64),
    Flush,
    WaitDays(u64),
    /// Starts another cluster on copies of the volumes.
    Copy {
        is_renamed: bool,
    },
    /// Replaces the volumes with empty ones, and keeps every ID and name.
    Wipe,
    Recreate,
    /// Starts another cluster from one of the backups.
    Restore(usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        16 => Just(Event::BackUp),
        1 => Just(Event::Prune),
        6 => (1..100_u64).prop_map(Event::Write),
        2 => Just(Event::Flush),
        3 => (1..12_u64).prop_map(Event::WaitDays),
        2 => prop::bool::weighted(0.2).prop_map(|is_renamed| Event::Copy { is_renamed }),
        1 => Just(Event::Wipe),
        1 => Just(Event::Recreate),
        2 => (0..9_usize).prop_map(Event::Restore),
    ]
}

/// What is on a cluster's volumes.
#[derive(Clone, Default)]
struct Data {
    keys: u64,
    record: Option<Record>,
    backed_up_ms: Option<u64>,
    restored: Option<Restoration>,
    /// The backups of this data, and those that existed when someone chose one to restore.
    supersedes: BTreeSet<BackupId>,
}

#[derive(Clone)]
struct Cluster {
    /// The true identity, which the code under test does not see.
    serial: u64,
    owner: Owner,
    data: Data,
}

#[derive(Default)]
struct World {
    now_ms: u64,
    retention: Retention,
    clusters: Vec<Cluster>,
    location: Vec<Listed>,
    /// Every backup that was ever made, with its cluster at that time.
    made: BTreeMap<BackupId, Cluster>,
}

impl World {
    fn start(&mut self, cluster_id: String, name: Option<String>, data: Data) {
        let owner = Owner { cluster_id, name, instance: Some(self.now_ms.to_string()) };
        self.clusters.push(Cluster { serial: self.now_ms, owner, data });
    }

    fn apply(&mut self, index: usize, event: Event) {
        self.now_ms += 1;
        let unique = self.now_ms.to_string();
        let cluster = &mut self.clusters[index];
        let Cluster { owner, data, .. } = cluster.clone();
        match event {
            Event::BackUp => self.back_up(index),
            Event::Prune => self.location = self.retention.apply(&self.location, self.now_ms).kept,
            Event::Write(keys) => cluster.data.keys += keys,
            Event::Flush => cluster.data = Data { keys: 0, backed_up_ms: None, ..data },
            Event::WaitDays(days) => self.now_ms += days * DAY_MS,
            Event::Copy { is_renamed: true } => self.start(owner.cluster_id, Some(unique), data),
            Event::Copy { is_renamed: false } => self.start(owner.cluster_id, owner.name, data),
            Event::Wipe => *cluster = Cluster { serial: self.now_ms, owner, data: Data::default() },
            Event::Recreate => self.start(unique, owner.name, Data::default()),
            Event::Restore(age) => {
                let Some(chosen) = self.location.iter().rev().cycle().nth(age) else { return };
                let data = Data {
                    keys: self.made[&chosen.path.id].data.keys,
                    restored: Some(Restoration { backup: chosen.path.id, at_ms: self.now_ms }),
                    supersedes: self.made.keys().copied().collect(),
                    ..Data::default()
                };
                self.start(unique, owner.name, data);
            }
        }
    }

    fn back_up(&mut self, index: usize) {
        let id = BackupId::new(self.now_ms, 0).unwrap();
        let Cluster { owner, data, .. } = &mut self.clusters[index];
        let record =
            Record::next(data.record.take(), owner.clone(), data.backed_up_ms, self.now_ms);
        data.record = Some(record.clone());
        data.backed_up_ms = Some(self.now_ms);
        data.supersedes.insert(id);
        let summary = Summary {
            cluster_name: owner.name.clone(),
            lineage: Some(record.into_lineage(data.restored)),
            keys: data.keys,
            ..Summary::default()
        };
        let path = BackupPath { id, cluster_id: owner.cluster_id.clone() };
        self.location.push(Listed { path, state: State::Complete(summary) });
        self.made.insert(id, self.clusters[index].clone());

        let pruned = self.retention.apply_to_newest(&self.location, self.now_ms).pruned;
        let is_own = |it: &Listed| self.made[&it.path.id].serial == self.made[&id].serial;
        assert!(pruned.iter().all(is_own), "a cluster pruned the backup of another");
        self.location.retain(|backup| !pruned.contains(backup));
    }

    /// All backups that a cluster has made, oldest first, with their numbers of keys.
    fn history(&self, serial: u64) -> Vec<(BackupId, u64)> {
        let own = self.made.iter().filter(|(_, cluster)| cluster.serial == serial);
        own.map(|(id, cluster)| (*id, cluster.data.keys)).collect()
    }

    fn exists(&self, id: BackupId) -> bool {
        self.location.iter().any(|backup| backup.path.id == id)
    }

    fn check_retention(&self) {
        let kept_ms = u64::from(self.retention.keep_days.unwrap_or(0)) * DAY_MS;
        for serial in BTreeSet::from_iter(self.made.values().map(|cluster| cluster.serial)) {
            let history = self.history(serial);
            let newest = history.iter().rev().take(self.retention.keep_last.unwrap() as usize);
            let young = history.iter().filter(|(id, _)| self.now_ms - id.unix_ms() < kept_ms);
            let with_keys = history.iter().rfind(|(_, keys)| *keys > 0);
            let held = before_recent_drops(&history, self.now_ms);
            for (id, _) in newest.chain(young).chain(with_keys).chain(&held) {
                assert!(self.exists(*id), "backup {id} was pruned");
            }
        }
    }

    fn check_latest(&self) {
        let Some((id, cluster)) = self.made.last_key_value() else { return };
        let stored = || self.made.iter().filter(|(id, _)| self.exists(**id));
        let Ok(latest) = latest(&self.location, self.now_ms) else {
            let restored_ms = cluster.data.restored.map_or(0, |restored| restored.at_ms);
            let is_harmless = |(id, other): (&BackupId, &Cluster)| {
                let is_namesake =
                    other.owner.name.is_some() && other.owner.name == cluster.owner.name;
                let is_replaced = is_namesake && id.unix_ms() < restored_ms;
                (other.serial == cluster.serial || is_replaced)
                    && other.data.keys <= 2 * cluster.data.keys
            };
            assert!(!stored().all(is_harmless), "`latest` was refused without a cause");
            return;
        };
        assert_eq!(latest.path.id, *id);
        for (other, _) in stored().filter(|(_, other)| other.data.keys > 0) {
            assert!(cluster.data.supersedes.contains(other), "`latest` passed over {other}");
            assert_ne!(cluster.data.keys, 0, "`latest` is empty");
        }
        let drops = before_recent_drops(&self.history(cluster.serial), self.now_ms);
        assert!(drops.is_empty() || !latest.warnings.is_empty(), "a drop went unmentioned");
    }
}

fn before_recent_drops(history: &[(BackupId, u64)], now_ms: u64) -> Vec<(BackupId, u64)> {
    let drops = history.windows(2).filter(|pair| pair[0].1 > 2 * pair[1].1);
    drops.filter(|pair| now_ms - pair[1].0.unix_ms() < HOLD_MS).map(|pair| pair[0]).collect()
}

proptest! {
    #[test]
    fn no_history_loses_or_passes_over_a_backup_that_matters(
        name in prop::option::weighted(0.8, Just("prod/orders".to_owned())),
        keep_last in 1..4_u32,
        keep_days in prop::option::of(0..9_u32),
        events in prop::collection::vec((prop_oneof![Just(0), 0..9_usize], event()), 1..40),
    ) {
        let retention = Retention { keep_last: Some(keep_last), keep_days, ..Retention::default() };
        let mut world = World { retention, ..World::default() };
        world.start("first".to_owned(), name, Data { keys: 100, ..Data::default() });
        for (age, event) in events {
            let n_clusters = world.clusters.len();
            world.apply(n_clusters - 1 - age % n_clusters, event);
            world.check_retention();
            world.check_latest();
        }
        // Once the holds have ended, a cluster that has keys is back to `keep_last` backups.
        for event in [Event::Write(1), Event::BackUp, Event::WaitDays(99), Event::BackUp] {
            world.apply(0, event);
        }
        let history = world.history(world.clusters[0].serial);
        let n_left = history.iter().filter(|(id, _)| world.exists(*id)).count();
        prop_assert_eq!(n_left, history.len().min(keep_last as usize));
    }
}
