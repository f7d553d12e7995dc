//! Tests of the leader lease.

use std::time::Duration;

use super::group::Group;

#[test]
fn a_lease_starts_at_the_request_even_if_responses_are_late() {
    let mut group = Group::of_three();
    let sent = group.now;
    group.leader().confirm_leadership(sent);
    let requests = group.outgoing(1);
    group.deliver(requests);
    let responses: Vec<_> = [2, 3].into_iter().flat_map(|id| group.outgoing(id)).collect();
    group.now += Duration::from_millis(900);
    group.deliver(responses);
    group.outgoing(1);
    let now = group.now;
    let leader = group.leader();
    assert!(leader.can_serve_read(sent, now), "the read arrived before the request was sent");
    assert!(!leader.can_serve_read(now, now), "another replica may be the leader by now");
}

#[test]
fn a_leadership_transfer_revokes_the_lease() {
    let mut group = Group::of_three();
    group.tick(5);
    let now = group.now;
    let leader = group.leader();
    assert!(leader.can_serve_read(now, now));
    leader.transfer_leadership(2);
    assert!(!leader.can_serve_read(now, now));
    group.tick(2);
    assert!(group.replicas[&2].is_leader());
}

#[test]
fn pausing_all_replicas_expires_the_lease_but_keeps_the_leader() {
    let mut group = Group::of_three();
    group.now += Duration::from_secs(5);
    let (now, term) = (group.now, group.leader().term());
    assert!(!group.leader().can_serve_read(now, now));
    group.tick(1);
    assert!(group.leader().can_serve_read(now, now));
    assert_eq!(group.leader().term(), term);
}

#[test]
fn the_lease_stays_revoked_after_a_leadership_transfer_times_out() {
    let mut group = Group::of_three();
    group.tick(5);
    group.leader().transfer_leadership(2);
    let late = group.outgoing(1);
    group.tick(60);
    let leader = group.leader();
    assert_eq!((leader.id(), leader.lease_expiry()), (1, None));
    group.deliver(late);
    group.tick(1);
    assert_eq!(group.leader().id(), 2);
}

#[test]
fn keepalives_prevent_an_election_but_neither_commit_nor_renew_the_lease() {
    for busy_ids in [vec![1], vec![2, 3]] {
        let mut group = Group::of_three();
        let term = group.leader().term();
        let proposal = group.leader().propose(vec![7]).unwrap();
        let busy: Vec<_> =
            busy_ids.iter().map(|id| group.replicas.remove_entry(id).unwrap()).collect();
        let keepalives: Vec<_> = busy.iter().flat_map(|(_, it)| it.keepalives()).collect();
        for _ in 0..25 {
            group.tick(4);
            group.deliver(keepalives.clone());
        }
        group.replicas.extend(busy);
        let now = group.now;
        assert!(!group.leader().can_serve_read(now, now));
        assert!(group.leader().applied() < proposal.index);
        group.tick(10);
        let leader = group.leader();
        assert_eq!((leader.id(), leader.term(), leader.applied()), (1, term, proposal.index));
    }
}

#[test]
fn only_large_entries_get_keepalives_and_only_for_a_limited_time() {
    let millis = [1_000_000, 16 << 20, usize::MAX].map(|n| crate::keepalive_time(n).as_millis());
    assert_eq!(millis, [0, 4_000, 10_000]);
}
