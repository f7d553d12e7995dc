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
