//! Pure. Reads a CSV written by `ringkv bench`, even after a spreadsheet has re-saved it.

use anyhow::{Context as _, anyhow, ensure};
use csv::StringRecord;
use serde::de::value::{Error, MapDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};

use crate::number;
use crate::table::{Layout, records};

const MAX_ROWS: usize = 200_000;
/// Spreadsheets write booleans in the user's language.
const BOOLEANS: [(&str, &str); 8] = [
    ("true", "false"),
    ("1", "0"),
    ("wahr", "falsch"),
    ("vrai", "faux"),
    ("verdadero", "falso"),
    ("verdadeiro", "falso"),
    ("vero", "falso"),
    ("waar", "onwaar"),
];
/// The error values of failed formulas. They start with `#`, but do not make a row a comment.
const ERRORS: [&str; 6] = ["#DIV/0!", "#N/A", "#NAME?", "#NUM!", "#REF!", "#VALUE!"];

/// A parsed CSV file.
pub(super) struct Sheet {
    /// The comment lines (those that start with `#`), joined by spaces.
    pub(super) caption: String,
    pub(super) columns: Vec<String>,
    rows: Vec<StringRecord>,
    /// The decimal mark, if it can be inferred.
    decimal: Option<char>,
}

impl Sheet {
    /// Reads the table below the first row that `is_header` accepts.
    ///
    /// # Errors
    /// Fails if there is no header, no data or more than [`MAX_ROWS`] rows.
    pub(super) fn parse(text: &str, is_header: impl Fn(&[String]) -> bool) -> anyhow::Result<Self> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        // Blank out comments instead of removing them, so that errors report the right line number.
        let lines = text.lines().map(|it| if is_comment(it) || it.is_empty() { " " } else { it });
        let table = lines.collect::<Vec<_>>().join("\n");
        let layout = Layout::find(&table, is_header).context(
            "the columns match no chart type: use the output of --csv with a sweep, the output of \
             --timeline, or a CSV with the columns series,server,keys",
        )?;
        let rows: Vec<StringRecord> = layout.rows(&table).take(MAX_ROWS + 1).collect();
        ensure!(rows.len() <= MAX_ROWS, "the file has more than {MAX_ROWS} rows; split it");
        ensure!(!rows.is_empty(), "the file has no data rows");
        let decimal = number::decimal_mark(rows.iter().flatten());
        let comments =
            text.lines().filter(|it| is_comment(it)).map(|line| comment(line, layout.delimiter));
        let caption = comments.collect::<Vec<_>>().join(" ");
        let is_ours = layout.delimiter == b',' && !rows.iter().flatten().any(has_comma_number);
        Ok(Self {
            caption,
            columns: layout.columns,
            rows,
            decimal: decimal.or(is_ours.then_some('.')),
        })
    }

    /// Deserializes the rows, matching fields to columns by name.
    ///
    /// # Errors
    /// Fails if a column is missing or a cell has the wrong type.
    pub(super) fn read<R: DeserializeOwned>(&self) -> anyhow::Result<Vec<R>> {
        let read = |row: &StringRecord| {
            let line = row.position().map_or(0, csv::Position::line);
            let fits = row.iter().skip(self.columns.len()).all(str::is_empty);
            ensure!(fits, "line {line} has more cells than the header; quote cells with commas");
            let cells = self.columns.iter().zip(row.iter().chain(std::iter::repeat("")));
            let decimal = self.decimal;
            let cells = cells.map(|(column, text)| (&**column, Cell { column, text, decimal }));
            R::deserialize(MapDeserializer::new(cells))
                .map_err(|it: Error| anyhow!("line {line}: {it}"))
        };
        self.rows.iter().map(read).collect()
    }

    /// Parses `text` as a number, using the file's decimal mark.
    pub(super) fn number(&self, text: &str) -> Option<f64> {
        Cell { column: "", text, decimal: self.decimal }.number().ok()
    }
}

fn is_comment(line: &str) -> bool {
    let is_error = ERRORS.iter().any(|error| line.starts_with(error));
    (line.starts_with('#') && !is_error) || line.starts_with("\"# ")
}

fn has_comma_number(cell: &str) -> bool {
    cell.contains(',') && number::parse(cell, ',').is_some()
}

/// Returns the text of a comment line, without the quotes and empty cells that a spreadsheet adds.
fn comment(line: &str, delimiter: u8) -> String {
    let unquoted = records(line, delimiter).next().filter(|_| line.starts_with('"'));
    let text = unquoted.as_ref().map_or(line, StringRecord::as_slice);
    text.strip_prefix('#').unwrap_or(text).trim_end_matches(char::from(delimiter)).trim().to_owned()
}

#[derive(Clone, Copy)]
struct Cell<'a> {
    column: &'a str,
    text: &'a str,
    decimal: Option<char>,
}

impl Cell<'_> {
    fn error(self, problem: &str) -> Error {
        Error::custom(format!("{:?} in the column {} {problem}", self.text, self.column))
    }

    fn number(self) -> Result<f64, Error> {
        match (number::parse(self.text, '.'), number::parse(self.text, ','), self.decimal) {
            (None, None, _) => Err(self.error("is not a number")),
            (Some(value), None, _) | (None, Some(value), _) => Ok(value),
            (Some(value), Some(_), Some('.')) | (Some(_), Some(value), Some(_)) => Ok(value),
            (Some(one), Some(other), None) if one.to_bits() == other.to_bits() => Ok(one),
            (Some(one), Some(other), None) => Err(self.error(&format!(
                "could mean {one} or {other}: save the file without thousands separators, or with \
                 a different number of decimal places"
            ))),
        }
    }
}

impl<'de> IntoDeserializer<'de> for Cell<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Cell<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.text)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.text.is_empty() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let word = self.text.to_ascii_lowercase();
        let pair = BOOLEANS.iter().find(|(yes, no)| word == *yes || word == *no);
        let (yes, _) = pair.ok_or_else(|| self.error("is neither true nor false"))?;
        visitor.visit_bool(word == *yes)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(self.number()?)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // Try an integer first, because a float cannot represent every integer exactly.
        if let Ok(exact) = self.text.parse() {
            return visitor.visit_u64(exact);
        }
        match self.number()? {
            value if value >= 0.0 && value.fract() == 0.0 => visitor.visit_u64(value as u64),
            _ => Err(self.error("is not a whole number")),
        }
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_u64(visitor)
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_u64(visitor)
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u128 f32 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Deserialize;

    use super::*;
    use crate::row::Row;
    use crate::table::{append, write};

    #[derive(Debug, PartialEq, Deserialize)]
    struct Run {
        mix: String,
        preload: bool,
        keys: u64,
        p50_us: f64,
    }

    fn parse(text: &str) -> anyhow::Result<Sheet> {
        Sheet::parse(text, |columns| columns.iter().any(|column| column == "mix"))
    }

    #[test]
    fn spreadsheet_dialects_yield_the_same_values() {
        let run = Run { mix: "a,b".into(), preload: true, keys: 10_000, p50_us: 1_234.5 };
        for text in [
            "# one, two\nmix,preload,keys,p50_us\n\"a,b\",true,10000,1234.5\n",
            "\"# one, two\",,,\r\nmix,preload,keys,p50_us,\r\n\
             \"a,b\",TRUE,\"10,000\",\"1,234.5\",\r\n,,,,",
            "# one, two;;;\rTitle;;;\r\rMix;Preload;Keys;P50 us\ra,b;WAHR;10.000;1.234,5\r;;;\r",
            "sep=\t\n# one, two\np50_us\tkeys\tnote\tmix\tpreload\n\
             1,2345E+03\t1E+04\tx\t a,b \t1\n \n",
        ] {
            let sheet = parse(text).expect(text);
            assert_eq!(sheet.caption, "one, two", "{text}");
            assert_eq!(sheet.read::<Run>().expect(text), std::slice::from_ref(&run), "{text}");
        }
    }

    #[test]
    fn invalid_cells_are_rejected_with_their_line_number() {
        for (row, expected) in [
            ("a;true;1;1.234", "line 4: \"1.234\" in the column p50_us could mean 1.234 or 1234"),
            ("a;true;1,5;1", "line 4: \"1,5\" in the column keys is not a whole number"),
            ("#REF!;#REF!;1;1", "\"#REF!\" in the column preload"),
            ("a;maybe;1;1", "neither true nor false"),
            ("a;true;1", "\"\" in the column p50_us is not a number"),
            ("a;true;1;1;5", "line 4 has more cells"),
        ] {
            let sheet = parse(&format!("# a\nmix;preload;keys;p50_us\n\n{row}")).expect(row);
            let error = sheet.read::<Run>().expect_err(row).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn malformed_tables_are_rejected() {
        for bad in ["", "mix\n", "a,b\n1\n", "mix\n1\n"] {
            assert!(parse(bad).and_then(|sheet| sheet.read::<Row>()).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn appended_rows_share_one_header() {
        let mut file = Vec::new();
        let row = Row { mix: "get=70,set=30".to_owned(), rate: Some(5), ..Row::default() };
        let rows = [row, Row { p99_us: 12.125, preload: true, ..Row::default() }];
        for row in &rows {
            file.extend(append(&file, row).expect("appended"));
        }
        let text = String::from_utf8(file).expect("UTF-8");
        assert_eq!(text, write(&rows).expect("csv"));
        assert_eq!(parse(&text).and_then(|sheet| sheet.read::<Row>()).expect("rows"), rows);
    }

    proptest! {
        #[test]
        fn rows_round_trip(
            target in "[ -~]{0,30}[!-~]", seconds in prop::option::of(0.0..1e6),
            throughput in 0.0..1e9, operations: u64,
        ) {
            let target = target.trim().to_owned();
            let row = Row { target, seconds, throughput, operations, ..Row::default() };
            let text = write(std::slice::from_ref(&row)).expect("csv");
            let sheet = parse(&text).expect("a table");
            prop_assert_eq!(sheet.read::<Row>().expect("rows"), [row]);
        }
    }
}
