use resp::redis::MAX_SCRIPT_BYTES;

use super::*;

/// Stores the keys a to d, of which a transaction may read three and write two.
fn tight() -> Fixture {
    let mut data = Fixture::new();
    data.batch(["a", "b", "c", "d"].map(|key| plain(&format!("SETRANGE {key} 9999 x"))));
    data.budget = Budget { max_fetched_bytes: 35_000, max_written_bytes: 25_000 };
    data.grant_bytes = 0;
    data
}

#[test]
fn a_request_that_reads_too_much_is_refused_before_it_fetches() {
    let mut data = tight();
    let replies = data.batch(["MGET a b c d", "DEL a"].map(plain));
    assert!(replies[0].starts_with("too large") && replies[0].contains("read at most 35000"));
    assert_eq!((replies[1].as_str(), data.rounds.len(), data.writes.len()), ("deferred", 1, 0));
    assert_eq!(data.batch(["SET e 1", "MGET a b c d"].map(plain)), ["+OK", "deferred"]);
}

#[test]
fn a_string_whose_pages_would_exceed_the_limit_stays_one_record() {
    let mut data = tight();
    data.call(&format!("SET long {}", "x".repeat(24_900)));
    assert_eq!((data.call("APPEND long y").as_str(), data.writes.len()), (":24901", 1));
}

#[test]
fn the_rounds_of_a_script_do_not_shrink_near_the_limit() {
    for (n_keys, fits) in [(900, true), (1_010, false)] {
        let mut data = tight();
        let reply = data.one(script(&format!("for i = 1, {n_keys} do call('DEL', i) end")));
        assert_eq!(reply == "_", fits, "{reply}");
        assert!(data.rounds.len() <= 3, "{}", data.rounds.len());
    }
}

#[test]
fn a_large_round_is_asked_for_in_parts() {
    let mut data = Fixture::new();
    let numbers: Vec<_> = (0..=MAX_PART_KEYS).map(|number| number.to_string()).collect();
    data.batch([&format!("RPUSH l {}", numbers.join(" ")), "SET 77 -1"].map(plain));
    assert_eq!(data.call("SORT l BY * LIMIT 0 1"), "77");
    let sizes: Vec<_> = data.rounds.iter().map(|lock| lock.keys.len()).collect();
    assert!(sizes.ends_with(&[MAX_PART_KEYS, 1]), "{sizes:?}");
}

#[test]
fn values_of_other_requests_do_not_count_against_the_first() {
    let mut data = Fixture { grant_bytes: 20_000, ..tight() };
    let first = script("return call('EXISTS', 'a', 'b') > 0 and #call('MGET', 'a', 'b')[2]");
    let replies = data.batch([first, plain("MGET c d")]);
    assert_eq!(replies, [":10000", "deferred"]);
}

#[test]
fn writes_beyond_the_budget_are_deferred_or_refused() {
    let mut data = tight();
    let lines = ["COPY a x", "COPY a y", "COPY a z", "DEL a"];
    assert!(data.one(exec(&[], &lines)).starts_with("too large -EXECABORT"));
    assert_eq!(data.writes, []);
    assert_eq!(data.batch(lines.map(plain)), [":1", ":1", "deferred", "deferred"]);
    assert_eq!(data.writes.len(), 2);
}

#[test]
fn large_replies_end_a_batch() {
    let replies = tight().batch(["GET a"; 3].map(plain));
    assert_eq!((replies[1].len(), replies[2].as_str()), (10_000, "deferred"));
}

#[test]
fn a_chain_of_keys_leaves_its_batch_and_is_limited() {
    let mut data = Fixture::new();
    data.one(script("for i = 1, 20 do call('SET', i, i + 1) end"));
    let chain = || script("local at = 1 while at do at = call('GET', at) end return 1");
    assert_eq!(data.batch([plain("INCR n"), chain()]), [":1", "deferred"]);
    assert_eq!(data.batch([chain(), plain("INCR n")]), [":1", "deferred"]);
    assert_eq!(data.writes, []);
    data.budget.max_fetched_bytes = 600;
    assert!(data.one(chain()).contains("may read at most 600 bytes"));
}

#[test]
fn a_brief_run_leaves_a_long_script_to_another_thread() {
    let mut data = Fixture::new();
    let mut endless = script("call('INCR', 'n') while true do end");
    endless.limits.max_transaction_time = Duration::from_millis(20);
    let mut rehearsal = data.start([plain("INCR n"), endless, plain("SET lock 1 PX 9")]);
    assert!(rehearsal.run_briefly(&mut data.scripts).is_none());
    let replies = data.complete(rehearsal);
    assert!(replies[1].contains("ran for too long"));
    assert_eq!(replies[2], "deferred");
    assert_eq!(data.call("GET n"), "1");
}

/// Lua takes quadratic time to compile a chain of conditions.
fn slow_to_compile() -> Request {
    script(&format!("local a return a{}", " and a".repeat(MAX_SCRIPT_BYTES / 8)))
}

#[test]
fn compiling_counts_toward_the_time_limit_and_earns_a_penalty() {
    let mut data = Fixture::new();
    let limits = Limits { max_transaction_time: Duration::from_millis(50), ..LIMITS };
    let [first, second] = [1, 2].map(|client| {
        let context = RequestContext { user: 7, client, ..CONTEXT };
        Request::new(context, HASH, slow_to_compile().body().clone(), limits)
    });
    let started = thread_time();
    let reply = data.one(first);
    assert!(reply.contains("takes too long to compile"), "{reply}");
    assert!(thread_time() - started < Duration::from_secs(1));
    let reply = data.one(second);
    assert!(reply.contains("was not started"), "{reply}");
}

#[test]
fn a_brief_run_leaves_a_long_compilation_to_another_thread() {
    let mut data = Fixture::new();
    let mut rehearsal = data.start([slow_to_compile()]);
    let started = thread_time();
    assert!(rehearsal.run_briefly(&mut data.scripts).is_none());
    assert!(thread_time() - started < Duration::from_secs(1));
}

#[test]
fn an_ordinary_script_of_the_largest_size_runs() {
    let line = "n = n + 1 -- a line of ordinary length\n";
    let n_lines = (MAX_SCRIPT_BYTES - 100) / line.len();
    let request = script(&format!("local n = 0 {} return n", line.repeat(n_lines)));
    assert_eq!(Fixture::new().one(request), format!(":{n_lines}"));
}

#[test]
fn a_json_path_that_overruns_earns_a_penalty() {
    let mut data = Fixture::new();
    assert_eq!(data.call(&format!("JSON.SET d $ [{}0]", "0,".repeat(50_000))), "+OK");
    let limits = Limits { max_transaction_time: Duration::from_millis(500), ..LIMITS };
    let [first, second] = [1, 2].map(|client| {
        let context = RequestContext { user: 7, client, ..CONTEXT };
        data.one(Request::new(
            context,
            HASH,
            Body::Command(command("JSON.GET d $[?@<$.*]")),
            limits,
        ))
    });
    assert!(first.contains("the command ran for too long"), "{first}");
    assert!(second.contains("this user's paths keep reaching"), "{second}");
}
