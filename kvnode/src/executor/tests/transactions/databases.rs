//! Pure. Tests the locks on whole databases, and the flushes, snapshots and large parts under them.

use ::transactions::units::{Answer, Ballot, Decline, Flush, Part, Step};
use ::transactions::{DatabaseLock, Filter, List};
use ring::DatabaseSet;

use super::units::{ABORT, COMMIT, answer_of, part, voter};
use super::*;

fn database_lock(database: u8, is_exclusive: bool) -> Lock {
    let lock = DatabaseLock { databases: DatabaseSet::from_iter([database]), is_exclusive };
    let options =
        LockOptions { databases: Some((lock, vec![RingRange::FULL])), ..LockOptions::default() };
    Lock { mode: LockMode::Shared, options, ..lock_of([]) }
}

pub(super) fn ballot(ticket: Ticket, writes: Vec<(RecordKey, Write)>) -> Ballot {
    let roster = part(&[]).roster;
    Ballot { roster, ticket, writes, growth: Growth::None, flush: None, receipts: Vec::new() }
}

fn flush(ticket: Ticket) -> Step {
    let flush = Some(Flush { database: Some(0), ranges: vec![RingRange::FULL] });
    Step::Vote(Ballot { flush, ..ballot(ticket, Vec::new()) })
}

impl Fixture {
    fn queues(&mut self, id: u64, lock: Lock) -> bool {
        matches!(self.step(id, &Request::Lock(lock)), Response::Queued(_))
    }

    pub(super) fn respond(&mut self, id: u64, step: &Step) -> Response {
        match reply_of(self.send(id, step)).0 {
            Reply::Bulk(payload) => Response::decode(&payload).unwrap(),
            other => panic!("not a response: {other:?}"),
        }
    }

    fn snapshot(&mut self, id: u64) -> CommandOutcome {
        let ticket = self.grant(id, database_lock(0, false)).ticket;
        self.sync();
        self.send(id, &Step::Snapshot { ticket, at_ms: START_MS })
    }

    fn keys_in_snapshot(&mut self, id: u64) -> Option<Vec<RecordKey>> {
        let filter = Filter { database: 0, options: Vec::new(), only_counts: false };
        let list = List { filter, ranges: vec![RingRange::FULL], max_keys: usize::MAX };
        let Response::Listed(listed) = self.respond(id, &Step::List(list)) else { return None };
        Some(listed.keys)
    }
}

#[test]
fn a_lock_on_a_database_keeps_commands_out_of_that_database_only() {
    let mut shard = shard();
    for (id, is_exclusive) in [(1, false), (2, true)] {
        let ticket = shard.grant(id, database_lock(0, is_exclusive)).ticket;
        assert!(shard.meets_lock("SET a 1") && shard.meets_lock("EVAL redis.call('del','a') 1 a"));
        assert_eq!(shard.meets_lock("GET a"), is_exclusive);
        assert!(shard.queues(9, lock_of([key("a")])));
        shard.call("SELECT 1");
        assert!(!shard.meets_lock("SET a 1"));
        shard.call("SELECT 0");
        assert_eq!(shard.wakeups(), []);
        assert!(shard.confirms(id, ticket));
        let woken = shard.wakeups();
        assert!(woken.contains(&Wakeup::Slot(slot("a"))), "{woken:?}");
        assert!(woken.contains(&Wakeup::Transaction(9)), "{woken:?}");
        shard.step(9, &Request::Resolve { home: ELSEWHERE });
    }
}

#[test]
fn a_lock_on_a_database_waits_for_older_writers_and_wounds_younger_ones() {
    let mut shard = shard();
    let (older, younger) = (shard.lock_key(1, "a"), shard.lock_key(3, "b"));
    assert!(shard.queues(2, database_lock(0, false)));
    assert!(shard.queues(4, lock_of([key("c")])), "a newcomer passes the queue");
    assert!(shard.confirms(1, older));
    assert_eq!(shard.wakeups(), [Wakeup::Transaction(2)]);
    let ticket = shard.grant(2, database_lock(0, false)).ticket;
    assert!(!shard.confirms(3, younger));
    shard.grant(2, Lock { ticket: Some(ticket), mode: LockMode::Shared, ..lock_of([key("c")]) });
    shard.lock_key(0, "d");
    assert!(!shard.confirms(2, ticket), "an older writer does not wait");
}

#[test]
fn a_lock_on_a_database_waits_for_its_votes_and_intents() {
    let mut shard = voter();
    shard.vote(8, &["GET a"]);
    shard.store_intent(9, vec![put("b", "1")]);
    shard.grant(1, database_lock(1, true));
    assert!(shard.queues(2, database_lock(0, false)));
    shard.step(9, &finish("b"));
    assert_eq!(shard.wakeups(), [Wakeup::Transaction(2)]);
    let ticket = shard.grant(2, database_lock(0, false)).ticket;
    assert!(shard.confirms(2, ticket) && shard.queues(3, database_lock(0, true)));
    shard.send(8, &COMMIT);
    shard.grant(3, database_lock(0, true));
}

#[test]
fn a_part_does_not_wait_for_a_lock_on_its_database() {
    let mut shard = voter();
    shard.grant(1, database_lock(0, false));
    assert_eq!(shard.try_part(2, part(&["SET a 1"])), Err(Decline::Conflict));
}

#[test]
fn a_lock_on_a_database_ends_when_any_range_freezes() {
    let mut shard = shard();
    let ticket = shard.grant(1, database_lock(0, false)).ticket;
    shard.publish(&frozen("a"));
    assert!(!shard.confirms(1, ticket));
    shard.expect_step_error(2, &Request::Lock(database_lock(0, false)), "");
}

#[test]
fn a_flush_holds_its_database_from_its_vote_until_its_outcome() {
    for (outcome, n_left) in [(ABORT, "2"), (COMMIT, "0")] {
        let mut shard = voter();
        shard.call("MSET a 1 b 2");
        let ticket = shard.grant(1, database_lock(0, true)).ticket;
        assert!(matches!(answer_of(shard.send(1, &flush(ticket))), Answer::Voted { .. }));
        let mut shard = shard.restarted();
        assert!(shard.meets_lock("GET a") && shard.queues(0, database_lock(0, false)));
        shard.send(1, &outcome);
        assert_eq!(shard.call("EXISTS a b"), n_left);
    }
}

#[test]
fn a_flush_needs_an_exclusive_lock() {
    let mut shard = voter();
    let ticket = shard.grant(1, database_lock(0, false)).ticket;
    assert!(show(&reply_of(shard.send(1, &flush(ticket))).0).contains("may write only"));
    let answer = answer_of(shard.send(1, &flush(ticket)));
    assert!(matches!(answer, Answer::Declined { reason: Decline::Conflict, .. }), "{answer:?}");
}

#[test]
fn a_snapshot_keeps_its_keys_while_writers_go_on() {
    let mut shard = shard();
    shard.call("MSET old 1 gone 1");
    shard.call("DEL gone");
    shard.snapshot(1);
    assert_eq!([shard.call("DEL old"), shard.call("SETNX new 1")], ["1", "1"]);
    shard.snapshot(2);
    assert_eq!(reply_of(shard.snapshot(3)).0, Reply::Bulk(Response::NoSnapshot.encode()));
    assert_eq!(shard.keys_in_snapshot(1), Some(vec![key("old")]));
    assert_eq!(shard.keys_in_snapshot(2), Some(vec![key("new")]));
    let (slots, origins) = (Vec::new(), Origins::default());
    shard.step(1, &Request::Finish { outcome: Outcome::Aborted, slots, origins });
    shard.executor.forget_connection(shard.router.client.id());
    assert_eq!([1, 2].map(|id| shard.keys_in_snapshot(id)), [None, None]);
}

#[test]
fn a_large_part_runs_under_the_lock_on_its_database_at_the_common_time() {
    let mut shard = voter();
    shard.call("SET soon 1 PX 10");
    let lines = ["SET a 1 PX 1000", "PERSIST soon"];
    let large = |ticket| Part { ticket: Some(ticket), deadline_ms: START_MS - 300, ..part(&lines) };
    let shared = shard.grant(1, database_lock(0, false)).ticket;
    assert_eq!(shard.try_part(1, large(shared)), Err(Decline::Conflict));
    let ticket = shard.grant(0, database_lock(0, true)).ticket;
    assert_eq!(shard.try_part(0, large(ticket)).unwrap(), "+OK :1");
    assert!(shard.meets_lock("GET other"));
    shard.send(0, &COMMIT);
    assert_eq!([shard.call("PTTL a"), shard.call("PTTL soon")], ["700", "-1"]);
}
