use resp::redis::{Audience, Message, Namespace};

use super::*;

fn message(payload: impl Into<Bytes>) -> Message {
    let audience = Audience::Namespace(Namespace::from_number(3).unwrap());
    Message { audience, is_sharded: true, channel: "c".into(), payload: payload.into() }
}

impl Shard {
    /// Opens a journal whose first position is 10.
    fn with_journal() -> Self {
        let mut shard = Self { ledger: ReceiptLedger::load([]), disk: BTreeMap::new() };
        assert_eq!(shard.ledger.append_message(&message("early")), None);
        shard.ledger.open_journal(20);
        shard.commit();
        shard
    }

    fn publish(&mut self, payload: impl Into<Bytes>) -> u64 {
        let number = self.ledger.append_message(&message(payload)).unwrap();
        self.commit();
        number
    }

    fn n_messages_from(&self, position: u64) -> Option<usize> {
        self.ledger.messages_from(position).map(|messages| messages.len())
    }

    /// Lets time pass while the shard has subscribers.
    fn wait_until(&mut self, seconds: u64) {
        self.ledger.renew_journal();
        self.ledger.expire(Duration::from_secs(seconds));
        self.commit();
    }
}

#[test]
fn a_new_leader_replays_the_committed_messages_and_continues_their_numbers() {
    let mut shard = Shard::with_journal();
    assert_eq!([shard.publish("a"), shard.publish("")], [10, 11]);
    shard.ledger.append_message(&message("uncommitted"));
    shard.fail_over();
    assert_eq!(shard.publish("b"), 12);
    assert_eq!(shard.ledger.messages_from(11).unwrap(), [(11, message("")), (12, message("b"))]);
    assert_eq!([9, 10, 13, 14].map(|at| shard.n_messages_from(at)), [None, Some(3), Some(0), None]);
}

#[test]
fn a_reopened_journal_has_no_messages_of_its_predecessor() {
    for (first, second) in [(1 << 40, 1 << 50), (1 << 50, 1 << 40)] {
        let mut shard = Shard::with_journal();
        shard.ledger.open_journal(2 * first);
        assert_eq!([shard.publish("a"), shard.publish("b")], [first, first + 1]);
        shard.ledger.open_journal(2 * second);
        shard.publish("c");
        shard.fail_over();
        assert_eq!(shard.ledger.messages_from(second).unwrap(), [(second, message("c"))]);
        assert_eq!(shard.n_messages_from(first + 1), None);
    }
}

#[test]
fn the_stored_format_is_stable() {
    let mut shard = Shard::with_journal();
    shard.publish("a");
    let session = [0xff; 8];
    let list = [&[1][..], &session, b"\0\0\0\x08\0\0\0\0\0\0\0\x0a"].concat();
    let entry = b"\0\0\0\0\0\0\0\x0a\0\0\0\x0a\0\0\0\x0d\0\0\0\x01ca";
    let batch = [&session[..], b"\0\0\0\x16", entry].concat();
    assert_eq!(Vec::from_iter(shard.disk.into_values()), [list, batch]);
}

#[test]
fn old_messages_are_dropped_and_their_positions_stay_invalid_after_a_failover() {
    let mut shard = Shard::with_journal();
    shard.publish("a");
    shard.wait_until(0);
    shard.wait_until(15);
    assert_eq!(shard.n_messages_from(10), Some(1));
    shard.publish("b");
    shard.wait_until(16);
    assert_eq!([10, 11].map(|at| shard.n_messages_from(at)), [None, Some(1)]);
    shard.wait_until(20);
    shard.fail_over();
    assert_eq!([11, 12].map(|at| shard.n_messages_from(at)), [None, Some(0)]);
}

#[test]
fn a_flood_of_messages_leaves_room_for_receipts() {
    let mut shard = Shard::with_journal();
    shard.ledger.limit(64 << 10);
    shard.ledger.open(ID, 1);
    shard.ledger.resume(ID, 0);
    shard.write(0);
    shard.commit();
    let numbers = Vec::from_iter((0..200).map(|_| shard.publish(vec![0; 1_000])));
    assert_eq!([numbers[0], numbers[190]].map(|at| shard.n_messages_from(at)), [None, Some(10)]);
    assert_eq!(shard.fate(ID, 0), Fate::Answered(":0\r\n".into()));
}

#[test]
fn a_message_that_is_too_large_is_a_gap() {
    let mut shard = Shard::with_journal();
    shard.publish(vec![0; MAX_REPLY_BYTES]);
    assert_eq!([10, 11].map(|at| shard.n_messages_from(at)), [None, Some(0)]);
}

#[test]
fn the_journal_ends_on_a_full_disk_and_without_subscribers() {
    let endings: [fn(&mut ReceiptLedger); 2] = [
        |ledger| ledger.suspend(),
        |ledger| [Duration::ZERO, RETENTION].into_iter().for_each(|now| ledger.expire(now)),
    ];
    for end in endings {
        let mut shard = Shard::with_journal();
        shard.ledger.append_message(&message("a"));
        end(&mut shard.ledger);
        shard.commit();
        shard.fail_over();
        assert_eq!(shard.ledger.journal_position(), None);
    }
}

#[test]
fn a_cut_outlasts_a_failover() {
    let mut shard = Shard::with_journal();
    shard.publish("a");
    assert!(shard.ledger.has_recent_messages());
    shard.ledger.cut_journal();
    shard.commit();
    shard.fail_over();
    assert!(!shard.ledger.has_recent_messages());
    assert_eq!(shard.publish("b"), 12);
    assert_eq!([10, 11, 12].map(|at| shard.n_messages_from(at)), [None, None, Some(1)]);
}

#[test]
fn feeds_are_stored_like_sessions_for_as_long_as_the_journal() {
    let mut shard = Shard::with_journal();
    assert_eq!([(); 2].map(|()| shard.ledger.set_journal_feeds(vec![3])), [true, false]);
    shard.commit();
    let feed = b"\x01\0\0\0\0\0\0\0\x03\0\0\0\x08\xff\xff\xff\xff\xff\xff\xff\xfe";
    assert!(shard.disk[&0].starts_with(feed));
    shard.fail_over();
    assert_eq!(shard.ledger.journal_feeds(), [3]);
    assert!(!shard.ledger.knows(SessionId(3)));
    shard.ledger.close_journal();
    assert!(shard.ledger.journal_feeds().is_empty());
}

#[test]
fn a_large_receipt_in_the_same_batch_costs_no_message() {
    let mut shard = Shard::with_journal();
    shard.ledger.limit(64 << 10);
    shard.ledger.open(ID, 1);
    shard.publish("a");
    shard.record(ID, 0, &bulk(MAX_REPLY_BYTES), Effect::Irreplaceable);
    shard.publish("b");
    shard.publish("c");
    assert_eq!(shard.n_messages_from(10), Some(3));
}
