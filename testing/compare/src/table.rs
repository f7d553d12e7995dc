//! Pure. Formats Markdown tables, aligned so that they are also readable in a terminal.

/// Formats a table with the given column headers and rows.
pub(crate) fn markdown<const N: usize>(headers: [&str; N], lines: &[[String; N]]) -> String {
    let headers = headers.map(str::to_owned);
    let widths: [usize; N] = std::array::from_fn(|column| {
        let fields = lines.iter().chain([&headers]).map(|line| line[column].chars().count());
        fields.max().unwrap_or_default()
    });
    let rule = widths.map(|width| "-".repeat(width));
    let mut text = String::new();
    for line in [&headers, &rule].into_iter().chain(lines) {
        for (field, width) in line.iter().zip(widths) {
            text.push_str(&format!("| {field:<width$} "));
        }
        text.push_str("|\n");
    }
    text
}

/// Formats a number with two decimals below 100 and none otherwise. NaN becomes a dash.
pub(crate) fn number(value: f64) -> String {
    match value {
        _ if value.is_nan() => "-".to_owned(),
        ..100.0 => format!("{value:.2}"),
        _ => format!("{value:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_field() {
        let lines = [["1".to_owned(), number(1.5)], ["longer".to_owned(), number(12_345.6)]];
        let expected = "\
| one    | ÷     |
| ------ | ----- |
| 1      | 1.50  |
| longer | 12346 |
";
        assert_eq!(markdown(["one", "÷"], &lines), expected);
    }
}
