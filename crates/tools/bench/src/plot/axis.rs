//! Pure. Axis scales: maps values to positions, and chooses and formats the ticks.

/// A linear or logarithmic mapping from values to positions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Scale {
    low: f64,
    high: f64,
    logarithmic: bool,
}

/// A scale is logarithmic if its largest value exceeds the smallest by more than this factor.
const LOGARITHMIC_FROM: f64 = 20.0;
/// The maximum number of tick intervals on a linear scale.
const MAX_TICKS: f64 = 7.0;

impl Scale {
    /// A linear scale from 0 to slightly above `highest`.
    pub(crate) fn from_zero(highest: f64) -> Self {
        let high = if highest > 0.0 { highest * 1.05 } else { 1.0 };
        Self { low: 0.0, high, logarithmic: false }
    }

    /// A scale that spans `values`. It is logarithmic if they are positive and far apart.
    pub(crate) fn over(values: &[f64]) -> Self {
        let low = values.iter().copied().fold(f64::INFINITY, f64::min);
        let high = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        let logarithmic = low > 0.0 && is_wide(values);
        if high > low { Self { low, high, logarithmic } } else { Self::around(low) }
    }

    /// A logarithmic scale that spans the positive values, with a margin at both ends.
    pub(crate) fn logarithmic(values: &[f64]) -> Self {
        let positive = || values.iter().copied().filter(|value| *value > 0.0);
        let low = positive().fold(f64::INFINITY, f64::min);
        let high = positive().fold(f64::NEG_INFINITY, f64::max);
        if high >= low {
            Self { low: low / 1.3, high: high * 1.3, logarithmic: true }
        } else {
            Self { low: 1.0, high: 10.0, logarithmic: true }
        }
    }

    pub(crate) fn between(low: f64, high: f64) -> Self {
        if high > low { Self { low, high, logarithmic: false } } else { Self::around(low) }
    }

    fn around(value: f64) -> Self {
        let value = if value.is_finite() { value } else { 0.0 };
        Self { low: value - 1.0, high: value + 1.0, logarithmic: false }
    }

    /// The position of `value`, from 0 at the low end to 1 at the high end.
    pub(crate) fn position(&self, value: f64) -> f64 {
        let share = if self.logarithmic {
            (value.max(self.low) / self.low).ln() / (self.high / self.low).ln()
        } else {
            (value - self.low) / (self.high - self.low)
        };
        share.clamp(0.0, 1.0)
    }

    /// Returns the values at which to draw ticks, which are round numbers.
    pub(crate) fn ticks(&self) -> Vec<f64> {
        if self.logarithmic { self.logarithmic_ticks() } else { self.linear_ticks() }
    }

    fn linear_ticks(&self) -> Vec<f64> {
        let raw = (self.high - self.low) / MAX_TICKS;
        let power = 10_f64.powf(raw.log10().floor());
        let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * power);
        let step = steps.into_iter().find(|step| *step >= raw).unwrap_or(raw);
        let first = (self.low / step).ceil();
        (0..=20_u8)
            .map(|n| (first + f64::from(n)) * step)
            .take_while(|mark| *mark <= self.high + step * 1e-9)
            .collect()
    }

    /// Ticks at 1, 2 and 5 times each power of ten, or only at the powers if the range is wide.
    fn logarithmic_ticks(&self) -> Vec<f64> {
        let (first, last) = (self.low.log10().floor(), self.high.log10().ceil());
        let within = |mark: &f64| (self.low..=self.high).contains(mark);
        let powers = (0..=30_u8).map(|n| first + f64::from(n)).take_while(|power| *power <= last);
        let steps: &[f64] = if last - first > 4.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
        powers
            .flat_map(|power| steps.iter().map(move |step| step * 10_f64.powf(power)))
            .filter(within)
            .collect()
    }
}

/// Whether the values are so far apart that only a logarithmic scale separates the small ones.
pub(crate) fn is_wide(values: &[f64]) -> bool {
    let min = values.iter().copied().filter(|value| *value > 0.0).fold(f64::INFINITY, f64::min);
    values.iter().any(|value| *value > min * LOGARITHMIC_FROM)
}

/// Formats a number compactly: `15 k`, `20 M`, `0.25`.
pub(crate) fn format_number(value: f64) -> String {
    let (scaled, unit) = match value.abs() {
        size if size >= 1e9 => (value / 1e9, " G"),
        size if size >= 1e6 => (value / 1e6, " M"),
        size if size >= 1e4 => (value / 1e3, " k"),
        _ => (value, ""),
    };
    let digits = if scaled.abs() >= 100.0 { 0 } else { 2 };
    let text = format!("{scaled:.digits$}");
    let text = if digits > 0 { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{unit}")
}

/// Formats a duration given in microseconds with a suitable unit.
pub(crate) fn format_micros(micros: f64) -> String {
    match micros {
        us if us >= 1e6 => format!("{} s", format_number(us / 1e6)),
        us if us >= 1e3 => format!("{} ms", format_number(us / 1e3)),
        us => format!("{} µs", format_number(us)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Scale, format_micros, format_number};

    #[test]
    fn wide_values_are_logarithmic_and_narrow_ones_linear() {
        let narrow = Scale::over(&[1.0, 20.0]);
        assert!((narrow.position(10.5) - 0.5).abs() < 1e-9);
        let wide = Scale::over(&[1.0, 100.0]);
        assert!((wide.position(10.0) - 0.5).abs() < 1e-9);
        assert!((Scale::over(&[5.0]).position(5.0) - 0.5).abs() < 1e-9);
        assert!(!Scale::over(&[]).ticks().is_empty());
    }

    #[test]
    fn numbers_are_short() {
        let cases = [0.0, 0.25, 7.0, 1_500.0, 15_000.0, 150_000.0, 2.5e6];
        assert_eq!(cases.map(format_number), ["0", "0.25", "7", "1500", "15 k", "150 k", "2.5 M"]);
        assert_eq!([50.0, 1_500.0, 2e6].map(format_micros), ["50 µs", "1.5 ms", "2 s"]);
    }

    proptest! {
        #[test]
        fn ticks_are_few_and_within_the_scale(low in 0.001..1e6, factor in 1.0..1e6) {
            for scale in [Scale::over(&[low, low * factor]), Scale::from_zero(low * factor)] {
                let marks = scale.ticks();
                prop_assert!(marks.len() <= 16, "{marks:?}");
                prop_assert!(marks.iter().all(|mark| (0.0..=1.0).contains(&scale.position(*mark))));
            }
        }
    }
}
