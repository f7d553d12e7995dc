//! Pure. Formats benchmark results for the terminal.

use bench::{Latency, Row, RunResult};

use crate::output::humanize;

/// Formats the result of one run.
pub(super) fn run(row: &Row, outcome: &RunResult) -> String {
    let mut text = format!("{}\n", bench::caption::for_row(row));
    text.push_str(&format!(
        "{} in {:.2} s: {} per second; {} sent, {} received\n\n",
        humanize::plural(outcome.operations, "operation"),
        outcome.elapsed_s,
        rounded(outcome.throughput),
        humanize::bytes(outcome.bytes_sent),
        humanize::bytes(outcome.bytes_received),
    ));
    let header = ["latency in µs", "operations", "min", "p50", "p90", "p99", "p99.9", "max"];
    let mut rows: Vec<Vec<String>> =
        outcome.kinds.iter().map(|(name, latency)| cells(name, latency)).collect();
    if rows.len() != 1 {
        rows.push(cells("all", &outcome.latency));
    }
    text.push_str(&humanize::table(&header, &rows));
    text.push_str(match row.rate {
        Some(_) => "latency is measured from when a request was scheduled (open loop)\n",
        None => "latency is measured from when a request was sent (closed loop)\n",
    });
    if outcome.errors > 0 {
        let kinds = outcome.error_kinds.iter();
        let kinds: Vec<String> = kinds.map(|(kind, count)| format!("{kind} {count}")).collect();
        text.push_str(&format!("ERRORS: {} ({})\n", outcome.errors, kinds.join(", ")));
    }
    if row.verify {
        text.push_str(&verdict(outcome));
    }
    text
}

fn verdict(outcome: &RunResult) -> String {
    if outcome.violations == 0 {
        return "verified: all replies were correct\n".to_owned();
    }
    let kinds = outcome.violation_kinds.iter();
    let kinds: Vec<String> = kinds.map(|(kind, count)| format!("{kind} {count}")).collect();
    let mut text = format!("INCORRECT REPLIES: {} ({})\n", outcome.violations, kinds.join(", "));
    for example in &outcome.violation_examples {
        text.push_str(&format!("  {example}\n"));
    }
    text
}

/// Formats a sweep as a table with one row per run.
pub(super) fn sweep<'a>(rows: impl Iterator<Item = &'a Row> + Clone) -> String {
    let varied = rows.clone().next().map_or("", |row| row.sweep.as_str());
    let first = if varied.is_empty() { "run" } else { varied };
    let header = [first, "run", "ops/s", "p50 µs", "p99 µs", "max µs", "errors", "wrong"];
    let line = |row: &Row| {
        vec![
            row.point.clone(),
            row.repetition.to_string(),
            rounded(row.throughput),
            format!("{:.1}", row.p50_us),
            format!("{:.1}", row.p99_us),
            format!("{:.1}", row.max_us),
            humanize::count(row.errors),
            if row.verify { humanize::count(row.violations) } else { "-".to_owned() },
        ]
    };
    format!("\n{}", humanize::table(&header, &rows.map(line).collect::<Vec<_>>()))
}

fn cells(name: &str, latency: &Latency) -> Vec<String> {
    let times = [
        latency.min_us,
        latency.p50_us,
        latency.p90_us,
        latency.p99_us,
        latency.p999_us,
        latency.max_us,
    ];
    let mut cells = vec![name.to_owned(), humanize::count(latency.operations)];
    cells.extend(times.map(|micros| format!("{micros:.1}")));
    cells
}

/// Formats a rate, rounded to an integer.
fn rounded(rate: f64) -> String {
    humanize::count(rate.round() as u64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bench::{Latency, Row, RunResult};

    use super::{run, sweep};

    fn row() -> Row {
        Row {
            version: "0.1.0".into(),
            date: "2026-11-28T01:02:03Z".into(),
            target: "127.0.0.1:6379".into(),
            distribution: "uniform".into(),
            mix: "mixed".into(),
            requests: Some(1_200),
            verify: true,
            ..Row::default()
        }
    }

    fn outcome() -> RunResult {
        let latency =
            Latency { operations: 600, min_us: 20.1, max_us: 1_234.5, ..Latency::default() };
        RunResult {
            elapsed_s: 0.012,
            operations: 1_200,
            throughput: 100_000.4,
            latency: Latency { operations: 1_200, ..latency },
            kinds: BTreeMap::from([("get", latency), ("set", latency)]),
            errors: 3,
            error_kinds: BTreeMap::from([("MOVED".into(), 2), ("connection".into(), 1)]),
            violations: 1,
            violation_kinds: BTreeMap::from([("stale", 1)]),
            violation_examples: vec!["stale: get key:000000000001: x".into()],
            bytes_sent: 2_048,
            bytes_received: 1_000,
            ..RunResult::default()
        }
    }

    #[test]
    fn a_run_is_a_table_followed_by_errors_and_violations() {
        assert_eq!(
            run(&row(), &outcome()),
            "\
127.0.0.1:6379 · 0 clients · pipeline 0 · values of 0 B · 0 keys (uniform) · mix mixed · \
closed loop · 1200 requests · 0 cores · ringkv 0.1.0 · 2026-11-28
1,200 operations in 0.01 s: 100,000 per second; 2.0 KiB sent, 1000 B received

latency in µs  operations   min  p50  p90  p99  p99.9     max
get                   600  20.1  0.0  0.0  0.0    0.0  1234.5
set                   600  20.1  0.0  0.0  0.0    0.0  1234.5
all                 1,200  20.1  0.0  0.0  0.0    0.0  1234.5
latency is measured from when a request was sent (closed loop)
ERRORS: 3 (MOVED 2, connection 1)
INCORRECT REPLIES: 1 (stale 1)
  stale: get key:000000000001: x
"
        );
    }

    #[test]
    fn a_sweep_has_one_row_per_run() {
        let row = Row {
            sweep: "clients".into(),
            point: "5".into(),
            repetition: 1,
            throughput: 1_234.5,
            p50_us: 10.0,
            p99_us: 20.0,
            max_us: 30.0,
            ..row()
        };
        assert_eq!(
            sweep([&row].into_iter()),
            "
clients  run  ops/s  p50 µs  p99 µs  max µs  errors  wrong
5          1  1,235    10.0    20.0    30.0       0      0
"
        );
    }
}
