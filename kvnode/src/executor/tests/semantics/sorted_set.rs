//! The limits and the writes of sorted set commands. The differential test in `testing/e2e` covers
//! their replies.

use super::{Fixture, check};

fn fill(fixture: &mut Fixture, key: &str, n_members: usize) {
    let pairs: String = (0..n_members).map(|n| format!(" {n} m{n}")).collect();
    assert_eq!(fixture.call(&format!("ZADD {key}{pairs}")), n_members.to_string());
}

scripts! {
    a_rank_can_come_with_its_score r#"
        ZADD z 1.5 a 2 b -> 2
        ZRANK z a WITHSCORE -> [0, 1.5]
        ZREVRANK z a withscore -> [1, 1.5]
        ZRANK z x WITHSCORE -> (nil array)
        ZRANK z x -> (nil)
        ZRANK z a WITHSCORES -> ERR syntax error
        ZREVRANK z a WITHSCORE x -> ERR wrong number of arguments for 'zrevrank' command
    "#
}

#[test]
fn a_command_over_a_limit_changes_nothing() {
    let mut fixture = Fixture::at(1_000_000);
    fixture.limits().max_value_bytes = 4;
    assert_eq!(fixture.call("ZADD z 1 abcd"), "1");
    assert!(fixture.call("ZADD z 2 b 3 12345").starts_with("ERR value of 5 bytes"));
    assert!(fixture.call("ZRANDMEMBER z -9999999999").starts_with("ERR one command may read"));
    assert_eq!(fixture.call("ZCARD z"), "1");
}

#[test]
fn a_command_without_effect_writes_nothing() {
    let mut fixture = Fixture::at(1_000_000);
    fill(&mut fixture, "z", 20);
    fixture.sync();
    let same = format!("ZADD z CH{}", String::from_iter((0..20).map(|n| format!(" {n} m{n}"))));
    let before = fixture.stored("z");
    for command in [&same, "ZADD z 1 m1", "ZADD z GT 0 m1", "ZREM z x", "ZREMRANGEBYSCORE z 50 90"]
    {
        assert_eq!(fixture.call(command), "0", "{command}");
    }
    fixture.sync();
    assert!(before.is_some() && fixture.stored("z") == before);
}

#[test]
fn many_members_are_added_like_single_ones() {
    let mut fixture = Fixture::at(1_000_000);
    // The rounds add, update and repeat scores. The last one also repeats names.
    for (step, n_names, option) in
        [(3, 5_000, ""), (2, 5_000, " CH"), (5, 5_000, ""), (1, 90, " CH")]
    {
        let pair = |n: usize| format!(" {} m{}", n * step % 4 * step, n * step % n_names);
        let pairs = Vec::from_iter((0..400).map(pair));
        let mut add = |key, pairs: &str| fixture.call(&format!("ZADD {key}{option}{pairs}"));
        let counts = pairs.iter().map(|pair| add("single", pair).parse::<u64>().unwrap());
        let expected = counts.sum::<u64>().to_string();
        assert_eq!(add("many", &pairs.concat()), expected, "step {step}");
        for read in ["ZRANGE # 0 -1 WITHSCORES", "ZSCAN # 0 COUNT 5000"] {
            let [single, many] =
                ["single", "many"].map(|key| fixture.reply(&read.replace('#', key)));
            assert!(single == many, "{read} after step {step}");
        }
    }
}

#[test]
fn removing_most_members_keeps_the_ttl() {
    let mut fixture = Fixture::at(1_000_000);
    fill(&mut fixture, "z", 500);
    let script = r#"
        EXPIRE z 100 -> 1
        ZREMRANGEBYRANK z 1 -2 -> 498
        ZRANGE z 0 -1 -> ["m0", "m499"]
        TTL z -> 100
        ZREMRANGEBYRANK z 0 -1 -> 2
        EXISTS z -> 0
    "#;
    check(&mut fixture, script);
}

#[test]
fn an_intersection_is_the_same_at_any_ratio_of_sizes() {
    let mut fixture = Fixture::at(1_000_000);
    fill(&mut fixture, "{t}large", 325);
    for n_members in [1, 64, 65, 66, 325] {
        fill(&mut fixture, &format!("{{t}}{n_members}"), n_members);
        for (limit, count) in [(0, n_members), (65, n_members.min(65))] {
            let command = format!("ZINTERCARD 2 {{t}}large {{t}}{n_members} LIMIT {limit}");
            assert_eq!(fixture.call(&command), count.to_string(), "{command}");
        }
    }
}

scripts! {
    a_scan_can_omit_the_scores r#"
        ZADD z 1 a 2 b -> 2
        ZSCAN z 0 NOSCORES -> ["0", ["a", "b"]]
        SADD s a -> 1
        SSCAN s 0 NOSCORES -> ERR NOSCORES option can only be used in ZSCAN
    "#
}
