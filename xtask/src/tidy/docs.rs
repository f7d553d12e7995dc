//! Pure. Rules for documents: links lead somewhere, and the commands that they show exist.

use super::{File, Findings};

pub(super) fn check(file: &File, files: &[File], findings: &mut Findings) {
    if !file.path.ends_with(".md") {
        return;
    }
    let mut is_fenced = false;
    for (number, line) in (1..).zip(file.text.lines()) {
        is_fenced ^= line.trim_start().starts_with("```");
        for task in words_after(line, "cargo xtask ") {
            if !crate::TASKS.iter().any(|(name, ..)| *name == task) {
                findings.add(file, number, format!("no task `cargo xtask {task}`"));
            }
        }
        let calls =
            ["cargo run --release -- ", "--no-default-features -- ", "$ ringkv ", "`ringkv "];
        for name in calls.iter().flat_map(|call| words_after(line, call)) {
            if !name.is_empty() && !has_subcommand(files, name) {
                findings.add(file, number, format!("the binary has no command `{name}`"));
            }
        }
        let links = line.match_indices("](").filter(|_| !is_fenced);
        for target in links.filter_map(|(at, _)| line[at + 2..].split([')', '#']).next()) {
            if !leads_somewhere(&file.path, target, files) {
                findings.add(file, number, format!("the link to {target} is dead"));
            }
        }
    }
}

/// Whether the reference of the command line has a heading for it, or it writes that reference.
fn has_subcommand(files: &[File], name: &str) -> bool {
    let heading = format!("## `ringkv {name}`");
    let reference = files.iter().find(|file| file.path == "docs/cli.md");
    name == "help-markdown"
        || reference.is_some_and(|reference| reference.text.lines().any(|line| line == heading))
}

/// The words (letters, digits and dashes) that follow each occurrence of the start.
fn words_after<'a>(line: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    line.match_indices(start).map(move |(at, _)| {
        let rest = &line[at + start.len()..];
        let end = rest.find(|c: char| !c.is_ascii_lowercase() && c != '-' && !c.is_ascii_digit());
        &rest[..end.unwrap_or(rest.len())]
    })
}

fn leads_somewhere(document: &str, target: &str, files: &[File]) -> bool {
    if target.is_empty() || target.contains("://") || target.starts_with("mailto:") {
        return true;
    }
    let mut path: Vec<&str> = document.split('/').collect();
    path.pop();
    for part in target.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." {
            path.pop();
        } else {
            path.push(part);
        }
    }
    let (path, directory) = (path.join("/"), path.join("/") + "/");
    let mut paths = files.iter().map(|file| &file.path);
    path == "LICENSE" || paths.any(|found| *found == path || found.starts_with(&directory))
}
