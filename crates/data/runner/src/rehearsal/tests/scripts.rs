use resp::redis::script_sha;

use super::*;
use crate::rehearsal::lookahead::PREDICTIONS_PER_CALL;
use crate::rehearsal::view::MIN_GUESSED_CALLS;

#[test]
fn a_wrong_guess_leaves_no_trace() {
    let mut data = Fixture::new();
    data.call("SET pointer right");
    let text = "local to = call('GET', 'pointer') or 'wrong' call('SET', to, 1) \
                return call('PUBLISH', to, 'm')";
    assert_eq!(data.batch([script(text), plain("MGET right wrong")]), [":2", "1 _"]);
    assert_eq!(data.messages, [command("PUBLISH right m")]);
}

#[test]
fn runs_that_have_guessed_right_are_not_repeated() {
    let mut data = Fixture::new();
    let add = || script("return call('HSET', 'job' .. call('INCR', 'id'), 'f', 1)");
    let mut rehearsal = data.start([plain("SET id 0"), add(), add()]);
    let Progress::Needs(needs) = rehearsal.run(&mut data.scripts, None) else {
        panic!("no misses")
    };
    assert_eq!(rehearsal.n_settled, 1);
    assert_eq!(rehearsal.needing(|point| point == key("job2").point()), [2]);
    data.grant(&mut rehearsal, needs);
    rehearsal.settle();
    assert_eq!(rehearsal.n_settled, 3);
}

#[test]
fn a_wrong_guess_cannot_loop_for_long() {
    let mut data = Fixture::new();
    data.call("SET 1 x");
    for text in [
        "while not call('GET', 1) do end",
        "local i = 1 while not call('GET', i) do i = i + 1 end",
        "if not call('GET', 1) then while true do end end",
    ] {
        assert_eq!(data.one(script(text)), "_");
        assert_eq!(data.rounds.len(), 2);
        assert!(data.rounds[1].keys.len() < 2 * MIN_GUESSED_CALLS as usize);
    }
}

#[test]
fn deleting_the_keys_on_a_list_takes_few_rounds() {
    let mut data = Fixture::new();
    data.call(&format!("RPUSH l {}", elements(0..2_000)));
    data.call(&format!("MSET {}", elements(0..2_000)));
    let text = "local n = 0 for _, key in ipairs(call('LRANGE', 'l', 0, -1)) do \
                n = n + call('DEL', key) end return n";
    assert_eq!(data.one(script(text)), ":1000");
    assert!(data.rounds.len() <= 10, "{}", data.rounds.len());
}

#[test]
fn a_script_that_needs_all_its_declared_values_takes_few_rounds() {
    let mut data = Fixture::new();
    data.call(&format!("MSET {}", elements((0..100).flat_map(|number| [number, 1]))));
    let text = "local n = 0 for _, key in ipairs(KEYS) do n = n + redis.call('GET', key) end \
                return n";
    let keys = elements(0..100);
    let args: Vec<_> = ["EVAL", text, "100"].into_iter().chain(keys.split(' ')).collect();
    assert_eq!(
        data.one(Request::new(CONTEXT, HASH, Body::Command(Command::new(&args)), LIMITS)),
        ":100"
    );
    assert_eq!(data.rounds.len(), 1 + DECLARED_VALUES_ROUND);
}

#[test]
fn random_numbers_are_the_same_in_each_run() {
    let mut data = Fixture::new();
    data.call("SET a 1");
    let text = "call('GET', 'a') call('GET', math.random(1e9)) return 1";
    assert_eq!(data.one(script(text)), ":1");
    assert_eq!(data.rounds.len(), 2);
}

#[test]
fn a_read_only_script_cannot_write() {
    let request = plain("EVAL_RO redis.call('SET','a',1) 0");
    assert!(request.is_read_only());
    assert!(Fixture::new().one(request).contains("not allowed from read-only scripts"));
}

#[test]
fn a_call_by_reference_has_the_flags_of_its_script() {
    let reader = "#!lua flags=no-writes\nreturn 1";
    let writer = "#!lua\nreturn 2";
    let request = |texts: &[&str]| {
        let evals = texts.iter().map(|text| Command::new(&["EVAL", *text, "1", "a"]));
        let digests = texts.iter().map(|text| script_sha(text.as_bytes()));
        let references = digests.map(|sha| command(&format!("EVALSHA {sha} 1 b")));
        let transaction = Transaction::new(Vec::new(), evals.chain(references).collect());
        Request::new(CONTEXT, HASH, Body::Exec(transaction), LIMITS)
    };
    assert!(request(&[reader]).is_read_only());
    assert_eq!(Fixture::new().one(request(&[reader])), ":1 :1");
    let mixed = request(&[reader, writer]);
    let writes = Vec::from_iter(mixed.accesses().map(|(_, may_write)| may_write));
    assert_eq!(writes, [false, true, false, true]);
}

#[test]
fn a_loop_over_an_index_or_a_counter_takes_few_rounds() {
    let mut data = Fixture::new();
    data.one(script(
        "for i = 1, 3000 do local id = redis.sha1hex(i) call('SADD', 'ids', id) \
         call('MSET', 'a:' .. id, 1, id .. ':b', 2, 'n' .. i, 3) end",
    ));
    for body in [
        "for _, id in ipairs(call('SMEMBERS', 'ids')) do \
         n = n + call('GET', 'a:' .. id) + call('GET', id .. ':b')",
        "for i = 1, 3000 do n = n + call('GET', 'n' .. i)",
    ] {
        assert_eq!(data.one(script(&format!("local n = 0 {body} end return n"))), ":9000");
        assert!(data.rounds.len() < 40, "{}", data.rounds.len());
    }
}

#[test]
fn an_unpredictable_chain_takes_one_round_for_each_key() {
    let mut data = Fixture::new();
    data.one(script("for i = 1, 1500 do call('SET', i * 1000, i * 1000 + 1000) end"));
    let text = "local at, n = 1000, 0 while at do at, n = call('GET', at), n + 1 end return n";
    assert_eq!(data.one(script(text)), ":1501");
    assert_eq!(data.rounds.len(), 1_502);
    let n_locked: usize = data.rounds.iter().map(|lock| lock.keys.len()).sum();
    assert!(n_locked <= 1_501 * (1 + PREDICTIONS_PER_CALL), "{n_locked}");
}
