//! Pure. Tests the locks on whole databases, and the flushes, snapshots and large parts under them.

use std::collections::BTreeSet;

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

    /// Runs DBSIZE as a router does. Returns the keys, and the requests that it has taken. Each of
    /// those examines about 2,000 records.
    fn count_keys(&mut self, ranges: &[RingRange], at_ms: u64) -> (usize, usize) {
        let ticket = self.grant(1, database_lock(0, false)).ticket;
        self.sync();
        self.send(1, &Step::Snapshot { ticket, at_ms });
        let mut left = RangeSet::from_iter(ranges.iter().copied());
        let (mut n_keys, mut n_requests) = (0, 0);
        while !left.is_empty() {
            let filter = Filter { database: 0, options: Vec::new(), only_counts: true };
            let list = List { filter, ranges: left.iter().collect(), max_keys: usize::MAX };
            let Response::Listed(listed) = self.respond(1, &Step::List(list)) else { panic!() };
            (n_keys, n_requests) = (n_keys + listed.n_examined, n_requests + 1);
            let rest = listed.next.and_then(|next| RingRange::new(next, Point::MAX));
            left = left.intersection(&rest.into_iter().collect());
        }
        self.executor.forget_connection(self.router.client.id());
        (n_keys, n_requests)
    }

    fn set_many(&mut self, prefix: &str, n_keys: usize) {
        for first in (0..n_keys).step_by(500) {
            let pairs = (first..n_keys.min(first + 500)).map(|it| format!(" {prefix}{it} 1"));
            self.call(&format!("MSET{}", pairs.collect::<String>()));
            self.sync();
        }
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

#[test]
fn a_count_scans_only_what_has_changed() {
    for n_keys in [2_500, 25_000] {
        let mut shard = shard();
        let count = |shard: &mut Fixture| shard.count_keys(&[RingRange::FULL], START_MS);
        shard.set_many("key", n_keys);
        let (n_found, n_requests) = count(&mut shard);
        assert!(n_found == n_keys && n_requests > n_keys / 2_400, "{n_found}, {n_requests}");
        assert_eq!(count(&mut shard), (n_keys, 1));
        shard.call("MSET new 1 key7 2");
        assert_eq!(count(&mut shard), (n_keys + 1, 1));
        shard.call("DEL key1 key2");
        assert_eq!(count(&mut shard), (n_keys - 1, 1));
    }
}

#[test]
fn a_known_count_follows_expiry_and_flushes() {
    let mut shard = shard();
    shard.set_many("{tag}", 1_000);
    shard.call("PEXPIRE {tag}1 10");
    shard.call("PEXPIRE {tag}2 20");
    shard.call("HSETEX hash PX 30 FIELDS 1 field 1");
    shard.time.advance(30);
    for (elapsed_ms, n_keys) in [(0, 1_001), (9, 1_001), (10, 1_000), (30, 998), (20, 999)] {
        assert_eq!(shard.count_keys(&[RingRange::FULL], START_MS + elapsed_ms).0, n_keys);
    }
    shard.call_as_router(&format!("RINGKV.FLUSH {} 1", range_text(RingRange::FULL)));
    assert_eq!(shard.count_keys(&[RingRange::FULL], START_MS + 20).0, 0);
}

#[test]
fn known_counts_stay_exact_while_keys_and_ranges_change() {
    let (mut shard, mut random) = (shard(), shell::rng::SplitMix64::new(1));
    shard.set_many("key", 1_500);
    shard.set_many("{tag}", 700);
    let all = |prefix, n_keys| (0..n_keys).map(move |it| format!("{prefix}{it}"));
    let mut names = BTreeSet::from_iter(all("key", 1_500).chain(all("{tag}", 700)));
    for _ in 0..60 {
        let name = format!("{}{}", ["key", "{tag}"][random.below(2) as usize], random.below(2_000));
        match names.insert(name.clone()) || !names.remove(&name) {
            true => shard.call(&format!("SET {name} 1")),
            false => shard.call(&format!("DEL {name}")),
        };
        let mut ends = [(); 2].map(|()| key(&format!("{{tag}}{}", random.below(3))).point());
        ends[random.below(2) as usize] = Point(u128::from(random.below(8)) << 125);
        ends.sort();
        for range in [RingRange::new(ends[0], ends[1]).unwrap(), RingRange::FULL] {
            let n_keys = names.iter().filter(|name| range.contains(key(name).point())).count();
            assert_eq!(shard.count_keys(&[range], START_MS).0, n_keys);
        }
    }
}
