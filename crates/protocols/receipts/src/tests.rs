mod irreplaceable;
mod journal;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use resp::Protocol;
use resp::redis::Reply;

use crate::ledger::{MAX_CLOSED_SESSIONS, MAX_UNCHANGED_REPLY_BYTES, RETENTION, SWEEP_INTERVAL};
use crate::*;

const ID: SessionId = SessionId(7);

/// A ledger and the slots that it has committed.
struct Shard {
    ledger: ReceiptLedger,
    disk: BTreeMap<usize, Bytes>,
}

impl Shard {
    /// Opens the sessions `0..=7`, each on the connection with its number.
    fn new() -> Self {
        let mut shard = Self { ledger: ReceiptLedger::load([]), disk: BTreeMap::new() };
        for id in 0..=ID.0 {
            assert!(shard.ledger.open(SessionId(id), id));
            shard.ledger.resume(SessionId(id), 0);
        }
        assert!(shard.ledger.needs_commit());
        shard.commit();
        shard
    }

    fn record(&mut self, id: SessionId, number: u64, reply: &Reply, effect: Effect) {
        self.ledger.record(id, number, reply, Protocol::Resp2, effect);
    }

    fn write(&mut self, number: u64) {
        self.record(ID, number, &Reply::Integer(number.cast_signed()), Effect::Changed);
    }

    fn commit(&mut self) {
        for (slot, value) in self.ledger.seal() {
            match value {
                Some(value) => self.disk.insert(slot, value),
                None => self.disk.remove(&slot),
            };
        }
        assert!(self.disk.keys().copied().eq(0..self.disk.len()), "the slots have a gap");
    }

    fn fail_over(&mut self) {
        self.ledger = ReceiptLedger::load(self.disk.values().cloned());
    }

    fn fate(&mut self, session: SessionId, number: u64) -> Fate {
        let settled = self
            .ledger
            .settle(Settle { session, from: number }, |slot| self.disk.get(&slot).cloned());
        Settlement::decode(&settled).unwrap().fate(number)
    }

    fn settle_forwarded(&mut self, settle: Settle) -> Settlement {
        let settled = self.ledger.settle_forwarded(settle, |slot| self.disk.get(&slot).cloned());
        Settlement::decode(&settled).unwrap()
    }
}

fn answered(number: u64) -> Fate {
    Fate::Answered(format!(":{number}\r\n").into())
}

fn bulk(n_bytes: usize) -> Reply {
    Reply::Bulk(vec![b'x'; n_bytes].into())
}

#[test]
fn a_new_leader_has_the_receipts_of_exactly_the_committed_writes() {
    let mut shard = Shard::new();
    shard.record(ID, 1, &Reply::Integer(1), Effect::Unchanged);
    assert!(!shard.ledger.needs_commit(), "a write without a change costs no commit");
    shard.write(2);
    shard.commit();
    shard.write(3);
    shard.fail_over();
    assert!(!shard.ledger.is_open(ID));
    assert_eq!([1, 2, 3].map(|n| shard.fate(ID, n)), [answered(1), answered(2), Fate::NoEffect]);
}

#[test]
fn settling_closes_a_session_for_good() {
    let mut shard = Shard::new();
    shard.write(1);
    assert!(shard.ledger.is_open(ID));
    assert_eq!([1, 2, 1].map(|n| shard.fate(ID, n)), [answered(1), Fate::NoEffect, answered(1)]);
    assert!(!shard.ledger.open(ID, 99) && !shard.ledger.is_open(ID));
}

#[test]
fn large_replies_are_not_stored_if_they_are_replaceable() {
    let mut shard = Shard::new();
    shard.record(ID, 1, &bulk(MAX_REPLY_BYTES), Effect::Changed);
    shard.record(ID, 2, &bulk(MAX_UNCHANGED_REPLY_BYTES), Effect::Unchanged);
    shard.record(ID, 3, &bulk(MAX_REPLY_BYTES - 100), Effect::Changed);
    assert_eq!([1, 2].map(|n| shard.fate(ID, n)), [Fate::Applied, Fate::NoEffect]);
    assert!(matches!(shard.fate(ID, 3), Fate::Answered(_)));
}

#[test]
fn the_oldest_receipts_make_room_and_their_outcomes_become_unknown() {
    let mut shard = Shard::new();
    shard.ledger.limit(4_000);
    for number in 0..100 {
        shard.write(number);
        shard.commit();
        assert!(shard.disk.len() < 20);
    }
    shard.fail_over();
    let fates = [0, 99, 100].map(|n| shard.fate(ID, n));
    assert_eq!(fates, [Fate::Unknown, answered(99), Fate::NoEffect]);
}

#[test]
fn a_suspended_session_stores_nothing_until_it_is_resumed() {
    let mut shard = Shard::new();
    shard.write(1);
    shard.ledger.suspend();
    shard.write(2);
    shard.commit();
    assert_eq!(shard.disk.len(), 1);
    shard.ledger.resume(ID, 4);
    shard.ledger.resume(ID, 9);
    shard.write(4);
    let fates = [1, 2, 4, 5].map(|n| shard.fate(ID, n));
    assert_eq!(fates, [Fate::Unknown, Fate::Unknown, answered(4), Fate::NoEffect]);
}

#[test]
fn acknowledged_receipts_free_their_slots() {
    let mut shard = Shard::new();
    for number in 0..100 {
        shard.write(number);
        shard.commit();
        shard.ledger.acknowledge(ID, number);
    }
    assert_eq!(shard.disk.len(), 3);
    shard.record(ID, 100, &Reply::Ok, Effect::Unchanged);
    shard.ledger.acknowledge(ID, 101);
    assert_eq!(shard.ledger.n_bytes(), 0);
    shard.ledger.expire(SWEEP_INTERVAL);
    shard.commit();
    assert_eq!(shard.disk.len(), 1);
}

#[test]
fn a_closed_session_is_forgotten_after_its_retention() {
    let mut shard = Shard::new();
    shard.write(1);
    shard.commit();
    shard.ledger.disconnect(ID.0);
    shard.ledger.expire(Duration::ZERO);
    shard.ledger.expire(RETENTION / 2);
    assert_ne!(shard.ledger.n_bytes(), 0);
    shard.ledger.expire(RETENTION);
    assert_eq!(shard.ledger.n_bytes(), 0);
    assert!(shard.ledger.is_open(SessionId(0)));
    shard.commit();
    shard.fail_over();
    assert_eq!([1, 2].map(|n| shard.fate(ID, n)), [Fate::Unknown, Fate::Unknown]);
}

#[test]
fn a_quiet_shard_erases_the_replies_that_it_no_longer_needs() {
    let mut shard = Shard::new();
    shard.write(1);
    shard.commit();
    shard.ledger.acknowledge(ID, 2);
    let needs_commit = |n_intervals| {
        shard.ledger.expire(SWEEP_INTERVAL * n_intervals);
        let needs_commit = shard.ledger.needs_commit();
        needs_commit.then(|| shard.commit()).is_some()
    };
    assert_eq!([0, 1, 2, 3].map(needs_commit), [false, true, false, false]);
    assert_eq!(shard.disk.len(), 1);
}

#[test]
fn the_number_of_closed_sessions_is_limited() {
    let mut shard = Shard::new();
    shard.ledger.disconnect(ID.0);
    shard.ledger.expire(Duration::ZERO);
    for id in (100..).take(MAX_CLOSED_SESSIONS) {
        shard.ledger.open(SessionId(id), id);
        shard.ledger.resume(SessionId(id), 0);
        shard.ledger.disconnect(id);
    }
    shard.ledger.expire(Duration::from_secs(1));
    assert_eq!([ID, SessionId(100)].map(|id| shard.fate(id, 1)), [Fate::Unknown, Fate::NoEffect]);
}

#[test]
fn many_failovers_in_a_row_forget_only_the_oldest_sessions() {
    let mut shard = Shard::new();
    for term in (1..=20).rev() {
        let ids = (term * 100..(term + 1) * 100).map(SessionId);
        for id in ids.clone() {
            shard.ledger.open(id, id.0);
            shard.ledger.resume(id, 0);
        }
        shard.commit();
        shard.fail_over();
        shard.ledger.expire(Duration::ZERO);
        assert!(ids.into_iter().all(|id| shard.fate(id, 1) == Fate::NoEffect), "term {term}");
    }
    assert_eq!(shard.fate(SessionId(2_000), 1), Fate::Unknown);
}

#[test]
fn format_1_is_read_and_written() {
    let sessions = b"\x01\0\0\0\0\0\0\0\x07\0\0\0\x08\0\0\0\0\0\0\0\x02";
    let batch = b"\0\0\0\0\0\0\0\x07\0\0\0\x10\0\0\0\0\0\0\0\x03\0\0\0\x04:3\r\n";
    let disk = BTreeMap::from([(0, Bytes::from_static(sessions)), (1, Bytes::from_static(batch))]);
    let mut shard = Shard { ledger: ReceiptLedger::load([]), disk: BTreeMap::new() };
    shard.ledger.open(ID, 1);
    shard.ledger.resume(ID, 2);
    shard.write(3);
    shard.commit();
    assert_eq!(shard.disk, disk);
    shard.fail_over();
    assert_eq!([1, 2, 3].map(|n| shard.fate(ID, n)), [Fate::Unknown, Fate::NoEffect, answered(3)]);

    shard.disk.insert(1, Bytes::from_static(&batch[..20]));
    shard.fail_over();
    assert_eq!(shard.fate(ID, 3), Fate::Unknown, "a damaged receipt is not a missing one");
}

#[test]
fn a_router_acknowledges_until_everything_is_covered() {
    let mut session = RouterSession::new(ID);
    assert_eq!(session.id(), None);
    let first = Acknowledgement { awaits_commit: true, ..session.acknowledge(1, 1).unwrap() };
    assert_eq!(Acknowledgement::parse(&first.command()), Some(first));
    assert_eq!(session.id(), Some(ID));
    let sent = [(2, 2), (2, 3), (4, 4), (5, 5)].map(|(low, next)| session.acknowledge(low, next));
    assert_eq!(sent.map(|it| it.map(|it| it.unanswered)), [None, Some(2), Some(4), None]);
}

#[derive(Clone, Debug)]
enum Event {
    Write { session: u64, n_bytes: usize, effect: Effect },
    Acknowledge { session: u64, lag: u64 },
    Commit,
    Suspend,
    Sweep,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        16 => (0..3_u64, 0..600_usize).prop_map(|(session, n_bytes)| {
            Event::Write { session, n_bytes, effect: Effect::Changed }
        }),
        4 => (0..3_u64, 0..9_000_usize).prop_map(|(session, n_bytes)| {
            Event::Write { session, n_bytes, effect: Effect::Irreplaceable }
        }),
        5 => (0..3_u64, 0..5_u64).prop_map(|(session, lag)| Event::Acknowledge { session, lag }),
        10 => Just(Event::Commit),
        1 => Just(Event::Suspend),
        2 => Just(Event::Sweep),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_settlement_never_contradicts_the_committed_writes(
        events in prop::collection::vec(event(), 0..120),
        max_bytes in prop_oneof![Just(usize::MAX), 1_000..6_000_usize],
    ) {
        let mut shard = Shard::new();
        shard.ledger.limit(max_bytes);
        let mut sizes: [Vec<(usize, Effect)>; 3] = Default::default();
        let (mut committed, mut unanswered) = ([0; 3], [0; 3]);
        let mut is_complete = max_bytes == usize::MAX;
        for (event, time) in events.into_iter().zip(1..) {
            match event {
                Event::Write { session, n_bytes, effect } => {
                    let sizes = &mut sizes[session as usize];
                    let number = sizes.len() as u64;
                    shard.record(SessionId(session), number, &bulk(n_bytes), effect);
                    sizes.push((n_bytes, effect));
                }
                Event::Acknowledge { session, lag } => {
                    let index = session as usize;
                    let answered = (committed[index] as u64).saturating_sub(lag);
                    unanswered[index] = answered.max(unanswered[index]);
                    shard.ledger.acknowledge(SessionId(session), unanswered[index]);
                    shard.ledger.resume(SessionId(session), sizes[index].len() as u64);
                }
                Event::Commit => {
                    shard.commit();
                    committed = sizes.each_ref().map(Vec::len);
                }
                Event::Suspend => {
                    shard.ledger.suspend();
                    is_complete = false;
                }
                Event::Sweep => shard.ledger.expire(SWEEP_INTERVAL * time),
            }
        }
        shard.fail_over();
        for (index, sizes) in sizes.iter().enumerate() {
            let sizes = sizes.iter().enumerate().skip(unanswered[index] as usize);
            for (number, (n_bytes, effect)) in sizes {
                let is_committed = number < committed[index];
                let must_be_kept = is_committed && *effect == Effect::Irreplaceable;
                let is_complete = is_complete || must_be_kept;
                match shard.fate(SessionId(index as u64), number as u64) {
                    Fate::Answered(reply) => {
                        let header = format!("${n_bytes}\r\n");
                        prop_assert!(is_committed && reply.starts_with(header.as_bytes()));
                    }
                    Fate::Applied => prop_assert!(is_committed && !is_complete),
                    Fate::NoEffect => prop_assert!(!is_committed),
                    Fate::Unknown => prop_assert!(!is_complete),
                }
            }
        }
    }
}

#[test]
fn a_session_that_is_forgotten_early_leaves_all_forwarded_requests_in_doubt() {
    const ORIGIN: Settle = Settle { session: SessionId(1 << 40), from: 0 };
    let fate = |shard: &mut Shard| shard.settle_forwarded(ORIGIN).last_of(0..10);
    let mut shard = Shard::new();
    assert_eq!(fate(&mut shard), (0, Fate::NoEffect));
    for number in [3, 5, 10] {
        shard.ledger.record_forwarded(ORIGIN.session, number, 0, b"reply");
    }
    assert_eq!(fate(&mut shard), (5, Fate::Answered("reply".into())));
    for origin in 0..=MAX_CLOSED_SESSIONS as u64 {
        shard.ledger.fence(SessionId(100 + 2 * origin));
    }
    shard.ledger.expire(Duration::ZERO);
    shard.commit();
    shard.fail_over();
    assert_eq!(fate(&mut shard), (0, Fate::Unknown));
    assert!(!shard.ledger.admits_forwarded(SessionId(100)));
}
