//! Shell. Runs a backup, restore, import or export: shows its progress, and stops it on a signal.

use std::time::Duration;

use anyhow::Context as _;
use bulk::{Progress, Reading};
use shell::signal::Shutdown;
use tokio::time::{Instant, sleep};

use crate::failure::Failure;
use crate::output::humanize;
use crate::output::terminal::Terminal;

const TEMPLATE: &str = "[{bar:20}] {wide_msg}";
const BAR_LENGTH: u64 = 1_000;
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// The time between two lines if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(3);
/// Rates and the time left are shown once a phase has run for this long.
const MIN_MEASURED_TIME: Duration = Duration::from_secs(1);

/// Runs `work`, and shows its progress on standard error. On Ctrl-C or SIGTERM, drops it and fails.
/// In either case, waits until the cluster has ended the snapshots that `work` dropped.
pub(crate) async fn with_progress<T, E: Into<Failure>>(
    progress: &Progress,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, Failure> {
    let mut shutdown =
        Shutdown::listen_in_foreground().context("cannot install the signal handlers")?;
    let mut n_warnings = 0;
    let result = tokio::select! {
        result = work => result.map_err(Into::into),
        _ = shutdown.recv() => Err(Failure::other("interrupted; run the command again")),
        never = show(progress, &mut n_warnings) => match never {},
    };
    show_warnings(&Terminal::new(), &progress.reading(), &mut n_warnings);
    bulk::wait_for_snapshots_to_end().await;
    result
}

fn show_warnings(terminal: &Terminal, reading: &Reading, n_shown: &mut usize) {
    for warning in reading.warnings.iter().skip(*n_shown) {
        terminal.eprintln(&format!("warning: {warning}"));
    }
    *n_shown = reading.warnings.len();
}

async fn show(progress: &Progress, n_warnings: &mut usize) -> ! {
    let terminal = Terminal::new();
    let bar = terminal.bar(TEMPLATE);
    bar.set_length(BAR_LENGTH);
    let (mut phase_number, mut phase_started) = (0, Instant::now());
    let (mut last_refresh, mut last_line) = (Instant::now(), Instant::now());
    loop {
        sleep(REFRESH_INTERVAL).await;
        let (reading, now) = (progress.reading(), Instant::now());
        show_warnings(&terminal, &reading, n_warnings);
        if reading.phase_number != phase_number {
            (phase_number, phase_started) = (reading.phase_number, last_refresh);
        }
        last_refresh = now;
        if reading.phase.is_empty() {
            continue;
        }
        let line = describe(&reading, now - phase_started);
        if terminal.is_interactive() {
            bar.set_position((share_done(&reading).unwrap_or(0.0) * BAR_LENGTH as f64) as u64);
            bar.set_message(line);
        } else if now - last_line >= LINE_INTERVAL {
            terminal.eprintln(&line);
            last_line = now;
        }
    }
}

fn share_done(reading: &Reading) -> Option<f64> {
    let total = reading.total.filter(|total| *total > 0)?;
    Some(reading.done.min(total) as f64 / total as f64)
}

/// Describes a phase that has run for `elapsed`.
fn describe(reading: &Reading, elapsed: Duration) -> String {
    let share = share_done(reading);
    let seconds = (elapsed >= MIN_MEASURED_TIME).then_some(elapsed.as_secs_f64());
    let rate = |amount: u64| seconds.map(|seconds| (amount as f64 / seconds) as u64);
    let time_left = share.zip(seconds).and_then(|(share, seconds)| {
        Duration::try_from_secs_f64(seconds * (1.0 - share) / share).ok()
    });
    let parts = [
        share.map(|share| format!("{:.0} %", (share * 100.0).floor())),
        time_left.map(|left| format!("{} left", humanize::duration(left))),
        (reading.keys > 0).then(|| humanize::plural(reading.keys, "key")),
        rate(reading.keys).filter(|n| *n > 0).map(|n| format!("{} keys/s", humanize::count(n))),
        rate(reading.bytes).filter(|n| *n > 0).map(|n| format!("{}/s", humanize::bytes(n))),
        (!reading.note.is_empty()).then(|| reading.note.clone()),
    ];
    match parts.into_iter().flatten().collect::<Vec<_>>().join(", ") {
        details if details.is_empty() => reading.phase.to_owned(),
        details => format!("{}: {details}", reading.phase),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_shows_what_is_known() {
        let progress = Progress::new();
        let line = |ms| describe(&progress.reading(), Duration::from_millis(ms));
        progress.set_phase("exporting", Some(400));
        assert_eq!(line(5_000), "exporting: 0 %");
        progress.advance(100);
        progress.add(50_000, 10 << 20);
        assert_eq!(line(999), "exporting: 25 %, 50,000 keys");
        assert_eq!(
            line(5_000),
            "exporting: 25 %, 15 s left, 50,000 keys, 10,000 keys/s, 2.0 MiB/s"
        );
        progress.set_phase("following", None);
        assert_eq!(line(5_000), "following");
        progress.set_note("3 keys behind".to_owned());
        assert_eq!(line(5_000), "following: 3 keys behind");
    }
}
