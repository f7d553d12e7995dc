//! Shell. `ringkv bench plot`: draws charts from benchmark results.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use bench::plot::{self, Format, Kind};
use bench::table::MAX_CSV_BYTES;
use clap::Args;

use crate::failure::Failure;

/// Draw a chart from a CSV file written by `ringkv bench`
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct PlotArgs {
    /// Input file; lines that start with # are captions
    #[arg(value_name = "FILE.csv")]
    table: PathBuf,
    /// Output file
    #[arg(short, long, value_name = "FILE.svg|FILE.png")]
    output: PathBuf,
    /// Type of chart: sweep, distribution or timeline [default: inferred from the columns]
    #[arg(long, value_enum, hide_possible_values = true)]
    kind: Option<Kind>,
    /// Title of the chart
    #[arg(long, value_name = "TEXT")]
    title: Option<String>,
}

const EXAMPLES: &str = "\
Examples:
  ringkv bench plot clients.csv -o clients.svg
  ringkv bench plot keys.csv -o keys.png --title '10,000 keys on 5 shards'";

pub(super) fn run(args: &PlotArgs) -> Result<(), Failure> {
    let format = match args.output.extension().and_then(|extension| extension.to_str()) {
        Some("svg") => Format::Svg,
        Some("png") => Format::Png,
        _ => {
            let output = args.output.display();
            return Err(Failure::usage(format!("{output}: the name must end in .svg or .png")));
        }
    };
    let text = read(&args.table).with_context(|| format!("cannot read {}", args.table.display()));
    let chart =
        plot::draw(&text.map_err(Failure::storage)?, args.kind, args.title.as_deref(), format)
            .map_err(|error| Failure::usage(format!("{}: {error}", args.table.display())))?;
    let written = fs::write(&args.output, chart);
    written
        .with_context(|| format!("cannot write {}", args.output.display()))
        .map_err(Failure::storage)
}

fn read(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    let read = File::open(path)?.take(MAX_CSV_BYTES + 1).read_to_end(&mut bytes)?;
    let is_within_limit = read as u64 <= MAX_CSV_BYTES;
    ensure!(is_within_limit, "the file is larger than {MAX_CSV_BYTES} bytes; plot a subset of it");
    Ok(shell::text::decode(&bytes)?.into_owned())
}
