//! Pure. Tests of the table of planted bugs.

use super::*;

#[test]
fn every_bug_has_one_entry_and_only_the_model_checks_its_own_bugs() {
    for &bug in Bug::ALL {
        let rows = CHECKS.iter().chain(messages::CHECKS).chain(units::CHECKS);
        assert_eq!(rows.filter(|(bugs, _)| bugs.contains(&bug)).count(), 1, "{bug}");
        assert!(!bug.is_model_only() || matches!(required_checks(bug), [Model(..)]), "{bug}");
    }
}
