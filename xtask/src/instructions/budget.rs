//! Pure. Extracts instruction counts from callgrind's output and compares them with budgets.

use anyhow::{Context, ensure};

/// How far a count may be from its budget. A higher count fails, and a lower one marks the budget
/// as outdated.
const TOLERANCE_PERCENT: u64 = 5;
/// The smallest tolerance, in instructions. On a very short path, a single instruction would exceed
/// the percentage.
const MIN_TOLERANCE: u64 = 2;

/// Compares a count with its budget. Returns a remark to print, as an error if the check fails.
pub(super) fn check_budget(counted: u64, budget: Option<u64>) -> Result<String, String> {
    let budget = budget.ok_or("HAS NO BUDGET")?;
    let tolerance = (budget * TOLERANCE_PERCENT / 100).max(MIN_TOLERANCE);
    if counted > budget + tolerance {
        Err(format!("ABOVE its budget of {budget}"))
    } else if counted + tolerance < budget {
        Ok(format!("below its budget of {budget}: store the new one"))
    } else {
        Ok(String::new())
    }
}

/// Formats the change from the last release's count, as a percentage.
pub(super) fn change_since(counted: u64, released: Option<u64>) -> String {
    let Some(released) = released else { return "new".to_owned() };
    format!("{:+.1}%", (counted as f64 / released as f64 - 1.0) * 100.0)
}

/// Parses the total instruction count from a callgrind output file.
pub(super) fn total(profile: &str) -> anyhow::Result<u64> {
    let of = |label: &str| profile.lines().rev().find_map(|line| line.strip_prefix(label));
    let total = of("totals:").or_else(|| of("summary:")).context("no total in callgrind's file")?;
    let first = total.split_whitespace().next().unwrap_or_default();
    first.parse().with_context(|| format!("callgrind's total is `{total}`"))
}

/// Computes the instructions per operation from two runs, with `n_operations` and twice as many.
/// Taking the difference cancels out the cost of setup and teardown.
pub(super) fn per_operation(once: u64, twice: u64, n_operations: u64) -> anyhow::Result<u64> {
    ensure!(n_operations > 0 && twice > once, "twice the operations took {twice}, not over {once}");
    Ok((twice - once + n_operations / 2) / n_operations)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_are_found() {
        let profile = "events: Ir\nsummary: 171210\n\nfn=(12) main\n16 5\ntotals: 171215\n";
        for (text, expected) in [
            (profile, Some(171_215)),
            ("events: Ir\nsummary: 171210\n", Some(171_210)),
            ("totals: 12 3 4\n", Some(12)),
            ("events: Ir\n", None),
            ("totals: \n", None),
            ("totals: many\n", None),
        ] {
            assert_eq!(total(text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn setup_and_teardown_cancel_out() {
        for (twice, n_operations, expected) in [
            (1_500, 100, Some(5)),
            (1_549, 100, Some(5)),
            (1_550, 100, Some(6)),
            (1_000, 100, None),
            (1_500, 0, None),
        ] {
            assert_eq!(per_operation(1_000, twice, n_operations).ok(), expected, "{twice}");
        }
    }

    #[test]
    fn counts_are_compared_with_the_last_release() {
        let changes = [1_160, 1_000, 975].map(|counted| change_since(counted, Some(1_000)));
        assert_eq!(changes, ["+16.0%", "+0.0%", "-2.5%"]);
        assert_eq!(change_since(7, None), "new");
    }

    #[test]
    fn counts_are_compared_with_their_budgets() {
        let is_within_budget =
            |counted, budget| check_budget(counted, Some(budget)) == Ok(String::new());
        for (budget, min, max) in [(1_000, 950, 1_050), (20, 18, 22), (1, 0, 3)] {
            assert!(is_within_budget(min, budget) && is_within_budget(max, budget), "{budget}");
            assert!(check_budget(max + 1, Some(budget)).is_err(), "{budget}");
        }
        assert!(check_budget(949, Some(1_000)).unwrap().contains("store the new one"));
        assert!(check_budget(17, Some(20)).unwrap().contains("store the new one"));
        assert!(check_budget(7, None).is_err());
    }
}
