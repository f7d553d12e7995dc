//! Shell. The benchmark of recovery: what it costs to find and restore one deleted key, and to
//! restore everything, from an archive in object storage with the latency of a cloud.

mod slow_link;

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::Value;
use testkit::cgroup::Cgroup;
use testkit::garage::Garage;
use testkit::try_until;

use super::backup::{TRANSFER_TIMEOUT, in_new_directory};
use super::workload::Durability;
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::processes::{Process, cpu_seconds_of_children, memory_of, wait_until_idle};
use crate::redis_client::protocol::{KEY_BYTES, Owners, key};
use crate::redis_client::{Connection, read, write_all};
use slow_link::SlowLink;

const VALUE_BYTES: u32 = 100;
/// The keys that are written again for each point. They reach every shard.
const KEYS_PER_POINT: u64 = 1_000;
/// The default memory limit of the operator's Jobs.
const JOB_MEMORY_MIB: u64 = 512;
const MAX_SHARE_OF_ONE_KEY: f64 = 0.1;
const MIN_SPEEDUP: f64 = 2.0;
const MIB: f64 = (1 << 20) as f64;

#[derive(Debug, Args)]
pub(crate) struct RecoveryBenchmark {
    /// The number of shards
    #[arg(long, value_name = "N", default_value_t = 12)]
    shards: usize,
    /// The number of restore points after the bases; each takes two seconds to write
    #[arg(long, value_name = "N", default_value = "200")]
    points: NonZeroU64,
    /// The delay of each request to the storage
    #[arg(long, value_name = "N", default_value_t = 30)]
    latency_ms: u64,
    /// The binary of an earlier release, which also restores everything
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
}

/// An archive, as the measured commands reach it.
struct Archive {
    garage: Garage,
    link: SlowLink,
}

/// What a finished command has used.
struct Usage {
    seconds: f64,
    cpu_seconds: f64,
    downloaded_mib: f64,
    peak_mib: f64,
    output: String,
}

impl RecoveryBenchmark {
    pub(super) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let garage = Garage::start()?.context("Garage is missing; pass --install")?;
        let delay = Duration::from_millis(self.latency_ms);
        let link = SlowLink::start(garage.address().parse()?, delay)?;
        let archive = Archive { garage, link };
        let point = in_new_directory(setup, |setup| self.write(setup, &archive.garage))?;
        let mut add = |label: &str, value: f64, goal: Goal| {
            println!("{label}: {value:.2}");
            report.figures.push(Figure::new(label, value, goal));
        };
        let restore = |program: &Path, option: &str, keys: u64| {
            in_new_directory(setup, |setup| {
                let target = setup.cluster(self.shards, Durability::Everysec, false)?;
                let words = format!("restore --id {point} --url {} {option}", target.url);
                let usage = archive.measure(setup, program, &words, "")?;
                let found = Connection::open(target.port)?.run("DBSIZE")?;
                ensure!(found == keys.to_string(), "restored {found} of {keys} keys");
                read(&Owners::of(&[target.port]), &(0..keys.min(KEYS_PER_POINT)), VALUE_BYTES)?;
                Ok(usage)
            })
        };

        let history = archive.measure(setup, setup.program, "backup history", &key(0))?;
        ensure!(history.output.contains("deleted"), "no deletion is listed: {}", history.output);
        let one = restore(setup.program, &format!("--only {}", key(0)), 1)?;
        let whole = restore(setup.program, "", setup.keys)?;
        for (name, usage) in [("history", &history), ("one key", &one), ("everything", &whole)] {
            usage.report(name, &mut add);
        }
        let tenth = || Goal::AtMost(MAX_SHARE_OF_ONE_KEY);
        add("one key ÷ everything, CPU time", one.cpu_seconds / whole.cpu_seconds, tenth());
        add("one key ÷ everything, bytes", one.downloaded_mib / whole.downloaded_mib, tenth());
        let gib = (setup.keys * (KEY_BYTES + u64::from(VALUE_BYTES))) as f64 / MIB / 1024.0;
        add("everything, s for each GiB", whole.seconds / gib, Goal::Informational);
        if let Some(previous) = &self.previous {
            let before = restore(&previous.canonicalize()?, "", setup.keys)?;
            before.report("earlier release", &mut add);
            let speedup = before.seconds / whole.seconds;
            add("everything, speed ÷ earlier release", speedup, Goal::AtLeast(MIN_SPEEDUP));
        }
        Ok(())
    }

    /// Archives a cluster while it is written, and deletes a key at the end. Returns the ID of the
    /// last point before that.
    fn write(&self, setup: &Setup<'_>, garage: &Garage) -> anyhow::Result<String> {
        let cluster = setup.cluster(self.shards, Durability::Everysec, false)?;
        let owners = Owners::of(&[cluster.port]);
        write_all(&owners, setup.keys, VALUE_BYTES)?;
        wait_until_idle(&[cluster.supervisor()])?;

        let mut args = environment(garage, garage.address());
        args.push(setup.program.display().to_string());
        let location = garage.location("archive");
        let words = format!("backup {location} --follow --interval-seconds 2 --json");
        let args = args.iter().map(String::as_str).chain(words.split(' '));
        let args = args.chain(["--url", &cluster.url]);
        let mut archiver = Process::start("archiver", setup.directory, "env", args)?;
        for written in 0..=self.points.get() as usize {
            archiver.wait_ready(TRANSFER_TIMEOUT, |it| point_ids(it).len() > written)?;
            write_all(&owners, KEYS_PER_POINT.min(setup.keys), VALUE_BYTES)?;
        }
        let point = point_ids(&archiver).pop().context("the archiver has stored no point")?;
        Connection::open(cluster.port)?.run(&format!("DEL {}", key(0)))?;
        // The archiver stores a last point as it stops.
        drop(archiver);
        Ok(point)
    }
}

impl Archive {
    /// Runs `program words LOCATION operand` with the memory of a Job.
    fn measure(
        &self,
        setup: &Setup<'_>,
        program: &Path,
        words: &str,
        operand: &str,
    ) -> anyhow::Result<Usage> {
        let cgroup = Cgroup::create("restore", JOB_MEMORY_MIB)?;
        let limited = cgroup.command(program);
        let mut args = environment(&self.garage, &self.link.address.to_string());
        let wrapper = [limited.get_program()].into_iter().chain(limited.get_args());
        args.extend(wrapper.map(|word| word.display().to_string()));
        let words = format!("{words} {} {operand}", self.garage.location("archive"));
        let args = args.iter().map(String::as_str).chain(words.split_whitespace());

        let cpu_before = cpu_seconds_of_children()?;
        let started = Instant::now();
        let mut process = Process::start("command", setup.directory, "env", args)?;
        let mut peak_mib = f64::NAN;
        try_until("the command has exited", TRANSFER_TIMEOUT, || {
            peak_mib = memory_of(process.id()).map_or(peak_mib, |memory| memory.peak_mib);
            Ok(!process.is_running()?)
        })?;
        process.wait_for_success(TRANSFER_TIMEOUT)?;
        Ok(Usage {
            seconds: started.elapsed().as_secs_f64(),
            cpu_seconds: cpu_seconds_of_children()? - cpu_before,
            downloaded_mib: self.link.take_downloaded_bytes() as f64 / MIB,
            peak_mib,
            output: process.output(),
        })
    }
}

impl Usage {
    fn report(&self, name: &str, add: &mut impl FnMut(&str, f64, Goal)) {
        let figures = [
            ("s", self.seconds),
            ("CPU time, s", self.cpu_seconds),
            ("downloaded, MiB", self.downloaded_mib),
            ("peak RSS, MiB", self.peak_mib),
        ];
        for (unit, value) in figures {
            add(&format!("{name}, {unit}"), value, Goal::Informational);
        }
    }
}

/// The arguments of `env` that give access to the bucket through `address`.
fn environment(garage: &Garage, address: &str) -> Vec<String> {
    let variables = garage.environment().into_iter();
    let endpoint = ("AWS_ENDPOINT_URL", format!("http://{address}"));
    variables.chain([endpoint]).map(|(name, value)| format!("{name}={value}")).collect()
}

/// The points that an archiver has stored, oldest first.
fn point_ids(archiver: &Process) -> Vec<String> {
    let output = archiver.output();
    let events = output.lines().flat_map(serde_json::from_str::<Value>);
    let points = events.filter(|event| event["event"] == "point");
    points.filter_map(|point| point["id"].as_str().map(str::to_owned)).collect()
}
