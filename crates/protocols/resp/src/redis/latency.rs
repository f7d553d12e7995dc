//! Pure. The LATENCY command, and the latency spikes that it reports.

use std::collections::VecDeque;
use std::time::Duration;

use super::server_info::CommandStats;
use super::{CommandResult, Reply};
use crate::commands::{arity_error, unknown_subcommand_error};
use crate::{Command, is_keyword};

/// Maximum number of samples, as in Redis.
pub(super) const MAX_SAMPLES: usize = 160;
/// The only event: a command was slow enough for the slow log.
const EVENT: &str = "command";

const HELP: &str = "\
LATENCY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:
DOCTOR
    Return a short report on the latency spikes.
HISTOGRAM [<command> ...]
    Return the cumulative distribution of the latency of these commands (default: all).
HISTORY <event>
    Return the time and latency of the event's recent samples. The only event is 'command'.
LATEST
    Return the latest and the highest latency of each event.
RESET [<event> ...]
    Forget the samples of these events (default: all).
HELP
    Print this help.";

/// The highest latency within one second.
#[derive(Clone, Copy, Debug)]
struct Sample {
    unix_seconds: u64,
    latency_ms: u64,
}

/// The recent latency spikes.
#[derive(Debug, Default)]
pub struct LatencyMonitor {
    /// Oldest first.
    samples: VecDeque<Sample>,
    max_latency_ms: u64,
}

impl LatencyMonitor {
    /// Records a slow command. `finished_at` is the time since the Unix epoch.
    pub fn record(&mut self, finished_at: Duration, latency: Duration) {
        let unix_seconds = finished_at.as_secs();
        let latency_ms = u64::try_from(latency.as_millis()).unwrap_or(u64::MAX);
        self.max_latency_ms = self.max_latency_ms.max(latency_ms);
        if let Some(last) = self.samples.back_mut().filter(|it| it.unix_seconds == unix_seconds) {
            last.latency_ms = last.latency_ms.max(latency_ms);
            return;
        }
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { unix_seconds, latency_ms });
    }

    /// Executes a LATENCY command. HISTOGRAM reports on `commands`.
    pub fn execute(&mut self, command: &Command, commands: &[CommandStats]) -> CommandResult {
        let subcommand = command.arg(1).unwrap_or_default().to_ascii_lowercase();
        let selects = |name: &str| {
            command.len() == 2 || command.args().skip(2).any(|it| is_keyword(it, name))
        };
        let fields = |sample: &Sample| [sample.unix_seconds, sample.latency_ms].map(integer);
        match (subcommand.as_slice(), command.len()) {
            (b"doctor", 2) => Ok(Reply::Verbatim(self.report())),
            (b"histogram", _) => {
                let selected = commands.iter().filter(|stats| selects(stats.name));
                Ok(Reply::Map(selected.filter_map(histogram).collect()))
            }
            (b"history", 3) => {
                let samples = self.samples.iter().filter(|_| command.arg_is(2, EVENT));
                Ok(Reply::Array(samples.map(|it| Reply::Array(fields(it).into())).collect()))
            }
            (b"latest", 2) => {
                let latest = self.samples.back().map(fields).map(|[time, latency]| {
                    let max = integer(self.max_latency_ms);
                    Reply::Array(vec![Reply::text(EVENT), time, latency, max])
                });
                Ok(Reply::Array(latest.into_iter().collect()))
            }
            (b"reset", _) => {
                Ok(Reply::flag(selects(EVENT) && !std::mem::take(self).samples.is_empty()))
            }
            (b"help", 2) => Ok(Reply::lines(HELP)),
            (b"doctor" | b"history" | b"latest" | b"help", _) => {
                let name = format!("latency|{}", String::from_utf8_lossy(&subcommand));
                Err(arity_error(&name).into())
            }
            _ => {
                Err(unknown_subcommand_error("latency", command.arg(1).unwrap_or_default()).into())
            }
        }
    }

    fn report(&self) -> String {
        let Some(latest) = self.samples.back() else {
            return "No latency spike was observed.\n".to_owned();
        };
        format!(
            "{EVENT}: {} latency spikes. The latest was {} ms, and the worst {} ms. SLOWLOG GET \
             lists the commands.\n",
            self.samples.len(),
            latest.latency_ms,
            self.max_latency_ms,
        )
    }
}

/// A command's entry in LATENCY HISTOGRAM, if any of its calls was timed.
fn histogram(stats: &CommandStats) -> Option<(Reply, Reply)> {
    let latency = stats.latency.as_ref()?;
    let buckets = latency.buckets.iter().map(|(bound, count)| (integer(*bound), integer(*count)));
    let details = vec![
        (Reply::text("calls"), integer(latency.count)),
        (Reply::text("histogram_usec"), Reply::Map(buckets.collect())),
    ];
    Some((Reply::text(stats.name), Reply::Map(details)))
}

fn integer(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}
