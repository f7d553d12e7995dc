//! The limits of HyperLogLog commands. The differential test in `testing/e2e` covers their replies.

use super::{Fixture, check};

#[test]
fn a_command_over_a_limit_changes_nothing() {
    let mut fixture = Fixture::at(1_000_000);
    fixture.limits().max_value_bytes = 22;
    check(&mut fixture, "PFADD p a -> 1\nEXPIRE p 100 -> 1");
    assert!(fixture.call("PFADD p b c").starts_with("ERR string exceeds maximum allowed size"));
    check(&mut fixture, "PFCOUNT p -> 1\nPFMERGE p -> OK\nTTL p -> 100");
}
