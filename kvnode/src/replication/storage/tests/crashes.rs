//! Tests of crashes and power losses, on a simulated volume.

use consensus::GetEntriesContext;
use engine::SimulatedVolume;
use shell::rng::SplitMix64;

use super::*;

fn bootstrapped(seed: u64) -> SimulatedVolume {
    let volume = SimulatedVolume::new(seed);
    ReplicaStorage::bootstrap(&volume, assignment(1, "a"), SMALL, &on_failure()).unwrap();
    volume
}

fn start(volume: &SimulatedVolume, durability: Durability) -> ReplicaStorage {
    let config = StoreConfig { durability, memtable_bytes: 1_000, ..SMALL };
    ReplicaStorage::open(Arc::new(volume.clone()), config, &on_failure()).unwrap()
}

#[test]
fn a_power_loss_is_reported_until_the_replica_is_marked_intact() {
    let volume = bootstrapped(0);
    let restart = || start(&volume, Durability::EverySec);
    start(&volume, Durability::Always).mark_intact().unwrap();
    volume.lose_power();
    assert!(!restart().may_have_lost_entries().unwrap());
    restart().mark_intact().unwrap();
    volume.crash();
    assert!(!restart().may_have_lost_entries().unwrap());
    volume.lose_power();
    for _start in 0..2 {
        assert!(restart().may_have_lost_entries().unwrap());
    }
    restart().mark_intact().unwrap();
    assert!(!restart().may_have_lost_entries().unwrap());
}

/// Appends, overwrites, applies and compacts at random. After each power loss, the log must be as
/// it was at some moment since the last sync, and must reach back to the tables.
#[test]
fn the_log_survives_power_losses_between_flushes_and_compactions() {
    for seed in 0..60 {
        let volume = bootstrapped(seed);
        let mut random = SplitMix64::new(!seed);
        let mut disk = start(&volume, Durability::EverySec);
        // The term of each entry, by index.
        let mut terms = vec![0, 1];
        let mut possible = vec![terms.clone()];
        let mut committed = 1;
        for term in 2..200 {
            let last = terms.len() as u64 - 1;
            match random.below(16) {
                0 => {
                    volume.lose_power();
                    disk = start(&volume, Durability::EverySec);
                    let known = disk.first_index().unwrap() - 1..=disk.last_index().unwrap();
                    assert!(known.contains(&disk.snapshot_index()), "seed {seed}");
                    let first = *known.start() as usize;
                    let found: Vec<_> = known.map(|index| disk.term(index).unwrap()).collect();
                    possible.retain(|terms| terms.get(first..) == Some(&found[..]));
                    assert_eq!(possible.len(), 1, "seed {seed}");
                    terms.clone_from(&possible[0]);
                    committed = disk.snapshot_index();
                }
                1 => {
                    disk.sync().unwrap();
                    possible = vec![terms.clone()];
                }
                2 => drop(disk.files().checkpoint().unwrap()),
                3..6 => disk.compact(&[], Duration::from_secs(random.below(200))).unwrap(),
                6..10 => {
                    let next = committed + 1;
                    committed += random.below(last - committed + 1);
                    let context = GetEntriesContext::empty(false);
                    let entries = disk.entries(next, committed + 1, None, context).unwrap();
                    disk.apply(&entries, None).unwrap();
                }
                action => {
                    let max_overwritten = if action == 10 { last - committed } else { 0 };
                    let index = last + 1 - random.below(max_overwritten + 1);
                    let data = entry_of(&put(0)).into();
                    disk.append(&[Entry { index, term, data, ..Entry::default() }]).unwrap();
                    terms.truncate(index as usize);
                    terms.push(term);
                    possible.push(terms.clone());
                }
            }
        }
    }
}
