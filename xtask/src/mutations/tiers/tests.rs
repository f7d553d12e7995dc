//! Shell. Tests of the table of planted bugs.

use std::collections::BTreeSet;

use super::*;

#[test]
fn every_bug_has_one_entry_and_only_the_model_checks_its_own_bugs() {
    for &bug in Bug::ALL {
        let rows = CHECKS.iter().chain(messages::CHECKS).chain(units::CHECKS);
        assert_eq!(rows.filter(|(bugs, _)| bugs.contains(&bug)).count(), 1, "{bug}");
        assert!(!bug.is_model_only() || matches!(required_checks(bug), [Model(..)]), "{bug}");
    }
}

#[test]
fn every_unit_check_names_an_existing_test() {
    let files = crate::tidy::read_all(&stages::root()).unwrap();
    let declarations = files.iter().flat_map(|file| file.text.split("fn ").skip(1));
    let functions: BTreeSet<_> =
        declarations.filter_map(|text| Some(text.split_once('(')?.0)).collect();
    for check in Bug::ALL.iter().flat_map(|&bug| required_checks(bug)) {
        if let Unit(_, test) = check {
            assert!(functions.contains(test), "{check} does not exist");
        }
    }
}
