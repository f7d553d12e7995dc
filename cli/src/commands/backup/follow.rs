//! Shell. `ringkv backup --follow`: runs the archiver, and prints what it reports.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use backup::Storage;
use backup::archive::{self, Event, FollowOptions, format_time};
use serde_json::{Value, json};
use shell::signal::Shutdown;

use crate::cluster_client::ClusterClient;
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// The time between two lines about ordinary points, and about the progress of bases.
const POINT_LINE_INTERVAL: Duration = Duration::from_secs(60);
const BASE_LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until Ctrl-C or SIGTERM, and then stores a last point.
pub(super) async fn run(
    cluster: &ClusterOptions,
    storage: &Storage,
    options: &FollowOptions,
    is_json: bool,
) -> Result<(), Failure> {
    let mut shutdown =
        Shutdown::listen_in_foreground().context("cannot install the signal handlers")?;
    let connect = || ClusterClient::from_options(cluster).map(|client| client.bulk());
    let reconnect = || connect().ok();
    let terminal = Terminal::new();
    let lines = Lines::default();
    let report = |event| {
        if let Event::Warning(warning) = &event {
            terminal.eprintln(&format!("warning: {warning}"));
        }
        let line =
            if is_json { document(&event).map(|it| it.to_string()) } else { lines.of(&event) };
        line.into_iter().for_each(|line| Terminal::print(&format!("{line}\n")));
    };
    let stop = async || {
        shutdown.recv().await;
        terminal.eprintln("stopping");
    };
    let work = Box::pin(archive::follow(connect()?, &reconnect, storage, options, &report, stop));
    let kept = match (options.retention.keep_days, options.retention.keep_last) {
        (Some(1..), _) => "",
        (_, Some(1..)) => "; --keep-last counts ordinary backups, so schedule those too",
        _ => "; without --keep-days, all restore points are kept",
    };
    terminal.eprintln(&format!("archiving to {} until interrupted{kept}", storage.location()));
    Ok(work.await?)
}

fn document(event: &Event) -> Option<Value> {
    Some(match event {
        Event::Cutting => return None,
        Event::Cut { id, pause } => {
            json!({"event": "cut", "id": id, "pause_ms": pause.as_micros() as f64 / 1000.0})
        }
        Event::Base { shard, share } => json!({"event": "base", "shard": shard, "done": share}),
        Event::Point { id, n_bytes, flushed, gap_after } => json!({
            "event": "point",
            "id": id,
            "time": format_time(id.unix_ms()),
            "unix_ms": id.unix_ms(),
            "bytes": n_bytes,
            "flushed": flushed,
            "gap_after": gap_after,
        }),
        Event::Pruned(n_points) => json!({"event": "pruned", "points": n_points}),
        Event::Warning(message) => json!({"event": "warning", "message": message}),
    })
}

/// When each kind of routine line was last printed.
#[derive(Default)]
struct Lines {
    point: Cell<Option<Instant>>,
    base: Cell<Option<Instant>>,
}

impl Lines {
    fn of(&self, event: &Event) -> Option<String> {
        let is_due = |last: &Cell<Option<Instant>>, interval| {
            let is_due = last.get().is_none_or(|at| at.elapsed() >= interval);
            last.update(|at| if is_due { Some(Instant::now()) } else { at });
            is_due
        };
        match event {
            Event::Base { shard, share } if *share >= 1.0 => Some(format!("copied {shard}")),
            Event::Base { shard, share } => is_due(&self.base, BASE_LINE_INTERVAL)
                .then(|| format!("copying {shard}: {}", humanize::percent(*share))),
            Event::Point { id, flushed, gap_after, .. } => {
                let since = gap_after.map(|previous| format_time(previous.unix_ms()));
                let gap = since.map(|time| format!(", after a gap since {time}"));
                let flush = (!flushed.is_empty()).then(|| format!("; flushed database {flushed}"));
                let remarks = String::from_iter(gap.into_iter().chain(flush));
                (is_due(&self.point, POINT_LINE_INTERVAL) || !remarks.is_empty())
                    .then(|| format!("restorable up to {}{remarks}", format_time(id.unix_ms())))
            }
            Event::Pruned(n_points) => {
                Some(format!("pruned {}", humanize::plural(*n_points, "restore point")))
            }
            Event::Warning(_) => {
                // The next point shows that archiving has recovered.
                self.point.set(None);
                None
            }
            Event::Cutting | Event::Cut { .. } => None,
        }
    }
}
