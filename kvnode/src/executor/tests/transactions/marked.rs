//! Pure. Tests when a shard vouches for its part of a read across shards.

use std::num::NonZeroU64;

use resp::redis::{EventClasses, Topic, TopicKind};
use router_protocol::alone::DECLINED;
use router_protocol::marked::{Mark, NO_MARK};

use super::*;

/// The result of a read whose keys may have changed.
const OUTDATED: &str = "(nil)";

impl Fixture {
    fn send_marked(&mut self, line: &str, mark: Mark, is_repeat: bool) -> CommandOutcome {
        let header =
            Header { is_alone: true, is_repeat, ..Header::new(RequestContext::anonymous(0)) };
        self.router.header = Some(header.with_mark(mark));
        let outcome = self.run_as_router(line);
        self.router.header = None;
        outcome
    }

    /// Returns the new mark, and the result.
    pub(in crate::executor::tests) fn read_marked(
        &mut self,
        line: &str,
        mark: Mark,
    ) -> (Mark, String) {
        let reply = reply_of(self.send_marked(line, mark, false)).0;
        let Reply::Array(fields) = &reply else { panic!("{reply:?}") };
        let [Reply::Bulk(mark), result] = &fields[..] else { panic!("{reply:?}") };
        (Mark::from_le_bytes(mark[..].try_into().unwrap()), show(result))
    }

    pub(in crate::executor::tests) fn new_mark(&mut self) -> Mark {
        self.read_marked("EXISTS unrelated", NO_MARK).0
    }

    /// Sends a whole read. Returns the verdict of its notice, if it has one, and its result.
    fn read_since(&mut self, line: &str, mark: Mark, wants_mark: bool) -> String {
        let since = NonZeroU64::new(mark.try_into().unwrap());
        let plain = Header::new(RequestContext::anonymous(0));
        self.router.header = Some(Header { is_alone: true, since, wants_mark, ..plain });
        let reply = reply_of(self.run_as_router(line)).0;
        self.router.header = None;
        match &reply {
            Reply::Array(fields) if let [Reply::Simple(verdict), _, result] = &fields[..] => {
                format!("{verdict} {}", show(result))
            }
            plain => show(plain),
        }
    }

    fn declines(&mut self, line: &str, mark: Mark) -> bool {
        show(&reply_of(self.send_marked(line, mark, false)).0).ends_with(DECLINED)
    }
}

#[test]
fn a_mark_holds_while_other_keys_change_and_time_passes() {
    let mut shard = shard();
    shard.call("SET a 1");
    let (mark, result) = shard.read_marked("MGET a b", NO_MARK);
    assert_eq!(result, OUTDATED);
    shard.call("SET c 1");
    shard.time.advance(3_600_000);
    assert_eq!(shard.read_marked("MGET a b", mark).1, "[\"1\", (nil)]");
    assert_eq!(shard.read_marked("EXISTS a b a", mark).1, "2");
}

#[test]
fn every_change_to_a_key_outdates_earlier_marks() {
    let causes: [fn(&mut Fixture); 12] = [
        |shard| drop(shard.call("SET a 1")),
        |shard| drop(shard.call("SET b 1")),
        |shard| drop(shard.call("DEL a")),
        |shard| drop(shard.call("EVAL redis.call('set','b',1)redis.call('del','b') 1 b")),
        |shard| drop(shard.call("RINGKV.RENAME a c 1 TRY")),
        |shard| {
            drop(shard.call_as_router(&format!("RINGKV.FLUSH {} 1", range_text(RingRange::FULL))));
        },
        // The read itself finds that the key has expired.
        |shard| shard.time.advance(1_000),
        |shard| {
            shard.time.advance(1_000);
            shard.call("GET a");
        },
        |shard| shard.store_decision(1, "a"),
        |shard| {
            shard.store_intent(1, vec![put("b", "new")]);
            shard.step(1, &finish("b"));
        },
        // The next owner may have written the key before handing it back.
        |shard| {
            shard.publish(&without("b"));
            shard.publish(&serving());
        },
        // A process that has restarted or become the leader issues the same numbers.
        |shard| {
            *shard = Fixture::new();
            shard.new_mark();
        },
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        let mut shard = shard();
        shard.call("SET a 1 PX 1000");
        let mark = shard.new_mark();
        cause(&mut shard);
        let (mark, result) = shard.read_marked("MGET a b", mark);
        assert_eq!(result, OUTDATED, "{number}");
        assert_eq!(shard.read_marked("MGET a b", mark).1, shard.call("MGET a b"), "{number}");
    }
}

#[test]
fn a_key_that_has_expired_by_a_faster_clock_gets_no_result() {
    let mut shard = shard();
    shard.call("SET a 1 PX 1000");
    shard.call("HSET h early 1 lasting 2");
    shard.call("HPEXPIRE h 1000 FIELDS 1 early");
    let mark = shard.new_mark();
    shard.time.advance(899);
    assert_eq!(shard.read_marked("EXISTS a h", mark).1, "2");
    shard.time.advance(1);
    for line in ["MGET a", "EXISTS a", "EXISTS h", "HLEN h"] {
        assert_eq!(shard.read_marked(line, mark).1, OUTDATED, "{line}");
    }
    assert_eq!(shard.read_marked("EXISTS b", mark).1, "0");
}

#[test]
fn a_read_of_a_key_that_is_locked_or_not_served_is_declined_without_blocking_a_range() {
    let causes: [fn(&mut Fixture); 5] = [
        |shard| {
            shard.lock_key(1, "a");
        },
        |shard| shard.store_intent(1, vec![put("a", "new")]),
        |shard| drop(shard.reply("RINGKV.RENAME a b 1 LOCK")),
        |shard| {
            shard.publish(&frozen("a"));
        },
        |shard| {
            shard.publish(&without("a"));
        },
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        let mut shard = shard();
        shard.call("SET a 1");
        cause(&mut shard);
        let mark = shard.new_mark();
        assert!(shard.declines("MGET c a", mark), "{number}");
        assert!(shard.router.blocked_ranges().is_empty());
    }
}

#[test]
fn a_marked_read_waits_for_the_commit_of_what_it_has_seen() {
    let mut shard = shard();
    let batch = shard.batch_of("SET a 1");
    let mark = shard.new_mark();
    assert_eq!(reply_of(shard.send_marked("MGET a", mark, false)).1, batch);
}

#[test]
fn a_marked_read_waits_for_the_lease() {
    let engine = Arc::new(FaultyEngine::default());
    let lease = Arc::new(Lease::default());
    assert!(engine.lease.set(Arc::clone(&lease)).is_ok());
    lease.renew(Some(Duration::MAX), None);
    let mut shard = Fixture::on(engine, START_MS);
    let mark = shard.new_mark();
    lease.renew(None, None);
    let outcome = shard.send_marked("MGET a", mark, false);
    assert!(matches!(outcome, CommandOutcome::Hold(Hold::Lease(..))));
}

#[test]
fn only_the_first_round_counts_lookups_and_reports_misses() {
    let mut shard = shard();
    shard.call("SET a 1");
    let mut events = shard.executor.state.open_feed(1).unwrap();
    let broker = &mut shard.executor.state.data.broker;
    broker.set_notified_classes(|_| EventClasses::parse(b"Em").unwrap());
    broker.set_count(1, &Topic::shared(TopicKind::Channel, "__keyevent@0__:keymiss".into()), 1);
    broker.start(1, None);
    events.try_recv().expect("the start of the feed");
    for is_repeat in [false, true] {
        shard.send_marked("MGET a b", NO_MARK, is_repeat);
        let lookups = shard.executor.state.data.stats.lookups;
        assert_eq!((lookups.hits, lookups.misses), (1, 1));
        assert_eq!(events.try_recv().is_ok(), !is_repeat);
    }
}

#[test]
fn other_commands_cannot_be_marked() {
    let mut shard = shard();
    assert!(
        show(&reply_of(shard.send_marked("SET a 1", NO_MARK, false)).0).starts_with("ERR only")
    );
    assert_eq!(shard.call("GET a"), "(nil)");
}

#[test]
fn a_whole_read_gets_its_plain_reply_unless_there_is_news() {
    let mut shard = shard();
    shard.call("SET a 1");
    let mark = shard.new_mark();
    assert_eq!(shard.read_since("STRLEN a", mark, true), "1");
    shard.call("SET b 22");
    assert_eq!(shard.read_since("STRLEN a", mark, false), "1");
    assert_eq!(shard.read_since("STRLEN a", mark, true), "CURRENT 1");
    assert_eq!(shard.read_since("STRLEN b", mark, false), "CHANGED 2");
    let error = shard.read_since("LLEN b", mark, false);
    assert!(error.starts_with("CHANGED") && error.contains("WRONGTYPE"), "{error}");
}
