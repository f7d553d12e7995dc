//! Shell. Tests how much flushed log a replica keeps.

use super::*;

#[test]
fn a_small_store_shortens_its_log_once_it_is_quiet_and_no_follower_lags() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let mut group = Group::start(dir.path());
    for number in 0..1_500 {
        group.commit(&put(1 + number % 150));
    }
    drop(group.replica.log().files().checkpoint().unwrap());
    let [busy, lagging, quiet] = [(&[][..], 0), (&[2], 60), (&[], 60)].map(|(lagging, seconds)| {
        group.replica.log().compact(lagging, Duration::from_secs(seconds)).unwrap();
        group.replica.log().first_index().unwrap()
    });
    assert!(busy == lagging && busy < quiet, "{busy}, {lagging}, {quiet}");
}

#[test]
fn a_full_volume_gets_the_space_of_flushed_log_back() {
    // No volume has room for the larger memtable.
    let [roomy, full] = [SMALL.memtable_bytes, 1 << 50].map(|memtable_bytes| {
        let dir = tempfile::tempdir().unwrap();
        create_group(dir.path());
        let config = StoreConfig { memtable_bytes, ..SMALL };
        let disk = ReplicaStorage::open(volume(dir.path()), config, &on_failure()).unwrap();
        let mut group = Group::start_on(disk);
        for number in 1..=2 {
            group.commit(&put(number));
            drop(group.replica.log().files().checkpoint().unwrap());
        }
        group.replica.log().compact(&[], Duration::ZERO).unwrap();
        let first_index = group.replica.log().first_index().unwrap();
        drop(group);
        assert_eq!(content(Group::start(dir.path()).replica.log()).len(), 3);
        first_index
    });
    assert!(roomy < full, "{roomy}, {full}");
}
