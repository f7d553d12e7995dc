//! Pure. A bar chart of the number of keys per shard, compared with the mean.

use serde::{Deserialize, Serialize};

use super::axis::{self, Scale};
use super::font;
use super::frame::{self, Entry, Mark, Panel, SMALL_SIZE, Side, dashes};
use super::scene::{Anchor, BLACK, SERIES, Scene, WHITE};

/// Each series needs its own colour.
pub(super) const MAX_SERIES: usize = SERIES.len();

/// A CSV row, which becomes one bar.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct DistributionRow {
    /// The name of the series, such as `classic`.
    pub(super) series: String,
    /// The name of the shard.
    pub(super) server: String,
    pub(super) keys: f64,
}

/// Draws at most [`MAX_SERIES`] series.
pub(crate) fn draw(rows: &[DistributionRow], caption: &str, title: Option<&str>) -> Scene {
    let series = distinct_in_order(rows.iter().map(|row| row.series.as_str()));
    let shards = distinct_in_order(rows.iter().map(|row| row.server.as_str()));
    let keys = |series: &str, server: &str| {
        let found = rows.iter().find(|row| row.series == series && row.server == server);
        found.map_or(0.0, |row| row.keys)
    };
    let means: Vec<f64> = series.iter().map(|name| mean(rows, name)).collect();
    let mut legend: Vec<Entry> = series
        .iter()
        .zip(&means)
        .zip(SERIES)
        .map(|((name, mean), colour)| {
            let max = shards.iter().map(|server| keys(name, server)).fold(0.0, f64::max);
            let ratio = if *mean > 0.0 { max / mean } else { 0.0 };
            let text = format!("{name} (most: {ratio:.2} × mean)");
            Entry { text, colour, mark: Mark::Area(1.0) }
        })
        .collect();
    let mut levels = means;
    levels.sort_by(f64::total_cmp);
    levels.dedup_by(|one, other| (*one - *other).abs() < 0.5);
    let texts: Vec<String> = levels.iter().map(|level| grouped(*level)).collect();
    let text = format!("mean: {} keys", texts.join(", "));
    legend.push(Entry { text, colour: BLACK, mark: Mark::Dashes });
    let title = title.unwrap_or("Keys per shard");
    let (mut scene, panel) = frame::new_chart(title, caption, &legend);
    let panel = panel.without_right_axis();
    let highest = rows.iter().map(|row| row.keys).fold(0.0, f64::max);
    let scale = Scale::from_zero(highest * 1.05);
    panel.value_axis(&mut scene, Side::Left, &scale, ("keys", BLACK), axis::format_number);
    let values = |server: &&str| series.iter().map(|name| keys(name, server)).collect();
    let bars: Vec<Vec<f64>> = shards.iter().map(values).collect();
    draw_bars(&mut scene, &panel, &scale, &bars);
    for level in levels {
        dashes(&mut scene, (panel.left, panel.right), panel.y(scale.position(level)), BLACK);
    }
    panel.labels_below(&mut scene, &shards.iter().map(|name| (*name).into()).collect::<Vec<_>>());
    panel.title_below(&mut scene, "shard");
    panel.outline(&mut scene);
    scene
}

/// Draws a group of bars for each shard, labelled with their values if those fit.
fn draw_bars(scene: &mut Scene, panel: &Panel, scale: &Scale, groups: &[Vec<f64>]) {
    let group_width = (panel.right - panel.left) / groups.len().max(1) as f64;
    let count = groups.iter().map(Vec::len).max().unwrap_or(1).max(1);
    let width = group_width * 0.8 / count as f64;
    let texts = groups.iter().flatten().map(|keys| font::width(&grouped(*keys), SMALL_SIZE));
    let is_room = texts.fold(0.0, f64::max) + 2.0 <= width;
    for (index, group) in groups.iter().enumerate() {
        let left = panel.left + group_width * (index as f64 + 0.1);
        for ((place, keys), colour) in group.iter().enumerate().zip(SERIES) {
            let x = left + width * place as f64;
            let top = panel.y(scale.position(*keys));
            scene.fill((x + 0.5, top), (x + width - 0.5, panel.bottom), colour, 1.0);
            if is_room {
                // Put the label at the foot of the bar, where the mean line cannot cross it.
                let at = (x + width / 2.0, panel.bottom - 10.0);
                scene.text(&grouped(*keys), at, SMALL_SIZE, Anchor::Middle, WHITE);
            }
        }
    }
}

fn mean(rows: &[DistributionRow], series: &str) -> f64 {
    let keys: Vec<f64> =
        rows.iter().filter(|row| row.series == series).map(|row| row.keys).collect();
    keys.iter().sum::<f64>() / keys.len().max(1) as f64
}

fn distinct_in_order<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = Vec::new();
    for name in names {
        if !seen.contains(&name) {
            seen.push(name);
        }
    }
    seen
}

/// Formats a whole number with thousands separators.
fn grouped(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
