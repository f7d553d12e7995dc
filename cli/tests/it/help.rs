//! The layout of the help of `ringkv local`, `ringkv router` and `ringkv node`.

use std::collections::BTreeSet;

use crate::{command, stdout_of};

/// The flags that a help text describes. A flag in a description is indented further.
fn flags(help: &str) -> BTreeSet<&str> {
    let lines = help.lines().filter_map(|line| line.strip_prefix("      --"));
    lines.filter_map(|line| line.split(' ').next()).collect()
}

#[test]
fn the_short_help_of_local_fits_on_one_screen() {
    let output = command("local -h").env("COLUMNS", "80").output().expect("runs");
    let help = String::from_utf8(output.stdout).expect("UTF-8");
    // The prompt needs the last of the 24 lines.
    assert!(help.lines().count() < 24, "{help}");
    assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
    for text in ["--shards <N>", "--password-file <FILE>", "\nExample: ", "ringkv local --help"] {
        assert!(help.contains(text), "{text} is missing: {help}");
    }
}

#[test]
fn every_option_of_a_server_is_under_a_heading() {
    for name in ["local", "router", "node"] {
        let help = stdout_of(&format!("{name} --help"));
        assert!(flags(&help).contains("max-script-ms"), "{help}");
        // clap lists the options without a heading first, together with --help.
        let (_, options) = help.split_once("\nOptions:\n").expect("a section for --help");
        let (ungrouped, _) = options.split_once(":\n      --").expect("a heading");
        assert!(flags(ungrouped).is_empty(), "add these to cli/src/options/help.rs: {ungrouped}");
    }
}

#[test]
fn the_long_help_and_the_reference_have_what_the_short_help_omits() {
    let help = stdout_of("local --help");
    let reference = stdout_of("help-markdown");
    let mut sections = reference.split("\n## ");
    let section = sections.find(|text| text.starts_with("`ringkv local`")).expect("a section");
    assert_eq!(flags(section), flags(&help));
    for text in ["if it already holds a cluster", "ringkv local --eviction 1=allkeys-lru"] {
        assert!(help.contains(text) && section.contains(text), "{text} is missing");
    }
}
