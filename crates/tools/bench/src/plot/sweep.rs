//! Pure. A dual-axis chart of latency and throughput against the swept parameter.

use std::collections::BTreeMap;

use super::axis::{self, Scale};
use super::frame::{self, Entry, Mark, Panel, Side};
use super::scene::{BLACK, Colour, SERIES, Scene};
use crate::caption;
use crate::row::Row;

/// The margin between the outermost points and the panel's sides, as a fraction of its width.
pub(super) const INSET: f64 = 0.05;
/// The horizontal offset between series in pixels, which keeps their whiskers from overlapping.
const SERIES_OFFSET: f64 = 5.0;

/// One metric, with its minimum, median and maximum at each point.
pub(super) struct Series<'a> {
    pub(super) name: &'a str,
    pub(super) colour: Colour,
    pub(super) points: Vec<[f64; 3]>,
}

/// The points of a sweep: sorted if they are numeric, otherwise in order of appearance.
struct Points<'a> {
    names: Vec<&'a str>,
    numbers: Option<Vec<f64>>,
    rows: Vec<Vec<&'a Row>>,
}

/// Draws the rows of a sweep over `variable`.
pub(crate) fn draw(rows: &[Row], variable: &str, title: Option<&str>) -> Scene {
    let points = points(rows);
    let series = [
        ("latency p50", SERIES[0], (|row: &Row| row.p50_us) as fn(&Row) -> f64),
        ("latency p99", SERIES[1], |row| row.p99_us),
        ("throughput", SERIES[2], |row| row.throughput),
    ];
    let series = series.map(|(name, colour, value)| Series {
        name,
        colour,
        points: points.rows.iter().map(|rows| spread(rows, value)).collect(),
    });
    let entry = |one: &Series<'_>| {
        let side = if one.name == "throughput" { "right" } else { "left" };
        Entry { text: format!("{} ({side})", one.name), colour: one.colour, mark: Mark::Line }
    };
    let default = format!("Latency and throughput by {}", name_of(variable));
    let caption = caption::for_rows(rows, variable);
    let entries = series.each_ref().map(entry);
    let (mut scene, panel) = frame::new_chart(title.unwrap_or(&default), &caption, &entries);
    draw_series(&mut scene, &panel, &points, variable, &series);
    scene
}

fn draw_series(
    scene: &mut Scene,
    panel: &Panel,
    points: &Points<'_>,
    variable: &str,
    series: &[Series<'_>; 3],
) {
    let latencies: Vec<f64> = series[..2].iter().flat_map(|one| one.points.concat()).collect();
    let highest = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
    let left = if axis::is_wide(&latencies) {
        Scale::logarithmic(&latencies)
    } else {
        Scale::from_zero(highest(&latencies))
    };
    let right = Scale::from_zero(highest(&series[2].points.concat()));
    panel.value_axis(scene, Side::Left, &left, ("latency", BLACK), axis::format_micros);
    let name = ("throughput in operations per second", SERIES[2]);
    panel.value_axis(scene, Side::Right, &right, name, axis::format_number);
    let positions = draw_x_axis(scene, panel, points);
    panel.title_below(scene, name_of(variable));
    panel.outline(scene);
    for (one, (scale, shift)) in
        series.iter().zip([(&left, -SERIES_OFFSET), (&left, 0.0), (&right, SERIES_OFFSET)])
    {
        line(scene, panel, one, &positions, scale, shift);
    }
}

/// Draws the horizontal axis and returns the x coordinate of each point.
fn draw_x_axis(scene: &mut Scene, panel: &Panel, points: &Points<'_>) -> Vec<f64> {
    let Some(numbers) = &points.numbers else {
        let names: Vec<String> = points.names.iter().map(|name| (*name).to_owned()).collect();
        panel.labels_below(scene, &names);
        let share = |index: usize| (index as f64 + 0.5) / names.len() as f64;
        return (0..names.len()).map(|index| panel.x(share(index))).collect();
    };
    let scale = Scale::over(numbers);
    let place = |number: &f64| panel.x(INSET + (1.0 - 2.0 * INSET) * scale.position(*number));
    let positions: Vec<f64> = numbers.iter().map(place).collect();
    let texts = points.names.iter().map(|name| (*name).to_owned());
    panel.ticks_below(scene, &positions.iter().copied().zip(texts).collect::<Vec<_>>());
    positions
}

pub(super) fn line(
    scene: &mut Scene,
    panel: &Panel,
    series: &Series<'_>,
    positions: &[f64],
    scale: &Scale,
    shift: f64,
) {
    let y = |value: f64| panel.y(scale.position(value));
    let medians: Vec<(f64, f64)> = positions
        .iter()
        .zip(&series.points)
        .map(|(x, [_, median, _])| (x + shift, y(*median)))
        .collect();
    scene.line(&medians, series.colour, 2.0);
    for ((x, middle), [min, _, max]) in medians.iter().zip(&series.points) {
        scene.dot((*x, *middle), 3.5, series.colour);
        if max > min {
            let (top, bottom) = (y(*max), y(*min));
            scene.line(&[(*x, top), (*x, bottom)], series.colour, 1.0);
            for end in [top, bottom] {
                scene.line(&[(x - 3.0, end), (x + 3.0, end)], series.colour, 1.0);
            }
        }
    }
}

fn points(rows: &[Row]) -> Points<'_> {
    let mut names: Vec<&str> = Vec::new();
    let mut by_name: BTreeMap<&str, Vec<&Row>> = BTreeMap::new();
    for row in rows {
        if !by_name.contains_key(row.point.as_str()) {
            names.push(&row.point);
        }
        by_name.entry(&row.point).or_default().push(row);
    }
    let numbers: Option<Vec<f64>> = names.iter().map(|name| name.parse().ok()).collect();
    let numbers = numbers.map(|numbers| {
        let mut both: Vec<(f64, &str)> = numbers.into_iter().zip(names.iter().copied()).collect();
        both.sort_by(|one, other| one.0.total_cmp(&other.0));
        names = both.iter().map(|(_, name)| *name).collect();
        both.into_iter().map(|(number, _)| number).collect()
    });
    let rows = names.iter().map(|name| by_name.remove(name).unwrap_or_default()).collect();
    Points { names, numbers, rows }
}

/// Returns the minimum, median and maximum.
fn spread(rows: &[&Row], value: fn(&Row) -> f64) -> [f64; 3] {
    let mut values: Vec<f64> = rows.iter().map(|row| value(row)).collect();
    values.sort_by(f64::total_cmp);
    let at = |index: usize| values.get(index).copied().unwrap_or_default();
    let (last, half) = (values.len().saturating_sub(1), values.len() / 2);
    let median = f64::midpoint(at(half), at(last - half.min(last)));
    [at(0), median, at(last)]
}

fn name_of(variable: &str) -> &str {
    match variable {
        "mix" => "mix of operations",
        "pipeline" => "requests in a pipeline",
        "servers" => "shards",
        "value-size" => "value size in bytes",
        "rate" => "offered requests per second",
        other => other,
    }
}
