//! Pure. Parses sizes as people write them: `4096`, `4k`, `512mb`, `1Gi` or `1.5 GiB`.

/// Parses a size in bytes. Units ignore case, and all are powers of 1024. A fraction needs a unit,
/// and is rounded down to whole bytes. Returns `None` for any other text, and on overflow.
#[must_use]
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit: u128 = match text.strip_prefix(number)? {
        "" | "b" => return number.trim_end().parse().ok(),
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        "t" | "tb" | "ti" | "tib" => 1 << 40,
        _ => return None,
    };
    let number = number.trim_end();
    let fraction = number.split_once('.').map_or("", |(_, fraction)| fraction);
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let digits: u128 = number.replacen('.', "", 1).parse().ok()?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(unit)? / scale).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn the_spellings_of_redis_docker_and_kubernetes_are_accepted() {
        for text in ["536870912", "536870912B", "524288k", "512mb", "512Mi", "512 MiB", "0.5G"] {
            assert_eq!(parse(text), Some(512 << 20), "{text}");
        }
        assert_eq!(parse("0.1k"), Some(102));
        assert_eq!(parse(&u64::MAX.to_string()), Some(u64::MAX));
    }

    #[test]
    fn other_text_and_overflow_are_refused() {
        for text in
            ["", "k", ".k", "-1k", "1.5", "1,5g", "1.2.3g", ".+1k", "1e3", "1x", "16777216t"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
