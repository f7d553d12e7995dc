//! Shell. Writes generated charts and pages into the manual.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use bench::plot::{self, Format};

/// Writes an SVG chart, and its CSV beside it.
pub(super) fn write_chart(path: &Path, csv: &str) -> anyhow::Result<()> {
    write(&path.with_extension("csv"), csv.as_bytes())?;
    write(path, &plot::draw(csv, None, None, Format::Svg)?)
}

pub(crate) fn write(path: &Path, contents: &[u8]) -> anyhow::Result<()> {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    let written = created.and_then(|()| fs::write(path, contents));
    written.with_context(|| format!("cannot write {}", path.display()))?;
    println!("wrote {}", path.display());
    Ok(())
}
