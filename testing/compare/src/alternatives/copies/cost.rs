//! Pure. What three copies cost beside one.

use crate::alternatives::cell::ONE_COPY;
use crate::alternatives::results::{Row, Sample};
use crate::table::{markdown, number};

/// A figure with three copies and with one.
pub(crate) struct Cost {
    pub(super) servers: usize,
    pub(super) what: String,
    pub(super) figures: [f64; 2],
}

impl Cost {
    /// Throughput and latency of a cell.
    pub(super) fn of(servers: usize, row: &Row) -> Vec<Self> {
        let Some((one, _)) = row.sides().find(|(_, name)| *name == ONE_COPY) else {
            return Vec::new();
        };
        let cost = |unit, figure: fn(&Sample) -> f64| Self {
            servers,
            what: format!("{}: {unit}", row.cell),
            figures: [0, one].map(|side| row.rounds.median(side, figure)),
        };
        vec![
            cost("requests/s", |sample| sample.per_second),
            cost("p50, ms", |sample| sample.p50_ms),
            cost("p99, ms", |sample| sample.p99_ms),
        ]
    }
}

/// All of them for people.
pub(crate) fn table(costs: &[Cost]) -> String {
    let line = |Cost { servers, what, figures: [three, one] }: &Cost| {
        [servers.to_string(), what.clone(), number(*one), number(*three), number(three / one)]
    };
    let heads = ["servers", "what", "one copy", "three copies", "three ÷ one"];
    markdown(heads, &costs.iter().map(line).collect::<Vec<_>>())
}
