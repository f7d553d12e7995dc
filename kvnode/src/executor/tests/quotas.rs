use shard_api::delta::Tag;
use shard_api::quota::{self, DatabaseSize, Quota};
use shard_api::view::watch_changes;

use super::*;
use crate::eviction_scan::EvictionScan;

const LIMIT_BYTES: u64 = 100_000;
const FULL: &str = "database 0 has reached its limit of 100000 bytes";

/// One of two shards, whose database 0 has a limit, and the scan that it drives.
struct Limited {
    shard: Fixture,
    scan: EvictionScan,
}

impl Limited {
    fn new(policy: &str) -> Self {
        let policies = vec![format!("0={policy}"), "1=allkeys-lru".to_owned()];
        let policies = Policies::try_from(policies).unwrap();
        let mut shard = Fixture::new();
        shard.executor = shard.executor.with_memory(ShardMemory::new(20 << 20, usize::MAX));
        shard.executor = shard.executor.with_eviction(policies);
        let clock = shard.executor.data.clock.clone();
        let requests = tokio::sync::mpsc::unbounded_channel().0;
        let scan = EvictionScan { policies, store: shard.store.clone(), clock, requests };
        let mut limited = Self { shard, scan };
        limited.poll(DatabaseSize::default());
        limited
    }

    fn poll(&mut self, elsewhere: DatabaseSize) {
        let quotas = [Quota { database: 0, max_bytes: LIMIT_BYTES, n_shards: 2, elsewhere }];
        let watch = quota::attach(&watch_changes(1, Tag::default()), &quotas);
        let Fixture { executor, router, .. } = &mut self.shard;
        let outcome = executor.execute(router, &watch, Prefetch::NotStarted, ServerInfo::default);
        assert!(matches!(outcome, CommandOutcome::WatchView(..)));
    }

    /// Takes a step of the scan, and returns whether the shard has needed one.
    fn step(&mut self) -> bool {
        self.shard.sync();
        let (sender, mut step) = oneshot::channel();
        let request = EvictionRequest::NextQuotaStep(sender);
        self.shard.executor.control(ControlRequest::Eviction(request));
        self.shard.executor.idle_quota_scan = None;
        let Ok(step) = step.try_recv() else { return false };
        self.shard.executor.end_quota_step(self.scan.quota_step(step).0);
        true
    }

    /// Lets the scan catch up, and then runs a command with a last argument of 1,000 bytes.
    fn write(&mut self, start: &str) -> String {
        while self.step() {}
        self.shard.time.advance(2);
        self.shard.call(&format!("{start} {}", "v".repeat(1_000)))
    }

    /// Writes until the database is full, and returns the number of successful writes.
    fn fill(&mut self, start: impl Fn(u64) -> String) -> u64 {
        (0..200).find(|number| self.write(&start(*number)).contains(FULL)).expect("a refusal")
    }

    fn n_evicted(&self) -> u64 {
        self.shard.executor.data.stats.lookups.evicted
    }
}

#[test]
fn a_database_fills_up_however_its_keys_are_spread() {
    let starts: [fn(u64) -> String; 3] =
        [|n| format!("SET {n}"), |n| format!("SET {{tag}}{n}"), |_| "RPUSH list".to_owned()];
    for start in starts {
        let n_writes = Limited::new("noeviction").fill(start);
        assert!((80..115).contains(&n_writes), "{}: {n_writes}", start(0));
    }
}

#[test]
fn the_other_shards_count_and_overwrites_do_not() {
    let mut limited = Limited::new("noeviction");
    limited.poll(DatabaseSize::of(LIMIT_BYTES / 2, false));
    for _ in 0..150 {
        assert!(!limited.write("SET same").contains(FULL));
    }
    let n_writes = limited.fill(|n| format!("SET {n}"));
    assert!((40..60).contains(&n_writes), "{n_writes}");
}

#[test]
fn a_full_database_refuses_only_its_own_growth_and_only_until_keys_are_deleted() {
    let mut limited = Limited::new("volatile-lru");
    limited.fill(|_| "RPUSH list".to_owned());
    let script = Command::new(&["EVAL", "return redis.call('SET', KEYS[1], 1)", "1", "k"]);
    assert!(limited.shard.call_command(&script).contains(FULL));
    limited.shard.call("MULTI");
    limited.shard.call("SET k 1");
    assert!(limited.shard.call("EXEC").contains(FULL));
    assert!(limited.shard.call("LPOP list").contains("vvv"));

    limited.shard.call("SELECT 1");
    assert_eq!(limited.shard.reply("SET k 1"), Reply::Ok);
    assert!(limited.shard.call("COPY k k DB 0").contains(FULL));
    limited.shard.call("SELECT 0");

    assert_eq!(limited.shard.call("DEL list"), "1");
    while !limited.step() {}
    assert!(!limited.write("SET k").contains(FULL));
    assert_eq!(limited.n_evicted(), 0);
}

#[test]
fn a_cache_evicts_its_own_least_recently_used_keys() {
    let mut limited = Limited::new("allkeys-lru");
    limited.shard.call("SELECT 1");
    limited.write("SET oldest");
    limited.shard.call("SELECT 0");
    limited.write("SET read");
    for number in 0..300 {
        assert!(!limited.write(&format!("SET {number}")).contains(FULL));
        assert_eq!(limited.shard.call("STRLEN read"), "1000");
    }
    assert!((200..230).contains(&limited.n_evicted()), "{}", limited.n_evicted());
    limited.shard.call("SELECT 1");
    assert_eq!(limited.shard.call("EXISTS oldest"), "1");
}

#[test]
fn a_writer_that_outruns_the_scan_waits_for_it() {
    let mut limited = Limited::new("noeviction");
    let set = |number| format!("SET {number} {}", "v".repeat(1_000));
    let is_held = |outcome| matches!(outcome, CommandOutcome::Hold(Hold::Eviction));
    let n_writes = (0..100).find(|number: &u64| is_held(limited.shard.run(&set(*number))));
    assert!(n_writes.is_some_and(|n_writes| (40..55).contains(&n_writes)), "{n_writes:?}");
    assert!(limited.step());
    assert_eq!(limited.shard.reply(&set(100)), Reply::Ok);
}

#[test]
fn limits_wait_for_the_finalization() {
    let mut limited = Limited::new("noeviction");
    limited.shard.executor.data.quotas = Quotas::default();
    limited.shard.publish(&serving_at(ClusterVersion::V0_4));
    limited.poll(DatabaseSize::of(LIMIT_BYTES, false));
    assert_eq!(limited.shard.reply("SET k 1"), Reply::Ok);
}
