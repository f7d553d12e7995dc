//! Pure. Formats a cluster's problems.

use shard_api::health::{Problem, Severity};

/// Renders the verdict, and then each problem with its remedy.
pub(crate) fn text(problems: &[Problem]) -> String {
    let verdict = match problems.iter().map(|problem| problem.severity).min() {
        None => "healthy",
        Some(Severity::Warning) => "needs attention",
        Some(Severity::Critical) => "unhealthy",
    };
    let mut lines = vec![verdict.to_owned()];
    for Problem { severity, summary, remedy, command, .. } in problems {
        lines.push(format!("{}: {summary}", severity.name()));
        lines.extend((!remedy.is_empty()).then(|| format!("  {remedy}")));
        lines.extend(command.iter().map(|command| format!("  $ {command}")));
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use shard_api::health::Kind;

    use super::*;

    #[test]
    fn the_worst_problem_decides_the_verdict() {
        let problems = [
            Problem::new(Kind::DiskFull, "Full.", "Add space.").with_command("df".to_owned()),
            Problem::new(Kind::HotKey, "Hot.", ""),
        ];
        let expected = "unhealthy\ncritical: Full.\n  Add space.\n  $ df\nwarning: Hot.\n";
        assert_eq!(text(&problems), expected);
        assert_eq!(text(&problems[1..]), "needs attention\nwarning: Hot.\n");
        assert_eq!(text(&[]), "healthy\n");
    }
}
