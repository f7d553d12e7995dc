//! Tests of a replica's storage, driven directly or by raft-rs in a single-voter group.

mod catch_up;
mod crashes;
mod retention;
mod sending;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{
    Entry, EntryType, HealthIssue, Log as _, Message, MessageType, Replica, Storage as _, TICK,
};
use engine::{Change, ColumnFamily, DiskVolume, Engine as _, OnFailure, encode_changes};
use ring::RingRange;
use shell::clock::TestClock;
use store::{Durability, HybridClock, Kind, Op, Record, RecordKey, Store, StoreConfig, StoreError};
use testkit::copy_directory;

use super::*;
use crate::config::ReplicaAssignment;

type Model = BTreeMap<RecordKey, Record>;

/// Sizes at which a few writes fill a memtable.
const SMALL: StoreConfig = StoreConfig {
    memtable_bytes: 20_000,
    wal_bytes: 1 << 20,
    disk_reserve_bytes: 0,
    ..StoreConfig::small(Durability::Always)
};

fn on_failure() -> OnFailure {
    Arc::new(|error| eprintln!("{error}"))
}

fn assignment(group: u64, host: &str) -> ReplicaAssignment {
    ReplicaAssignment { group, host: host.to_owned() }
}

fn volume(dir: &Path) -> Arc<DiskVolume> {
    Arc::new(DiskVolume::new(dir))
}

fn open(dir: &Path) -> ReplicaStorage {
    ReplicaStorage::open(volume(dir), SMALL, &on_failure()).unwrap()
}

fn join(dir: &Path) -> ReplicaStorage {
    ReplicaStorage::open_or_create(volume(dir), &assignment(1, "b"), SMALL, &on_failure()).unwrap()
}

/// Bootstraps a group from the store in `dir` and opens its replica.
fn bootstrap(dir: &Path) -> ReplicaStorage {
    ReplicaStorage::bootstrap(&*volume(dir), assignment(1, "a"), SMALL, &on_failure()).unwrap();
    open(dir)
}

/// Creates a single-voter group that holds one record.
fn create_group(dir: &Path) {
    Store::open(dir, SMALL).unwrap().commit(&[put(0)]).unwrap();
    bootstrap(dir);
}

fn entry_of(op: &Op) -> Vec<u8> {
    let (key, record) = (op.key().as_bytes().clone(), op.record().unwrap().clone());
    let mut entry = Vec::new();
    encode_changes(&[Change::Put(ColumnFamily::Records, key, record)], &mut entry);
    entry
}

/// Transfers a snapshot into the receiver's staging directory.
fn stage(from: &ReplicaStorage, to: &mut ReplicaStorage) -> Result<(), StoreError> {
    let (mut checkpoint, mut staging) = (from.files().checkpoint()?, to.files().stage(0)?);
    while let Some(chunk) = from.files().read(&mut *checkpoint)? {
        staging.add(chunk)?;
    }
    staging.finish()?;
    to.staged = Some(staging);
    Ok(())
}

/// Installs a snapshot on the replica in `dir`, and reopens it.
fn install_snapshot(from: &ReplicaStorage, dir: &Path) -> ReplicaStorage {
    let mut to = join(dir);
    stage(from, &mut to).unwrap();
    to.install(&from.snapshot(0, to.id()).unwrap()).unwrap();
    drop(to);
    join(dir)
}

fn put(n: u32) -> Op {
    let value = Some(Bytes::from("v".repeat(500)));
    let record = Record { version: 1, expiry_ms: None, kind: Kind::String, value };
    Op::Put(RecordKey::new(format!("key:{n}").as_bytes()), record.encode())
}

fn all(store: &Store) -> Model {
    let entries = store.scan(RingRange::FULL, None).map(Result::unwrap);
    entries.map(|(key, record)| (key, Record::decode(record).unwrap())).collect()
}

/// The records that the shard would see on this replica.
fn content(disk: &ReplicaStorage) -> Model {
    let engine = disk.engine(tokio::sync::mpsc::unbounded_channel().0);
    all(&Store::without_thread(Arc::new(engine), SMALL))
}

/// A single-voter group.
struct Group {
    replica: Replica<ReplicaStorage>,
    now: Duration,
}

impl Group {
    /// Starts the replica and runs it until it is the leader and has applied its log.
    fn start(dir: &Path) -> Self {
        Self::start_on(open(dir))
    }

    fn start_on(disk: ReplicaStorage) -> Self {
        let (mut replica, committed) = Replica::start(disk.id(), disk, Duration::ZERO).unwrap();
        let members = replica.members_after(&committed);
        replica.log().apply(&committed, members).unwrap();
        let mut group = Self { replica, now: Duration::ZERO };
        while !group.replica.can_serve_read(group.now, group.now) {
            group.now += TICK;
            group.replica.tick(group.now);
            group.write();
        }
        group
    }

    fn write(&mut self) {
        while let Some((pending, _)) = self.replica.begin_write() {
            let (_, committed) = self.replica.end_write(pending, self.now).unwrap();
            let members = self.replica.members_after(&committed);
            self.replica.log().apply(&committed, members).unwrap();
        }
    }

    fn commit(&mut self, op: &Op) {
        self.replica.propose(entry_of(op)).unwrap();
        self.write();
    }
}

#[test]
fn an_unreplicated_store_bootstraps_a_group() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(inspect(&*volume(dir.path())).unwrap(), DirectoryKind::Nothing);
    Store::open(dir.path(), SMALL).unwrap().commit(&[put(0)]).unwrap();
    assert_eq!(inspect(&*volume(dir.path())).unwrap(), DirectoryKind::Unreplicated);
    let before = all(&Store::open(dir.path(), SMALL).unwrap());
    assert_eq!(content(&bootstrap(dir.path())), before);
    assert_eq!(inspect(&*volume(dir.path())).unwrap(), DirectoryKind::Replica(assignment(1, "a")));
    let refusal = Store::open(dir.path(), SMALL).err().unwrap().to_string();
    assert!(refusal.contains("belongs to a replicated shard"), "{refusal}");
    assert!(refusal.contains("/FORMAT"), "{refusal}");
}

#[test]
fn committed_entries_survive_restarts() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let (mut n_records, mut first_index) = (1, 0);
    for _start in 0..6 {
        let mut group = Group::start(dir.path());
        assert_eq!(content(group.replica.log()).len(), n_records);
        for _ in 0..150 {
            group.commit(&put(u32::try_from(n_records).unwrap()));
            n_records += 1;
            group.replica.log().compact(&[], Duration::ZERO).unwrap();
        }
        assert_eq!(content(group.replica.log()).len(), n_records);
        assert!(group.replica.log().first_index().unwrap() >= first_index);
        first_index = group.replica.log().first_index().unwrap();
    }
    assert!(first_index > 300, "the log should have been compacted: {first_index}");
}

#[test]
fn an_empty_wal_file_between_others_survives_restarts() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let mut group = Group::start(dir.path());
    for _new_replica in 0..2 {
        group.replica.log().files().checkpoint().unwrap();
    }
    group.commit(&put(1));
    drop(group);
    for _start in 0..2 {
        assert_eq!(content(Group::start(dir.path()).replica.log()).len(), 2);
    }
}

#[test]
fn stores_in_older_formats_convert_to_replicas_and_back_without_loss() {
    let fixtures =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/data/store/src/tests/fixtures");
    for fixture in ["format_2", "format_3", "format_4"] {
        let dir = tempfile::tempdir().unwrap();
        copy_directory(&fixtures.join(fixture), dir.path()).unwrap();
        // Git does not track empty directories.
        if fixture != "format_2" {
            std::fs::create_dir_all(dir.path().join("engine/4/tables")).unwrap();
        }
        let before = all(&Store::open(dir.path(), SMALL).unwrap());
        bootstrap(dir.path()).convert_to_unreplicated().unwrap();
        assert_eq!(all(&Store::open(dir.path(), SMALL).unwrap()), before, "{fixture}");
    }
}

/// The fixture holds keys 0 to 21, partly in the tables and partly in the log.
#[test]
fn a_replica_in_format_8_opens_with_all_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/src/replication/storage/fixtures/format_8");
    copy_directory(Path::new(fixture), dir.path()).unwrap();
    // Git does not track empty directories.
    for tree in ["2", "4"] {
        std::fs::create_dir_all(dir.path().join("engine").join(tree).join("tables")).unwrap();
    }
    let mut group = Group::start(dir.path());
    let expected: Model = (0..22)
        .map(|n| {
            let op = put(n);
            (op.key().clone(), Record::decode(op.record().unwrap().clone()).unwrap())
        })
        .collect();
    assert_eq!(content(group.replica.log()), expected);
}

#[test]
fn a_later_leader_overwrites_uncommitted_entries() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let mut disk = open(dir.path());
    let before = disk.last_index().unwrap();
    let entry = |offset: u64, term| Entry { index: before + offset, term, ..Entry::default() };
    disk.append(&[entry(1, 2), entry(2, 2), entry(3, 2)]).unwrap();
    disk.append(&[entry(2, 3)]).unwrap();
    for _start in 0..2 {
        assert_eq!(disk.last_index().unwrap(), before + 2);
        let terms = [0, 1, 2].map(|offset| disk.term(before + offset).unwrap());
        assert_eq!(terms, [1, 2, 3]);
        // The appended entries do not count as committed, even after a restart.
        assert_eq!(disk.initial_state().unwrap().hard_state.commit, before);
        assert_eq!(disk.snapshot(0, 7).unwrap().get_metadata().index, before);
        let context = consensus::GetEntriesContext::empty(false);
        let read = disk.entries(before + 1, before + 3, None, context).unwrap();
        assert_eq!(read, [entry(1, 2), entry(2, 3)]);
        drop(disk);
        disk = open(dir.path());
    }
    disk.convert_to_unreplicated().unwrap();
    drop(disk);
    assert_eq!(all(&Store::open(dir.path(), SMALL).unwrap()).len(), 1);
}

#[test]
fn a_commit_index_stored_before_its_entries_is_harmless() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    create_group(dir.path());
    let leader = open(dir.path());
    let (mut disk, before) =
        (install_snapshot(&leader, other.path()), leader.last_index().unwrap());
    let index = before + 1;
    let entry = |term, n| Entry { index, term, data: entry_of(&put(n)).into(), ..Entry::default() };
    disk.append(&[entry(2, 1)]).unwrap();
    disk.store_vote(3, 0).unwrap();
    disk.store_commit(index).unwrap();
    drop(disk);

    let (disk, now) = (open(other.path()), Duration::ZERO);
    let (mut replica, committed) = Replica::start(disk.id(), disk, now).unwrap();
    assert!(committed.is_empty(), "{committed:?}");
    let append = Message {
        msg_type: MessageType::MsgAppend,
        from: leader.id(),
        to: replica.id(),
        term: 3,
        index: before,
        log_term: 1,
        commit: index,
        entries: vec![entry(3, 2)].into(),
        ..Message::default()
    };
    replica.receive(append, now).unwrap();
    let (pending, _) = replica.begin_write().unwrap();
    assert_eq!(replica.end_write(pending, now).unwrap().1, [entry(3, 2)]);
}

#[test]
fn startup_finds_the_membership_changes_that_remain_in_the_log() {
    use EntryType::{EntryConfChangeV2 as Members, EntryNormal as Normal};
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let mut disk = open(dir.path());
    let before = disk.last_index().unwrap();
    let entry = |offset: u64, term, entry_type| Entry {
        index: before + offset,
        term,
        entry_type,
        ..Entry::default()
    };
    disk.append(&[entry(1, 2, Members), entry(2, 2, Members), entry(3, 2, Members)]).unwrap();
    disk.append(&[entry(2, 3, Normal)]).unwrap();
    disk.append(&[entry(2, 2, Members), entry(3, 4, Normal), entry(4, 4, Members)]).unwrap();
    disk.store_commit(before + 1).unwrap();
    disk.apply(&[entry(1, 2, Members)], None).unwrap();
    disk.files().checkpoint().unwrap();
    drop(disk);
    let disk = open(dir.path());
    assert_eq!(disk.membership_changes(), [before + 2, before + 4]);
    assert_eq!(disk.stored_commit(), before + 1);
}

#[test]
fn tables_hold_no_uncommitted_entries() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let mut disk = open(dir.path());
    let (index, data) = (disk.last_index().unwrap() + 1, entry_of(&put(1)).into());
    disk.append(&[Entry { index, term: 2, data, ..Entry::default() }]).unwrap();
    disk.files().checkpoint().unwrap();
    drop(disk);
    let disk = open(dir.path());
    assert_eq!((content(&disk).len(), disk.last_index().unwrap()), (1, index));
}

#[test]
fn a_snapshot_is_installed_completely_or_not_at_all() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    create_group(dir.path());
    let (mut group, mut ids) = (Group::start(dir.path()), Vec::new());
    for round in 0..2 {
        (1..100).for_each(|n| group.commit(&put(100 * round + n)));
        let (applied, members, leader) =
            (group.replica.applied(), group.replica.members(), group.replica.log());
        let mut killed = join(other.path());
        let before = content(&killed);
        stage(leader, &mut killed).unwrap();
        std::mem::forget(killed.staged.take());
        ids.push(killed.id());
        drop(killed);
        assert_eq!(content(&join(other.path())), before);
        assert!(!other.path().join("incoming").exists());

        let disk = install_snapshot(leader, other.path());
        assert_eq!(content(&disk), content(leader));
        assert_eq!(
            (disk.snapshot_index(), disk.initial_state().unwrap().conf_state),
            (applied, members)
        );
        ids.push(disk.id());
    }
    assert!(ids[0] != ids[1], "an empty replica gets a new ID at each start");
    assert_eq!(ids[1], ids[3]);
    assert!(join(other.path()).files().stage(u64::MAX).is_err());
}

#[test]
fn corruption_does_not_spread_through_a_snapshot() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    create_group(dir.path());
    let disk = open(dir.path());
    let table = std::fs::read_dir(dir.path().join("engine/1/tables")).unwrap().next();
    let table = table.unwrap().unwrap().path();
    let mut bytes = std::fs::read(&table).unwrap();
    bytes[100] ^= 1;
    std::fs::write(table, bytes).unwrap();
    let error = stage(&disk, &mut join(other.path())).unwrap_err();
    assert!(matches!(error, StoreError::Unreadable { .. }), "{error}");
    assert_eq!(disk.maintain().unwrap().1, Some(HealthIssue::Unreadable));
}

#[test]
fn a_misplaced_directory_is_refused_but_never_deleted() {
    let host = tempfile::tempdir().unwrap();
    let dir = host.path().join("store");
    let refusal = |assignment| {
        ReplicaStorage::open_or_create(volume(&dir), &assignment, SMALL, &on_failure())
            .err()
            .unwrap()
            .to_string()
    };
    drop(Store::open(&dir, SMALL).unwrap());
    assert!(refusal(assignment(1, "a")).contains("an unreplicated store"));
    bootstrap(&dir);
    assert!(refusal(assignment(2, "a")).contains("another cluster"));
    assert!(refusal(assignment(1, "b")).contains("the replica of host a"));
    let aside = discard_replica(&*volume(&dir), 2).unwrap().unwrap();
    assert_eq!(inspect(&*volume(&aside)).unwrap(), DirectoryKind::Replica(assignment(1, "a")));
    assert_eq!(discard_replica(&*volume(&aside), 1).unwrap(), None);
    assert_eq!(std::fs::read_dir(host.path()).unwrap().count(), 0);
}

#[test]
fn audits_detect_a_differing_record() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    create_group(dir.path());
    let mut leader = open(dir.path());
    let (mut follower, mut index) =
        (install_snapshot(&leader, other.path()), leader.last_index().unwrap());
    for (keys, differ) in [([1, 1], false), ([2, 3], true)] {
        let mut is_found = false;
        // The first part starts at a random point. The second covers all of this small store.
        for audit in [(); 2].map(|()| leader.next_audit_entry().unwrap()) {
            for (disk, key) in [&mut leader, &mut follower].into_iter().zip(keys) {
                let entry =
                    |index, data: Vec<u8>| Entry { index, data: data.into(), ..Entry::default() };
                disk.apply(
                    &[entry(index + 1, entry_of(&put(key))), entry(index + 2, audit.clone())],
                    None,
                )
                .unwrap();
            }
            index += 2;
            assert_eq!(leader.digest.unwrap().index, index);
            is_found |= leader.digest != follower.digest;
        }
        assert_eq!(is_found, differ);
    }
}

#[test]
fn the_next_leader_assigns_higher_versions_even_if_its_clock_is_behind() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    create_group(dir.path());
    let first = open(dir.path());
    let second = install_snapshot(&first, other.path());
    let mut disks = [first, second];
    let versions = [(0, 2_000_000), (1, 1_000_000)].map(|(leader, unix_ms)| {
        let (proposals, mut proposed) = tokio::sync::mpsc::unbounded_channel();
        let store = Store::without_thread(Arc::new(disks[leader].engine(proposals)), SMALL);
        let (wall, dir) = (Arc::new(TestClock::default()), dir.path().to_owned());
        wall.set_skew(unix_ms);
        let shard = std::thread::spawn(move || {
            HybridClock::open(&dir, &store, wall).unwrap().next_version()
        });
        while let Some(Proposal { entry, done }) = proposed.blocking_recv() {
            let committed = [Entry { data: entry.into(), ..Entry::default() }];
            disks.iter_mut().for_each(|disk| disk.apply(&committed, None).unwrap());
            done();
        }
        shard.join().unwrap()
    });
    assert!(versions[0] < versions[1], "{versions:?}");
}

#[test]
fn free_space_is_what_a_quorum_has() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let engine = open(dir.path()).engine(tokio::sync::mpsc::unbounded_channel().0);
    for (others, expected) in [(vec![0, 7], 7), (vec![0], 0), (vec![u64::MAX; 2], u64::MAX)] {
        *engine.peer_free_bytes.lock() = others;
        assert_eq!(engine.free_bytes().unwrap(), expected);
    }
}

#[test]
fn a_commit_completes_only_when_its_proposal_does() {
    let dir = tempfile::tempdir().unwrap();
    create_group(dir.path());
    let (proposals, mut proposed) = tokio::sync::mpsc::unbounded_channel();
    let engine = open(dir.path()).engine(proposals);
    let changes = [Change::Remove(ColumnFamily::Records, b"key"[..].into())];
    let mut commit = |commits: bool| {
        std::thread::scope(|scope| {
            let committing = scope.spawn(|| engine.commit(&changes, false));
            let Proposal { done, .. } = proposed.blocking_recv().unwrap();
            if commits {
                done();
            } else {
                drop(done);
            }
            committing.join().unwrap()
        })
    };
    assert!(commit(true).is_ok());
    assert!(commit(false).is_err(), "a dropped proposal must not count as committed");
}
