//! Tests of keeping and reading the flushed log for a replica that is away.

use std::fs;

use consensus::{ConfState, GetEntriesContext, StorageError};

use super::*;

const PEER: u64 = 7;

/// A replica whose group has one other member.
struct Leader {
    dir: tempfile::TempDir,
    disk: ReplicaStorage,
}

impl Leader {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        create_group(dir.path());
        let mut leader = Self { disk: open(dir.path()), dir };
        leader.write(1..2);
        let peer_log = leader.disk.last_entry();
        leader.disk.track_members(|_| Some(peer_log));
        leader
    }

    /// Commits these keys. Each 50 of them are flushed, and the log is compacted.
    fn write(&mut self, keys: impl IntoIterator<Item = u32>) {
        let members = ConfState { voters: vec![self.disk.id(), PEER], ..ConfState::default() };
        for (n_written, key) in (1..).zip(keys) {
            let index = self.disk.last_index().unwrap() + 1;
            let op = put(key);
            let entry = [Entry { index, term: 2, data: entry_of(&op).into(), ..Entry::default() }];
            self.disk.append(&entry).unwrap();
            self.disk.apply(&entry, Some(members.clone())).unwrap();
            if n_written % 50 == 0 {
                self.disk.files().checkpoint().unwrap();
                self.disk.track_members(|_| None);
                self.disk.compact(&[PEER], Duration::ZERO).unwrap();
            }
        }
    }

    /// Reads the log from `next` on as the Raft loop does. Returns how many reads another thread
    /// had to make.
    fn send_from(&mut self, mut next: u64) -> Result<usize, consensus::RaftError> {
        let end = self.disk.last_index().unwrap() + 1;
        let mut n_reads = 0;
        while next < end {
            self.disk.sendable_bytes.set(1);
            match self.disk.entries(next, end, 1 << 20, GetEntriesContext::empty(true)) {
                Err(error) if error == StorageError::LogTemporarilyUnavailable.into() => {
                    let read = self.disk.start_log_read().unwrap();
                    self.disk.finish_log_read(read(), Duration::ZERO);
                    n_reads += 1;
                }
                entries => {
                    for entry in entries? {
                        assert_eq!((entry.index, entry.term), (next, 2));
                        assert!(engine::decode_changes(entry.data).is_some());
                        next += 1;
                    }
                }
            }
        }
        Ok(n_reads)
    }

    /// Restarts while the peer is away.
    fn restart(self) -> Self {
        drop(self.disk);
        let mut disk = open(self.dir.path());
        disk.track_members(|_| None);
        disk.compact(&[PEER], Duration::ZERO).unwrap();
        Self { dir: self.dir, disk }
    }

    /// Asks for a snapshot, as raft-rs does, until the log has this entry. Returns `false` if it
    /// gets one.
    fn reach(&mut self, index: u64) -> bool {
        while self.disk.first_index().unwrap() > index {
            if self.disk.snapshot(0, PEER).is_ok() {
                return false;
            }
            let read = self.disk.start_log_read().unwrap();
            self.disk.finish_log_read(read(), Duration::ZERO);
            self.disk.compact(&[PEER], Duration::ZERO).unwrap();
        }
        true
    }

    fn retained_files(&self) -> Vec<std::path::PathBuf> {
        let files = fs::read_dir(engine::retained_log_path(self.dir.path()));
        files.into_iter().flatten().map(|file| file.unwrap().path()).collect()
    }

    /// Stores enough that the log of the next writes is cheaper than a snapshot, and brings the
    /// peer up to date. Returns the index of the next entry.
    fn fill(&mut self) -> u64 {
        self.write(1_000..2_000);
        let peer_log = self.disk.last_entry();
        self.disk.track_members(|_| Some(peer_log));
        peer_log.1 + 1
    }
}

#[test]
fn an_absent_member_catches_up_from_the_flushed_log_which_is_then_deleted() {
    let mut leader = Leader::new();
    let next = leader.fill();
    leader.write(0..600);
    assert!(leader.retained_files().len() > 8);
    assert_eq!(leader.send_from(next), Ok(1));

    let peer_log = leader.disk.last_entry();
    leader.disk.track_members(|_| Some(peer_log));
    leader.write(0..50);
    assert_eq!(leader.send_from(next), Err(StorageError::Compacted.into()));
    leader.write(0..50);
    assert!(
        testkit::try_until("the files are deleted", testkit::TIMEOUT, || {
            leader.disk.maintain()?;
            Ok(leader.retained_files().is_empty())
        })
        .is_ok()
    );
}

#[test]
fn the_log_is_given_up_once_a_snapshot_is_cheaper() {
    let mut leader = Leader::new();
    let next = leader.disk.last_index().unwrap() + 1;
    leader.write((0..2_000).map(|n| n % 10));
    assert_eq!(leader.send_from(next), Err(StorageError::Compacted.into()));
    assert!(leader.disk.first_index().unwrap() > next + 1_500, "the rest of it is useless");
}

#[test]
fn a_revoked_file_leads_to_a_snapshot_and_is_no_damage() {
    let mut leader = Leader::new();
    let next = leader.fill();
    leader.write(0..600);
    leader.retained_files().into_iter().for_each(|file| fs::remove_file(file).unwrap());
    assert_eq!(leader.send_from(next), Err(StorageError::Compacted.into()));
    assert_eq!(leader.disk.maintain().unwrap().1, None);
}

#[test]
fn a_restarted_replica_indexes_only_as_much_of_its_flushed_log_as_a_member_needs() {
    let mut leader = Leader::new();
    let next = leader.fill();
    leader.write(0..600);
    let mut leader = leader.restart();
    assert!(leader.disk.first_index().unwrap() > next + 400, "a start reads none of it");

    assert!(leader.reach(next + 200));
    assert!(leader.disk.first_index().unwrap() > next + 100);
    assert!(leader.reach(next));
    assert!(!leader.reach(0), "the search ends at the oldest file, and gives none up");
    assert_eq!(leader.send_from(next), Ok(1));

    leader.write(0..50);
    let peer_log = leader.disk.last_entry();
    leader.disk.track_members(|_| Some(peer_log));
    leader.write(0..50);
    assert_eq!(leader.send_from(next), Err(StorageError::Compacted.into()));
}

#[test]
fn a_restarted_replica_sends_a_snapshot_if_a_retained_file_has_lost_its_end() {
    let mut leader = Leader::new();
    let next = leader.fill();
    leader.write(0..600);
    let mut leader = leader.restart();
    let newest = leader.retained_files().into_iter().max().unwrap();
    fs::File::options().write(true).open(newest).unwrap().set_len(1_000).unwrap();
    assert!(!leader.reach(next));
}

#[test]
fn an_empty_member_gets_its_snapshot_without_a_read_of_the_log() {
    let mut leader = Leader::new();
    leader.fill();
    leader.write(0..600);
    let mut leader = leader.restart();
    leader.disk.track_members(|_| Some((0, 0)));
    assert!(leader.disk.snapshot(0, PEER).is_ok() && leader.disk.start_log_read().is_none());
}
