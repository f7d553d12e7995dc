//! The limits of list commands. The differential test in `testing/e2e` covers their replies.

use super::{Fixture, check};

#[test]
fn a_command_over_a_limit_changes_nothing() {
    let mut fixture = Fixture::at(1_000_000);
    (fixture.limits().max_value_bytes, fixture.limits().max_reply_bytes) = (4, 7);
    assert_eq!(fixture.call("RPUSH l abcd efgh"), "2");
    for command in ["LPUSH l a 12345", "LSET l 0 12345", "LINSERT l AFTER abcd 12345"] {
        assert!(fixture.call(command).starts_with("ERR value of 5 bytes"), "{command}");
    }
    assert!(fixture.call("LRANGE l 0 -1").starts_with("ERR reply is over the limit"));
    check(&mut fixture, "LLEN l -> 2\nLPOP l -> \"abcd\"\nLPOP l -> \"efgh\"\nEXISTS l -> 0");
}

#[test]
fn the_rank_of_a_search_must_have_a_negation() {
    let mut fixture = Fixture::at(1_000_000);
    assert_eq!(fixture.call(&format!("LPOS l a RANK {}", -i64::MAX)), "(nil)");
    let refusal = fixture.call(&format!("LPOS l a RANK {}", i64::MIN));
    assert!(refusal.starts_with("ERR value is out of range"), "{refusal}");
}

#[test]
fn a_sort_that_keeps_the_order_reads_only_what_its_limit_selects() {
    for len in [1_000, 10_000] {
        let mut fixture = super::Fixture::at(1_000_000);
        fixture.call(&format!("RPUSH l{}", String::from_iter((0..len).map(|n| format!(" {n}")))));
        fixture
            .call(&format!("ZADD z{}", String::from_iter((0..len).map(|n| format!(" {n} {n}")))));
        for (options, expected) in [
            ("LIMIT 500 2", vec![500, 501]),
            ("DESC LIMIT 1 2", vec![len - 2, len - 3]),
            ("LIMIT -5 1", vec![0]),
            (&format!("LIMIT {} -1", len - 1), vec![len - 1]),
            (&format!("DESC LIMIT {} 5", len - 2), vec![1, 0]),
            (&format!("DESC LIMIT {} 5", len + 1), vec![]),
            ("LIMIT 7 0", vec![]),
        ] {
            let expected = format!("{:?}", Vec::from_iter(expected.iter().map(i32::to_string)));
            for key in ["l", "z"] {
                assert_eq!(fixture.call(&format!("SORT {key} {options}")), expected, "{options}");
                let line = format!("SORT {key} BY nosort {options}");
                assert_eq!(fixture.call_cold(&line), expected, "{line}");
                let n_records = fixture.engine.faults().cached_keys.take().unwrap().len();
                assert!(n_records <= 4, "{line}: {n_records} records with {len} elements");
            }
        }
    }
}
