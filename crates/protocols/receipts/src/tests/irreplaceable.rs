use super::*;

const LIMIT: usize = 4_000;

fn is_answered_with(fate: &Fate, n_bytes: usize) -> bool {
    matches!(fate, Fate::Answered(reply) if reply.starts_with(format!("${n_bytes}\r\n").as_bytes()))
}

#[test]
fn a_reply_of_any_size_is_stored_and_then_takes_no_memory() {
    let (mut shard, n_bytes) = (Shard::new(), 2 * MAX_REPLY_BYTES);
    shard.ledger.limit(LIMIT);
    shard.write(0);
    shard.record(ID, 1, &bulk(n_bytes), Effect::Irreplaceable);
    shard.write(2);
    assert!(shard.ledger.long_reply_bytes() > n_bytes && shard.ledger.needs_commit());
    shard.commit();
    for _ in ["before a failover", "after it"] {
        assert!(shard.ledger.n_bytes() + shard.ledger.long_reply_bytes() < LIMIT);
        assert_eq!([0, 2].map(|n| shard.fate(ID, n)), [answered(0), answered(2)]);
        assert!(is_answered_with(&shard.fate(ID, 1), n_bytes));
        shard.fail_over();
    }
}

#[test]
fn a_full_ledger_drops_no_irreplaceable_receipt_and_waits_for_acknowledgements() {
    let (mut shard, mut number) = (Shard::new(), 0);
    shard.ledger.limit(LIMIT);
    while !shard.ledger.is_full() {
        assert!(shard.ledger.n_bytes() <= 2 * LIMIT);
        shard.record(ID, number, &bulk(10), Effect::Irreplaceable);
        shard.record(SessionId(0), number, &Reply::Ok, Effect::Changed);
        shard.commit();
        number += 1;
    }
    assert!((0..number).all(|number| is_answered_with(&shard.fate(ID, number), 10)));
    shard.ledger.acknowledge(ID, number);
    shard.ledger.acknowledge(SessionId(0), number);
    assert!(!shard.ledger.is_full());
}

#[test]
fn a_full_disk_drops_only_the_replaceable_receipts() {
    const ORIGIN: Settle = Settle { session: SessionId(1 << 40), from: 0 };
    const NEVER_RESUMED: SessionId = SessionId(99);
    let mut shard = Shard::new();
    shard.ledger.record_forwarded(ORIGIN.session, 3, 0, b"reply");
    shard.write(1);
    shard.record(ID, 2, &bulk(10), Effect::Irreplaceable);
    shard.ledger.suspend();
    shard.commit();
    shard.ledger.open(NEVER_RESUMED, 99);
    for id in [ID, NEVER_RESUMED] {
        shard.record(id, 3, &bulk(10), Effect::Irreplaceable);
    }
    shard.ledger.suspend();
    shard.commit();
    shard.fail_over();
    assert_eq!(shard.fate(ID, 1), Fate::Unknown);
    for (id, number) in [(ID, 2), (ID, 3), (NEVER_RESUMED, 3)] {
        assert!(is_answered_with(&shard.fate(id, number), 10), "{id:?} {number}");
    }
    assert_eq!(shard.settle_forwarded(ORIGIN).last_of(0..10), (3, Fate::Answered("reply".into())));
}

#[test]
fn a_slot_that_cannot_be_read_leaves_only_its_requests_and_earlier_ones_in_doubt() {
    let mut shard = Shard::new();
    for number in [1, 2] {
        shard.write(number);
        shard.commit();
    }
    shard.disk.remove(&1);
    assert_eq!([1, 2, 3].map(|n| shard.fate(ID, n)), [Fate::Unknown, answered(2), Fate::NoEffect]);
}

#[test]
fn the_replies_of_forwarded_requests_are_stored_at_any_size() {
    const ORIGIN: Settle = Settle { session: SessionId(1 << 40), from: 0 };
    let (mut shard, replies) = (Shard::new(), vec![b'x'; 2 * MAX_REPLY_BYTES]);
    shard.ledger.limit(LIMIT);
    shard.ledger.record_forwarded(ORIGIN.session, 3, 0, &replies);
    shard.commit();
    shard.fail_over();
    assert!(shard.settle_forwarded(ORIGIN).last_of(0..10) == (3, Fate::Answered(replies.into())));
}
