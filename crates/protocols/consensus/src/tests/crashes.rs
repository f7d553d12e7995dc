//! Tests of recovery from the state that a crash leaves on disk.

use std::time::Duration;

use judge::random::Random;

use super::disk::Disk;
use super::group::Group;
use crate::{Entry, Log as _, LogFault, Message, MessageType, Replica};

const NOW: Duration = Duration::ZERO;

fn entry(index: u64, term: u64) -> Entry {
    Entry { index, term, ..Entry::default() }
}

/// An append from the leader of term 3 to replica 1, with entries that follow `index`.
fn append(index: u64, log_term: u64, entries: &[Entry], commit: u64) -> Message {
    let (msg_type, entries) = (MessageType::MsgAppend, entries.to_vec().into());
    Message {
        msg_type,
        from: 2,
        to: 1,
        term: 3,
        index,
        log_term,
        entries,
        commit,
        ..Message::default()
    }
}

/// Starts replica 1 and delivers `message`. Returns the applied entries and whether the replica
/// finished its writes without crashing.
fn run_replica(disk: &Disk, message: Message) -> (Vec<Entry>, bool) {
    let (mut replica, mut applied) = Replica::start(1, disk.open(), NOW).unwrap();
    replica.receive(message, NOW).unwrap();
    while let Some((pending, _)) = replica.begin_write() {
        let Ok((_, committed)) = replica.end_write(pending, NOW) else { return (applied, false) };
        applied.extend(committed);
    }
    (applied, true)
}

#[test]
fn a_crash_at_any_write_leaves_no_replaced_entry_committed() {
    let right = [entry(1, 2), entry(2, 3), entry(3, 3)];
    for seed in 0..8 {
        for n_steps in 0.. {
            let mut disk = Disk::new(&[1, 2, 3]);
            disk.store_vote(2, 1).unwrap();
            disk.append(&[entry(1, 2), entry(2, 2), entry(3, 2)]).unwrap();
            disk.crash_after(Some(n_steps));
            let (_, survived) = run_replica(&disk, append(1, 2, &right[1..], 3));
            disk.crash_after(None);
            if seed > 0 {
                disk.cut_power(&mut Random::new(seed));
            }
            assert_eq!(
                run_replica(&disk, append(1, 2, &right[1..], 3)).0,
                right,
                "after {n_steps}"
            );
            if survived {
                break;
            }
        }
    }
}

/// Stops replica 1 with a last log entry that the others have replaced, while the new leader
/// believes that their logs match. Returns the replica's disk and the index of that entry.
fn with_replaced_entry(group: &mut Group) -> (Disk, u64) {
    let index = group.leader().propose(b"replaced".to_vec()).unwrap().index;
    group.outgoing(1);
    let mut disk = group.kill(1);
    group.tick(40);
    let (to, term) = (group.leader().id(), group.leader().term());
    disk.store_vote(term, 0).unwrap();
    let msg_type = MessageType::MsgAppendResponse;
    group.deliver(vec![Message { msg_type, from: 1, to, term, index, ..Message::default() }]);
    group.leader().propose(b"later".to_vec()).unwrap();
    group.tick(5);
    (disk, index)
}

fn assert_catches_up(mut group: Group, disk: &Disk) {
    group.start_with(1, disk);
    group.tick(20);
    assert_eq!(group.faults, []);
    assert_eq!(group.applied[&1], group.applied[&2]);
}

/// Earlier releases could store such a commit index, and acknowledge the entry after a restart.
#[test]
fn a_replica_recovers_from_a_commit_index_that_covers_a_replaced_entry() {
    let mut group = Group::of_three();
    let (mut disk, index) = with_replaced_entry(&mut group);
    disk.store_commit(index).unwrap();
    assert_catches_up(group, &disk);
}

#[test]
fn a_replica_recovers_from_a_power_cut_that_brings_back_a_replaced_entry() {
    let mut group = Group::of_three();
    let (disk, _) = with_replaced_entry(&mut group);
    assert_catches_up(group, &disk);
}

#[test]
fn a_replica_whose_snapshot_holds_a_replaced_entry_stops() {
    let mut group = Group::of_three();
    let (disk, index) = with_replaced_entry(&mut group);
    disk.write_snapshot(0, index, group.leader().members());
    disk.compact();
    group.start_with(1, &disk);
    group.tick(20);
    assert_eq!(group.faults.first(), Some(&LogFault::Diverged));
}

#[test]
fn a_replica_has_not_caught_up_while_it_lacks_what_the_leader_has_committed() {
    let mut replica = Replica::start(1, Disk::new(&[1, 2, 3]), NOW).unwrap().0;
    for (message, has_caught_up) in [
        (append(0, 0, &[entry(1, 3)], 1), true),
        (append(3, 3, &[], 1), false),
        (append(1, 3, &[entry(2, 3)], 3), false),
        (append(2, 3, &[entry(3, 3)], 3), true),
    ] {
        replica.receive(message, NOW).unwrap();
        assert_eq!(replica.has_caught_up(), has_caught_up);
    }
}

#[test]
fn a_sole_voter_sends_nothing_before_its_term_is_on_disk() {
    let mut group = Group::new();
    group.reconcile_members(&[1, 2]);
    let disk = group.kill(1);
    group.start_with(1, &disk);
    let (leader, now) = (group.replicas.get_mut(&1).unwrap(), group.now);
    let (pending, early) = leader.begin_write().unwrap();
    assert_eq!(early, []);
    assert!(!leader.end_write(pending, now).unwrap().0.is_empty());
}
