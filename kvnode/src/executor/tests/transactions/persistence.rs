//! Pure. Tests intents and decisions through restarts, handoffs, damage and snapshots.

use ::transactions::ABANDONED_AFTER;
use shard_api::ShardView;
use store::{TRANSACTION_EXPIRY_MS, TransactionRecord, TransactionRecordKind};

use super::*;
use crate::executor::locks::DAMAGED;

fn start_both(shard: &mut Fixture) {
    shard.store_intent(1, vec![put("a", "new")]);
    shard.store_decision(2, "b");
    shard.sync();
}

/// Checks that the records of [`start_both`] are in effect, and leave nothing behind.
fn finish_both(shard: &mut Fixture) {
    assert!(shard.meets_lock("GET a"));
    assert_eq!(
        shard.step(2, &Request::Resolve { home: slot("b") }),
        Response::Decided(vec![ELSEWHERE])
    );
    shard.step(1, &finish("a"));
    shard.step(2, &Request::Forget { home: slot("b") });
    assert_eq!(shard.call("MGET a b"), r#"["new", "new"]"#);
    shard.sync();
    assert_eq!(shard.store.indexed_from(TRANSACTION_EXPIRY_MS).count(), 0);
}

#[test]
fn records_survive_a_restart_and_can_be_finished_on_a_full_disk() {
    let mut shard = shard();
    start_both(&mut shard);
    shard.engine.faults().free_bytes = Some(0);
    let mut shard = shard.restarted();
    let grant = shard.grant(3, lock_of([key("c")]));
    assert_eq!(grant.max_growth, Growth::None);
    shard.expect_step_error(3, &prepare(grant.ticket, vec![put("c", "new")]), "ERR disk full");
    shard.expect_step_error(3, &commit(grant.ticket, put("c", "new"), &[]), "ERR disk full");
    finish_both(&mut shard);
}

#[test]
fn records_and_their_removals_move_with_a_handoff() {
    let empty = RangeTable { ranges: ring::RangeMap::default(), ..serving() };
    let mut source = shard();
    let mut target = Fixture::at(START_MS + 1);
    target.publish(&empty);
    let queue = source.open_capture(RangeSet::full(), 1 << 20);
    source.store_intent(3, vec![put("c", "new")]);
    start_both(&mut source);
    source.step(3, &finish("c"));
    source.publish(&empty);
    assert!(source.executor.state.locks.participant.is_idle());
    source.expect_step_error(1, &finish("a"), "MOVED");
    let captured = queue.drain_durable(BatchNo::MAX, usize::MAX).into_iter();
    let records: Vec<_> = captured.map(|write| (write.key, write.record)).collect();
    assert_eq!(target.store.apply_with_note(&records, |_, _| None).unwrap().n_new_keys, 2);
    target.publish(&serving());
    assert_eq!(target.call("GET c"), "\"new\"");
    finish_both(&mut target);
}

#[test]
fn a_slow_handoff_throttles_only_new_writes() {
    let mut shard = shard();
    start_both(&mut shard);
    shard.open_capture(RangeSet::full(), 1);
    shard.call("SET c 1");
    let request = commit(shard.lock_key(3, "c"), put("c", "new"), &[]);
    shard.expect_step_error(3, &request, "FROZEN");
    finish_both(&mut shard);
}

#[test]
fn an_unreadable_intent_closes_its_slot_until_it_is_discarded() {
    let mut shard = shard();
    start_both(&mut shard);
    let intent = TransactionRecord { kind: TransactionRecordKind::Intent, id: 1, slot: slot("a") };
    shard.engine.corrupt(intent.key().as_bytes(), b"?").unwrap();
    let mut shard = shard.restarted();
    for line in ["GET a", "SET {a}b 1", &format!("RINGKV.FLUSH {} 1", range_text(RingRange::FULL))]
    {
        assert_eq!(shard.call(line), DAMAGED);
    }
    assert_eq!(shard.call("GET b"), "\"new\"");
    let Reply::Verbatim(info) = shard.reply("INFO stats") else { panic!("no text") };
    assert!(info.contains("transaction_damaged_records:1"));
    assert_eq!(shard.call("RINGKV.TXN DISCARD DAMAGED"), "1");
    assert_eq!(shard.call("GET a"), "(nil)");
    assert_eq!(shard.restarted().call("GET a"), "(nil)");
}

#[test]
fn old_records_are_reported_to_routers() {
    let mut shard = shard();
    start_both(&mut shard);
    let reported = |shard: &mut Fixture, now| {
        shard.executor.state.report_transactions(now);
        let json = shard.executor.watch_view().borrow().revision.json().clone();
        let view: ShardView = serde_json::from_slice(&json).unwrap();
        Vec::from_iter(view.abandoned_transactions.iter().map(|it| (it.id, it.home)))
    };
    let later = since_boot() + ABANDONED_AFTER;
    assert_eq!(reported(&mut shard, Duration::ZERO), []);
    assert_eq!(reported(&mut shard, later), [(1, ELSEWHERE), (2, slot("b"))]);
    finish_both(&mut shard);
    assert_eq!(reported(&mut shard, later), []);
}

#[test]
fn a_barrier_lists_the_unfinished_transactions_and_holds_steps() {
    let mut shard = shard();
    start_both(&mut shard);
    let hold = shard.hold(Duration::MAX).unwrap();
    assert_eq!(hold.decisions, [2]);
    assert!(hold.intents.iter().map(|intent| intent.id).eq([1]));
    assert!(matches!(shard.run_step(1, &finish("a")), CommandOutcome::Hold(Hold::Barrier(_))));
    shard.release().unwrap();
    finish_both(&mut shard);
}
