//! Queues, timers, limits and damage on one shard.

use std::collections::BTreeSet;
use std::time::Duration;

use commands::Growth;
use ring::{PageRange, Point};
use store::{RecordKey, TransactionRecord, TransactionRecordKind};

use super::{key, point, puts};
use crate::LockMode::{Exclusive, Shared, Soft};
use crate::locks::PLACE_LIFETIME;
use crate::records::{MAX_REPORTED_ATTEMPTS, MAX_REPORTED_SLOTS};
use crate::*;

const LIMITS: Limits = Limits { lock_bytes: 10 * LOCK_BYTES, intent_bytes: 1_000 };

/// One number is the ID of an attempt, its age, its ticket and its router.
struct Shard {
    participant: Participant<u64>,
    now: Duration,
    options: LockOptions,
}

impl Shard {
    fn new() -> Self {
        Self {
            participant: Participant::new(LIMITS),
            now: Duration::ZERO,
            options: LockOptions::default(),
        }
    }

    fn ask(&mut self, id: u64, mode: LockMode, keys: &[u16]) -> Result<Admission, StepError> {
        let lock = Lock {
            ticket: None,
            priority: Priority { started_micros: id, nonce: 0 },
            mode,
            keys: keys.iter().map(|number| (key(*number), Extent::Whole)).collect(),
            watched: Vec::new(),
            pages: Vec::new(),
            queries: Vec::new(),
            max_bytes: 0,
            options: std::mem::take(&mut self.options),
        };
        self.participant.lock(TransactionId(id), &lock, id, Ticket(id), self.now)
    }

    #[track_caller]
    fn lock(&mut self, id: u64, mode: LockMode, keys: &[u16]) {
        assert_eq!(self.ask(id, mode, keys), Ok(Admission::Granted(Ticket(id))));
    }

    /// Expects the attempt to wait for the first of the keys.
    #[track_caller]
    fn queue(&mut self, id: u64, mode: LockMode, keys: &[u16]) {
        assert_eq!(self.ask(id, mode, keys), Ok(Admission::Queued(point(keys[0]))));
    }

    fn step(&mut self, id: u64, request: Request) -> Result<Effects, StepError> {
        self.participant.step(TransactionId(id), request, self.now, self.now.as_millis() as u64)
    }

    fn prepare(&mut self, id: u64, writes: Vec<(RecordKey, Write)>) -> Result<Effects, StepError> {
        let growth = Growth::Data;
        self.step(id, Request::Prepare { ticket: Ticket(id), home: point(0), writes, growth })
    }

    fn confirms(&mut self, id: u64, written: &[u16]) -> bool {
        self.prepare(id, puts(written)).unwrap().response == Response::Done
    }

    fn decide(&mut self, id: u64, home: u16) -> Result<Response, StepError> {
        let request = Request::Commit {
            ticket: Ticket(id),
            home: point(home),
            writes: Vec::new(),
            growth: Growth::Data,
            slots: vec![point(99)],
            messages: Vec::new(),
            origins: Origins::default(),
        };
        self.step(id, request).map(|effects| effects.response)
    }

    fn apply(&mut self, id: u64, slot: u16) -> Result<Vec<(RecordKey, Write)>, StepError> {
        let request = Request::Finish {
            outcome: Outcome::Committed,
            slots: vec![point(slot)],
            origins: Origins::default(),
        };
        self.step(id, request).map(|effects| effects.writes)
    }

    fn woken_after(&mut self, time: Duration) -> Vec<u64> {
        self.now += time;
        self.woken()
    }

    fn woken(&mut self) -> Vec<u64> {
        self.participant.poll(self.now).into_iter().map(|(waiter, _)| waiter).collect()
    }
}

fn intent(id: u64, slot: u16) -> TransactionRecord {
    TransactionRecord { kind: TransactionRecordKind::Intent, id, slot: point(slot) }
}

#[test]
fn an_older_attempt_wounds_a_younger_one_unless_it_has_prepared() {
    let mut shard = Shard::new();
    shard.lock(3, Exclusive, &[1, 2]);
    shard.lock(2, Exclusive, &[1]);
    assert!(!shard.participant.is_locked(point(2)));
    assert!(!shard.confirms(3, &[]));
    assert!(shard.confirms(2, &[1]));
    shard.queue(1, Exclusive, &[1]);
    assert_eq!(shard.apply(2, 1), Ok(puts(&[1])));
    assert_eq!(shard.woken(), [1]);
}

#[test]
fn the_oldest_waiter_is_woken_and_cannot_be_overtaken() {
    let mut shard = Shard::new();
    shard.lock(1, Exclusive, &[1]);
    shard.queue(3, Exclusive, &[1]);
    shard.queue(2, Exclusive, &[1, 2]);
    shard.queue(4, Exclusive, &[2]);
    assert!(shard.confirms(1, &[]));
    assert_eq!(shard.woken(), [2]);
    shard.queue(3, Exclusive, &[1]);
    shard.lock(2, Exclusive, &[1, 2]);
    assert!(shard.confirms(2, &[]));
    assert_eq!(shard.woken(), [3, 4]);
}

#[test]
fn tickets_and_places_expire_unless_they_are_renewed() {
    let mut shard = Shard::new();
    shard.lock(1, Exclusive, &[1]);
    shard.lock(2, Exclusive, &[2]);
    shard.queue(3, Exclusive, &[1]);
    assert_eq!(shard.woken_after(PLACE_LIFETIME), [3]);
    shard.lock(2, Exclusive, &[]);
    assert_eq!(shard.participant.next_deadline(), Some(TICKET_LIFETIME));
    shard.woken_after(TICKET_LIFETIME - PLACE_LIFETIME);
    assert!(!shard.confirms(1, &[]));
    assert!(shard.confirms(2, &[]));
    assert!(shard.participant.is_idle());
}

#[test]
fn refused_commands_go_first_for_a_limited_time() {
    for is_resent in [true, false] {
        let mut shard = Shard::new();
        shard.lock(1, Exclusive, &[1]);
        shard.participant.note_refused(point(1), 9);
        assert!(shard.woken().is_empty());
        assert!(shard.confirms(1, &[]));
        shard.queue(2, Exclusive, &[1]);
        assert_eq!(shard.woken(), [9]);
        assert!(!shard.participant.is_locked(point(1)));
        if is_resent {
            shard.participant.note_served(point(1), 9);
        } else {
            shard.now += MAX_RESERVATION;
        }
        assert_eq!(shard.woken(), [2]);
    }
}

#[test]
fn a_soft_lock_ends_with_a_write_an_exclusive_lock_or_an_expiry() {
    let mut shard = Shard::new();
    (1..=4).for_each(|number| shard.lock(number.into(), Soft, &[number]));
    assert!(!shard.participant.is_locked(point(1)));
    shard.participant.note_written(point(1), None);
    shard.lock(9, Exclusive, &[2]);
    shard.participant.note_fetched(TransactionId(3), 7, Some(10));
    shard.participant.note_fetched(TransactionId(4), 7, Some(11));
    shard.now = Duration::from_millis(10);
    assert_eq!([1, 2, 3].map(|id| shard.confirms(id, &[])), [false; 3]);
    assert_eq!(shard.prepare(4, Vec::new()).unwrap().wait, Wait::Fetched(7));
}

#[test]
fn readers_share_a_key_and_a_writer_waits_only_for_older_ones() {
    let mut shard = Shard::new();
    shard.lock(9, Soft, &[1]);
    shard.lock(3, Shared, &[1]);
    shard.lock(1, Shared, &[1]);
    assert!(shard.participant.is_locked(point(1)) && shard.participant.allows_reads(point(1)));
    assert!(shard.confirms(9, &[]));
    shard.queue(2, Exclusive, &[1]);
    shard.queue(4, Shared, &[1]);
    assert!(shard.confirms(1, &[]));
    assert_eq!(shard.woken(), [2]);
    shard.lock(2, Exclusive, &[1]);
    assert!(!shard.confirms(3, &[]));
}

#[test]
fn a_shared_lock_must_be_upgraded_for_a_write_and_the_older_upgrade_wins() {
    let mut shard = Shard::new();
    for id in [1, 2] {
        shard.options.shared = vec![point(1)];
        shard.lock(id, Exclusive, &[1]);
    }
    assert_eq!(shard.prepare(1, puts(&[1])), Err(StepError::NotLocked));
    shard.queue(2, Exclusive, &[1]);
    shard.lock(1, Exclusive, &[1]);
    assert!(!shard.confirms(2, &[]));
    assert!(shard.confirms(1, &[1]));
}

#[test]
fn overlapping_readers_cannot_starve_a_refused_command() {
    let mut shard = Shard::new();
    shard.lock(2, Shared, &[1]);
    shard.participant.note_refused(point(1), 9);
    shard.queue(3, Shared, &[1]);
    shard.lock(1, Shared, &[1]);
    assert!(shard.confirms(1, &[]) && shard.woken().is_empty() && shard.confirms(2, &[]));
    assert_eq!(shard.woken(), [9]);
    shard.participant.note_served(point(1), 9);
    assert_eq!(shard.woken(), [3]);
}

#[test]
fn a_soft_request_queues_only_once() {
    let mut shard = Shard::new();
    shard.lock(2, Exclusive, &[1]);
    shard.queue(1, Soft, &[1, 2]);
    shard.lock(3, Exclusive, &[2]);
    assert!(shard.confirms(2, &[]));
    assert_eq!(shard.woken(), [1]);
    assert_eq!(shard.ask(1, Soft, &[1, 2]), Ok(Admission::Revoked));
}

#[test]
fn each_key_keeps_the_time_of_its_first_fetch() {
    let mut shard = Shard::new();
    shard.lock(1, Exclusive, &[1, 2]);
    let fetch =
        |(key, now_ms)| shard.participant.fetched_at_ms(TransactionId(1), point(key), now_ms);
    assert_eq!([(1, 10), (1, 20), (2, 20)].map(fetch), [10, 10, 20]);
}

#[test]
fn recovery_and_handoffs_end_tickets() {
    let mut shard = Shard::new();
    (1..=3).for_each(|number| shard.lock(number.into(), Exclusive, &[number]));
    let resolved = shard.step(1, Request::Resolve { home: point(1) }).unwrap();
    assert_eq!((resolved.response, resolved.wait), (Response::Undecided, Wait::Durable));
    shard.participant.revoke(|covered| covered == point(2));
    assert_eq!([1, 2, 3].map(|id| shard.confirms(id, &[])), [false, false, true]);
}

#[test]
fn writes_and_decisions_need_exclusive_locks() {
    let page = |slot| vec![(RecordKey::page(PageRange::new(point(slot), 5), 1), Write::Remove)];
    let mut shard = Shard::new();
    shard.lock(1, Exclusive, &[1]);
    shard.lock(2, Soft, &[2]);
    assert_eq!(shard.prepare(2, puts(&[2])), Err(StepError::NotLocked));
    assert_eq!(shard.prepare(1, puts(&[2])), Err(StepError::NotLocked));
    assert_eq!(shard.prepare(1, page(2)), Err(StepError::NotLocked));
    assert_eq!(shard.decide(1, 2), Err(StepError::NotLocked));
    assert_eq!(shard.prepare(1, page(1)).unwrap().response, Response::Done);
}

#[test]
fn locks_and_intents_are_limited() {
    let mut shard = Shard::new();
    let keys: Vec<u16> = (1..10).collect();
    shard.lock(1, Exclusive, &keys);
    assert_eq!(shard.ask(1, Exclusive, &[10]), Err(StepError::TooManyKeys(9)));
    assert_eq!(shard.ask(2, Exclusive, &[10]), Ok(Admission::Revoked));
    assert!(shard.confirms(1, &[1, 2]));
    shard.lock(3, Exclusive, &[10]);
    assert!(!shard.confirms(3, &[10]));
    shard.apply(1, 1).unwrap();
    shard.lock(4, Exclusive, &[10]);
    assert!(shard.confirms(4, &[10]));
}

#[test]
fn a_decision_is_listed_until_it_is_forgotten() {
    let mut shard = Shard::new();
    shard.lock(1, Exclusive, &[1]);
    assert_eq!(shard.decide(1, 1), Ok(Response::Done));
    assert!(shard.participant.decisions().eq([1]));
    assert_eq!(shard.step(1, Request::Forget { home: point(1) }).unwrap().records.len(), 1);
    assert_eq!(shard.participant.decisions().next(), None);
}

#[test]
fn a_damaged_intent_closes_its_slot() {
    let mut shard = Shard::new();
    assert!(!shard.participant.load(intent(1, 1), Some("garbage".into()), shard.now));
    assert!(shard.participant.is_locked(Point(point(1).0 + 5)));
    assert!(!shard.participant.is_locked(point(2)));
    assert_eq!(shard.ask(2, Soft, &[1]), Err(StepError::Damaged));
    assert_eq!(shard.apply(1, 1), Err(StepError::Damaged));
    shard.participant.unload(|_| true);
    assert!(shard.participant.is_idle());
}

#[test]
fn a_damaged_decision_is_not_mistaken_for_an_abort() {
    let mut shard = Shard::new();
    let decision = TransactionRecord { kind: TransactionRecordKind::Decision, ..intent(1, 1) };
    assert!(!shard.participant.load(decision, None, shard.now));
    assert_eq!(shard.step(1, Request::Resolve { home: point(1) }), Err(StepError::Damaged));
    assert!(shard.participant.decisions().eq([1]));
}

#[test]
fn reports_are_bounded_and_reach_every_abandoned_attempt() {
    let mut participant = Shard::new().participant;
    let value = Stored::Intent { home: point(0), writes: Vec::new() }.encode();
    let wide = (0..=MAX_REPORTED_SLOTS as u16).map(|slot| intent(0, slot));
    let many = (1..=MAX_REPORTED_ATTEMPTS as u64 + 1).map(|id| intent(id, 0));
    for record in wide.chain(many) {
        participant.load(record, Some(value.clone()), Duration::ZERO);
    }
    assert_eq!(participant.abandoned(ABANDONED_AFTER / 2), []);
    let reports = [(); 3].map(|()| participant.abandoned(ABANDONED_AFTER));
    assert_eq!(reports[0][0].slots.len(), MAX_REPORTED_SLOTS);
    assert_eq!(reports[1].len(), MAX_REPORTED_ATTEMPTS);
    let ids: BTreeSet<_> = reports.iter().flatten().map(|abandoned| abandoned.id).collect();
    assert_eq!(ids.len(), MAX_REPORTED_ATTEMPTS + 2);
}

#[test]
fn a_closed_connection_loses_its_tickets_and_its_intents_are_reported_at_once() {
    let mut shard = Shard::new();
    for id in 1..=4 {
        shard.lock(id, Exclusive, &[id as u16]);
    }
    assert!(shard.confirms(1, &[1]) && shard.confirms(2, &[2]));
    shard.queue(5, Exclusive, &[3]);
    assert!(shard.participant.disconnect(1));
    assert!(!shard.participant.disconnect(3));
    assert_eq!(shard.woken(), [5]);
    let reported = Abandoned { id: TransactionId(1), home: point(0), slots: vec![point(1)] };
    assert_eq!(shard.participant.abandoned(shard.now), [reported]);
    assert!(shard.participant.is_locked(point(1)), "only the decision may end an intent");
    assert!(!shard.confirms(3, &[]) && shard.confirms(4, &[]));
}
