//! The limits and the writes of set commands. The differential test in `testing/e2e` covers their
//! replies.

use super::Fixture;

#[test]
fn a_command_over_a_limit_changes_nothing() {
    let mut fixture = Fixture::at(1_000_000);
    (fixture.limits().max_value_bytes, fixture.limits().max_reply_bytes) = (4, 7);
    assert_eq!(fixture.call("SADD s abcd efgh"), "2");
    assert!(fixture.call("SADD s a 12345").starts_with("ERR value of 5 bytes"));
    for command in ["SMEMBERS s", "SPOP s 2", "SRANDMEMBER s -2"] {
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
