//! Pure. Tabulates the cost of three replicas relative to one.

use crate::alternatives::results::{Row, Sample};
use crate::alternatives::workload::UNREPLICATED;
use crate::table::{markdown, number};

/// One metric, measured with three replicas and with one, in that order.
pub(crate) struct Cost {
    pub(super) shards: usize,
    pub(super) label: String,
    pub(super) figures: [f64; 2],
}

impl Cost {
    /// Extracts a workload's throughput and latencies. Empty if the row has no unreplicated side.
    pub(super) fn of(shards: usize, row: &Row) -> Vec<Self> {
        let Some((one, _)) = row.sides().find(|(_, name)| *name == UNREPLICATED) else {
            return Vec::new();
        };
        let cost = |unit, figure: fn(&Sample) -> f64| Self {
            shards,
            label: format!("{}: {unit}", row.workload),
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
    let line = |Cost { shards, label, figures: [three, one] }: &Cost| {
        [shards.to_string(), label.clone(), number(*one), number(*three), number(three / one)]
    };
    let headers = ["shards", "metric", "1 replica", "3 replicas", "3 ÷ 1"];
    markdown(headers, &costs.iter().map(line).collect::<Vec<_>>())
}
