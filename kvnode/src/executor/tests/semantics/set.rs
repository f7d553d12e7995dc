//! The limits and the writes of set commands. The differential test in `testing/e2e` covers their
//! replies.

use super::{Fixture, Reply, show};

#[test]
fn a_command_over_a_limit_changes_nothing() {
    let mut fixture = Fixture::at(1_000_000);
    (fixture.limits().max_value_bytes, fixture.limits().max_reply_bytes) = (4, 7);
    assert_eq!(fixture.call("SADD s abcd efgh"), "2");
    assert!(fixture.call("SADD s a 12345").starts_with("ERR value of 5 bytes"));
    for command in ["SMEMBERS s", "SRANDMEMBER s -2"] {
        assert!(fixture.call(command).starts_with("ERR reply is over the limit"), "{command}");
    }
    assert!(fixture.call("SRANDMEMBER s -9999999999").starts_with("ERR one command may read"));
    assert_eq!(fixture.call("SCARD s"), "2");
}

#[test]
fn a_command_without_effect_writes_nothing() {
    let mut fixture = Fixture::at(1_000_000);
    assert_eq!(fixture.call("SADD s a b"), "2");
    fixture.sync();
    let before = fixture.stored("s");
    for command in ["SADD s b a", "SREM s c", "SMOVE s s c"] {
        assert_eq!(fixture.call(command), "0", "{command}");
    }
    fixture.sync();
    assert!(before.is_some() && fixture.stored("s") == before);
}

#[test]
fn only_a_small_set_of_integers_is_sorted() {
    let mut fixture = Fixture::at(1_000_000);
    let sorted = |n: usize| format!("{:?}", Vec::from_iter((0..n).map(|n| n.to_string())));
    let members = |fixture: &mut Fixture| match fixture.reply("SMEMBERS s") {
        Reply::Set(members) => show(&Reply::Array(members)),
        other => panic!("{other:?}"),
    };
    let integers: String = (0..512).map(|n| format!(" {n}")).collect();
    assert_eq!(fixture.call(&format!("SADD s{integers}")), "512");
    assert_eq!(members(&mut fixture), sorted(512));
    assert_eq!(fixture.call("SADD s 512"), "1");
    assert_ne!(members(&mut fixture), sorted(513));
}

#[test]
fn one_call_of_a_scan_is_limited() {
    let mut fixture = Fixture::at(1_000_000);
    let mut scan_after_adding = |members: std::ops::Range<usize>, width: usize, count: &str| {
        let members: String = members.map(|n| format!(" {n:0width$}")).collect();
        fixture.reply(&format!("SADD s{width}{members}"));
        // The cursor and every member are quoted.
        fixture.call(&format!("SSCAN s{width} 0{count}")).matches('"').count() / 2 - 1
    };
    assert_eq!(scan_after_adding(0..256, 1, ""), 256);
    assert_eq!(scan_after_adding(256..257, 1, ""), 10);
}

#[test]
fn a_scan_returns_small_integer_sets_and_sorted_sets_in_order() {
    let mut fixture = Fixture::at(1_000_000);
    fixture.call("SADD s 10 -1 2 0");
    fixture.call("ZADD z 1 b 1 a -2 c");
    assert_eq!(fixture.call("SSCAN s 0"), r#"["0", ["-1", "0", "2", "10"]]"#);
    assert_eq!(fixture.call("ZSCAN z 0"), r#"["0", ["c", "-2", "a", "1", "b", "1"]]"#);
    fixture.call("SET text 1");
    assert_eq!(fixture.call("ZSCAN text x"), "ERR invalid cursor");
}

#[test]
fn many_members_count_once_each() {
    let mut fixture = Fixture::at(1_000_000);
    for (numbers, expected) in [(0..2_000, "1000"), (1_000..3_000, "500"), (0..3_000, "0")] {
        let members: String = numbers.map(|n| format!(" m{}", n / 2)).collect();
        assert_eq!(fixture.call(&format!("SADD s{members}")), expected);
    }
    assert_eq!(fixture.call("SMISMEMBER s m0 m1499 m1500"), "[1, 1, 0]");
}
