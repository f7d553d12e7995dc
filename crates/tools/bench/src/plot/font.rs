//! Pure. Measures and rasterizes text in DejaVu Sans, which is embedded in the binary.

use ab_glyph::{Font, FontRef, PxScale, PxScaleFont, ScaleFont};

/// The font family in an SVG, which is displayed with the viewer's own fonts.
pub(crate) const FAMILY: &str = "DejaVu Sans, Verdana, sans-serif";
/// The height of a capital letter, as a fraction of the font size.
const CAPITAL: f64 = 0.73;

/// The embedded font at one size, for laying out single lines of text.
pub(crate) struct Line {
    font: PxScaleFont<FontRef<'static>>,
    size: f64,
}

impl Line {
    /// Loads the font at `size` pixels. Returns `None` if the embedded font is corrupt.
    pub(crate) fn new(size: f64) -> Option<Self> {
        let font = FontRef::try_from_slice(dejavu::sans::regular()).ok()?;
        let em = font.height_unscaled() / font.units_per_em()?;
        let scale = PxScale::from(size as f32 * em);
        Some(Self { font: font.into_scaled(scale), size })
    }

    pub(crate) fn width(&self, text: &str) -> f64 {
        self.positions(text).1
    }

    /// The height of a capital letter in pixels.
    pub(crate) fn capital(&self) -> f64 {
        self.size * CAPITAL
    }

    /// Calls `pixel` with the position and coverage of every pixel that the text touches. The
    /// origin is at the left edge of the text, level with the top of the capital letters.
    pub(crate) fn draw(&self, text: &str, mut pixel: impl FnMut(i32, i32, f64)) {
        for (letter, x) in self.positions(text).0 {
            let mut glyph = self.font.scaled_glyph(letter);
            glyph.position = ab_glyph::point(x as f32, self.capital() as f32);
            let Some(outline) = self.font.outline_glyph(glyph) else { continue };
            let corner = outline.px_bounds().min;
            outline.draw(|x, y, cover| {
                let (left, top) = (corner.x as i32, corner.y as i32);
                pixel(left + x.cast_signed(), top + y.cast_signed(), f64::from(cover.min(1.0)));
            });
        }
    }

    /// Returns the x position of each character, and the total width.
    fn positions(&self, text: &str) -> (Vec<(char, f64)>, f64) {
        let (mut positions, mut x, mut before) = (Vec::new(), 0.0, None);
        for letter in text.chars() {
            let glyph = self.font.glyph_id(letter);
            if let Some(before) = before.replace(glyph) {
                x += f64::from(self.font.kern(before, glyph));
            }
            positions.push((letter, x));
            x += f64::from(self.font.h_advance(glyph));
        }
        (positions, x)
    }
}

/// The width of `text` in pixels at the given font size.
pub(crate) fn width(text: &str, size: f64) -> f64 {
    Line::new(size).map_or(0.0, |line| line.width(text))
}
