//! Pure. Charts of what `ringkv bench` has written, as SVG or PNG.

mod axis;
mod distribution;
mod font;
mod frame;
mod render;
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
use sheet::Sheet;

/// What a chart shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Latency and throughput over what a sweep varied.
    Sweep,
    /// Keys of each server.
    Distribution,
    /// Latency and throughput over time.
    Timeline,
}

/// The format of a chart's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Text, of any size.
    Svg,
    /// Pixels.
    Png,
}

/// Draws the table; its kind is told by its columns unless given. The same table gives the same
/// bytes.
///
/// # Errors
/// The text is no table of that kind.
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
    let sheet = Sheet::parse(csv, |columns| guess(columns).is_some())?;
    match kind.or_else(|| guess(&sheet.columns)).context("the columns are of no chart")? {
        Kind::Sweep => {
            let mut rows: Vec<Row> = sheet.read()?;
            for row in &mut rows {
                if let Some(number) = sheet.number(&row.point) {
                    row.point = number.to_string();
                }
            }
            demand_numbers(rows.iter().flat_map(|row| [row.p50_us, row.p99_us, row.throughput]))?;
            let sweeps: BTreeSet<&str> = rows.iter().map(|row| row.sweep.as_str()).collect();
            let names = Vec::from_iter(sweeps);
            let of = match names[..] {
                [""] => "no sweep".to_owned(),
                [variable] => return Ok(sweep::draw(&rows, variable, title)),
                _ => format!("several sweeps ({})", names.join(", ")),
            };
            bail!("rows of {of}: give a CSV with one --sweep in it")
        }
        Kind::Distribution => {
            let rows: Vec<DistributionRow> = sheet.read()?;
            let has_servers = rows.iter().all(|row| !row.server.is_empty());
            ensure!(has_servers, "a row names no server; take out totals and notes");
            demand_numbers(rows.iter().map(|row| row.keys))?;
            let series = rows.iter().map(|row| &row.series).collect::<BTreeSet<_>>().len();
            ensure!(
                series <= MAX_SERIES,
                "{series} series are more than the {MAX_SERIES} that can be told apart: take some \
                 out"
            );
            Ok(distribution::draw(&rows, &sheet.caption, title))
        }
        Kind::Timeline => {
            let mut rows: Vec<IntervalRow> = sheet.read()?;
            let figures = |row: &IntervalRow| {
                [row.seconds, row.throughput, row.p50_us, row.p99_us, row.max_us]
            };
            demand_numbers(rows.iter().flat_map(figures))?;
            rows.sort_by(|one, other| one.seconds.total_cmp(&other.seconds));
            Ok(timeline::draw(&rows, &sheet.caption, title))
        }
    }
}

/// The kind of chart that has these columns.
fn guess(columns: &[String]) -> Option<Kind> {
    let kinds = [
        (Kind::Distribution, &["series", "server", "keys"][..]),
        (Kind::Sweep, &["sweep", "point"]),
        (Kind::Timeline, &["seconds", "handoffs"]),
    ];
    let has = |name: &&str| columns.iter().any(|column| column == name);
    kinds.into_iter().find(|(_, names)| names.iter().all(has)).map(|(kind, _)| kind)
}

fn demand_numbers(mut numbers: impl Iterator<Item = f64>) -> anyhow::Result<()> {
    const MOST: f64 = 1e15;
    let drawable = numbers.all(|number| (0.0..=MOST).contains(&number));
    ensure!(drawable, "a number in the file is negative or none at all; take it out");
    Ok(())
}
