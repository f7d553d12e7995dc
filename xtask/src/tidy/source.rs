//! Pure. Rules for source files: size limits, names, headers, leftover notes, and the APIs that
//! pure files must not use. A pure file has no side effects; a shell file may have them.

use super::{File, PURE_CRATES, Violations};

const MAX_FILE_LINES: usize = 500;
/// This file is one sorted list, which splitting would only make harder to search.
const COMMAND_TABLE: &str = "crates/protocols/resp/src/commands/table.rs";
/// Counted from the `fn` line to the closing brace.
const MAX_FUNCTION_LINES: usize = 70;
const MAX_LINE_CHARS: usize = 100;

const VAGUE_NAMES: [&str; 6] = ["util", "utils", "helper", "helpers", "common", "misc"];
/// Reminders and debugging macros, each split in two so that this file passes its own check.
const LEFTOVERS: [&str; 4] =
    [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X"), concat!("dbg", "!(")];
/// APIs with side effects, which only shell files may use.
const SIDE_EFFECTS: [&str; 14] = [
    "Instant::now",
    "SystemTime::now",
    "TcpListener",
    "TcpStream",
    "process::Command",
    "env::args",
    "env::var",
    "std::fs",
    "thread::spawn",
    "tokio::fs",
    "tokio::net",
    "tokio::spawn",
    "tokio::task",
    "tokio::time::sleep",
];
/// The exception for test files, which may take their seeds from the environment.
const ALLOWED_IN_TESTS: [&str; 2] = ["env::var", "std::env"];
/// Additional names that pure crates must not use at all.
const IMPURE: [&str; 6] =
    ["std::net", "std::env", "std::thread", "std::process", "SystemTime", "Instant"];

pub(super) fn check(file: &File, violations: &mut Violations) {
    for (number, line) in (1..).zip(file.text.lines()) {
        if line.ends_with([' ', '\t']) {
            violations.add(file, number, "trailing whitespace");
        }
    }
    if !file.text.is_empty() && !file.text.ends_with('\n') {
        violations.add(file, 0, "missing final line break");
    }
    if file.path.ends_with(".rs") {
        check_lines(file, violations);
        check_functions(file, violations);
        check_doc_comments(file, violations);
        check_name(file, violations);
        check_purity(file, violations);
    }
}

fn check_lines(file: &File, violations: &mut Violations) {
    let lines = file.text.lines().count();
    if lines > MAX_FILE_LINES && file.path != COMMAND_TABLE {
        violations.add(file, 0, format!("{lines} lines; the limit is {MAX_FILE_LINES}"));
    }
    for (number, line) in (1..).zip(file.text.lines()) {
        if line.chars().count() > MAX_LINE_CHARS {
            violations.add(file, number, format!("longer than {MAX_LINE_CHARS} characters"));
        }
        let mut words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
        let constant = words.next().filter(|word| *word == "const").and(words.next());
        if let Some(name) = constant.map(|name| name.trim_end_matches(':'))
            && (name.ends_with("_MAX") || name.ends_with("_MIN"))
        {
            violations.add(file, number, format!("{name}: name limits MAX_... or MIN_..."));
        }
        for leftover in LEFTOVERS.iter().filter(|leftover| line.contains(**leftover)) {
            violations.add(file, number, format!("leftover: {leftover}"));
        }
    }
}

/// Checks the length of functions. It finds the end of each by its indentation, which rustfmt keeps
/// consistent.
fn check_functions(file: &File, violations: &mut Violations) {
    let lines: Vec<&str> = file.text.lines().collect();
    let indentation = |line: &str| line.len() - line.trim_start().len();
    for (start, first) in lines.iter().enumerate().filter(|(_, line)| starts_function(line)) {
        let ends = |line: &&str| {
            line.trim_end().ends_with(['}', ';']) && indentation(line) == indentation(first)
        };
        let length = lines.iter().skip(start).position(ends).map_or(0, |end| end + 1);
        if length > MAX_FUNCTION_LINES {
            let message = format!("function of {length} lines; the limit is {MAX_FUNCTION_LINES}");
            violations.add(file, start + 1, message);
        }
    }
}

fn starts_function(line: &str) -> bool {
    let mut words = line.trim_start().split_ascii_whitespace();
    words.find(|word| {
        !(word.starts_with("pub") || ["const", "async", "unsafe", "default"].contains(word))
    }) == Some("fn")
}

/// A doc comment must do more than point to the header of its module.
fn check_doc_comments(file: &File, violations: &mut Violations) {
    let mut lines = (1..).zip(file.text.lines().map(str::trim));
    while let Some((number, first)) = lines.find(|(_, line)| line.starts_with("///")) {
        let more_lines = lines.by_ref().take_while(|(_, line)| line.starts_with("///")).count();
        if more_lines == 0 && first.trim_end_matches('.') == "/// See the module" {
            violations.add(file, number, "the doc comment must say what this item is");
        }
    }
}

fn check_name(file: &File, violations: &mut Violations) {
    for part in file.path.split('/') {
        let stem = part.strip_suffix(".rs").unwrap_or(part);
        if VAGUE_NAMES.contains(&stem) {
            violations.add(file, 0, format!("the name `{stem}` is too vague"));
        }
    }
    if let Some(module) = file.path.strip_suffix("/mod.rs") {
        violations.add(file, 0, format!("rename it to {module}.rs"));
    }
}

/// Checks that the header declares the file pure or shell, and that pure files have no side
/// effects.
fn check_purity(file: &File, violations: &mut Violations) {
    let is_in_pure_crate = PURE_CRATES.iter().any(|path| file.path.starts_with(path));
    let is_test = is_test(file);
    let (is_pure, is_shell) =
        (file.text.starts_with("//! Pure."), file.text.starts_with("//! Shell."));
    if !is_pure && !is_shell && !is_test {
        violations.add(file, 1, "the header must start with `//! Pure.` or `//! Shell.`");
    }
    if is_shell && is_in_pure_crate {
        violations.add(file, 1, "shell file in a pure crate");
    }
    let named = if is_in_pure_crate { &IMPURE[..] } else { &[] };
    let mut forbidden = [&SIDE_EFFECTS[..], named].concat();
    forbidden.retain(|word| !(is_test && ALLOWED_IN_TESTS.contains(word)));
    for (number, line) in (1..).zip(file.text.lines()).filter(|_| is_pure || is_in_pure_crate) {
        let code = line.split("//").next().unwrap_or_default();
        for word in forbidden.iter().filter(|word| has_word(code, word)) {
            violations.add(file, number, format!("{word} in a pure file"));
        }
    }
}

pub(super) fn is_test(file: &File) -> bool {
    file.path.contains("/tests/") || file.path.ends_with("tests.rs")
}

/// Whether `code` contains `word`, other than inside a longer identifier or next to a quote.
pub(super) fn has_word(code: &str, word: &str) -> bool {
    let is_identifier = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '"';
    code.match_indices(word).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        let after = code[at + word.len()..].chars().next();
        !before.is_some_and(is_identifier)
            && (word.ends_with("::") || !after.is_some_and(is_identifier))
    })
}
