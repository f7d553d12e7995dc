//! Pure. Decimal parsing, addition and formatting for INCRBYFLOAT and HINCRBYFLOAT.

/// Maximum number of fractional digits in a result.
const FRACTION_DIGITS: usize = 17;
/// Numbers with more digits are rounded to the nearest double.
const MAX_EXACT_DIGITS: usize = 60;
/// The value 1 in fixed-point representation.
const ONE: i128 = 100_000_000_000_000_000;

/// A decimal number. It is exact up to 17 fractional and about 20 integer digits, so that 3 + 1.1
/// is 4.1. Other numbers are rounded to the nearest double.
#[derive(Clone, Copy, Debug)]
pub(super) enum Decimal {
    Exact(i128),
    Double(f64),
}

impl Decimal {
    pub(super) const ZERO: Self = Self::Exact(0);

    /// Parses the whole text as a float. Rejects NaN and finite numbers that overflow a double.
    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let value: f64 = text.parse().ok()?;
        let is_too_large = value.is_infinite() && text.bytes().any(|byte| byte.is_ascii_digit());
        if value.is_nan() || is_too_large {
            return None;
        }
        Some(parse_exact(text).map_or(Self::Double(value), Self::Exact))
    }

    pub(super) fn is_finite(self) -> bool {
        self.as_double().is_finite()
    }

    /// Returns the sum, or `None` if it is not finite.
    pub(super) fn add(self, other: Self) -> Option<Self> {
        if let (Self::Exact(a), Self::Exact(b)) = (self, other)
            && let Some(sum) = a.checked_add(b)
        {
            return Some(Self::Exact(sum));
        }
        let sum = self.as_double() + other.as_double();
        sum.is_finite().then_some(Self::Double(sum))
    }

    #[allow(clippy::cast_precision_loss)]
    fn as_double(self) -> f64 {
        match self {
            Self::Exact(value) => value as f64 / ONE as f64,
            Self::Double(value) => value,
        }
    }
}

/// Formats without an exponent or trailing fractional zeros.
impl std::fmt::Display for Decimal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Self::Exact(value) => {
                let sign = if value < 0 { "-" } else { "" };
                let (one, value) = (ONE.unsigned_abs(), value.unsigned_abs());
                let (whole, fraction) = (value / one, value % one);
                let fraction = format!("{fraction:0FRACTION_DIGITS$}");
                match fraction.trim_end_matches('0') {
                    "" => write!(f, "{sign}{whole}"),
                    fraction => write!(f, "{sign}{whole}.{fraction}"),
                }
            }
            Self::Double(value) => {
                let text = format!("{value:.FRACTION_DIGITS$}");
                let text = text.trim_end_matches('0').trim_end_matches('.');
                write!(f, "{}", if text == "-0" { "0" } else { text })
            }
        }
    }
}

/// Returns the number times 10^17, if that is an integer and fits. `text` must be a valid float.
fn parse_exact(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if whole.trim_start_matches(['+', '-']).len() + fraction.len() > MAX_EXACT_DIGITS {
        return None;
    }
    let value: i128 = format!("{whole}{fraction}").parse().ok()?;
    let n_digits = i32::try_from(FRACTION_DIGITS).ok()? - i32::try_from(fraction.len()).ok()?;
    let scale = exponent.parse::<i32>().ok()?.checked_add(n_digits)?;
    if value == 0 {
        return Some(0);
    }
    let factor = 10_i128.checked_pow(scale.unsigned_abs())?;
    if scale >= 0 {
        return value.checked_mul(factor);
    }
    (value % factor == 0).then_some(value / factor)
}

#[cfg(test)]
mod tests;
