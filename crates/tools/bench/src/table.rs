//! Pure. Writes CSV rows, and appends to files that a spreadsheet has saved in its own dialect.

use anyhow::Context as _;
use csv::{ReaderBuilder, StringRecord, Trim, WriterBuilder};
use serde::Serialize;
use shell::text::BOM;

use crate::number;

/// Limit on the size of a CSV file to read.
pub const MAX_CSV_BYTES: u64 = 64 << 20;
/// Limit on the rows above the header, such as titles.
const MAX_TITLE_ROWS: usize = 100;
const DELIMITERS: [u8; 4] = *b",;\t|";

/// The delimiter and header of a CSV file.
pub(crate) struct Layout {
    pub(crate) delimiter: u8,
    /// The column names, normalized to `snake_case`.
    pub(crate) columns: Vec<String>,
    /// The number of rows up to and including the header.
    n_head_rows: usize,
}

impl Layout {
    /// Finds the first row that `is_header` accepts, trying each common delimiter.
    pub(crate) fn find(text: &str, is_header: impl Fn(&[String]) -> bool) -> Option<Self> {
        DELIMITERS.into_iter().find_map(|delimiter| {
            let rows = (1..=MAX_TITLE_ROWS + 1).zip(records(text, delimiter));
            rows.map(|(n_head_rows, row)| Self { delimiter, columns: columns(&row), n_head_rows })
                .find(|layout| is_header(&layout.columns))
        })
    }

    /// Returns the rows below the header, skipping empty rows and repeated headers.
    pub(crate) fn rows(&self, text: &str) -> impl Iterator<Item = StringRecord> {
        let is_data =
            |row: &StringRecord| !row.as_slice().is_empty() && columns(row) != self.columns;
        records(text, self.delimiter).skip(self.n_head_rows).filter(is_data)
    }
}

/// Splits `text` into records. This cannot fail: the text is in memory and row lengths may differ.
pub(crate) fn records(text: &str, delimiter: u8) -> impl Iterator<Item = StringRecord> {
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).trim(Trim::All).delimiter(delimiter);
    builder.from_reader(text.as_bytes()).into_records().map_while(Result::ok)
}

fn columns(header: &StringRecord) -> Vec<String> {
    header.iter().map(|name| name.to_ascii_lowercase().replace([' ', '-'], "_")).collect()
}

/// Serializes rows as CSV with a header.
///
/// # Errors
/// Fails if a row cannot be serialized, which never happens for this crate's row types.
pub fn write<R: Serialize>(rows: &[R]) -> anyhow::Result<String> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in rows {
        writer.serialize(row)?;
    }
    Ok(String::from_utf8(writer.into_inner()?)?)
}

/// Returns the bytes that append `row` to `file`, matching its delimiter, decimal mark,
/// line ending and column order. An empty file also gets a header.
///
/// # Errors
/// Fails if the file is not UTF-8, or lacks any of the row's columns.
pub fn append<R: Serialize>(file: &[u8], row: &R) -> anyhow::Result<Vec<u8>> {
    let text = str::from_utf8(file).ok();
    let text = text.context("the file is not UTF-8: save it as UTF-8, or write to another file")?;
    let text = text.trim_start_matches(BOM);
    let ours = write(std::slice::from_ref(row))?;
    if text.trim().is_empty() {
        return Ok(ours.into());
    }
    let mut ours = records(&ours, b',');
    let (names, cells) = ours.next().zip(ours.next()).context("the row has no columns")?;
    let has_all = |columns: &[String]| names.iter().all(|name| columns.iter().any(|it| it == name));
    let layout = Layout::find(text, has_all)
        .context("the file's columns do not match this version of ringkv: write to another file")?;
    let first_row = layout.rows(text).next().unwrap_or_default();
    let has_decimal_comma = number::decimal_mark(first_row.iter()) == Some(',');
    let cell = |column: &String| match names.iter().zip(&cells).find(|(name, _)| name == column) {
        Some((_, cell)) if has_decimal_comma && cell.parse::<f64>().is_ok() => {
            cell.replace('.', ",")
        }
        Some((_, cell)) => cell.to_owned(),
        None => String::new(),
    };
    let mut writer = WriterBuilder::new().delimiter(layout.delimiter).from_writer(Vec::new());
    writer.write_record(layout.columns.iter().map(cell))?;
    let line = String::from_utf8(writer.into_inner()?)?;
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let start = if text.ends_with(['\n', '\r']) { "" } else { end };
    Ok(format!("{start}{}{end}", line.trim_end_matches('\n')).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Run {
        mix: &'static str,
        p50_us: f64,
    }

    const RUN: Run = Run { mix: "get=70,set=30", p50_us: 12.5 };

    #[test]
    fn a_row_is_appended_in_the_dialect_of_the_file() {
        for (file, appended) in [
            ("", "mix,p50_us\n\"get=70,set=30\",12.5\n"),
            ("mix,p50_us\na,1.5\n", "\"get=70,set=30\",12.5\n"),
            ("\u{feff}mix;p50_us\r\na;1,5\r\n", "get=70,set=30;12,5\r\n"),
            ("Results\n\n\"P50 us\"\tnote\tMix\n1.5\t\ta", "\n12.5\t\tget=70,set=30\n"),
        ] {
            assert_eq!(append(file.as_bytes(), &RUN).expect(file), appended.as_bytes(), "{file}");
        }
    }

    #[test]
    fn utf8_is_not_appended_to_another_encoding() {
        let utf16 = "\u{feff}mix\tp50_us\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [utf16, b"caf\xe9\nmix,p50_us\n".to_vec()] {
            let error = append(&file, &RUN).expect_err("another encoding");
            assert!(error.to_string().contains("save it as UTF-8"), "{error}");
        }
    }

    #[test]
    fn a_file_without_the_expected_header_is_rejected() {
        let titled = |n_rows| "title\n".repeat(n_rows) + "mix,p50_us\n";
        assert!(append(titled(MAX_TITLE_ROWS).as_bytes(), &RUN).is_ok());
        for file in ["date,mix\n", &titled(MAX_TITLE_ROWS + 1)] {
            let error = append(file.as_bytes(), &RUN).expect_err("other columns");
            assert!(error.to_string().contains("write to another file"), "{error}");
        }
    }
}
