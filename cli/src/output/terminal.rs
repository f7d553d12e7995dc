//! Shell. Terminal output. Shows rebalance progress as bars on a terminal, or as lines otherwise.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, IsTerminal, Write};
use std::sync::LazyLock;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use rebalance::Status;
use serde::Serialize;
use serde_json::Value;
use shell::clock::{Clock, SystemClock};
use tracing::Level;

use crate::cluster_api::to_json;
use crate::output::json_log;
use crate::output::progress::Tracker;

/// Maximum number of source-target pairs with their own bar. The overall bar counts all pairs.
const MAX_PAIRS: usize = 16;
/// The message comes last, so that a narrow terminal truncates the least important part.
const TEMPLATE: &str = "{prefix:16} [{bar:8}] {wide_msg}";
/// Minimum time between two progress lines.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// The bars on standard error, above which any [`Terminal`] writes its lines.
static BARS: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// Standard error, shared by progress bars, messages and logs so that they do not interleave.
#[derive(Clone, Debug)]
pub(crate) struct Terminal {
    bars: MultiProgress,
    is_interactive: bool,
}

impl Terminal {
    pub(crate) fn new() -> Self {
        let is_interactive = io::stderr().is_terminal() && !json_log::is_enabled();
        let hidden = || MultiProgress::with_draw_target(ProgressDrawTarget::hidden());
        Self { bars: if is_interactive { BARS.clone() } else { hidden() }, is_interactive }
    }

    pub(crate) const fn is_interactive(&self) -> bool {
        self.is_interactive
    }

    /// Adds a progress bar below the existing ones.
    pub(crate) fn bar(&self, template: &str) -> ProgressBar {
        self.bars.add(new_bar(template))
    }

    /// Writes to standard output. Ignores errors, such as a pipe that `head` has closed.
    pub(crate) fn print(text: &str) {
        let _ = io::stdout().lock().write_all(text.as_bytes());
    }

    /// Writes a document to standard output, as JSON or as text.
    pub(crate) fn print_document<T: Serialize>(
        as_json: bool,
        document: &T,
        text: impl FnOnce(&T) -> String,
    ) {
        Self::print(&if as_json { to_json(document) + "\n" } else { text(document) });
    }

    /// Writes one line to standard error, ignoring write errors.
    pub(crate) fn eprintln(&self, line: &str) {
        self.report(Level::INFO, line);
    }

    /// Like [`Self::eprintln`], with the level that the line has in a JSON log.
    pub(crate) fn report(&self, level: Level, line: &str) {
        if json_log::is_enabled() {
            json_log::write_message(level, line);
        } else {
            self.write_line(line);
        }
    }

    /// Repeats an error from the log of a child process, with the name of that process.
    pub(crate) fn forward(&self, process: &str, line: &str) {
        if let Ok(Value::Object(mut record)) = serde_json::from_str(line) {
            record.insert("process".to_owned(), process.into());
            self.write_line(&Value::Object(record).to_string());
        } else {
            self.report(Level::ERROR, &format!("{process}: {line}"));
        }
    }

    fn write_line(&self, line: &str) {
        self.bars.suspend(|| {
            let _ = writeln!(io::stderr(), "{line}");
        });
    }
}

/// Writes log lines above the progress bars.
impl Write for Terminal {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bars.suspend(|| io::stderr().write_all(bytes))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Displays the progress of successive rebalances.
#[derive(Debug)]
pub(crate) struct ProgressView {
    terminal: Terminal,
    clock: SystemClock,
    active: Option<ActiveRebalance>,
    /// The epoch of the last finished rebalance, or `None` before the first poll.
    last_epoch: Option<u64>,
}

#[derive(Debug)]
struct ActiveRebalance {
    tracker: Tracker,
    /// Bars by title. The key of the overall bar is the empty string.
    bars: BTreeMap<String, ProgressBar>,
    last_line: Option<(Duration, String)>,
}

impl ProgressView {
    pub(crate) fn new(terminal: Terminal) -> Self {
        Self { terminal, clock: SystemClock::new(), active: None, last_epoch: None }
    }

    /// Writes one line above the bars.
    pub(crate) fn eprintln(&self, line: &str) {
        self.terminal.eprintln(line);
    }

    /// Updates the display from the latest status, and prints a summary when a rebalance finishes.
    pub(crate) fn show(&mut self, status: &Status) {
        let now = self.clock.monotonic();
        let Some(rebalance) = &status.rebalance else { return self.finish(now, status) };
        let active = self.active.get_or_insert_with(|| ActiveRebalance {
            tracker: Tracker::new(now, rebalance),
            bars: BTreeMap::new(),
            last_line: None,
        });
        active.tracker.observe(now, rebalance);
        if self.terminal.is_interactive {
            draw(&self.terminal.bars, active);
        } else {
            print_line(&self.terminal, active, now);
        }
    }

    /// Prints the summary of a finished rebalance, even if it started and ended between two polls.
    fn finish(&mut self, now: Duration, status: &Status) {
        let last = status.last_rebalance.as_ref();
        let epoch = last.map_or(0, |last| last.epoch);
        let is_new = self.last_epoch.is_some_and(|before| before != epoch);
        self.last_epoch = Some(epoch);
        let was_active = self.active.take().is_some();
        if let Some(last) = last
            && (is_new || was_active)
        {
            for line in Tracker::new(now, last).summary() {
                self.terminal.eprintln(&line);
            }
        }
    }
}

fn draw(bars: &MultiProgress, active: &mut ActiveRebalance) {
    let overall = (String::new(), active.tracker.overall());
    let pairs = active.tracker.pairs().map(|pair| (pair.title.clone(), pair));
    for (name, progress) in [overall].into_iter().chain(pairs) {
        let needs_bar = !progress.is_finished && active.bars.len() <= MAX_PAIRS;
        let bar = match active.bars.entry(name) {
            Entry::Occupied(bar) => bar.into_mut(),
            Entry::Vacant(entry) if needs_bar => entry.insert(bars.add(new_bar(TEMPLATE))),
            Entry::Vacant(_) => continue,
        };
        let (moved, total) = progress.bytes;
        bar.set_length(total.max(1));
        bar.set_position(moved);
        bar.set_message(progress.bar_text());
        bar.set_prefix(progress.title);
    }
}

/// Creates a bar that clears itself from the terminal when it is dropped.
fn new_bar(template: &str) -> ProgressBar {
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::no_length().with_style(style.progress_chars("=> "));
    bar.with_finish(ProgressFinish::AndClear)
}

fn print_line(terminal: &Terminal, active: &mut ActiveRebalance, now: Duration) {
    let overall = active.tracker.overall();
    if overall.keys.1 == 0 {
        return; // The keys have not been counted yet, or there are none to move.
    }
    let line = format!("{}: {}", active.tracker.title(), overall.text());
    let should_print = match &active.last_line {
        Some((then, before)) => now.saturating_sub(*then) >= LINE_INTERVAL && *before != line,
        None => true,
    };
    if should_print {
        terminal.eprintln(&line);
        active.last_line = Some((now, line));
    }
}
