//! Shell. Shows benchmark progress as a bar on a terminal, or as periodic lines otherwise.

use std::time::Duration;

use bench::{Phase, Plan, Progress};
use tokio::time::Instant;

use crate::output::humanize;
use crate::output::terminal::Terminal;

const DRAW_INTERVAL: Duration = Duration::from_millis(200);
/// Time between progress lines when standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const TEMPLATE: &str = "{prefix} [{bar:30}] {wide_msg}";

/// Displays progress until the future is dropped, which clears the bar.
pub(super) async fn show(title: &str, plan: &Plan, progress: &Progress) -> ! {
    let terminal = Terminal::new();
    let bar =
        terminal.is_interactive().then(|| terminal.bar(TEMPLATE).with_prefix(title.to_owned()));
    let interval = if bar.is_some() { DRAW_INTERVAL } else { LINE_INTERVAL };
    let mut started = (Phase::Connecting, Instant::now());
    loop {
        tokio::time::sleep(interval).await;
        let (phase, replies) = progress.snapshot();
        if phase != started.0 {
            started = (phase, Instant::now());
        }
        let elapsed = millis(started.1.elapsed());
        let (label, done, total) = match (phase, plan.seconds) {
            (Phase::Connecting, _) => ("connecting", 0, 1),
            (Phase::Preloading, _) => ("preloading keys", replies, plan.keys),
            (Phase::WarmingUp, _) => ("warming up", elapsed, millis(plan.warmup_seconds)),
            (Phase::Measuring, Some(time)) => ("measuring", elapsed, millis(time)),
            (Phase::Measuring, None) => ("measuring", replies, plan.requests),
        };
        let text = format!("{label}: {} replies", humanize::count(replies));
        match &bar {
            Some(bar) => {
                bar.set_length(total);
                bar.set_position(done.min(total));
                bar.set_message(text);
            }
            None => terminal.eprintln(&format!("{title}: {text}")),
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
