use super::*;
use crate::eviction::{Lane, Limit as _, Policies, ScanScope};
use crate::eviction_scan::EvictionScan;

const LIMIT_BYTES: u64 = 100_000;

/// A shard whose database 0 evicts, and the scan that it drives.
struct Cache {
    shard: Fixture,
    scan: EvictionScan,
    /// The number of keys that the scan of the cache has passed.
    n_scanned: usize,
}

impl Cache {
    fn new(policy: &str) -> Self {
        Self::on(Fixture::new(), policy)
    }

    fn on(mut shard: Fixture, policy: &str) -> Self {
        let policies = Policies::try_from(vec![format!("0={policy}")]).unwrap();
        shard.executor = shard.executor.with_memory(ShardMemory::new(20 << 20, usize::MAX));
        shard.executor = shard.executor.with_eviction(policies);
        let clock = shard.executor.state.data.clock.clone();
        let requests = tokio::sync::mpsc::unbounded_channel().0;
        let scan = EvictionScan { policies, store: shard.store.clone(), clock, requests };
        let mut cache = Self { shard, scan, n_scanned: 0 };
        cache.set_limit(LIMIT_BYTES);
        cache
    }

    fn set_limit(&mut self, n_bytes: u64) {
        self.shard.executor.control(ControlRequest::Eviction(EvictionRequest::SetLimit(n_bytes)));
    }

    /// Takes a step of the cache's scan, unless the shard needs none.
    fn scan(&mut self) -> Option<ScanResult> {
        self.shard.sync();
        let (sender, mut step) = oneshot::channel();
        self.shard
            .executor
            .control(ControlRequest::Eviction(EvictionRequest::NextStep(Lane::Shard, sender)));
        let scanned = self.scan.step(&step.try_recv().ok()?).0;
        if scanned.step.scope == ScanScope::Others {
            self.evict(scanned);
            return self.scan();
        }
        self.n_scanned += scanned.found.len();
        Some(scanned)
    }

    fn evict(&mut self, scanned: ScanResult) -> bool {
        self.shard.control(|is_blocked| {
            ControlRequest::Eviction(EvictionRequest::Evict { scanned, is_blocked })
        })
    }

    fn settle(&mut self) {
        while let Some(scanned) = self.scan() {
            assert!(!self.evict(scanned));
        }
    }

    fn set(&mut self, key: impl std::fmt::Display) {
        self.shard.time.advance(1);
        assert_eq!(self.shard.reply(&format!("SET {key} {}", "v".repeat(1_000))), Reply::Ok);
        self.settle();
    }

    /// Measures the keys, lowers the limit below their size, and scans them again.
    fn scan_over_limit(&mut self) -> ScanResult {
        self.set_limit(LIMIT_BYTES);
        self.shard.executor.state.data.evictor.measure_again(Duration::ZERO);
        self.settle();
        self.set_limit(1);
        self.scan().unwrap()
    }
}

#[test]
fn keys_that_are_read_stay_and_the_reads_write_nothing() {
    let mut cache = Cache::new("allkeys-lru");
    cache.shard.call("SELECT 1");
    cache.set("permanent");
    cache.shard.call("SELECT 0");
    cache.set("read");
    cache.set("inspected");
    for number in 0..300 {
        cache.set(number);
        cache.shard.call("OBJECT FREQ inspected");
        assert_eq!(cache.shard.call("STRLEN read"), "1000");
        assert!(!cache.shard.executor.has_open_writes());
    }
    assert_eq!(cache.shard.call("EXISTS inspected"), "0");
    let n_evicted = cache.shard.executor.state.data.stats.lookups.evicted;
    assert!((208..230).contains(&n_evicted), "{n_evicted}");
    assert_eq!(cache.shard.executor.state.data.stats.databases.evictions[..2], [n_evicted, 0]);
    let Reply::Verbatim(info) = cache.shard.reply("INFO") else { panic!("not a text") };
    for field in ["maxmemory:100000", "policy:allkeys-lru", &format!("evicted_keys:{n_evicted}")] {
        assert!(info.contains(field), "{field} in {info}");
    }
    cache.shard.call("SELECT 1");
    assert_eq!(cache.shard.call("EXISTS permanent"), "1");
    assert!(cache.shard.call("CONFIG GET maxmemory-policy").contains("noeviction"));
}

#[test]
fn an_eviction_outdates_the_marks_of_its_key() {
    let mut cache = Cache::new("allkeys-lru");
    cache.set("a");
    let mark = cache.shard.new_mark();
    (0..300).for_each(|number| cache.set(number));
    assert_eq!(cache.shard.call("EXISTS a"), "0");
    assert_eq!(cache.shard.read_marked("EXISTS a", mark).1, "(nil)");
}

#[test]
fn a_collection_counts_with_its_pages_and_leaves_them_to_the_collector() {
    let mut cache = Cache::new("allkeys-lru");
    let elements = format!(" {}", "e".repeat(1_000)).repeat(200);
    cache.shard.call(&format!("RPUSH list{elements}"));
    cache.settle();
    assert_eq!(cache.shard.call("EXISTS list"), "0");
    assert_eq!(cache.shard.store.garbage_lists(None).count(), 1);
    (0..50).for_each(|number| cache.set(number));
    assert_eq!(cache.shard.executor.state.data.stats.lookups.evicted, 1, "garbage does not count");
}

#[test]
fn collections_that_are_written_during_every_lap_do_not_outgrow_the_limit() {
    const ELEMENT_BYTES: u64 = 1_000;
    let element = "e".repeat(ELEMENT_BYTES as usize);
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-ttl"] {
        let mut cache = Cache::new(policy);
        cache.settle();
        for _ in 0..100 {
            let scanned = cache.scan();
            let mut n_elements = 0;
            for list in 0..3 {
                cache.shard.time.advance(2);
                // The write is held if the scan is behind.
                cache.shard.run(&format!("RPUSH {list} {element}"));
                cache.shard.call(&format!("EXPIRE {list} 100"));
                n_elements += cache.shard.call(&format!("LLEN {list}")).parse::<u64>().unwrap();
            }
            assert!(n_elements * ELEMENT_BYTES < LIMIT_BYTES * 3 / 2, "{policy}");
            assert!(scanned.is_none_or(|scanned| !cache.evict(scanned)));
        }
        assert!(cache.shard.executor.state.data.stats.lookups.evicted > 0, "{policy}");
    }
}

#[test]
fn a_key_that_loses_its_ttl_stays_even_if_any_key_is_evicted() {
    let mut cache = Cache::new("volatile-ttl");
    cache.shard.call("SET k v EX 100");
    let mut scanned = cache.scan_over_limit();
    while !cache.shard.executor.state.data.evictor.shard.selects_any() {
        cache.shard.time.advance(2);
        cache.shard.call("EXPIRE k 100");
        cache.evict(scanned);
        scanned = cache.scan().unwrap();
    }
    cache.shard.call("PERSIST k");
    cache.evict(scanned);
    cache.settle();
    assert_eq!(cache.shard.call("EXISTS k"), "1");
}

#[test]
fn a_key_that_has_changed_since_the_scan_stays() {
    let mut cache = Cache::new("volatile-ttl");
    cache.shard.call("SET k v EX 100");
    let scanned = cache.scan_over_limit();
    cache.shard.call("PERSIST k");
    cache.evict(scanned);
    cache.settle();
    assert_eq!(cache.shard.call("EXISTS k"), "1");
}

#[test]
fn a_key_is_evicted_only_while_it_is_served_and_a_handoff_learns_of_it() {
    let mut cache = Cache::new("volatile-ttl");
    cache.shard.call("SET k v EX 100");
    for range_table in [frozen("k"), without("k")] {
        cache.shard.publish(&serving());
        let scanned = cache.scan_over_limit();
        cache.shard.publish(&range_table);
        assert!(cache.evict(scanned));
    }
    cache.shard.publish(&serving());
    assert_eq!(cache.shard.call("EXISTS k"), "1");
    let queue = cache.shard.open_capture(range_of("k").into(), 1 << 20);
    cache.settle();
    assert_eq!(cache.shard.stored("k").map(|tombstone| tombstone.value), Some(None));
    assert_eq!(queue.drain_durable(u64::MAX, usize::MAX).len(), 1);
}

#[test]
fn writes_that_add_data_wait_while_the_scan_is_behind() {
    let mut cache = Cache::new("allkeys-lru");
    cache.shard.call(&format!("SET large {}", "v".repeat(2 * LIMIT_BYTES as usize)));
    for line in ["SET k v", "EVAL return 0"] {
        assert!(matches!(cache.shard.run(line), CommandOutcome::Hold(Hold::Eviction)), "{line}");
    }
    assert_eq!([cache.shard.call("DEL k"), cache.shard.call("EXISTS large")], ["0", "1"]);
    cache.settle();
    cache.set("k");
}

#[test]
fn object_reports_accesses_with_and_without_eviction() {
    for mut shard in [Fixture::new(), Cache::new("allkeys-lfu").shard] {
        shard.call("SET hot v");
        shard.call("SET cold v");
        shard.time.advance(5_000);
        (0..254).for_each(|_| drop(shard.call("GET hot")));
        let mut ask = |what| ["hot", "cold"].map(|key| shard.call(&format!("OBJECT {what} {key}")));
        assert_eq!(ask("FREQ"), ["64", "8"]);
        assert_eq!(ask("IDLETIME"), ["0", "5"]);
    }
}

#[test]
fn touch_resets_the_idle_time_even_while_few_accesses_are_sampled() {
    let mut shard = Fixture::new();
    shard.call("SET key v");
    (0..8_000).for_each(|_| drop(shard.call("GET other")));
    for _ in 0..8 {
        shard.time.advance(5_000);
        shard.call("TOUCH key");
        assert_eq!(shard.call("OBJECT IDLETIME key"), "0");
    }
}

#[test]
fn the_scan_of_a_small_cache_does_not_grow_with_the_other_databases() {
    let [few, many] = [2_000, 6_000].map(|n_others| {
        let mut cache = Cache::new("allkeys-lru");
        let mut reindexing = store::Reindexing::new([0].into_iter().collect());
        while !reindexing.is_finished() {
            cache.shard.store.reindex_step(&mut reindexing).unwrap();
        }
        cache.shard.call("SELECT 1");
        for number in 0..n_others {
            cache.shard.call(&format!("SET {number} value"));
            cache.shard.sync();
        }
        cache.shard.call("SELECT 0");
        let elements: String = (0..100).map(|number| format!(" {number:0100}")).collect();
        assert_eq!(cache.shard.call(&format!("RPUSH paged{elements}")), "100");
        cache.settle();
        assert_eq!(cache.shard.call("EXISTS paged"), "0", "its pages exceed the allowance");
        (0..50).for_each(|number| cache.set(number));
        assert!(cache.shard.executor.state.data.stats.lookups.evicted > 40);
        cache.n_scanned
    });
    assert!(few < 2_000 && many < 2 * few, "{few} and {many}");
}

#[test]
fn a_step_passes_a_bounded_number_of_removed_keys() {
    let dir = TempDir::new().unwrap();
    let store = Store::open(dir.path(), StoreConfig::small(Durability::Always)).unwrap();
    let key = |number: u32| RecordKey::of(ring::KeyHash::default(), &number.to_be_bytes());
    store.commit(&Vec::from_iter((0..1_000).map(key).map(store::Op::Remove))).unwrap();
    let mut cache = Cache::on(Fixture::with_store(store, Arc::default(), START_MS), "allkeys-lru");
    for ends_lap in [false, true] {
        let scanned = cache.scan().unwrap();
        assert_eq!((scanned.found.len(), scanned.step.after.is_none()), (0, ends_lap));
        cache.evict(scanned);
    }
}
