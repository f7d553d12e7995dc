//! Pure. A chart of the throughput of several workloads against the number of shards or routers.

use serde::Deserialize;

use super::axis::{Scale, format_number};
use super::frame::{self, Entry, Mark, Side};
use super::scene::{BLACK, SERIES, Scene};
use super::sweep::{INSET, Series, line};

/// A CSV row, which becomes one point. Consecutive rows with the same work form a line.
#[derive(Debug, Deserialize)]
pub(super) struct ScalingRow {
    work: String,
    /// What is counted, in the plural.
    variable: String,
    count: u16,
    throughput: f64,
    low: f64,
    high: f64,
}

impl ScalingRow {
    pub(super) const fn numbers(&self) -> [f64; 3] {
        [self.low, self.throughput, self.high]
    }
}

pub(super) fn lines(rows: &[ScalingRow]) -> impl Iterator<Item = &[ScalingRow]> {
    rows.chunk_by(|one, other| one.work == other.work)
}

/// Draws at most one line for each colour of [`SERIES`].
pub(super) fn draw(rows: &[ScalingRow], caption: &str, title: Option<&str>) -> Scene {
    let variable = rows.first().map_or("", |row| &row.variable);
    let series = Vec::from_iter(lines(rows).zip(SERIES).map(|(rows, colour)| Series {
        name: rows.first().map_or("", |row| &row.work),
        colour,
        points: rows.iter().map(ScalingRow::numbers).collect(),
    }));
    let entry =
        |one: &Series<'_>| Entry { text: one.name.into(), colour: one.colour, mark: Mark::Line };
    let legend = Vec::from_iter(series.iter().map(entry));
    let default = format!("Throughput by the number of {variable}");
    let (mut scene, panel) = frame::new_chart(title.unwrap_or(&default), caption, &legend);
    let rates = Scale::from_zero(rows.iter().flat_map(ScalingRow::numbers).fold(0.0, f64::max));
    panel.value_axis(&mut scene, Side::Left, &rates, ("per second", BLACK), format_number);
    let counts = Scale::over(&Vec::from_iter(rows.iter().map(|row| f64::from(row.count))));
    let x =
        |row: &ScalingRow| panel.x(INSET + (1.0 - 2.0 * INSET) * counts.position(row.count.into()));
    let ticks = lines(rows).take(1).flatten().map(|row| (x(row), row.count.to_string()));
    panel.ticks_below(&mut scene, &Vec::from_iter(ticks));
    panel.title_below(&mut scene, variable);
    panel.outline(&mut scene);
    for (one, rows) in series.iter().zip(lines(rows)) {
        line(&mut scene, &panel, one, &Vec::from_iter(rows.iter().map(x)), &rates, 0.0);
    }
    scene
}
