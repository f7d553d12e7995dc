use ::transactions::{Lock, LockMode, Request};
use router_protocol::RangeRefusal;
use shard_api::delta::Tag;
use shard_api::quota::{self, DatabaseSize, Quota};
use shard_api::view::watch_changes;

use super::transactions::lock_of;
use super::*;
use crate::eviction::Lane;
use crate::eviction_scan::EvictionScan;

const LIMIT_BYTES: u64 = 100_000;
const FULL: &str = "database 0 has reached its limit of 100000 bytes";

/// One of two shards, whose database 0 has a limit, and the scan that it drives.
struct Limited {
    shard: Fixture,
    scan: EvictionScan,
    max_bytes: u64,
}

impl Limited {
    fn new(policy: &str) -> Self {
        let policies = vec![format!("0={policy}"), "1=allkeys-lru".to_owned()];
        let policies = Policies::try_from(policies).unwrap();
        let mut shard = Fixture::new();
        shard.executor = shard.executor.with_memory(ShardMemory::new(20 << 20, usize::MAX));
        shard.executor = shard.executor.with_eviction(policies);
        let clock = shard.executor.state.data.clock.clone();
        let requests = tokio::sync::mpsc::unbounded_channel().0;
        let scan = EvictionScan { policies, store: shard.store.clone(), clock, requests };
        let mut limited = Self { shard, scan, max_bytes: LIMIT_BYTES };
        limited.poll(DatabaseSize::default());
        limited
    }

    fn poll(&mut self, elsewhere: DatabaseSize) {
        let quotas = [Quota { database: 0, max_bytes: self.max_bytes, n_shards: 2, elsewhere }];
        let watch = quota::attach(&watch_changes(1, Tag::default()), &quotas);
        let Fixture { executor, router, .. } = &mut self.shard;
        let outcome = executor.execute(router, &watch, Prefetch::NotStarted, ServerInfo::default);
        assert!(matches!(outcome, CommandOutcome::WatchView(..)));
    }

    fn next_step(&mut self) -> Option<ScanStep> {
        self.shard.sync();
        let (sender, mut step) = oneshot::channel();
        let request = EvictionRequest::NextStep(Lane::Databases, sender);
        self.shard.executor.control(ControlRequest::Eviction(request));
        step.try_recv().ok()
    }

    /// Takes a step of the scan, and returns whether the shard has needed one.
    fn step(&mut self) -> bool {
        let Some(step) = self.next_step() else { return false };
        let scanned = self.scan.step(&step).0;
        self.shard.control(|is_blocked| {
            ControlRequest::Eviction(EvictionRequest::Evict { scanned, is_blocked })
        });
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

    /// Overwrites a key until the writer must wait, and returns the number of successful writes.
    fn outrun_scan(&mut self) -> u64 {
        let set = format!("SET large {}", "v".repeat(50_000));
        let is_held = |_: &u64| {
            self.shard.sync();
            matches!(self.shard.run(&set), CommandOutcome::Hold(Hold::Eviction))
        };
        (0..100).find(is_held).expect("a hold")
    }

    fn n_evicted(&self) -> u64 {
        self.shard.executor.state.data.stats.lookups.evicted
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
fn an_evicted_collection_counts_whole() {
    let mut limited = Limited::new("allkeys-lru");
    limited.shard.executor.state.data.evictor.quotas.remove([0].into_iter().collect());
    // Each list takes more than one step of the scan, and together they exceed the limit.
    let elements = format!(" {}", "v".repeat(1_000)).repeat(700);
    for number in 0..12 {
        limited.shard.time.advance(2);
        assert_eq!(limited.shard.call(&format!("RPUSH {number}{elements}")), "700");
        limited.shard.sync();
    }
    limited.max_bytes = 7_700_000;
    limited.poll(DatabaseSize::default());
    while limited.step() {}
    assert!((2..=4).contains(&limited.n_evicted()), "{}", limited.n_evicted());
    let size = limited.shard.executor.state.data.evictor.quotas.sizes()[&0];
    assert!(size.bytes >= (12 - limited.n_evicted()) * 700_000, "{size:?}");
}

#[test]
fn a_collection_is_judged_once_at_its_whole_size() {
    let mut limited = Limited::new("allkeys-lru");
    limited.shard.call(&format!("RPUSH list{}", " 0123456789".repeat(1_000)));
    let step = limited.next_step().expect("a step");
    let found = limited.scan.step(&step).0.found;
    let sizes: Vec<u64> = found.iter().map(|it| it.n_bytes).collect();
    assert!(sizes.len() == 1 && sizes[0] > 10_000, "{sizes:?}");
}

#[test]
fn a_writer_that_outruns_the_scan_waits_for_it() {
    let mut limited = Limited::new("noeviction");
    let n_writes = limited.outrun_scan();
    assert!((80..90).contains(&n_writes), "{n_writes}");
    assert!(limited.step());
    assert_eq!(limited.shard.reply("SET k 1"), Reply::Ok);
}

#[test]
fn a_router_is_refused_one_slot_instead_of_being_held() {
    let mut limited = Limited::new("noeviction");
    limited.outrun_scan();
    let slot = RecordKey::of(serving().key_hash(0), b"k").point().slot();
    let refusal = RangeRefusal::Frozen(slot).text_for_router();
    assert_eq!(limited.shard.call_as_router("SET k 1"), refusal);
    assert_eq!(limited.shard.call_as_router("GET k"), refusal, "it must not overtake");
    assert_eq!(limited.shard.call_as_router("GET other"), "(nil)");
    assert!(limited.step());
    limited.shard.call_as_router(&format!("RINGKV.RESUME {}", range_text(slot)));
    assert_eq!(reply_of(limited.shard.run_as_router("SET k 1")).0, Reply::Ok);
}

#[test]
fn a_transaction_is_paced_before_it_has_locks() {
    let mut limited = Limited::new("noeviction");
    limited.outrun_scan();
    let key = |database| RecordKey::of(serving().key_hash(database), b"k");
    let refusal = RangeRefusal::Frozen(key(0).point().slot()).text_for_router();
    limited.shard.expect_step_error(1, &Request::Lock(lock_of([key(1), key(0)])), &refusal);
    limited.shard.grant(2, lock_of([key(1)]));
    limited.shard.grant(3, Lock { mode: LockMode::Soft, ..lock_of([key(0)]) });
}

#[test]
fn the_first_poll_of_a_connection_keeps_the_limits() {
    let mut limited = Limited::new("noeviction");
    let quota =
        Quota { database: 2, max_bytes: 1, n_shards: 1, elsewhere: DatabaseSize::of(1, false) };
    // This limit was last confirmed when the machine started.
    limited.shard.executor.state.data.evictor.quotas.update(
        &[quota],
        |_| DatabaseSize::default(),
        Duration::ZERO,
    );
    limited.shard.run_as_router("RINGKV.WATCH 0");
    limited.shard.call("SELECT 2");
    assert!(limited.shard.call("SET k 1").contains("database full"));
}

#[test]
fn the_key_counts_fill_a_database_until_it_is_measured() {
    for (policy, is_full) in [("noeviction", true), ("allkeys-lru", false)] {
        let mut limited = Limited::new(policy);
        limited.shard.executor.state.data.stats.stored.database_bytes.insert(0, LIMIT_BYTES);
        limited.poll(DatabaseSize::default());
        assert_eq!(limited.shard.call("SET k 1").contains(FULL), is_full, "{policy}");
        assert!(!limited.write("SET k").contains(FULL));
        assert_eq!(limited.n_evicted(), 0);
    }
}
