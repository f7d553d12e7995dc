//! Pure. Renders the CSV output of `ringkv bench` as SVG or PNG charts.

mod axis;
mod distribution;
mod font;
mod frame;
mod ratios;
mod render;
mod scaling;
mod scene;
mod sheet;
mod sweep;
mod timeline;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum;

use crate::row::Row;
use crate::timeline::IntervalRow;

use distribution::{DistributionRow, MAX_SERIES};
use ratios::{MAX_RATIOS, RatioRow};
use scaling::ScalingRow;
use sheet::Sheet;

/// The type of a chart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Latency and throughput against the swept parameter.
    Sweep,
    /// Number of keys per shard.
    Distribution,
    /// Latency and throughput over time.
    Timeline,
    /// Ratios to other systems, with intervals. Only `cargo xtask bench release` writes such a CSV.
    #[value(skip)]
    Ratios,
    /// Throughput by the number of shards or routers. Only `cargo xtask bench` writes such a CSV.
    #[value(skip)]
    Scaling,
}

/// The file format of a chart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A vector image.
    Svg,
    /// A raster image.
    Png,
}

/// Renders a CSV as a chart. Without `kind`, the chart type is inferred from the columns. The
/// output is deterministic.
///
/// # Errors
/// Fails if the CSV is not valid input for that type of chart.
pub fn draw(
    csv: &str,
    kind: Option<Kind>,
    title: Option<&str>,
    format: Format,
) -> anyhow::Result<Vec<u8>> {
    let scene = scene(csv, kind, title)?;
    match format {
        Format::Svg => Ok(render::svg(&scene)?.into_bytes()),
        Format::Png => render::png(&scene),
    }
}

fn scene(csv: &str, kind: Option<Kind>, title: Option<&str>) -> anyhow::Result<scene::Scene> {
    let sheet = Sheet::parse(csv, |columns| infer_kind(columns).is_some())?;
    match kind.or_else(|| infer_kind(&sheet.columns)).context("the columns match no chart type")? {
        Kind::Sweep => {
            let mut rows: Vec<Row> = sheet.read()?;
            for row in &mut rows {
                if let Some(number) = sheet.number(&row.point) {
                    row.point = number.to_string();
                }
            }
            validate_numbers(rows.iter().flat_map(|row| [row.p50_us, row.p99_us, row.throughput]))?;
            let sweeps: BTreeSet<&str> = rows.iter().map(|row| row.sweep.as_str()).collect();
            let names = Vec::from_iter(sweeps);
            let of = match names[..] {
                [""] => "no sweep".to_owned(),
                [variable] => return Ok(sweep::draw(&rows, variable, title)),
                _ => format!("several sweeps ({})", names.join(", ")),
            };
            bail!("the rows contain {of}: use a CSV with exactly one --sweep")
        }
        Kind::Distribution => {
            let rows: Vec<DistributionRow> = sheet.read()?;
            let has_shards = rows.iter().all(|row| !row.server.is_empty());
            ensure!(has_shards, "a row has an empty server column; remove totals and notes");
            validate_numbers(rows.iter().map(|row| row.keys))?;
            let series = rows.iter().map(|row| &row.series).collect::<BTreeSet<_>>().len();
            ensure!(
                series <= MAX_SERIES,
                "{series} series exceed the {MAX_SERIES} that a chart can show: remove some"
            );
            Ok(distribution::draw(&rows, &sheet.caption, title))
        }
        Kind::Timeline => {
            let mut rows: Vec<IntervalRow> = sheet.read()?;
            let figures = |row: &IntervalRow| {
                [row.seconds, row.throughput, row.p50_us, row.p99_us, row.max_us]
            };
            validate_numbers(rows.iter().flat_map(figures))?;
            rows.sort_by(|one, other| one.seconds.total_cmp(&other.seconds));
            Ok(timeline::draw(&rows, &sheet.caption, title))
        }
        Kind::Scaling => {
            let rows: Vec<ScalingRow> = sheet.read()?;
            validate_numbers(rows.iter().flat_map(ScalingRow::numbers))?;
            let fits = scaling::lines(&rows).count() <= MAX_SERIES;
            ensure!(fits, "a chart can show {MAX_SERIES} lines: sort by work, or remove some");
            Ok(scaling::draw(&rows, &sheet.caption, title))
        }
        Kind::Ratios => {
            let rows: Vec<RatioRow> = sheet.read()?;
            validate_numbers(rows.iter().flat_map(RatioRow::numbers))?;
            ensure!(rows.len() <= MAX_RATIOS, "a chart can show {MAX_RATIOS} ratios: remove some");
            Ok(ratios::draw(&rows, &sheet.caption, title))
        }
    }
}

/// Infers the chart type from the column names.
fn infer_kind(columns: &[String]) -> Option<Kind> {
    let kinds = [
        (Kind::Distribution, &["series", "server", "keys"][..]),
        (Kind::Sweep, &["sweep", "point"]),
        (Kind::Timeline, &["seconds", "handoffs"]),
        (Kind::Ratios, &["work", "peer", "ratio"]),
        (Kind::Scaling, &["work", "variable", "count"]),
    ];
    let has = |name: &&str| columns.iter().any(|column| column == name);
    kinds.into_iter().find(|(_, names)| names.iter().all(has)).map(|(kind, _)| kind)
}

fn validate_numbers(mut numbers: impl Iterator<Item = f64>) -> anyhow::Result<()> {
    const MAX_VALUE: f64 = 1e15;
    let drawable = numbers.all(|number| (0.0..=MAX_VALUE).contains(&number));
    ensure!(drawable, "the file contains a negative, too large or invalid number; remove it");
    Ok(())
}
