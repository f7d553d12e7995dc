use ::receipts::{Fate, Settlement};

use super::*;

impl Fixture {
    /// Creates a shard whose router has opened session 7 with request 0.
    pub(super) fn with_session() -> Self {
        let mut shard = Self::new();
        assert_eq!(reply_of(shard.request("RINGKV.SESSION 7 0 0 WAIT")), (Reply::Ok, 1));
        shard.sync();
        shard
    }

    /// Runs the router's next request.
    pub(super) fn request(&mut self, line: &str) -> CommandOutcome {
        self.router.request_number = self.router.n_requests;
        self.router.n_requests += 1;
        self.run_as_router(line)
    }

    /// Settles session 7 on another connection.
    fn settle(&mut self) -> (Settlement, BatchNo) {
        let (mut other, settle) = (session(), command("RINGKV.SETTLE 7 0"));
        other.is_router = true;
        let outcome =
            self.executor.execute(&mut other, &settle, Prefetch::NotStarted, ServerInfo::default);
        let (Reply::Bulk(encoded), batch) = reply_of(outcome) else { panic!("no settlement") };
        (Settlement::decode(&encoded).expect("a settlement"), batch)
    }

    /// Starts a new leader, which has only the sealed batches.
    pub(super) fn fail_over(self) -> Self {
        self.store.sync().expect("synced");
        Self::on(Arc::clone(&self.engine), START_MS)
    }
}

fn answered(reply: &'static str) -> Fate {
    Fate::Answered(reply.into())
}

#[test]
fn a_write_and_its_receipt_are_committed_together() {
    let mut shard = Fixture::with_session();
    for line in ["INCR a", "SETNX a 5", "GET a", "RINGKV.IN 3 INCRBY a 7"] {
        shard.request(line);
    }
    shard.sync();
    shard.request("INCR a");
    let mut shard = shard.fail_over();
    let (settlement, _) = shard.settle();
    let fates = [1, 2, 4, 5].map(|number| settlement.fate(number));
    assert_eq!(fates, [answered(":1\r\n"), answered(":0\r\n"), answered(":7\r\n"), Fate::NoEffect]);
    assert_eq!(shard.call("GET a"), shard.call("ECHO 1"));
}

#[test]
fn a_settlement_waits_for_the_writes_and_ends_them() {
    let mut shard = Fixture::with_session();
    let (_, written) = reply_of(shard.request("INCR a"));
    let (settlement, awaited) = shard.settle();
    assert_eq!((settlement.fate(1), awaited), (answered(":1\r\n"), written));
    assert!(matches!(shard.request("INCR a"), CommandOutcome::Close(_)));
    assert!(shard.executor.overtake(&mut shard.router, &command("INCR a")).is_none());
    assert_eq!(shard.call("GET a"), shard.call("ECHO 1"));
}

#[test]
fn only_writes_and_scripts_that_publish_cause_a_commit() {
    let mut shard = Fixture::with_session();
    for line in ["DEL a", "PUBLISH news hello", "RINGKV.SESSION 7 3 1"] {
        assert_eq!(reply_of(shard.request(line)).1, 0, "{line}");
        assert!(!shard.executor.has_open_writes(), "{line}");
    }
    let (_, batch) = reply_of(shard.request("EVAL return(redis.call('PUBLISH','news','x')) 0"));
    assert_eq!(shard.executor.seal(BlockingLimit::None), Some(batch));
    assert_eq!(shard.fail_over().settle().0.fate(4), answered(":0\r\n"));
}

#[test]
fn a_session_is_forgotten_if_the_router_counts_differently() {
    let mut shard = Fixture::with_session();
    shard.request("INCR a");
    assert!(matches!(reply_of(shard.request("RINGKV.SESSION 7 9 0")).0, Reply::Error(_)));
    assert_eq!(shard.settle().0.fate(1), Fate::Unknown);
    assert!(shard.call("RINGKV.SETTLE 7 0").contains("only a router"));
}

#[test]
fn a_full_disk_suspends_receipts_instead_of_deletes() {
    let mut shard = Fixture::with_session();
    shard.request("MSET a 1 b 2");
    shard.sync();
    shard.engine.faults().free_bytes = Some(0);
    testkit::until("the disk is seen to be full", || shard.store.is_disk_exhausted());
    assert_eq!(reply_of(shard.request("DEL a")).0, Reply::Integer(1));
    shard.sync();
    assert_eq!(reply_of(shard.request("RINGKV.SESSION 7 3 2 WAIT")), (Reply::Ok, 0));
    shard.engine.faults().free_bytes = None;
    testkit::until("the disk has space", || !shard.store.is_disk_exhausted());
    shard.request("RINGKV.SESSION 7 4 2");
    shard.request("DEL b");
    shard.sync();
    let (settlement, _) = shard.fail_over().settle();
    assert_eq!([2, 5].map(|n| settlement.fate(n)), [Fate::Unknown, answered(":1\r\n")]);
}

#[test]
fn a_full_disk_keeps_the_reply_of_a_pop_or_refuses_the_pop() {
    let mut shard = Fixture::with_session();
    shard.limits().max_value_bytes = 1 << 20;
    shard.request(&format!("RPUSH jobs a {}", "x".repeat(5_000)));
    shard.sync();
    shard.engine.faults().free_bytes = Some(0);
    testkit::until("the disk is seen to be full", || shard.store.is_disk_exhausted());
    assert_eq!(reply_of(shard.request("LPOP jobs")).0, Reply::text("a"));
    for line in ["LPOP jobs", "EVAL return(redis.call('LPOP',KEYS[1])) 1 jobs"] {
        let (Reply::Error(text), _) = reply_of(shard.request(line)) else { panic!("{line} ran") };
        assert!(text.starts_with("ERR disk full: there is no room to keep the reply"), "{text}");
    }
    let read = shard.request("EVAL return(redis.call('LINDEX',KEYS[1],0)) 1 jobs");
    assert!(matches!(reply_of(read).0, Reply::Bulk(_)), "a script that only reads needs no room");
    shard.sync();
    let mut shard = shard.fail_over();
    assert_eq!(shard.settle().0.fate(2), answered("$1\r\na\r\n"));
    assert_eq!(shard.call("LLEN jobs"), "1");
}

#[test]
fn the_reply_of_a_pop_counts_as_a_pending_write_and_survives_without_room_for_receipts() {
    let (mut shard, job) = (Fixture::with_session(), "x".repeat(5_000));
    shard.limits().max_value_bytes = 1 << 20;
    shard.request(&format!("SET job {job}"));
    shard.sync();
    shard.executor.state.data.writer.receipts().limit(1_000);
    shard.request("GETDEL job");
    assert!(shard.executor.state.pending_bytes() > job.len());
    let expected = Fate::Answered(format!("$5000\r\n{job}\r\n").into());
    assert_eq!(shard.settle().0.fate(2), expected);
    shard.executor.seal(BlockingLimit::None);
    assert_eq!(shard.settle().0.fate(2), expected);
    assert_eq!(shard.fail_over().settle().0.fate(2), expected);
}

#[test]
fn a_pop_waits_while_the_ledger_is_full() {
    let mut shard = Fixture::with_session();
    shard.request("RPUSH jobs a b");
    shard.executor.state.data.writer.receipts().limit(1);
    shard.request("LPOP jobs");
    shard.sync();
    let slot = range_text(RecordKey::new(b"jobs").point().slot());
    assert_eq!(
        reply_of(shard.request("LPOP jobs")).0,
        Reply::Error(format!("FROZEN {slot}").into())
    );
    assert_eq!(reply_of(shard.request("SET other 1")).0, Reply::Ok);
    shard.request("RINGKV.SESSION 7 5 5");
    shard.request(&format!("RINGKV.RESUME {slot}"));
    assert_eq!(reply_of(shard.request("LPOP jobs")).0, Reply::text("b"));
}

#[test]
fn a_write_is_refused_if_it_and_its_reply_are_too_large_for_one_commit() {
    let (mut shard, value) = (Fixture::with_session(), "x".repeat(9_000));
    shard.limits().max_value_bytes = value.len();
    shard.request(&format!("SET a {value}"));
    let limits = shard.limits();
    (limits.max_working_bytes, limits.max_atomic_bytes, limits.max_value_bytes) =
        (1_000, 6_000, 5_000);
    let (reply, _) = reply_of(shard.request(&format!("GETSET a {}", "y".repeat(5_000))));
    assert!(
        matches!(&reply, Reply::Error(text) if text.starts_with("ERR reply is over the limit"))
    );
    assert_eq!(reply_of(shard.request("GETDEL a")).0, Reply::Bulk(value.into()));
}
