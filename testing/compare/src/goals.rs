//! Pure. Compares measurements with performance goals.

use std::fmt;

use crate::table::{markdown, number};

/// The threshold that a measurement should meet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal {
    AtLeast(f64),
    AtMost(f64),
    /// No threshold; the measurement is informational.
    Informational,
}

/// A measurement and its goal. The label includes the unit.
#[derive(Clone, Debug)]
pub(crate) struct Figure {
    label: String,
    value: f64,
    goal: Goal,
}

impl Figure {
    pub(crate) fn new(label: impl Into<String>, value: f64, goal: Goal) -> Self {
        Self { label: label.into(), value, goal }
    }

    pub(crate) fn has_goal(&self) -> bool {
        !matches!(self.goal, Goal::Informational)
    }

    /// The goal, and a mark if it is missed.
    pub(crate) fn verdict(&self) -> String {
        format!("{}{}", self.goal, if self.is_reached() { "" } else { ", **missed**" })
    }

    /// A missing measurement (NaN) meets no threshold.
    fn is_reached(&self) -> bool {
        match self.goal {
            Goal::AtLeast(goal) => self.value >= goal,
            Goal::AtMost(goal) => self.value <= goal,
            Goal::Informational => true,
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtLeast(goal) => write!(f, "at least {}", number(*goal)),
            Self::AtMost(goal) => write!(f, "at most {}", number(*goal)),
            Self::Informational => Ok(()),
        }
    }
}

/// Formats the measurements and their goals as a Markdown table.
pub(crate) fn table(figures: &[Figure]) -> String {
    let line = |figure: &Figure| [figure.label.clone(), number(figure.value), figure.verdict()];
    markdown(["metric", "measured", "goal"], &figures.iter().map(line).collect::<Vec<_>>())
}

/// Returns one line for each missed goal.
pub(crate) fn missed(figures: &[Figure]) -> Vec<String> {
    let missed = figures.iter().filter(|figure| !figure.is_reached());
    missed
        .map(|Figure { label, value, goal }| format!("{label}: {}, goal {goal}", number(*value)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_are_inclusive_and_nan_misses_them() {
        let cases = [
            (2.0, Goal::AtLeast(2.0), ""),
            (1.5, Goal::AtLeast(2.0), "ratio: 1.50, goal at least 2.00"),
            (f64::NAN, Goal::AtLeast(2.0), "ratio: -, goal at least 2.00"),
            (2.0, Goal::AtMost(2.0), ""),
            (2.5, Goal::AtMost(2.0), "ratio: 2.50, goal at most 2.00"),
            (f64::NAN, Goal::AtMost(2.0), "ratio: -, goal at most 2.00"),
            (2.5, Goal::Informational, ""),
        ];
        for (value, goal, expected) in cases {
            let figures = [Figure::new("ratio", value, goal)];
            assert_eq!(missed(&figures).concat(), expected);
            assert_eq!(table(&figures).contains("missed"), !expected.is_empty(), "{expected}");
        }
    }
}
