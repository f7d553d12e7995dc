use super::*;

#[test]
fn listings_see_the_writes_of_their_batch() {
    let mut data = Fixture::new();
    data.call("MSET gone 1 kept 1 retyped 1");
    let writes =
        ["DEL gone retyped", "SADD retyped x", "SET kept 2", "SET new 1", "COPY new x DB 1"];
    let reads = ["KEYS [gnx]*", "DBSIZE", "SCAN 0 TYPE set", "SCAN 0 TYPE string MATCH *t*"];
    let replies = data.batch([exec(&[], &writes), exec(&[], &reads)]);
    assert_eq!(replies[1], "new :3 0 retyped 0 kept");
    let lines = ["DEL kept retyped", "RANDOMKEY", "DEL new", "RANDOMKEY", "SCAN x"];
    assert_eq!(data.one(exec(&[], &lines)), ":2 new :1 _ -ERR invalid cursor");
}

#[test]
fn a_scan_returns_each_key_once_in_few_rounds() {
    let mut data = Fixture::new();
    data.one(script("for i = 1, 5000 do call('SET', i, 1) end"));
    let text = "local page, n = {0}, 0 repeat page = call('SCAN', page[1]) \
                for _, key in ipairs(page[2]) do n = n + key end until page[1] == '0' return n";
    assert_eq!(data.one(script(text)), ":12502500");
    assert!(data.rounds.len() <= 5, "{}", data.rounds.len());
}

#[test]
fn only_the_listed_keys_count_toward_the_budget() {
    let mut data = Fixture::new();
    data.one(script("for i = 1, 1000 do call('SET', i, 1) end"));
    data.budget.max_fetched_bytes = 30_000;
    assert!(data.one(script("call('KEYS', '*')")).contains("may read at most"));
    let text = "return {#call('SCAN', 0)[2], call('DBSIZE'), call('KEYS', '77')}";
    assert_eq!(data.one(script(text)), ":10 :1000 77");
}

#[test]
fn a_key_that_is_gone_when_it_is_locked_is_not_listed() {
    let mut data = Fixture::new();
    data.call("MSET gone 1 kept 2");
    let text = "local n = 0 for _, key in ipairs(call('KEYS', '*')) do \
                n = n + call('GET', key) end return n";
    let mut rehearsal = data.start([script(text)]);
    let Progress::Needs(listing) = data.advance(&mut rehearsal) else { panic!("no misses") };
    data.grant(&mut rehearsal, listing);
    data.records.remove(&key("gone"));
    assert_eq!(data.complete(rehearsal), [":2"]);
}
