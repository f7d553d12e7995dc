//! Pure. The elements that all charts share: title, legend, axes and caption.

use super::axis::Scale;
use super::font;
use super::scene::{Anchor, BLACK, Colour, GREY, LIGHT, Scene};

const WIDTH: f64 = 960.0;
const HEIGHT: f64 = 560.0;
/// The width reserved for a vertical axis with its ticks and title.
const Y_AXIS_WIDTH: f64 = 92.0;
pub(crate) const MARGIN: f64 = 16.0;
const TITLE_SIZE: f64 = 18.0;
pub(crate) const TEXT_SIZE: f64 = 13.0;
pub(crate) const SMALL_SIZE: f64 = 11.0;
const LEGEND_LINE: f64 = 22.0;
const CAPTION_LINE: f64 = 16.0;
/// The height reserved for the horizontal axis with its ticks and title.
const X_AXIS_HEIGHT: f64 = 62.0;
/// The minimum gap between two tick labels.
const GAP: f64 = 8.0;

/// One entry of a legend.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) text: String,
    pub(crate) colour: Colour,
    pub(crate) mark: Mark,
}

/// The symbol of a legend entry.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mark {
    Line,
    Dashes,
    Area(f64),
}

/// A rectangular plot area.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Panel {
    pub(crate) left: f64,
    pub(crate) right: f64,
    pub(crate) top: f64,
    pub(crate) bottom: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Left,
    Right,
}

/// Creates a scene with a title, legend and caption. Returns it with the remaining plot area.
pub(crate) fn new_chart(title: &str, caption: &str, entries: &[Entry]) -> (Scene, Panel) {
    let mut scene = Scene::new(WIDTH, HEIGHT);
    let title = fit(title, TITLE_SIZE, WIDTH - 2.0 * MARGIN);
    scene.text(&title, (MARGIN, 26.0), TITLE_SIZE, Anchor::Start, BLACK);
    let top = legend(&mut scene, entries);
    let lines = wrap(caption, SMALL_SIZE, WIDTH - 2.0 * MARGIN);
    let caption_top = HEIGHT - MARGIN - CAPTION_LINE * (lines.len() as f64 - 0.5);
    let mut y = caption_top;
    for line in &lines {
        scene.text(line, (MARGIN, y), SMALL_SIZE, Anchor::Start, GREY);
        y += CAPTION_LINE;
    }
    let bottom = caption_top - CAPTION_LINE - X_AXIS_HEIGHT;
    (scene, Panel { left: Y_AXIS_WIDTH, right: WIDTH - Y_AXIS_WIDTH, top, bottom })
}

/// Draws the legend, wrapping as needed. Returns the y coordinate below it.
fn legend(scene: &mut Scene, entries: &[Entry]) -> f64 {
    const SAMPLE: f64 = 26.0;
    let (mut x, mut y) = (MARGIN, 54.0);
    for entry in entries {
        let width = SAMPLE + 6.0 + font::width(&entry.text, TEXT_SIZE);
        if x > MARGIN && x + width > WIDTH - MARGIN {
            (x, y) = (MARGIN, y + LEGEND_LINE);
        }
        match entry.mark {
            Mark::Line => scene.line(&[(x, y), (x + SAMPLE, y)], entry.colour, 2.0),
            Mark::Dashes => dashes(scene, (x, x + SAMPLE), y, entry.colour),
            Mark::Area(opacity) => {
                scene.fill((x + 6.0, y - 6.0), (x + SAMPLE, y + 6.0), entry.colour, opacity);
            }
        }
        let at = (x + SAMPLE + 6.0, y);
        scene.text(&entry.text, at, TEXT_SIZE, Anchor::Start, BLACK);
        x += width + 22.0;
    }
    if entries.is_empty() { 54.0 } else { y + 24.0 }
}

pub(crate) fn dashes(scene: &mut Scene, (from, to): (f64, f64), y: f64, colour: Colour) {
    let mut x = from;
    while x < to {
        scene.line(&[(x, y), ((x + 6.0).min(to), y)], colour, 1.5);
        x += 10.0;
    }
}

impl Panel {
    /// Widens the panel into the space reserved for a right axis.
    pub(crate) const fn without_right_axis(self) -> Self {
        Self { right: WIDTH - 2.0 * MARGIN, ..self }
    }

    /// Converts a fraction of the panel's width to an x coordinate.
    pub(crate) fn x(&self, share: f64) -> f64 {
        self.left + share * (self.right - self.left)
    }

    /// Converts a fraction of the panel's height, measured from the bottom, to a y coordinate.
    pub(crate) fn y(&self, share: f64) -> f64 {
        self.bottom - share * (self.bottom - self.top)
    }

    /// Draws the panel's border on top of whatever has been drawn so far.
    pub(crate) fn outline(&self, scene: &mut Scene) {
        let Self { left, right, top, bottom } = *self;
        let corners = [(left, top), (right, top), (right, bottom), (left, bottom), (left, top)];
        scene.line(&corners, GREY, 1.0);
    }

    /// Draws a vertical axis with its ticks. The left axis also draws the grid lines.
    pub(crate) fn value_axis(
        &self,
        scene: &mut Scene,
        side: Side,
        scale: &Scale,
        (name, colour): (&str, Colour),
        write: impl Fn(f64) -> String,
    ) {
        let (edge, out, anchor) = match side {
            Side::Left => (self.left, -1.0, Anchor::End),
            Side::Right => (self.right, 1.0, Anchor::Start),
        };
        let mut last = f64::INFINITY;
        for mark in scale.ticks() {
            let y = self.y(scale.position(mark));
            if side == Side::Left {
                scene.line(&[(self.left, y), (self.right, y)], LIGHT, 1.0);
            }
            scene.line(&[(edge, y), (edge + 5.0 * out, y)], GREY, 1.0);
            if last - y >= SMALL_SIZE + 4.0 {
                scene.text(&write(mark), (edge + 9.0 * out, y), SMALL_SIZE, anchor, BLACK);
                last = y;
            }
        }
        let middle = f64::midpoint(self.top, self.bottom);
        scene.vertical_text(
            name,
            (edge + (Y_AXIS_WIDTH - MARGIN) * out, middle),
            TEXT_SIZE,
            colour,
        );
    }

    /// Draws ticks below the panel from left to right, omitting labels that would overlap.
    pub(crate) fn ticks_below(&self, scene: &mut Scene, marks: &[(f64, String)]) {
        let mut end = f64::NEG_INFINITY;
        for (x, text) in marks {
            scene.line(&[(*x, self.bottom), (*x, self.bottom + 5.0)], GREY, 1.0);
            let width = font::width(text, SMALL_SIZE);
            if x - width / 2.0 >= end + GAP {
                scene.text(text, (*x, self.bottom + 15.0), SMALL_SIZE, Anchor::Middle, BLACK);
                end = x + width / 2.0;
            }
        }
    }

    /// Draws evenly spaced category labels below the panel, each on up to two lines.
    pub(crate) fn labels_below(&self, scene: &mut Scene, names: &[String]) {
        let column_width = (self.right - self.left) / names.len().max(1) as f64;
        let mut x = self.left + column_width / 2.0;
        for name in names {
            for (line, y) in two_lines(name, column_width - GAP).iter().zip([15.0, 29.0]) {
                scene.text(line, (x, self.bottom + y), SMALL_SIZE, Anchor::Middle, BLACK);
            }
            x += column_width;
        }
    }

    /// Draws the title of the horizontal axis.
    pub(crate) fn title_below(&self, scene: &mut Scene, name: &str) {
        let at = (f64::midpoint(self.left, self.right), self.bottom + 48.0);
        scene.text(name, at, TEXT_SIZE, Anchor::Middle, BLACK);
    }
}

/// Splits a label into at most two lines, and truncates what still does not fit.
fn two_lines(name: &str, available: f64) -> Vec<String> {
    if font::width(name, SMALL_SIZE) <= available {
        return vec![name.to_owned()];
    }
    let breaks = name.char_indices().filter(|(_, letter)| matches!(letter, ',' | '-' | ' ' | '_'));
    let middle = name.len() / 2;
    match breaks.map(|(at, _)| at + 1).min_by_key(|at| at.abs_diff(middle)) {
        Some(at) => {
            let (first, second) = name.split_at(at);
            vec![
                fit(first.trim(), SMALL_SIZE, available),
                fit(second.trim(), SMALL_SIZE, available),
            ]
        }
        None => vec![fit(name, SMALL_SIZE, available)],
    }
}

/// Truncates `text` with an ellipsis if it is wider than the available space.
pub(crate) fn fit(text: &str, size: f64, available: f64) -> String {
    if font::width(text, size) <= available {
        return text.to_owned();
    }
    let mut cut = String::new();
    for letter in text.chars() {
        cut.push(letter);
        if font::width(&format!("{cut}…"), size) > available {
            cut.pop();
            break;
        }
    }
    format!("{cut}…")
}

/// Wraps `text` at spaces to the available width.
fn wrap(text: &str, size: f64, available: f64) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let Some(line) = lines.last_mut() else { break };
        let longer = if line.is_empty() { word.to_owned() } else { format!("{line} {word}") };
        if line.is_empty() || font::width(&longer, size) <= available {
            *line = longer;
        } else {
            lines.push(word.to_owned());
        }
    }
    // Drop separators that ended up at the start or end of a line.
    let bare = |line: &String| line.trim_matches(['·', ' ']).to_owned();
    lines.iter().map(bare).map(|line| fit(&line, size, available)).collect()
}
