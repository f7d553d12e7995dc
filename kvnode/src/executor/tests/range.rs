use router_protocol::listing::ListRequest;

use super::*;

fn fill(fixture: &mut Fixture, n_keys: usize) {
    (0..n_keys).for_each(|n| drop(fixture.call(&format!("SET key{n} v"))));
}

/// Runs a chunk. Returns the point at which to continue (`(nil)` at the end) and the result.
fn chunk(fixture: &mut Fixture, line: &str) -> (String, Reply) {
    let Reply::Array(pair) = reply_of(fixture.run_as_router(line)).0 else { panic!("{line}") };
    let [next, result] = <[Reply; 2]>::try_from(pair).expect("two elements");
    (show(&next).trim_matches('"').to_owned(), result)
}

/// Runs chunks from the start of the ring to its end.
fn run_all_chunks(fixture: &mut Fixture, name: &str, rest: &str) -> Vec<Reply> {
    let (mut results, mut from) = (Vec::new(), Point::MIN);
    loop {
        let (next, result) = chunk(fixture, &format!("{name} {from} {} {rest}", Point::MAX));
        results.push(result);
        if next == "(nil)" {
            return results;
        }
        let next = next.parse().expect("a point");
        assert!(from < next, "the cursor advances");
        from = next;
    }
}

fn sum(results: &[Reply]) -> i64 {
    results.iter().map(|number| show(number).parse::<i64>().expect("a number")).sum()
}

#[test]
fn chunks_cover_the_ring_exactly_once() {
    let mut fixture = Fixture::new();
    fill(&mut fixture, 100);
    fixture.sync();
    fill(&mut fixture, 20);
    fixture.call("DEL key1 key2");
    fixture.call("SET gone v PXAT 1");
    let counts = run_all_chunks(&mut fixture, "RINGKV.COUNT", "7");
    assert!(sum(&counts) == 98 && counts.len() >= 14);
    let mut keys = Vec::new();
    for reply in run_all_chunks(&mut fixture, "RINGKV.SCAN", "7 MATCH key*") {
        let Reply::Array(found) = reply else { panic!("not keys: {reply:?}") };
        keys.extend(found.iter().map(show));
    }
    let n_found = keys.len();
    keys.sort_unstable();
    keys.dedup();
    assert_eq!((n_found, keys.len()), (98, 98));
    run_all_chunks(&mut fixture, "RINGKV.FLUSH", "7");
    assert_eq!(sum(&run_all_chunks(&mut fixture, "RINGKV.COUNT", "1000")), 0);
}

#[test]
fn a_chunk_stops_at_the_end_of_its_served_range() {
    let mut fixture = Fixture::new();
    fill(&mut fixture, 10);
    fixture.publish(&without("key3"));
    let gap = range_of("key3");
    let whole = format!("RINGKV.COUNT {} 1000", range_text(RingRange::FULL));
    assert_eq!(chunk(&mut fixture, &whole).0, gap.start().to_string());
    let line = format!("RINGKV.COUNT {} {} 1000", gap.start(), Point::MAX);
    assert_eq!(fixture.call_as_router(&line), format!("MOVED {} 0 ?", range_text(gap)));
    // The point stays blocked until it is resumed.
    fixture.publish(&serving());
    for line in [&line, "GET key3"] {
        assert_eq!(fixture.call_as_router(line), format!("FROZEN {}", range_text(gap)));
    }
    fixture.call_as_router(&format!("RINGKV.RESUME {}", range_text(gap)));
    assert_eq!(sum(&run_all_chunks(&mut fixture, "RINGKV.COUNT", "3")), 10);
}

#[test]
fn a_chunk_stops_before_a_blocked_range() {
    let mut fixture = Fixture::new();
    fill(&mut fixture, 10);
    fixture.publish(&frozen("key3"));
    let frozen = format!("FROZEN {}", range_text(range_of("key3")));
    let count = format!("RINGKV.COUNT {} 1", range_text(range_of("key3")));
    assert!(matches!(fixture.run(&count), CommandOutcome::Hold(Hold::RangeTable(_))));
    assert_eq!(fixture.call_as_router(&count), frozen);
    assert_eq!(fixture.call_as_router("SET key3 w"), frozen);
    fixture.publish(&serving());
    let count = format!("RINGKV.COUNT {} 1000", range_text(RingRange::FULL));
    assert_eq!(chunk(&mut fixture, &count).0, range_of("key3").start().to_string());
    // The range is not blocked on other connections.
    assert_eq!(fixture.call(&count), "[(nil), 10]");
}

#[test]
fn a_chunk_depends_on_the_batches_it_read() {
    let mut fixture = Fixture::new();
    let count = format!("RINGKV.COUNT {} 1000", range_text(RingRange::FULL));
    assert_eq!(fixture.batch_of(&count), 0);
    fixture.call("SET k v");
    assert_eq!(fixture.batch_of(&count), 1);
    fixture.sync();
    assert_eq!(fixture.batch_of(&count), 0);
    fixture.call("DEL k");
    assert_eq!(fixture.batch_of(&count), 2);
    assert_eq!(fixture.batch_of(&format!("RINGKV.FLUSH {} 10", range_text(range_of("k")))), 2);
}

#[test]
fn a_chunk_covers_one_database_unless_it_flushes_all() {
    let mut fixture = Fixture::new();
    for (database, n_keys) in [(0, 2), (1, 3), (16, 1)] {
        for n in 0..n_keys {
            fixture.call_as_router(&format!("RINGKV.IN {database} SET k{n} v"));
        }
    }
    let whole = range_text(RingRange::FULL);
    let count = |fixture: &mut Fixture, database: u8| {
        fixture.call_as_router(&format!("RINGKV.IN {database} RINGKV.COUNT {whole} 10"))
    };
    assert_eq!(
        [0, 1, 16].map(|one| count(&mut fixture, one)),
        ["[(nil), 2]", "[(nil), 3]", "[(nil), 1]"]
    );
    assert_eq!(fixture.call_as_router(&format!("RINGKV.COUNT {whole} 10")), "[(nil), 2]");
    let scan = format!("RINGKV.IN 16 RINGKV.SCAN {whole} 10");
    assert_eq!(fixture.call_as_router(&scan), "[(nil), [\"k0\"]]");
    fixture.call_as_router(&format!("RINGKV.IN 1 RINGKV.FLUSH {whole} 10"));
    assert_eq!([0, 1].map(|one| count(&mut fixture, one)), ["[(nil), 2]", "[(nil), 0]"]);
    fixture.call_as_router(&format!("RINGKV.FLUSH {whole} 10 ALL"));
    assert_eq!(count(&mut fixture, 0), "[(nil), 0]");
    assert_eq!(count(&mut fixture, 16), "[(nil), 1]", "internal databases are not flushed");
    for line in ["RINGKV.IN 1 PING", "RINGKV.IN x GET k", "RINGKV.IN 1 RINGKV.IN 1 GET k"] {
        assert!(fixture.call_as_router(line).starts_with("ERR RINGKV.IN takes"), "{line}");
    }
}

#[test]
fn a_chunk_passes_a_bounded_number_of_removed_keys() {
    let dir = TempDir::new().unwrap();
    let store = Store::open(dir.path(), StoreConfig::small(Durability::Always)).unwrap();
    let key = |number: u32| RecordKey::of(ring::KeyHash::default(), &number.to_be_bytes());
    store.commit(&Vec::from_iter((0..10_000).map(key).map(store::Op::Remove))).unwrap();
    let mut fixture = Fixture::with_store(store, Arc::default(), START_MS);
    fill(&mut fixture, 10);
    let counts = run_all_chunks(&mut fixture, "RINGKV.COUNT", "1000");
    assert_eq!((sum(&counts), counts.len()), (10, 2));
}

/// Lists the ranges of these keys, which are in the order of the ring.
fn list(fixture: &mut Fixture, keys: &[&str], max_examined: usize, max_found: usize) -> String {
    let ranges = keys.iter().map(|key| range_of(key)).collect();
    let list = ListRequest { ranges, max_examined, max_found }.command(&[]);
    let Fixture { executor, router, .. } = fixture;
    show(&reply_of(executor.execute(router, &list, Prefetch::NotStarted, ServerInfo::default)).0)
}

#[test]
fn a_list_stops_at_its_limits_and_refuses_only_its_first_range() {
    let mut fixture = Fixture::new();
    fixture.call("MSET a 1 b 1 c 1");
    let keys = ["a", "c", "b"];
    assert!(list(&mut fixture, &keys, 9, 9).starts_with(r#"[(nil), ["a", "c", "b"], 3"#));
    assert!(list(&mut fixture, &keys, 9, 0).starts_with("[(nil), [], 3"));
    let stopped = format!(r#"["{}", ["a"], 1"#, range_of("c").start());
    assert!(list(&mut fixture, &keys, 1, 9).starts_with(&stopped));
    assert!(list(&mut fixture, &keys, 9, 1).starts_with(&stopped));
    fixture.publish(&without("c"));
    assert!(list(&mut fixture, &keys, 9, 9).starts_with(&stopped));
    assert!(list(&mut fixture, &keys[1..], 9, 9).starts_with("MOVED"));
}
