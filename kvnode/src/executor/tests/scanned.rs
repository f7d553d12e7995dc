//! Tests of running the chunks of SCAN, KEYS and DBSIZE on another thread.

use router_protocol::listing::{ListReply, ListRequest};

use super::*;

impl Fixture {
    /// Runs a request on the data thread. An error is the outcome that is not a reply.
    pub(super) fn list(&mut self, request: &ListRequest) -> Result<ListReply, CommandOutcome> {
        let (command, prefetch) = (request.command(&[]), Prefetch::AfterMiss);
        match self.executor.execute(&mut self.client, &command, prefetch, ServerInfo::default) {
            CommandOutcome::Reply(reply, _) => {
                let mut frame = bytes::BytesMut::new();
                reply.encode(&mut frame, resp::Protocol::Resp2);
                Ok(ListReply::parse(resp::Value::parse(&frame.freeze()).unwrap()).unwrap())
            }
            other => Err(other),
        }
    }
}

fn large_shard() -> Fixture {
    let mut shard = Fixture::new();
    for line in ["SET a 1", "SET b 2 PX 10", "HSET h f v", "HPEXPIRE h 20 FIELDS 1 f"] {
        shard.call(line);
    }
    shard.sync();
    shard.executor.listings.table_bytes = u64::MAX;
    shard
}

/// Counts the keys after `meanwhile`. Also returns whether the other thread's result was used.
fn count_after(meanwhile: impl FnOnce(&mut Fixture)) -> (usize, bool) {
    let mut shard = large_shard();
    let count = ListRequest { ranges: vec![RingRange::FULL], max_examined: 100, max_found: 0 };
    let job = shard.executor.plan_listing(0, &count.command(&[])).unwrap();
    shard.executor.listings.add_scanned(job.run(&shard.store));
    meanwhile(&mut shard);
    let n_scans = shard.engine.faults().n_scans;
    let done = shard.list(&count).unwrap();
    (done.n_examined, shard.engine.faults().n_scans == n_scans)
}

#[test]
fn the_result_of_another_thread_is_used_only_while_it_is_current() {
    assert_eq!(count_after(|shard| shard.time.advance(9)), (3, true));
    assert_eq!(count_after(|shard| shard.time.advance(10)), (2, false));
    assert_eq!(count_after(|shard| shard.time.advance(20)), (1, false));
    assert_eq!(count_after(|shard| drop(shard.call("SET uncommitted 1"))), (4, false));
    let commit = |shard: &mut Fixture| {
        shard.call("DEL a");
        shard.sync();
    };
    assert_eq!(count_after(commit), (2, false));
    let flush = |shard: &mut Fixture| {
        shard.call(&format!("RINGKV.FLUSH {} {} 100 ALL", Point::MIN, Point::MAX));
    };
    assert_eq!(count_after(flush), (0, false));
}

#[test]
fn the_data_thread_of_a_large_shard_does_not_scan_for_a_router() {
    let mut shard = large_shard();
    let middle = Point(1 << 127);
    let halves = [(Point::MIN, middle.previous().unwrap()), (middle, Point::MAX)];
    let ranges = halves.map(|(start, last)| RingRange::new(start, last).unwrap()).to_vec();
    let request = ListRequest { ranges, max_examined: 10, max_found: 10 };
    let command = request.command(&["MATCH".into(), "[ah]".into()]);
    let execute = |shard: &mut Fixture, prefetch| {
        let n_scans = shard.engine.faults().n_scans;
        let outcome =
            shard.executor.execute(&mut shard.client, &command, prefetch, ServerInfo::default);
        (outcome, shard.engine.faults().n_scans - n_scans)
    };
    let (expected, n_scans) = execute(&mut shard, Prefetch::AfterMiss);
    assert_eq!(n_scans, 2);
    assert!(matches!(
        execute(&mut shard, Prefetch::NotStarted),
        (CommandOutcome::Hold(Hold::Read), 0)
    ));
    let job = shard.executor.plan_listing(0, &command).unwrap();
    shard.executor.listings.add_scanned(job.run(&shard.store));
    let (outcome, n_scans) = execute(&mut shard, Prefetch::AfterMiss);
    assert_eq!((reply_of(outcome).0, n_scans), (reply_of(expected).0, 0));
}
