//! Pure. Parses and formats Kubernetes resource quantities, such as `10Gi`.

/// Parses a quantity into bytes, rounding up. Returns `None` if it is invalid.
#[must_use]
pub fn bytes(quantity: &str) -> Option<u128> {
    Some(millis(quantity)?.div_ceil(1_000))
}

/// Formats bytes as a quantity, in the largest binary unit that divides them.
#[must_use]
pub fn from_bytes(n_bytes: u128) -> String {
    let mut units = [(40, "Ti"), (30, "Gi"), (20, "Mi")].into_iter();
    let (shift, suffix) =
        units.find(|(shift, _)| n_bytes.trailing_zeros() >= *shift).unwrap_or((0, ""));
    format!("{}{suffix}", n_bytes >> shift)
}

/// Parses a quantity into thousandths, the unit of CPU requests. Returns `None` if it is invalid.
#[must_use]
pub fn millis(quantity: &str) -> Option<u128> {
    let digits = quantity.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(quantity.len());
    let (number, suffix) = quantity.split_at(digits);
    let factor: u128 = match suffix {
        "" | "m" => 1,
        "k" => 1_000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "T" => 1_000_000_000_000,
        "P" => 1_000_000_000_000_000,
        "E" => 1_000_000_000_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        "Pi" => 1 << 50,
        "Ei" => 1 << 60,
        _ => return None,
    };
    // Parse 1.5 as 15 tenths, to avoid floating point.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let factor = if suffix == "m" { factor } else { factor * 1_000 };
    Some(digits.checked_mul(factor)?.div_ceil(scale))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_parsed_into_bytes_or_thousandths() {
        for (quantity, expected) in [
            ("0", Some(0)),
            ("10Gi", Some(10 << 30)),
            ("1.5Gi", Some(3 << 29)),
            (".5k", Some(500)),
            ("2M", Some(2_000_000)),
            ("16Ei", Some(1 << 64)),
            ("", None),
            ("Gi", None),
            ("1Zi", None),
            ("-1", None),
            ("1.x", None),
            ("1e3", None),
            (&"9".repeat(60), None),
        ] {
            assert_eq!(bytes(quantity), expected, "{quantity}");
        }
        assert_eq!(["250m", "0.5", "2"].map(millis), [Some(250), Some(500), Some(2_000)]);
        assert_eq!([3 << 30, 3 << 29, 1_000].map(from_bytes), ["3Gi", "1536Mi", "1000"]);
    }
}
