//! Pure. Checks that the xtask tasks and `ringkv` subcommands shown in Markdown files exist.

use clap::Subcommand as _;

use super::{File, Violations};

pub(super) fn check(file: &File, files: &[File], violations: &mut Violations) {
    if !file.path.ends_with(".md") {
        return;
    }
    for (number, line) in (1..).zip(file.text.lines()) {
        for task in words_after(line, "cargo xtask ") {
            if !task.starts_with('-') && !crate::Task::has_subcommand(task) {
                violations.add(file, number, format!("no task `cargo xtask {task}`"));
            }
        }
        let calls =
            ["cargo run --release -- ", "--no-default-features -- ", "$ ringkv ", "`ringkv "];
        for name in calls.iter().flat_map(|call| words_after(line, call)) {
            if !["", "--help", "--version"].contains(&name) && !has_subcommand(files, name) {
                violations.add(file, number, format!("the binary has no command `{name}`"));
            }
        }
    }
}

/// Whether the CLI reference has a heading for the subcommand. `help-markdown`, which generates the
/// reference, exists but has no heading.
fn has_subcommand(files: &[File], name: &str) -> bool {
    let heading = format!("## `ringkv {name}`");
    let reference = files.iter().find(|file| file.path == "docs/reference/cli.md");
    name == "help-markdown"
        || reference.is_some_and(|reference| reference.text.lines().any(|line| line == heading))
}

/// The word (lowercase letters, digits and dashes) that follows each occurrence of `start`.
fn words_after<'a>(line: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    line.match_indices(start).map(move |(at, _)| {
        let rest = &line[at + start.len()..];
        let end = rest.find(|c: char| !c.is_ascii_lowercase() && c != '-' && !c.is_ascii_digit());
        &rest[..end.unwrap_or(rest.len())]
    })
}
