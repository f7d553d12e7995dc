use super::*;

#[test]
fn names_are_distinct_and_round_trip() {
    for &bug in Bug::ALL {
        assert_eq!(Bug::named(bug.name()), Some(bug));
        assert!(bug.name().chars().all(|c| c.is_ascii_lowercase() || c == '-'), "{bug}");
    }
    assert_eq!(Bug::named("no-such-bug"), None);
}

#[cfg(not(feature = "planted"))]
#[test]
fn without_the_feature_every_bug_is_disabled_at_compile_time() {
    const NONE: bool = {
        let mut at = 0;
        let mut any = IS_ENABLED;
        while at < Bug::ALL.len() {
            any |= is(Bug::ALL[at]);
            at += 1;
        }
        !any
    };
    const { assert!(NONE) };
}
