//! Pure. Tabulates the cost of a replication factor of 3 relative to no replication.

use crate::alternatives::cell::ONE_COPY;
use crate::alternatives::results::{Row, Sample};
use crate::table::{markdown, number};

/// One metric, measured with three replicas and with one, in that order.
pub(crate) struct Cost {
    pub(super) servers: usize,
    pub(super) what: String,
    pub(super) figures: [f64; 2],
}

impl Cost {
    /// Extracts a cell's throughput and latencies. Empty if the row has no unreplicated side.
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

/// Formats the costs as a Markdown table.
pub(crate) fn table(costs: &[Cost]) -> String {
    let line = |Cost { servers, what, figures: [three, one] }: &Cost| {
        [servers.to_string(), what.clone(), number(*one), number(*three), number(three / one)]
    };
    let heads = ["servers", "what", "one copy", "three copies", "three ÷ one"];
    markdown(heads, &costs.iter().map(line).collect::<Vec<_>>())
}
