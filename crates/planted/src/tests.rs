use super::*;

#[test]
fn names_are_distinct_and_read_back() {
    for &bug in Bug::ALL {
        assert_eq!(Bug::named(bug.name()), Some(bug));
        assert!(bug.name().chars().all(|c| c.is_ascii_lowercase() || c == '-'), "{bug}");
    }
    assert_eq!(Bug::named("no-such-bug"), None);
}

#[cfg(not(feature = "planted"))]
#[test]
fn a_build_without_the_feature_is_free_of_bugs_as_the_compiler_sees_it() {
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
