//! Pure. Tests a shard's parts, votes and markers.

use ::transactions::ABANDONED_AFTER;
use ::transactions::units::{
    Answer, Commands, Decline, MARKER_LIFETIME, Member, Part, Roster, Standing, Step,
};
use resp::redis::EventClasses;
use shard_api::ShardView;

use super::*;
use crate::executor::locks::DAMAGED;

/// The session of [`Fixture::with_session`].
const SESSION: u64 = 7;
pub(super) const COMMIT: Step =
    Step::Finish { outcome: Outcome::Committed, is_durable: true, forgotten: Vec::new() };
pub(super) const ABORT: Step =
    Step::Finish { outcome: Outcome::Aborted, is_durable: true, forgotten: Vec::new() };

pub(super) fn voter() -> Fixture {
    let mut shard = Fixture::with_session();
    (shard.router.numbers_replies, shard.router.parking_bytes) = (true, usize::MAX);
    shard
}

/// This shard's part of a unit on two shards. All have one age, so the lower ID wins.
pub(super) fn part(lines: &[&str]) -> Part {
    let members = [7, 8].map(|incarnation| Member { incarnation, session: SESSION }).into();
    let frames = lines.iter().map(|line| command(line).into_raw()).collect();
    Part {
        roster: Roster { ring_epoch: 1, members },
        priority: Priority { started_micros: 0, nonce: 0 },
        deadline_ms: START_MS + 500,
        patience: Duration::MAX,
        is_atomic: false,
        candidate: None,
        yields: false,
        documents: ring::DatabaseSet::EMPTY,
        max_reply_bytes: 1_024,
        commands: vec![Commands { context: RequestContext::anonymous(0), frames }],
        receipts: Vec::new(),
        ticket: None,
    }
}

pub(super) fn answer_of(outcome: CommandOutcome) -> Answer {
    let (Reply::Bulk(payload), _) = reply_of(outcome) else { panic!("not a response") };
    let Some(Response::Unit(answer)) = Response::decode(&payload) else { panic!("no answer") };
    answer
}

impl Fixture {
    pub(super) fn send(&mut self, id: u64, step: &Step) -> CommandOutcome {
        let command = Command::from_frame(&step.encode(TransactionId(id))).unwrap();
        self.executor.execute(&mut self.router, &command, Prefetch::NotStarted, ServerInfo::default)
    }

    /// Returns the replies without their line ends, or why the part was declined.
    pub(super) fn try_part(&mut self, id: u64, part: Part) -> Result<String, Decline> {
        match answer_of(self.send(id, &Step::Run(part))) {
            Answer::Voted { results, .. } => {
                let replies = Vec::from_iter(results.iter().map(|it| it.reply.clone())).concat();
                Ok(String::from_utf8(replies).unwrap().replace("\r\n", " ").trim_end().to_owned())
            }
            Answer::Declined { reason, .. } => Err(reason),
            other @ Answer::Stands(_) => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub(super) fn vote(&mut self, id: u64, lines: &[&str]) -> String {
        self.try_part(id, part(lines)).unwrap()
    }

    fn parks(&mut self, id: u64, lines: &[&str]) -> bool {
        let outcome = self.send(id, &Step::Run(part(lines)));
        matches!(outcome, CommandOutcome::Parked(parked) if parked == id)
    }

    /// Asks about a unit on another connection.
    fn standing(&mut self, id: u64, question: fn(u64) -> Step) -> Standing {
        let own = self.router.receipts.take();
        let outcome = self.send(id, &question(SESSION));
        self.router.receipts = own;
        assert!(matches!(outcome, CommandOutcome::ReplyWhenDurable(..)), "{outcome:?}");
        let Answer::Stands(standing) = answer_of(outcome) else { panic!("no standing") };
        standing
    }

    pub(super) fn reported_units(&mut self, later: Duration) -> Vec<u64> {
        self.executor.state.report_transactions(since_boot() + later);
        let json = self.executor.watch_view().borrow().revision.json().clone();
        let view: ShardView = serde_json::from_slice(&json).unwrap();
        view.abandoned_units.iter().map(|unit| unit.id).collect()
    }
}

#[test]
fn a_part_is_answered_after_its_commit_and_applied_by_its_finish() {
    let mut shard = voter();
    shard.call("MSET gone 1 timed 2");
    let lines = ["INCR a", "GET a", "DEL gone", "PEXPIRE timed 5000", "HSET h f 1", "HLEN a"];
    let replies = shard.vote(1, &lines);
    assert!(replies.starts_with(":1 $1 1 :1 :1 :1 -WRONGTYPE"), "{replies}");
    shard.sync();
    assert_eq!([shard.stored("a").is_some(), shard.stored("gone").is_some()], [false, true]);
    shard.send(1, &COMMIT);
    assert_eq!(shard.call("MGET a gone timed"), r#"["1", (nil), "2"]"#);
    assert_eq!([shard.call("PTTL timed"), shard.call("HGET h f")], ["5000", "\"1\""]);

    shard.sync();
    let batch = shard.executor.state.data.writer.open_batch();
    let outcome = shard.send(2, &Step::Run(part(&["SET a 2"])));
    assert!(matches!(outcome, CommandOutcome::Reply(_, awaited) if awaited == batch));
    let outcome = shard.send(3, &Step::Run(Part { is_atomic: true, ..part(&["SET b 2"]) }));
    assert!(matches!(outcome, CommandOutcome::ReplyWhenDurable(_, awaited) if awaited == batch));
    shard.send(2, &ABORT);
    assert_eq!(shard.call("GET a"), "\"1\"");
}

#[test]
fn a_unit_on_one_shard_is_applied_at_once() {
    let mut shard = voter();
    let mut alone = part(&["INCR a", "INCR b"]);
    alone.roster.members.truncate(1);
    assert_eq!(shard.try_part(1, alone).unwrap(), ":1 :1");
    assert_eq!(shard.call("MGET a b"), r#"["1", "1"]"#);
    assert!(!shard.control(ControlRequest::HasUnits));
}

#[test]
fn a_vote_holds_all_its_locks_through_a_failover_and_is_applied_once() {
    let mut shard = voter();
    shard.vote(1, &["GET read", "INCR a"]);
    let mut shard = shard.restarted();
    assert_eq!(
        ["GET a", "SET read 1", "GET read"].map(|it| shard.meets_lock(it)),
        [true, true, false]
    );
    shard.send(1, &COMMIT);
    assert_eq!(shard.call("INCR a"), "2");
    let mut shard = shard.restarted();
    assert_eq!(shard.standing(1, Step::Query), Standing::Committed);
    shard.send(1, &COMMIT);
    assert_eq!(shard.call("GET a"), "\"2\"");
}

#[test]
fn a_finished_vote_does_not_return_while_an_older_one_keeps_its_segment() {
    let mut shard = voter();
    shard.vote(1, &["SET stuck 1"]);
    shard.vote(2, &["SET a 1"]);
    shard.sync();
    shard.send(2, &COMMIT);
    shard.send(0, &Step::Forget(vec![TransactionId(2)]));
    shard.call("SET a 2");
    let mut shard = shard.restarted();
    assert!(shard.meets_lock("GET stuck") && !shard.meets_lock("GET a"));
    shard.send(2, &COMMIT);
    assert_eq!(shard.call("GET a"), "\"2\"");
}

#[test]
fn a_vote_can_be_retracted_until_recovery_has_pinned_it() {
    let mut shard = voter();
    shard.vote(1, &["SET a 1"]);
    shard.vote(2, &["SET b 1"]);
    assert_eq!(shard.standing(1, Step::Retract), Standing::Missing);
    assert_eq!(shard.standing(2, Step::Query), Standing::Pinned);
    let mut shard = shard.restarted();
    assert_eq!(shard.standing(1, Step::Query), Standing::Missing);
    assert_eq!(shard.standing(2, Step::Retract), Standing::Pinned);
    assert!(shard.call("GET a") == "(nil)" && shard.meets_lock("GET b"));
}

#[test]
fn a_part_that_was_found_missing_never_votes() {
    for question in [Step::Query, Step::Retract] {
        let mut shard = voter();
        assert_eq!(shard.standing(1, question), Standing::Missing);
        let late = shard.send(1, &Step::Run(part(&["SET a 1"])));
        assert!(matches!(late, CommandOutcome::Close(_)), "{late:?}");
    }
    for ending in [Step::Retract(SESSION), ABORT] {
        let mut shard = voter();
        shard.vote(1, &["SET a 1"]);
        assert!(shard.parks(2, &["SET a 2"]));
        shard.send(2, &ending);
        shard.send(1, &COMMIT);
        assert_eq!(shard.wakeups(), [Wakeup::Transaction(2)]);
        assert_eq!(shard.try_part(2, part(&["SET a 2"])), Err(Decline::Conflict));
    }
}

#[test]
fn parts_wait_in_the_order_of_their_age_and_wound_younger_tickets() {
    let mut shard = voter();
    let ticket = shard.lock_key(9, "b");
    shard.vote(1, &["INCR a", "GET b"]);
    assert!(!shard.confirms(9, ticket));
    assert_eq!(shard.vote(2, &["GET b"]), "$-1");
    assert!(shard.parks(4, &["INCR a"]) && shard.parks(3, &["INCR a", "INCR c"]));
    assert!(shard.parks(5, &["GET c"]), "it queues behind an older part");
    let impatient = Part { patience: Duration::ZERO, ..part(&["INCR a"]) };
    assert_eq!(shard.try_part(6, impatient), Err(Decline::Conflict));
    shard.send(1, &COMMIT);
    assert_eq!(shard.wakeups(), [Wakeup::Transaction(3)]);
    assert_eq!(shard.vote(3, &["INCR a", "INCR c"]), ":2 :1");
    let woken =
        Vec::from_iter(shard.executor.state.poll_locks(since_boot() + Duration::from_secs(1)));
    assert_eq!(woken.len(), 2, "every wait ends");
}

#[test]
fn a_marker_stays_until_its_router_or_recovery_drops_it() {
    let mut shard = voter();
    for id in [1, 2] {
        shard.vote(id, &["INCR a"]);
        assert_eq!(shard.reported_units(ABANDONED_AFTER), [id]);
        shard.send(id, &COMMIT);
    }
    shard.send(0, &Step::Forget(vec![TransactionId(1)]));
    shard.send(2, &Step::Collect);
    assert!(shard.control(ControlRequest::HasUnits));
    assert_eq!(shard.standing(2, Step::Retract), Standing::Committed);
    assert_eq!(shard.reported_units(ABANDONED_AFTER + MARKER_LIFETIME), [0; 0]);
    shard.router.receipts = None;
    for minutes in [0, 1] {
        shard.executor.state.data.writer.receipts().expire(Duration::from_mins(minutes));
    }
    assert_eq!(shard.reported_units(Duration::ZERO), [2]);
    shard.send(2, &Step::Collect);
    assert_eq!(shard.standing(2, Step::Retract), Standing::Forgotten);
    shard.sync();
    assert_eq!(shard.reported_units(Duration::ZERO), [0; 0]);
    assert!(!shard.restarted().control(ControlRequest::HasUnits), "the log has been erased");
}

#[test]
fn a_part_keeps_to_its_deadline() {
    let mut shard = voter();
    for deadline_ms in [START_MS - 1, START_MS + 1_001] {
        assert_eq!(
            shard.try_part(1, Part { deadline_ms, ..part(&["SET a 1"]) }),
            Err(Decline::Late)
        );
    }
    for line in ["SET soon 1 PX 600", "SET later 1 PX 601", "HSETEX h PX 600 FIELDS 1 f 1"] {
        shard.call(line);
    }
    shard.call("HSET h other 1");
    for line in ["GET soon", "HGET h f"] {
        assert_eq!(shard.try_part(2, part(&["SET a 1", line])), Err(Decline::Unfit), "{line}");
    }
    assert_eq!(shard.vote(3, &["SET a 1", "GET later"]), "+OK $1 1");
}

#[test]
fn a_part_pages_a_string_that_exceeds_the_buffer_for_pages() {
    let mut shard = voter();
    shard.executor.state.data.max_buffer_bytes = 8 << 10;
    shard.call(&format!("SET long {}", "x".repeat(100_000)));
    assert_eq!(shard.vote(1, &["APPEND long y"]), ":100001");
    shard.send(1, &COMMIT);
    assert_eq!(shard.call("GETRANGE long -2 -1"), r#""xy""#);
}

#[test]
fn a_part_that_needs_more_than_a_vote_can_hold_has_no_effect() {
    let mut shard = voter();
    shard.call("SETRANGE long 2000 x");
    for (line, reason) in [
        ("GET long", Decline::Unfit),
        ("SETRANGE huge 2000000 x", Decline::Unfit),
        ("SORT list", Decline::Unfit),
        ("EVAL return(redis.call('get','other')) 1 b", Decline::Script),
        ("EVAL repeat--[[]]until(false) 1 b", Decline::Script),
        ("EVAL return(redis.call('publish','news','x')) 1 b", Decline::Script),
    ] {
        assert_eq!(shard.try_part(1, part(&["SET a 1", line])), Err(reason), "{line}");
    }
    assert_eq!(shard.call("GET a"), "(nil)");
    assert_eq!(shard.vote(2, &["EVAL return(redis.call('incr',KEYS[1])) 2 b read"]), ":1");
    assert_eq!(["GET b", "GET read"].map(|line| shard.meets_lock(line)), [true, false]);
}

#[test]
fn a_message_is_published_by_the_finish_of_a_committed_unit() {
    let mut shard = voter();
    for id in [1, 2] {
        assert_eq!(shard.vote(id, &["PUBLISH news x"]), ":0");
    }
    assert_eq!(shard.executor.state.metrics.published.get(), 0);
    let mut shard = shard.restarted();
    shard.send(1, &ABORT);
    assert!(matches!(shard.send(2, &COMMIT), CommandOutcome::ReplyWhenDurable(..)));
    shard.send(2, &COMMIT);
    assert_eq!(shard.executor.state.metrics.published.get(), 1);
}

#[test]
fn a_part_declines_instead_of_dropping_its_events() {
    let mut shard = voter();
    shard.executor.state.data.broker.set_notified_classes(|_| EventClasses(u16::MAX));
    assert_eq!(shard.try_part(1, part(&["SET a 1"])), Err(Decline::Unfit));
}

#[test]
fn a_full_disk_takes_no_part_but_still_finishes_votes() {
    let mut shard = voter();
    shard.vote(1, &["SET a 1"]);
    shard.sync();
    shard.engine.faults().free_bytes = Some(0);
    let mut shard = shard.restarted();
    shard.request("RINGKV.SESSION 8 0 0");
    for n_members in [1, 2] {
        let mut growing = part(&["SET b 1"]);
        growing.roster.members = vec![Member { incarnation: 7, session: 8 }; n_members];
        let commands = part(&["DEL c", "EVAL return(1) 1 b"]).commands;
        let script = Part { commands, ..growing.clone() };
        assert_eq!(shard.try_part(2, script), Err(Decline::Unfit));
        assert_eq!(shard.try_part(2, growing), Err(Decline::Unfit));
    }
    shard.send(1, &COMMIT);
    assert_eq!(shard.call("GET a"), "\"1\"");
}

#[test]
fn a_barrier_pauses_units_and_waits_for_the_votes() {
    let mut shard = voter();
    shard.vote(1, &["GET a"]);
    assert!(shard.prepare_hold().is_err() && shard.hold(Duration::MAX).is_err());
    shard.send(1, &COMMIT);
    assert_eq!(shard.prepare_hold(), Ok(()));
    assert_eq!(shard.try_part(2, part(&["SET b 1"])), Err(Decline::Unfit));
    shard.hold(Duration::MAX).unwrap();
    assert_eq!(shard.try_part(3, part(&["SET b 1"])), Err(Decline::Unfit));
    shard.release().unwrap();
    assert_eq!(shard.vote(4, &["SET b 1"]), "+OK");
}

#[test]
fn a_handoff_captures_a_finish_under_a_new_version_and_waits_for_it() {
    let mut shard = voter();
    let drain = |shard: &mut Fixture| {
        shard.control(|drained| ControlRequest::DrainVotes { id: HandoffId(1), drained })
    };
    shard.vote(1, &["SET a 1"]);
    let queue = shard.open_capture(range_of("a").into(), 1 << 20);
    let opened_at = shard.executor.state.data.clock.last_version();
    assert_eq!(drain(&mut shard), None);
    shard.send(1, &COMMIT);
    assert_eq!(drain(&mut shard), Some(shard.executor.state.data.writer.open_batch()));
    let captured = queue.drain_durable(BatchNo::MAX, usize::MAX);
    assert!(matches!(&captured[..], [write] if write.version > opened_at));
    assert_eq!(shard.try_part(2, part(&["GET a"])), Err(Decline::Unfit));
    assert_eq!(shard.vote(3, &["SET b 1"]), "+OK");
}

#[test]
fn a_flush_is_ordered_after_the_votes() {
    let mut shard = voter();
    shard.vote(1, &["SET a 1"]);
    shard.call(&format!("RINGKV.FLUSH {} 1", range_text(RingRange::FULL)));
    let mut shard = shard.restarted();
    shard.send(1, &COMMIT);
    assert_eq!(shard.call("GET a"), "(nil)");
}

#[test]
fn the_stored_log_is_read_and_a_damaged_one_closes_the_shard() {
    let load = |segment: &'static [u8]| {
        let mut shard = shard();
        shard.store_intent(9, vec![put("intent", "new")]);
        shard.sync();
        let key = [&b"votes/"[..], &1_u64.to_be_bytes()].concat().into();
        let change = engine::Change::Put(engine::ColumnFamily::Meta, key, segment.into());
        engine::Engine::commit(&*shard.engine, &[change], true).unwrap();
        shard.restarted()
    };
    let segment = include_bytes!("../fixtures/votes-1.bin");
    let mut shard = load(segment);
    assert_eq!(
        [1, 2].map(|id| shard.standing(id, Step::Retract)),
        [Standing::Pinned, Standing::Committed]
    );
    shard.send(1, &COMMIT);
    assert_eq!(shard.call("GET a"), "\"value\"");

    let mut shard = load(&segment[..segment.len() - 1]);
    assert_eq!(shard.call("GET other"), DAMAGED);
    assert_eq!(show(&reply_of(shard.send(1, &Step::Query(SESSION))).0), DAMAGED);
    assert_eq!(shard.call("RINGKV.TXN DISCARD DAMAGED"), "1");
    assert!(shard.meets_lock("GET intent"), "an intact intent is not discarded");
    assert_eq!(shard.restarted().call("GET a"), "(nil)");
}
