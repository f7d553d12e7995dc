//! Shell. The benchmark of continuous backup: what an archiver costs the clients of a cluster in
//! the production profile, how fresh its points are, and how fast they are restored.

use std::fs;
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use clap::{Args, value_parser};
use serde::Deserialize;
use shell::clock::{Clock as _, SystemClock};
use testkit::profile::Profile;

use super::backup::{MAX_RSS_MIB, TRANSFER_TIMEOUT, ringkv};
use super::cross_shard::load::Sampling;
use super::cross_shard::production::Production;
use super::workload::Durability;
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::processes::{Process, memory_of};
use crate::rounds::{Rounds, Spread};
use crate::traffic::percentile;

/// Required programs, each with the Debian package that provides it.
pub(super) const PROGRAMS: [(&str, &str); 2] = [("strace", "strace"), ("setpriv", "util-linux")];
/// A plain write, and a transaction that usually spans two shards.
const REQUEST: &str = "SET key:# VALUE;MSET key:# VALUE key:# VALUE";
/// The time between two samples of the newest point's age.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const MAX_AGE_SECONDS: f64 = 10.0;
const MIN_THROUGHPUT_SHARE: f64 = 0.9;
const MAX_MEDIAN_PAUSE_MS: f64 = 10.0;
const MIN_REPLAY_SPEEDUP: f64 = 5.0;
const MAX_IDLE_OBJECTS_PER_MINUTE: f64 = 1.0;

#[derive(Debug, Args)]
pub(crate) struct ArchiveBenchmark {
    /// The number of shards
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = value_parser!(u16).range(3..))]
    shards: u16,
    /// How often the clients are measured, both with and without an archiver
    #[arg(long, value_name = "N", default_value = "2")]
    rounds: NonZeroU32,
    /// The length of each measurement; use a multiple of the five seconds between two points
    #[arg(long, value_name = "S", default_value_t = 10)]
    #[arg(value_parser = value_parser!(u64).range(10..))]
    seconds: u64,
    /// Also count the objects that are written in this many minutes without clients
    #[arg(long, value_name = "N")]
    idle_minutes: Option<NonZeroU32>,
}

/// The totals of all rounds.
#[derive(Default)]
struct Observed {
    /// The ages of the newest point, and the pauses of the cuts, while clients were writing.
    ages: Vec<Duration>,
    pauses_ms: Vec<f64>,
    peak_mib: f64,
    /// How long the clients wrote. An archiver also stores what they wrote while it was stopped.
    writing: Duration,
}

impl ArchiveBenchmark {
    pub(super) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let mut add = |label: &str, value: f64, goal: Goal| {
            println!("{label}: {value:.2}");
            report.figures.push(Figure::new(label, value, goal));
        };
        let location = setup.directory.join("archive");
        let writing = self.archive(setup, &location, &mut add)?;

        let target = setup.cluster(self.shards.into(), Durability::Everysec, false)?;
        let words = ["restore", "--at=latest", "--scratch-dir=scratch"];
        let restore = ringkv(setup, &target, &words, &location)?;
        let speedup = writing.as_secs_f64() / restore.seconds;
        add("restore, speed ÷ writes", speedup, Goal::AtLeast(MIN_REPLAY_SPEEDUP));
        add("restore, s", restore.seconds, Goal::Informational);
        add("restore, peak RSS, MiB", restore.peak_mib, Goal::AtMost(MAX_RSS_MIB));
        Ok(())
    }

    /// Archives a cluster under load. Returns how long the writes in the archived log took.
    fn archive(
        &self,
        setup: &Setup<'_>,
        location: &Path,
        add: &mut impl FnMut(&str, f64, Goal),
    ) -> anyhow::Result<Duration> {
        let sampling = Sampling { rounds: self.rounds, window: Duration::from_secs(self.seconds) };
        let production = Production::start(setup, Profile::PRODUCTION, self.shards, sampling)?;
        let routers = production.routers("")?;
        let start = || start_archiver(setup, production.url(), location);
        let load = || production.requests_per_second(&routers, REQUEST);
        let mut observed = Observed::default();
        // The side with the archiver runs first, so the bases precede all writes.
        let rounds = Rounds::measure(self.rounds, &[true, false], |is_archived| {
            let archiver = is_archived.then(start).transpose()?;
            let started = Instant::now();
            let rate = archiver.as_ref().map_or_else(load, |it| observed.watch(it, load));
            observed.writing += started.elapsed();
            rate
        })?;
        let share = rounds.ratio(1, |rate| *rate);
        println!("throughput ratio {share}, with {} cuts", observed.pauses_ms.len());
        let baseline = rounds.median(1, |rate| *rate);
        add("clients without an archiver, requests/s", baseline, Goal::Informational);
        add("clients, throughput ÷ without", share.median, Goal::AtLeast(MIN_THROUGHPUT_SHARE));
        let age = percentile(&mut observed.ages, 0.99).as_secs_f64();
        add("age of the newest point, p99, s", age, Goal::AtMost(MAX_AGE_SECONDS));
        let pauses = Spread::of(observed.pauses_ms);
        add("pause at the barrier, median, ms", pauses.median, Goal::AtMost(MAX_MEDIAN_PAUSE_MS));
        add("pause at the barrier, longest, ms", pauses.max, Goal::Informational);

        // This one stores the rest of the log.
        let mut archiver = start()?;
        let peak_mib = memory_of(archiver.id())?.peak_mib.max(observed.peak_mib);
        add("archiver, peak RSS, MiB", peak_mib, Goal::AtMost(MAX_RSS_MIB));
        if let Some(minutes) = self.idle_minutes {
            let rate = idle_objects_per_minute(&mut archiver, location, minutes.get())?;
            add("idle cluster, objects a minute", rate, Goal::AtMost(MAX_IDLE_OBJECTS_PER_MINUTE));
        }
        Ok(observed.writing)
    }
}

impl Observed {
    /// Samples an archiver while `load` runs, and returns the result of that.
    fn watch(
        &mut self,
        archiver: &Process,
        load: impl FnOnce() -> anyhow::Result<f64>,
    ) -> anyhow::Result<f64> {
        let n_earlier_cuts = Events::parse(&archiver.output()).pauses_ms.len();
        let (running, ended) = mpsc::channel::<()>();
        let sample_ages = move || {
            let mut ages = Vec::new();
            while ended.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let newest_ms = Events::parse(&archiver.output()).newest_ms.unwrap_or(0);
                let age_ms = SystemClock::new().unix_ms().saturating_sub(newest_ms);
                ages.push(Duration::from_millis(age_ms));
            }
            ages
        };
        let (rate, ages) = thread::scope(|scope| {
            let sampler = scope.spawn(sample_ages);
            let rate = load();
            drop(running);
            (rate, sampler.join())
        });
        self.ages.extend(ages.map_err(|_| anyhow!("the sampler panicked"))?);
        let pauses_ms = Events::parse(&archiver.output()).pauses_ms;
        self.pauses_ms.extend(pauses_ms.into_iter().skip(n_earlier_cuts));
        let memory = memory_of(archiver.id()).with_context(|| archiver.output())?;
        self.peak_mib = self.peak_mib.max(memory.peak_mib);
        rate
    }
}

/// What an archiver has reported.
#[derive(Debug, Default, PartialEq)]
struct Events {
    /// The pause of each cut.
    pauses_ms: Vec<f64>,
    /// The Unix time of the newest point.
    newest_ms: Option<u64>,
}

#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Event {
    Cut { pause_ms: f64 },
    Point { unix_ms: u64 },
}

impl Events {
    fn parse(output: &str) -> Self {
        let mut events = Self::default();
        for event in output.lines().flat_map(serde_json::from_str::<Event>) {
            match event {
                Event::Cut { pause_ms } => events.pauses_ms.push(pause_ms),
                Event::Point { unix_ms } => events.newest_ms = Some(unix_ms),
            }
        }
        events
    }
}

/// Starts an archiver, and waits until it has caught up.
fn start_archiver(setup: &Setup<'_>, url: &str, location: &Path) -> anyhow::Result<Process> {
    let location = location.to_str().context("the path is not UTF-8")?;
    let args = ["backup", location, "--follow", "--json", "--url", url];
    let mut archiver = Process::start("archiver", setup.directory, setup.program, args)?;
    archiver.wait_ready(TRANSFER_TIMEOUT, |it| Events::parse(&it.output()).newest_ms.is_some())?;
    Ok(archiver)
}

fn idle_objects_per_minute(
    archiver: &mut Process,
    location: &Path,
    minutes: u32,
) -> anyhow::Result<f64> {
    // The second cut may still have the cleanup after the last transactions.
    archiver.wait_ready(TRANSFER_TIMEOUT, |it| Events::parse(&it.output()).pauses_ms.len() > 2)?;
    let before = count_files(location)?;
    sleep(Duration::from_secs(60) * minutes);
    Ok(f64::from(count_files(location)? - before) / f64::from(minutes))
}

fn count_files(path: &Path) -> anyhow::Result<u32> {
    if !path.is_dir() {
        return Ok(1);
    }
    fs::read_dir(path)?.map(|entry| count_files(&entry?.path())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_events_and_unfinished_lines_are_ignored() {
        let output = r#"archiving to /backups until interrupted
            {"event":"cut","id":"a","pause_ms":1.5}
            {"event":"base","shard":"kv-0","done":1.0}
            {"event":"point","id":"a","unix_ms":1000}
            {"event":"cut","id":"b","pause_ms":2.0}
            {"event":"point","id":"b","unix_ms":6000}
            {"event":"point","id":"c","unix_ms":11"#;
        let expected = Events { pauses_ms: vec![1.5, 2.0], newest_ms: Some(6_000) };
        assert_eq!(Events::parse(output), expected);
    }
}
