//! Pure. A chart of ringkv's speed relative to other systems. The scale is logarithmic, so that
//! half the speed and twice the speed have bars of equal length.

use serde::Deserialize;

use super::axis::{Scale, format_number};
use super::frame::{self, Entry, MARGIN, Mark, Panel, TEXT_SIZE};
use super::scene::{Anchor, BLACK, Colour, GREY, LIGHT, SERIES, Scene};

/// The labels of more rows would overlap.
pub(super) const MAX_RATIOS: usize = 20;
/// The widths of the two columns of labels.
const WORK_WIDTH: f64 = 310.0;
const PEER_WIDTH: f64 = 130.0;
const FASTER: Colour = SERIES[0];
const SLOWER: Colour = SERIES[1];
const OPACITY: f64 = 0.7;

/// A CSV row, which becomes one bar.
#[derive(Debug, Deserialize)]
pub(super) struct RatioRow {
    work: String,
    peer: String,
    ratio: f64,
    low: f64,
    high: f64,
}

impl RatioRow {
    pub(super) const fn numbers(&self) -> [f64; 3] {
        [self.ratio, self.low, self.high]
    }

    fn colour(&self) -> Colour {
        match self {
            _ if self.low > 1.0 => FASTER,
            _ if self.high < 1.0 => SLOWER,
            _ => GREY,
        }
    }

    fn draw(&self, scene: &mut Scene, panel: &Panel, scale: &Scale, y: f64) {
        let x = |value| panel.x(scale.position(value));
        let work = frame::fit(&self.work, TEXT_SIZE, WORK_WIDTH - MARGIN);
        scene.text(&work, (MARGIN, y), TEXT_SIZE, Anchor::Start, BLACK);
        let peer = frame::fit(&format!("vs {}", self.peer), TEXT_SIZE, PEER_WIDTH - MARGIN);
        scene.text(&peer, (MARGIN + WORK_WIDTH, y), TEXT_SIZE, Anchor::Start, GREY);
        let corner = (x(self.ratio.min(1.0)), y - 8.0);
        scene.fill(corner, (x(self.ratio.max(1.0)), y + 8.0), self.colour(), OPACITY);
        scene.line(&[(x(self.low), y), (x(self.high), y)], BLACK, 1.0);
        for end in [self.low, self.high].map(x) {
            scene.line(&[(end, y - 4.0), (end, y + 4.0)], BLACK, 1.0);
        }
        let at = (scene.width - 2.0 * MARGIN, y);
        scene.text(&format!("{:.2}×", self.ratio), at, TEXT_SIZE, Anchor::End, BLACK);
    }
}

/// Draws at most [`MAX_RATIOS`] rows.
pub(super) fn draw(rows: &[RatioRow], caption: &str, title: Option<&str>) -> Scene {
    let legend =
        [("ringkv is faster", FASTER), ("no clear difference", GREY), ("ringkv is slower", SLOWER)]
            .map(|(text, colour)| Entry { text: text.into(), colour, mark: Mark::Area(OPACITY) });
    let title = title.unwrap_or("ringkv compared with other systems");
    let (mut scene, panel) = frame::new_chart(title, caption, &legend);
    let panel = Panel { left: MARGIN + WORK_WIDTH + PEER_WIDTH, ..panel };
    let values: Vec<f64> = rows.iter().flat_map(RatioRow::numbers).chain([0.5, 2.0]).collect();
    let scale = Scale::logarithmic(&values);
    let x = |value| panel.x(scale.position(value));
    let tick = |value| (x(value), format!("{}×", format_number(value)));
    let ticks: Vec<_> = scale.ticks().into_iter().map(tick).collect();
    for (x, _) in &ticks {
        scene.line(&[(*x, panel.top), (*x, panel.bottom)], LIGHT, 1.0);
    }
    for (index, row) in rows.iter().enumerate() {
        let y = panel.y(1.0 - (index as f64 + 0.5) / rows.len() as f64);
        row.draw(&mut scene, &panel, &scale, y);
    }
    scene.line(&[(x(1.0), panel.top), (x(1.0), panel.bottom)], BLACK, 1.0);
    panel.ticks_below(&mut scene, &ticks);
    panel.title_below(&mut scene, "ringkv's speed ÷ the other system's (logarithmic)");
    panel.outline(&mut scene);
    scene
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_clear_only_if_the_interval_excludes_one() {
        for (low, high, expected) in [(1.1, 1.3, FASTER), (0.9, 1.3, GREY), (0.7, 0.9, SLOWER)] {
            let row = RatioRow { work: "GET".into(), peer: "etcd".into(), ratio: high, low, high };
            assert_eq!(row.colour(), expected);
        }
    }
}
