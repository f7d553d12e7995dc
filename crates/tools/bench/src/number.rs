//! Pure. Parses numbers as spreadsheets write them, with either decimal mark and grouped digits.

/// Group separators that are never a decimal mark.
const SEPARATORS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// Parses a cell, given that the decimal mark is `decimal` (a point or a comma).
pub(crate) fn parse(cell: &str, decimal: char) -> Option<f64> {
    let (whole, fraction) = cell.split_once(decimal).map_or((cell, None), |(w, f)| (w, Some(f)));
    let is_separator = |c: char| c == '.' || c == ',' || SEPARATORS.contains(&c);
    let groups: Vec<&str> = whole.split(is_separator).collect();
    if let [first, rest @ ..] = &groups[..]
        && !rest.is_empty()
    {
        let first = first.trim_start_matches(['-', '+']);
        let is_group = |group: &&str| group.len() == 3 && group.bytes().all(|b| b.is_ascii_digit());
        if !(1..=3).contains(&first.len()) || first.starts_with('0') || !rest.iter().all(is_group) {
            return None;
        }
    }
    let fraction = fraction.map(|fraction| format!(".{fraction}"));
    (groups.concat() + &fraction.unwrap_or_default()).parse().ok()
}

/// Infers a file's decimal mark from its unambiguous cells. Returns `None` if there are none or
/// they disagree.
pub(crate) fn decimal_mark<'a>(cells: impl Iterator<Item = &'a str>) -> Option<char> {
    let marked = cells.filter(|cell| cell.contains(['.', ',']));
    let mut marks = marked.filter_map(|cell| match (parse(cell, '.'), parse(cell, ',')) {
        (Some(_), None) => Some('.'),
        (None, Some(_)) => Some(','),
        _ => None,
    });
    let first = marks.next()?;
    marks.all(|mark| mark == first).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_is_read_with_each_decimal_mark() {
        for (cell, with_point, with_comma) in [
            ("12", Some(12.0), Some(12.0)),
            ("12.5", Some(12.5), None),
            ("0,125", None, Some(0.125)),
            ("1,234", Some(1_234.0), Some(1.234)),
            ("1.234,5", None, Some(1_234.5)),
            ("1\u{a0}234\u{a0}567", Some(1_234_567.0), Some(1_234_567.0)),
            ("1,050E+03", None, Some(1_050.0)),
            ("0.1.0", None, None),
            ("12 ms", None, None),
            ("", None, None),
        ] {
            assert_eq!((parse(cell, '.'), parse(cell, ',')), (with_point, with_comma), "{cell}");
        }
    }

    #[test]
    fn the_decimal_mark_is_inferred_only_from_unambiguous_cells_that_agree() {
        assert_eq!(decimal_mark(["1,234", "0.1.0", "2,5"].into_iter()), Some(','));
        assert_eq!(decimal_mark(["1,234", "7"].into_iter()), None);
        assert_eq!(decimal_mark(["2.5", "2,5"].into_iter()), None);
    }
}
