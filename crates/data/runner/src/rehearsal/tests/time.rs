use super::*;
use crate::rehearsal::clock::{MAX_AGE_MICROS, MAX_SKEW_MICROS};

/// Applies commands at 1,000 ms. From then on, each round takes 10 ms.
fn after(lines: &[&str]) -> Fixture {
    let mut data = Fixture::new();
    data.batch(lines.iter().copied().map(plain));
    Fixture { round_micros: 10_000, ..data }
}

#[test]
fn each_request_has_its_own_time_after_its_last_lock() {
    let request = || script("local time = call('TIME') call('INCR', 'n') return time[2]");
    assert_eq!(after(&[]).batch([request(), request()]), ["20001", "20002"]);
}

#[test]
fn whatever_expires_between_two_locks_has_expired_for_the_whole_request() {
    let mut data = after(&[
        "SET key 1 PX 15",
        "HSETEX all PX 15 FIELDS 1 f 1",
        "HSETEX some PX 15 FIELDS 1 f 1",
        "HSET some g 1",
    ]);
    let lines = ["EXISTS key all", "HLEN all", "HLEN some", "EVAL redis.call('GET','late') 0"];
    assert_eq!(data.one(exec(&[], &lines)), ":0 :0 :1 _");
    assert!(!data.records.contains_key(&key("key")) && !data.records.contains_key(&key("all")));
}

#[test]
fn a_watched_key_that_expires_between_two_locks_has_changed() {
    let mut data = after(&["SET lease 1 PX 15"]);
    let request = exec(&[("lease", VERSION)], &["EVAL return(redis.call('INCR','late')) 0"]);
    assert_eq!(data.one(request), "_");
}

#[test]
fn a_script_that_names_keys_after_the_time_ends() {
    let mut data = after(&[]);
    let reply = data.one(script("local name = call('TIME')[2] call('INCR', name) return name"));
    assert_eq!(data.writes.len(), 1);
    assert_eq!((reply.as_str(), data.now), ("50000", 1_040_000));
    assert!(data.commit_wait > Duration::from_millis(10));
}

#[test]
fn a_new_ttl_does_not_include_a_long_wait_for_its_key() {
    let mut data = Fixture { round_micros: 2 * MAX_AGE_MICROS, ..Fixture::new() };
    data.one(script("call('SET', 'late', 1, 'PX', 7)"));
    assert_eq!(data.records[&key("late")].expiry_ms, Some(data.now / 1_000 + 7));
}

#[test]
fn only_a_request_that_reveals_the_time_waits_for_the_slower_clock() {
    for (call, waits) in [("'TIME'", true), ("'GET', 'brief'", true), ("'GET', 'long'", false)] {
        let data = after(&["SET brief 1 PX 90", "SET long 1 EX 9", "SET far 1"]);
        let mut data = Fixture { offset_micros: MAX_SKEW_MICROS.cast_signed(), ..data };
        data.one(script(&format!("if call('GET', 'far') then call({call}) end")));
        assert_eq!(data.commit_wait >= Duration::from_millis(60), waits, "{call}");
    }
}

#[test]
fn a_clock_that_is_far_off_affects_only_the_keys_of_its_shard() {
    for offset_ms in [3_600_000, -900] {
        let data = after(&["SET near 1 EX 5", "HSETEX hash EX 5 FIELDS 1 f 1", "SET far 1"]);
        let mut data = Fixture { offset_micros: offset_ms * 1_000, ..data };
        let text = "return call('GETEX', 'far', 'PX', 500) and \
                    {call('HLEN', 'hash'), call('PEXPIRE', 'near', 500), call('TIME')[1]}";
        assert_eq!(data.one(script(text)), ":1 :1 1");
        assert_eq!(data.records[&key("near")].expiry_ms, Some(1_530));
        assert_eq!(data.records[&key("far")].expiry_ms, 1_520_u64.checked_add_signed(offset_ms));
        assert_eq!(data.commit_wait, Duration::ZERO);
    }
}

#[test]
fn a_script_that_names_more_keys_after_the_time_than_it_may_guess_ends() {
    let mut data = after(&[]);
    let text =
        "local time = call('TIME')[2] for i = 1, 1100 do call('SET', time .. ':' .. i, 1) end";
    assert_eq!((data.one(script(text)).as_str(), data.writes.len()), ("_", 1_100));
}
