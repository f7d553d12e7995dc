//! Nominations on a shard, and the ledger of a nominee.

use std::time::Duration;

use super::point;
use crate::forwarding::*;
use crate::nominations::{CONFLICT_THRESHOLD, Contention, MAX_CREDIT, MAX_JOINT_TERM};
use crate::*;

const NOW: Duration = Duration::from_secs(100);
const RUN: RunId = RunId { origin: WorkerId(1), number: 5 };

fn candidate(worker: u64, since_micros: Option<u64>) -> Candidate {
    Candidate { worker: WorkerId(worker), since_micros, is_willing: true }
}

/// Grants key 1 after so many conflicts, and returns its nominee.
fn grant(contention: &mut Contention, n_conflicts: u8, candidate: Candidate) -> Option<u64> {
    (0..n_conflicts).for_each(|_| contention.record_request(point(1), true, NOW));
    contention.record_grant(point(1), candidate, 50, NOW);
    contention.nomination(point(1), NOW).map(|it| it.nominee.worker.0)
}

#[test]
fn occasional_conflicts_nominate_nobody() {
    let mut contention = Contention::default();
    for _ in 0..100 {
        assert_eq!(grant(&mut contention, 1, candidate(1, None)), None);
        contention.record_request(point(1), false, NOW);
    }
}

#[test]
fn only_an_older_nominee_takes_over_and_only_after_further_conflicts() {
    let mut contention = Contention::default();
    assert_eq!(grant(&mut contention, CONFLICT_THRESHOLD, candidate(2, None)), Some(2));
    assert_eq!(grant(&mut contention, 1, candidate(3, Some(40))), Some(2));
    assert_eq!(grant(&mut contention, CONFLICT_THRESHOLD, candidate(1, None)), Some(2));
    assert_eq!(grant(&mut contention, 0, candidate(1, Some(60))), Some(2));
    assert_eq!(grant(&mut contention, 0, candidate(3, Some(40))), Some(3));
}

#[test]
fn a_nomination_ends_when_its_nominee_is_silent_or_unwilling() {
    let mut contention = Contention::default();
    grant(&mut contention, CONFLICT_THRESHOLD, candidate(1, None));
    assert_eq!(contention.nomination(point(1), NOW + NOMINATION_LIFETIME), None);
    let unwilling = Candidate { is_willing: false, ..candidate(1, Some(50)) };
    (1..MAX_CREDIT).for_each(|_| assert_eq!(grant(&mut contention, 0, unwilling), Some(1)));
    assert_eq!(grant(&mut contention, 0, unwilling), None);
}

#[test]
fn only_the_first_key_of_a_nominee_stays_with_it_indefinitely() {
    for since in [None, Some(40)] {
        let mut contention = Contention::default();
        grant(&mut contention, CONFLICT_THRESHOLD, candidate(1, since));
        for second in (0..MAX_JOINT_TERM.as_secs()).map(Duration::from_secs) {
            contention.record_grant(point(1), candidate(1, Some(40)), 50, NOW + second);
        }
        let nomination = contention.nomination(point(1), NOW + MAX_JOINT_TERM);
        assert_eq!(nomination.is_some(), since.is_none());
    }
}

#[test]
fn a_shard_remembers_a_limited_number_of_keys_for_a_limited_time() {
    let mut contention = Contention::default();
    (2..).take(MAX_CONTENDED_KEYS).for_each(|key| contention.record_request(point(key), true, NOW));
    assert_eq!(grant(&mut contention, CONFLICT_THRESHOLD, candidate(1, None)), None);
    contention.record_request(point(1), false, NOW + NOMINATION_LIFETIME);
    assert!(contention.is_empty());
}

fn call(action: Action) -> Call {
    Call { number: RUN.number, floor: RUN.number, stamp: NOW, via: point(1), action }
}

fn start() -> Call {
    call(Action::Start(Run::default()))
}

fn status(reaction: Reaction) -> Option<Status> {
    if let Reaction::Answer(answer) = reaction { Some(answer.status) } else { None }
}

/// A ledger with a run of two requests.
fn running() -> RunLedger {
    let mut ledger = RunLedger::default();
    assert_eq!(ledger.receive(RUN.origin, start(), NOW), Reaction::Start(Run::default()));
    ledger.accept(RUN, 2, 1_000, Vec::new());
    ledger
}

#[test]
fn a_run_starts_once_however_late_it_is_repeated() {
    let mut ledger = running();
    assert_eq!(status(ledger.receive(RUN.origin, start(), NOW)), Some(Status::Running));
    let executed = Executed { reply: "reply".into(), cost: Duration::from_millis(3) };
    assert_eq!(ledger.complete(RUN, Some(executed.clone()), NOW), None);
    let done = Status::Done(vec![executed]);
    assert_eq!(ledger.complete(RUN, None, NOW).unwrap().1.status, done);
    assert_eq!(status(ledger.receive(RUN.origin, start(), NOW)), Some(done));
    ledger.receive(RUN.origin, Call { number: 6, floor: 6, ..call(Action::Ping) }, NOW);
    assert_eq!(ledger.n_bytes(), 0);
    assert_eq!(ledger.receive(RUN.origin, start(), NOW), Reaction::Ignore);
}

#[test]
fn a_forgotten_run_is_neither_started_nor_denied() {
    let mut ledger = running();
    ledger.expire(NOW + RETENTION);
    assert_eq!(ledger.n_bytes(), 0);
    for late in [start(), call(Action::Query)] {
        assert_eq!(ledger.receive(RUN.origin, late, NOW + RETENTION), Reaction::Ignore);
    }
}

#[test]
fn a_run_that_was_overtaken_by_its_query_never_starts() {
    let mut ledger = RunLedger::default();
    for call in [call(Action::Query), start()] {
        assert_eq!(status(ledger.receive(RUN.origin, call, NOW)), Some(Status::Done(Vec::new())));
    }
}

#[test]
fn a_run_commits_only_under_a_lease_and_with_limited_replies() {
    let mut ledger = running();
    assert!(ledger.may_commit(RUN, MAX_REPLY_BYTES, NOW));
    assert!(!ledger.may_commit(RUN, MAX_REPLY_BYTES + 1, NOW));
    let later = NOW + LEASE;
    for (action, stamp, may_commit) in [
        (Action::Query, NOW, false),
        (Action::Query, later, true),
        (Action::Withdraw, later, false),
        (Action::Query, later, false),
    ] {
        ledger.receive(RUN.origin, Call { stamp, ..call(action) }, later);
        assert_eq!(ledger.may_commit(RUN, 0, later), may_commit);
    }
}
