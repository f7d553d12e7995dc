//! Pure. Formats numbers, sizes, durations and tables for the terminal.

use std::time::Duration;

use indicatif::HumanCount;
use router::WritePause;

/// Formats `1234567` as `1,234,567`.
pub(crate) fn count(number: u64) -> String {
    HumanCount(number).to_string()
}

/// Formats a count with a singular or plural noun: `1 key`, `2 keys`.
pub(crate) fn plural(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", count(number))
}

/// Formats a size in binary units: `512 B`, `1.5 KiB`.
pub(crate) fn bytes(number: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if number < 1024 {
        return format!("{number} B");
    }
    let mut value = number as f64 / 1024.0;
    let mut unit = UNITS[0];
    for next in &UNITS[1..] {
        // From 1023.95 on, the value would print as 1024.0, so it takes the next unit.
        if value < 1023.95 {
            break;
        }
        value /= 1024.0;
        unit = next;
    }
    format!("{value:.1} {unit}")
}

/// Formats a duration: `0.8 s`, `42 s`, `3 min 5 s`, `2 h 10 min`.
pub(crate) fn duration(span: Duration) -> String {
    let seconds = span.as_secs();
    match seconds {
        0..10 => format!("{:.1} s", span.as_secs_f64()),
        10..60 => format!("{seconds} s"),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

/// Describes how long handoffs have delayed writes at a router. Returns `None` if they have not.
pub(crate) fn write_pause(pause: &WritePause) -> Option<String> {
    (pause.count > 0).then(|| {
        format!(
            "handoffs have delayed {} at this router so far: p50 {:.1} ms, p99 {:.1} ms, \
             max {:.1} ms",
            plural(pause.count, "write"),
            pause.p50_ms,
            pause.p99_ms,
            pause.max_ms
        )
    })
}

/// Formats a fraction between 0 and 1 as a percentage.
pub(crate) fn percent(share: f64) -> String {
    format!("{:.2} %", share * 100.0)
}

/// Formats bytes as one word for a shell, without any that a terminal would interpret.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=./:@,+".contains(c);
    match str::from_utf8(bytes) {
        Ok(text) if !text.is_empty() && text.chars().all(is_plain) => text.to_owned(),
        Ok(text) if !text.contains(char::is_control) => {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
        _ => format!("$'{}'", bytes.escape_ascii()),
    }
}

/// Formats a table. The first column is left-aligned and the others are right-aligned.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize, title: &str| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain([title.chars().count()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = header.iter().enumerate().map(|(i, title)| width(i, title)).collect();
    let mut text = String::new();
    let mut push_line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for (column, (cell, width)) in cells.zip(&widths).enumerate() {
            if column == 0 {
                line.push_str(&format!("{cell:<width$}"));
            } else {
                line.push_str(&format!("  {cell:>width$}"));
            }
        }
        text.push_str(line.trim_end());
        text.push('\n');
    };
    push_line(&mut header.iter().copied());
    for row in rows {
        push_line(&mut row.iter().map(String::as_str));
    }
    text
}

/// Describes a change in shard count, as in `from 2 to 3 shards, add kv-2`. `names` pairs each verb
/// with the shards that it applies to.
pub(crate) fn shard_change(from: usize, to: usize, names: [(&str, &Vec<String>); 2]) -> String {
    let mut text = format!("from {from} to {}", plural(to as u64, "shard"));
    for (verb, names) in names.into_iter().filter(|(_, names)| !names.is_empty()) {
        text.push_str(&format!(", {verb} {}", names.join(", ")));
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_readable() {
        assert_eq!(["999", "1,000", "1,234,567"], [999, 1_000, 1_234_567].map(count)[..]);
        assert_eq!(["0 keys", "1 key", "2 keys"], [0, 1, 2].map(|n| plural(n, "key"))[..]);
        let cases = [0, 1_023, 1_024, 1_536, 1_048_525, 1_048_576, u64::MAX];
        let texts = ["0 B", "1023 B", "1.0 KiB", "1.5 KiB", "1.0 MiB", "1.0 MiB", "16384.0 PiB"];
        assert_eq!(texts, cases.map(bytes)[..]);
        let cases = [0, 840, 9_999, 42_900, 185_000, 7_800_000].map(Duration::from_millis);
        let texts = ["0.0 s", "0.8 s", "10.0 s", "42 s", "3 min 5 s", "2 h 10 min"];
        assert_eq!(texts, cases.map(duration)[..]);
    }

    #[test]
    fn write_pauses_are_reported_only_if_there_were_any() {
        let pause = WritePause { count: 1, p50_ms: 3.21, p99_ms: 12.0, max_ms: 20.04 };
        let text = write_pause(&pause).expect("a text");
        assert!(
            text.contains("1 write at this router so far: p50 3.2 ms, p99 12.0 ms, max 20.0 ms")
        );
        assert_eq!(write_pause(&WritePause::default()), None);
    }

    #[test]
    fn a_table_is_aligned() {
        let rows = [vec!["kv-0".into(), "5".into()], vec!["kv-10".into(), "1,000".into()]];
        assert_eq!(table(&["shard", "keys"], &rows), "shard   keys\nkv-0       5\nkv-10  1,000\n");
    }
}
