//! Pure. The text that ends a run of the suite.

use std::time::Duration;

use super::schedule::Outcome;

/// The number of lines that the summary repeats of each failure, and of each stage.
const MAX_FAILURE_LINES: usize = 8;
const MAX_STAGE_LINES: usize = 120;

/// Lists the skipped tests and the failures, followed by the outcome of each stage.
pub(super) fn render(outcomes: &[(&str, &Outcome)], omitted: &[&str], took: Duration) -> String {
    let mut text = String::from("\n==> summary\n");
    for (name, outcome) in outcomes {
        let Outcome::Ran { failure, skips, .. } = outcome else { continue };
        if !skips.is_empty() {
            text += &format!("\n{name} skipped:\n  {}\n", skips.join("\n  "));
        }
        if let Some(failure) = failure {
            text += &format!("\n{name} failed:\n  {}\n", failure.replace('\n', "\n  "));
        }
    }
    text.push('\n');
    for (name, outcome) in outcomes {
        text += &format!("{name:<16} {outcome}\n");
    }
    text += &format!("{:<16} {} s\n\n", "total", took.as_secs());
    if !omitted.is_empty() {
        text += &format!("not selected: {}\n", omitted.join(", "));
    }
    let passed = outcomes.iter().filter(|(_, outcome)| outcome.is_pass()).count();
    let failed = outcomes.iter().filter(|(_, outcome)| outcome.is_failure()).count();
    let skipped = outcomes.len() - passed - failed;
    text + &format!("stages: {passed} passed, {failed} failed, {skipped} skipped\n")
}

/// Extracts the failed tests and error messages from the output of a stage, without backtraces.
pub(super) fn failures(output: &str) -> String {
    let mut excerpt: Vec<&str> = Vec::new();
    let mut n_wanted = 0;
    for line in output.lines() {
        let text = line.trim_start();
        let starts_with = |starts: &[&str]| starts.iter().any(|start| text.starts_with(start));
        if starts_with(&["Error: ", "error: ", "error["]) || text.contains(" panicked at ") {
            n_wanted = MAX_FAILURE_LINES;
        } else if starts_with(&["FAIL [", "TIMEOUT ["]) || text.ends_with("... FAILED") {
            n_wanted = 1;
        } else if text.is_empty() || starts_with(&["stack backtrace", "Stack backtrace"]) {
            n_wanted = 0;
        }
        if n_wanted > 0 {
            n_wanted -= 1;
            excerpt.push(line);
        }
    }
    // Test runners end with the list of all failed tests.
    excerpt.split_off(excerpt.len().saturating_sub(MAX_STAGE_LINES)).join("\n")
}
