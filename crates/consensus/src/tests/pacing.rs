//! When the copy that commits do not need gets its entries.

use raft::Storage as _;

use super::group::Group;
use crate::CopyId;
use crate::pacing::{MAX_HELD, MAX_HELD_BYTES};
use crate::timing::{HEDGE, PACE};

/// Of three copies, in which the second is the quickest and the third has just got an entry.
fn busy_group() -> Group {
    let mut group = Group::of_three();
    group.pass(2);
    assert_eq!(write(&mut group, 1), [(2, 1), (3, 1)], "after a pause nothing waits");
    group
}

/// Has the leader propose an entry of so many bytes; see [`exchange`].
fn write(group: &mut Group, n_bytes: usize) -> Vec<(CopyId, usize)> {
    group.leader().propose(vec![1; n_bytes]).unwrap();
    exchange(group)
}

/// Who gets how many entries from the leader now. All who are there answer.
fn exchange(group: &mut Group) -> Vec<(CopyId, usize)> {
    let messages = group.said_by(1);
    let mut sent: Vec<_> = messages.iter().map(|it| (it.to, it.entries.len())).collect();
    sent.sort_unstable();
    group.deliver(messages);
    while group.talk() {}
    sent
}

fn n_uncommitted(group: &mut Group) -> u64 {
    let leader = group.leader();
    leader.log().last_index().unwrap() - leader.applied()
}

#[test]
fn one_copy_gets_each_entry_at_once_and_the_other_many_together() {
    let mut group = busy_group();
    for _ in 0..5 {
        assert_eq!((write(&mut group, 1), n_uncommitted(&mut group)), (vec![(2, 1)], 0));
    }
    assert_eq!(group.leader().next_due(), Some(group.now + PACE));
    group.now += PACE;
    assert_eq!(exchange(&mut group), [(3, 5)]);
    assert_eq!(group.leader().next_due(), None);
    let last = |id| group.copies.get_mut(&id).unwrap().log().last_index().unwrap();
    let [first, second, third] = [1, 2, 3].map(last);
    assert_eq!((second, third), (first, first));
}

#[test]
fn a_silent_copy_delays_one_commit_and_then_the_other_takes_its_place() {
    let mut group = busy_group();
    write(&mut group, 1);
    group.copies.remove(&2);
    write(&mut group, 1);
    assert_eq!(n_uncommitted(&mut group), 1);
    assert_eq!(group.leader().next_due(), Some(group.now + HEDGE));
    group.now += HEDGE;
    assert_eq!((exchange(&mut group), n_uncommitted(&mut group)), (vec![(3, 2)], 0));
    for _ in 0..3 {
        assert!(write(&mut group, 1).contains(&(3, 1)));
        assert_eq!(n_uncommitted(&mut group), 0);
    }
}

#[test]
fn only_so_much_is_held() {
    let mut group = busy_group();
    for _ in 0..3 {
        (1..MAX_HELD).for_each(|_| assert_eq!(write(&mut group, 1), [(2, 1)]));
        assert_eq!(write(&mut group, 1), [(2, 1), (3, MAX_HELD)]);
    }
    assert_eq!(write(&mut group, MAX_HELD_BYTES - 1), [(2, 1)]);
    assert_eq!(write(&mut group, 1), [(2, 1), (3, 2)]);
}

#[test]
fn a_successor_gets_what_was_held_at_once() {
    let mut group = busy_group();
    write(&mut group, 1);
    group.leader().hand_over(3);
    exchange(&mut group);
    assert!(group.copies[&3].leads());
}

#[test]
fn nothing_is_held_while_the_members_change() {
    let mut group = busy_group();
    group.start(4);
    group.leader().prepare(&[1, 2, 3, 4]);
    group.pass(10);
    for _ in 0..3 {
        assert_eq!(write(&mut group, 1), [(2, 1), (3, 1), (4, 1)]);
    }
}
