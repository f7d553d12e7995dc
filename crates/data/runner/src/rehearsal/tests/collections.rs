use super::*;
use crate::rehearsal::hints::{MAX_COLLECTIONS, MAX_PAGES};

/// Creates a collection of three levels.
fn filled(prefix: &str) -> Fixture {
    let mut data = Fixture::new();
    data.call(&format!("{prefix} {}", elements(0..3_000)));
    data
}

#[test]
fn reading_a_range_takes_one_round_for_each_level() {
    let mut data = filled("RPUSH l");
    assert_eq!(data.call("LRANGE l 0 -1"), elements(0..3_000));
    assert_eq!(data.rounds.len(), 3);
    data.call("LLEN l");
    assert!(data.rounds[0].pages.len() <= MAX_PAGES);
}

#[test]
fn scattered_members_take_one_round_for_each_level() {
    let mut data = filled("SADD s");
    assert_eq!(data.call(&format!("SADD s {}", elements(2_980..3_010))), ":10");
    assert_eq!(data.rounds.len(), 3);
    assert_eq!(data.call("SCARD s"), ":3010");
}

#[test]
fn a_small_set_fetches_only_the_pages_of_its_members_from_a_large_one() {
    for n_members in [1_000, 10_000] {
        let mut data = Fixture::new();
        for first in (0..n_members).step_by(1_000) {
            data.call(&format!("SADD large {}", elements(first..first + 1_000)));
        }
        data.call(&format!("SADD small {}", elements([1, 2, 3, 4, 5, 6, 7, 20_000])));
        for (line, expected) in [
            ("SINTERCARD 2 large small", ":7".to_owned()),
            ("ZINTERCARD 2 large small", ":7".to_owned()),
            ("SDIFF small large", elements([20_000])),
        ] {
            data.hints.0.clear();
            assert_eq!(data.call(line), expected);
            let n_pages: usize = data.rounds.iter().map(|round| round.pages.len()).sum();
            assert!(data.rounds.len() <= 5 && n_pages <= 32, "{}, {n_pages}", data.rounds.len());
        }
    }
}

#[test]
fn a_collection_changes_slots_in_a_logarithmic_number_of_rounds() {
    let mut data = filled("RPUSH l");
    assert_eq!(data.call("RENAME l m"), "+OK");
    assert!(data.rounds.len() <= 14, "{}", data.rounds.len());
    assert_eq!(data.call("LRANGE m 0 -1"), elements(0..3_000));
}

#[test]
fn a_collection_moves_to_a_colocated_database() {
    let mut data = filled("RPUSH l");
    let in_database = |database, line| {
        let hash = KeyHash { colocated: DatabaseSet::from_iter([1]), database, ..HASH };
        Request::new(
            RequestContext::anonymous(hash.database),
            hash,
            Body::Command(command(line)),
            LIMITS,
        )
    };
    assert_eq!(data.one(in_database(0, "MOVE l 1")), ":1");
    let replies = data.batch([0, 1].map(|database| in_database(database, "LINDEX l 1500")));
    assert_eq!(replies, ["_", &elements([1_500])]);
}

#[test]
fn the_pages_of_a_busy_queue_are_predicted() {
    let mut data = filled("RPUSH q");
    for turn in 0..20 {
        data.batch((0..15).map(|_| plain(&format!("RPUSH q {}", elements([0])))));
        let n_rounds = data.rounds.len();
        let popped = data.batch((0..15).map(|_| plain("LPOP q")));
        assert_eq!(popped.join(" "), elements(15 * turn..15 * (turn + 1)));
        assert!(turn == 0 || n_rounds + data.rounds.len() == 2, "turn {turn}");
    }
}

#[test]
fn a_predicted_page_is_ignored_unless_its_head_is_locked() {
    let mut data = filled("RPUSH {t}a");
    data.call("LINDEX {t}a 0");
    let head = data.records.remove(&key("{t}a")).unwrap();
    data.records.insert(key("{t}b"), head);
    let rehearsal = data.start([plain("LLEN {t}a"), script("return call('LINDEX', '{t}b', 0)")]);
    assert!(!data.rounds[0].pages.is_empty());
    data.call("LSET {t}b 0 new");
    assert_eq!(data.complete(rehearsal), [":0", "new"]);
}

#[test]
fn hints_are_bounded() {
    let mut data = Fixture::new();
    for list in 0..=MAX_COLLECTIONS {
        data.call(&format!("RPUSH {list} {}", elements(0..12)));
        data.call(&format!("LINDEX {list} 0"));
    }
    assert!((1..=MAX_COLLECTIONS).contains(&data.hints.0.len()));
}

#[test]
fn random_batches_equal_their_requests_one_by_one() {
    let mut random = SplitMix64::new(1);
    let mut batched = Fixture { grant_bytes: 2_000, ..Fixture::new() };
    let mut serial = Fixture::new();
    let mut next = || {
        let [a, b] = [(); 2].map(|()| random.below(3));
        match random.below(9) {
            0 | 1 => plain(&format!("RPUSH l{a} {}", elements(0..random.below(40) as usize + 1))),
            2 => plain(&format!("RENAME l{a} l{b}")),
            3 => exec(&[], &[&format!("LMOVE l{a} l{b} LEFT RIGHT"), "LRANGE l0 0 -1"]),
            4 => script(&format!("return call('INCR', call('RPOP', 'l{a}') or '')")),
            5 => script(&format!("call('LPOP', 'l{a}', 15) call('DBSIZE')")),
            6 => plain(&format!("ZPOPMIN z{a} 7")),
            7 => plain(&format!("ZUNIONSTORE z{a} 2 z{a} z{b}")),
            _ => script(&format!(
                "for i, e in ipairs(call('LPOP', 'l{a}', 15) or {{}}) do \
                 call('ZADD', 'z{b}', i, e) end"
            )),
        }
    };
    for _ in 0..40 {
        let requests: Vec<_> = (0..8).map(|_| next()).collect();
        for (reply, request) in batched.batch(requests.clone()).into_iter().zip(requests) {
            assert!(reply == "deferred" || reply == serial.one(request), "{reply}");
        }
    }
}
