use super::*;

fn fill(bench: &mut Bench, n_keys: usize) {
    (0..n_keys).for_each(|n| drop(bench.ask(&format!("SET key{n} v"))));
}

/// Runs a chunk. Returns the point at which to continue (`(nil)` at the end) and the result.
fn piece(bench: &mut Bench, line: &str) -> (String, Reply) {
    let Reply::Array(pair) = answer_of(bench.run_as_router(line)).0 else { panic!("{line}") };
    let [next, result] = <[Reply; 2]>::try_from(pair).expect("two elements");
    (show(&next).trim_matches('"').to_owned(), result)
}

/// Runs chunks from the start of the ring to its end.
fn go_around(bench: &mut Bench, name: &str, rest: &str) -> Vec<Reply> {
    let (mut results, mut from) = (Vec::new(), Point::MIN);
    loop {
        let (next, result) = piece(bench, &format!("{name} {from} {} {rest}", Point::MAX));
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
    let mut bench = Bench::new();
    fill(&mut bench, 100);
    bench.settle();
    fill(&mut bench, 20);
    bench.ask("DEL key1 key2");
    bench.ask("SET gone v PXAT 1");
    let counts = go_around(&mut bench, "RINGKV.COUNT", "7");
    assert!(sum(&counts) == 98 && counts.len() >= 14);
    let mut keys = Vec::new();
    for reply in go_around(&mut bench, "RINGKV.SCAN", "7 MATCH key*") {
        let Reply::Array(found) = reply else { panic!("not keys: {reply:?}") };
        keys.extend(found.iter().map(show));
    }
    let n_found = keys.len();
    keys.sort_unstable();
    keys.dedup();
    assert_eq!((n_found, keys.len()), (98, 98));
    assert_eq!(sum(&go_around(&mut bench, "RINGKV.FLUSH", "7")), 98);
    assert_eq!(sum(&go_around(&mut bench, "RINGKV.COUNT", "1000")), 0);
}

#[test]
fn a_chunk_stops_at_the_end_of_its_served_range() {
    let mut bench = Bench::new();
    fill(&mut bench, 10);
    bench.publish(&without("key3"));
    let gap = range_of("key3");
    let whole = format!("RINGKV.COUNT {} 1000", range_text(RingRange::FULL));
    assert_eq!(piece(&mut bench, &whole).0, gap.start().to_string());
    let line = format!("RINGKV.COUNT {} {} 1000", gap.start(), Point::MAX);
    assert_eq!(bench.ask_as_router(&line), format!("MOVED {} 0 ?", range_text(gap)));
    // The point stays blocked until it is resumed.
    bench.publish(&serving());
    for line in [&line, "GET key3"] {
        assert_eq!(bench.ask_as_router(line), format!("FROZEN {}", range_text(gap)));
    }
    bench.ask_as_router(&format!("RINGKV.RESUME {}", range_text(gap)));
    assert_eq!(sum(&go_around(&mut bench, "RINGKV.COUNT", "3")), 10);
}

#[test]
fn a_chunk_stops_before_a_blocked_range() {
    let mut bench = Bench::new();
    fill(&mut bench, 10);
    bench.publish(&frozen("key3"));
    let frozen = format!("FROZEN {}", range_text(range_of("key3")));
    let count = format!("RINGKV.COUNT {} 1", range_text(range_of("key3")));
    assert!(matches!(bench.run(&count), Verdict::Hold(Hold::Segments(_))));
    assert_eq!(bench.ask_as_router(&count), frozen);
    assert_eq!(bench.ask_as_router("SET key3 w"), frozen);
    bench.publish(&serving());
    let flush = format!("RINGKV.FLUSH {} 1000", range_text(RingRange::FULL));
    assert_eq!(piece(&mut bench, &flush).0, range_of("key3").start().to_string());
    assert_eq!(bench.ask("GET key3"), "\"v\"");
    // The range is not blocked on other connections.
    assert!(bench.ask(&flush).starts_with("[(nil), "));
    assert_eq!(bench.ask("GET key3"), "(nil)");
}

#[test]
fn a_chunk_depends_on_the_batches_it_read() {
    let mut bench = Bench::new();
    let count = format!("RINGKV.COUNT {} 1000", range_text(RingRange::FULL));
    assert_eq!(bench.batch_of(&count), 0);
    bench.ask("SET k v");
    assert_eq!(bench.batch_of(&count), 1);
    bench.settle();
    assert_eq!(bench.batch_of(&count), 0);
    bench.ask("DEL k");
    assert_eq!(bench.batch_of(&count), 2);
    assert_eq!(bench.batch_of(&format!("RINGKV.FLUSH {} 10", range_text(range_of("k")))), 2);
}

#[test]
fn a_chunk_covers_one_database_unless_it_flushes_all() {
    let mut bench = Bench::new();
    for (database, n_keys) in [(0, 2), (1, 3), (16, 1)] {
        for n in 0..n_keys {
            bench.ask_as_router(&format!("RINGKV.IN {database} SET k{n} v"));
        }
    }
    let whole = range_text(RingRange::FULL);
    let count = |bench: &mut Bench, database: u8| {
        bench.ask_as_router(&format!("RINGKV.IN {database} RINGKV.COUNT {whole} 10"))
    };
    assert_eq!(
        [0, 1, 16].map(|one| count(&mut bench, one)),
        ["[(nil), 2]", "[(nil), 3]", "[(nil), 1]"]
    );
    assert_eq!(bench.ask_as_router(&format!("RINGKV.COUNT {whole} 10")), "[(nil), 2]");
    let scan = format!("RINGKV.IN 16 RINGKV.SCAN {whole} 10");
    assert_eq!(bench.ask_as_router(&scan), "[(nil), [\"k0\"]]");
    assert_eq!(bench.ask_as_router(&format!("RINGKV.IN 1 RINGKV.FLUSH {whole} 10")), "[(nil), 3]");
    assert_eq!(bench.ask_as_router(&format!("RINGKV.FLUSH {whole} 10 ALL")), "[(nil), 2]");
    assert_eq!(count(&mut bench, 16), "[(nil), 1]", "internal databases are not flushed");
    for line in ["RINGKV.IN 1 PING", "RINGKV.IN x GET k", "RINGKV.IN 1 RINGKV.IN 1 GET k"] {
        assert!(bench.ask_as_router(line).starts_with("ERR RINGKV.IN takes"), "{line}");
    }
}
