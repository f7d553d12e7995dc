//! Shell. `cargo xtask bench release`: runs the headline comparisons on one binary, and writes the
//! manual's page on performance and its charts.

pub(super) mod deployed;
mod page;
mod parts;
mod results;
mod scripts;
#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::num::{NonZeroU32, NonZeroU64};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context;
use clap::{Args, ValueEnum, value_parser};
use stages::{conda, packages, release, root};
use testkit::cgroup::Cgroup;
use testkit::profile::Profile;

use super::chart_files::{write, write_chart};
use super::programs::kvrocks_environment;
use super::{COMMAND_TIMEOUT, PROGRAMS, Setup};
use crate::GlobalOptions;
use crate::processes::{command, data_directory, memory_directory, output_of};
use page::{CHART, Conditions, PAGE};
use parts::{Part, Run};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Measure only these parts, print their results, and write no files
    #[arg(long, value_name = "PART", value_delimiter = ',', conflicts_with = "out")]
    only: Vec<Part>,
    /// Rounds per workload; a confidence interval needs 6; scaling runs at most 2, and
    /// deployed-disk, deployed-tls, shards, by-shards and by-routers 3
    #[arg(long, value_name = "N", default_value = "9")]
    rounds: NonZeroU32,
    /// Approximate duration of a round on one side
    #[arg(long, value_name = "S", default_value = "1")]
    seconds: NonZeroU32,
    /// Multiply the delays of by-routers, so that the CPUs are not the limit
    #[arg(long, value_name = "N", default_value_t = 5)]
    #[arg(value_parser = value_parser!(u32).range(1..=40))]
    stretch: u32,
    /// Threads of each router in deployed, deployed-disk and deployed-tls
    #[arg(long, value_name = "N", default_value_t = Profile::PRODUCTION.router_threads)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    router_threads: u16,
    /// Directory for reference/performance.md and its figures, relative to the repository root
    #[arg(long, value_name = "DIR", default_value = "docs")]
    out: PathBuf,
}

impl Options {
    fn parts(&self) -> &[Part] {
        if self.only.is_empty() { Part::value_variants() } else { &self.only }
    }

    /// Whether a part needs more than Valkey and redis-benchmark.
    fn needs_all_peers(&self) -> bool {
        !self.parts().iter().all(|part| part.is_deployed())
    }
}

/// Measures the selected parts, and prints the results of each as soon as it is complete.
///
/// # Errors
/// Fails if setup or a measurement fails, in which case no file is written.
pub(crate) fn run(options: &Options, global: &GlobalOptions) -> anyhow::Result<()> {
    let tools = [("redis-benchmark", "redis-tools"), ("setpriv", "util-linux")];
    packages::ensure_installed(&tools, global.install)?;
    if options.needs_all_peers() {
        let more = [("etcd", "etcd-server"), ("strace", "strace")];
        packages::ensure_installed(&PROGRAMS, global.install)?;
        packages::ensure_installed(&more, global.install)?;
        kvrocks_environment().install(global.install)?;
    }
    conda::test_servers().install(global.install)?;
    let program = release::given_or_built(global.program.as_deref())?;
    let conditions = conditions(&program, options.needs_all_peers(), global)?;
    print!("{}", conditions.table());
    let mut sections = Vec::new();
    for part in options.parts() {
        if matches!(part, Part::ByShards)
            && options.only.is_empty()
            && let Err(error) = Cgroup::with_cpu_quota("probe", 1)
        {
            println!("\nskipping {part}, which requires root: {error:#}");
            continue;
        }
        println!("\n==> {part}");
        let started = Instant::now();
        let directory = match part {
            Part::Deployed | Part::DeployedTls => memory_directory("compare")?,
            _ => data_directory("compare")?,
        };
        let keys = global.keys.map_or(part.default_keys(), NonZeroU64::get);
        let setup = Setup { program: &program, directory: directory.path(), keys };
        let run = Run {
            setup,
            rounds: options.rounds,
            seconds: options.seconds,
            stretch: options.stretch,
            router_threads: options.router_threads,
            cores: conditions.cores,
        };
        let section = run.part(*part).context(*part)?;
        println!("\n{section}\n{part} took {} s", started.elapsed().as_secs());
        sections.push(section);
    }
    if !options.only.is_empty() {
        return Ok(());
    }
    let out = root().join(&options.out);
    let csv = page::csv(&conditions, &sections)?;
    write(
        &out.join(PAGE),
        page::markdown(&conditions, options.seconds.get(), &sections).as_bytes(),
    )?;
    for curves in sections.iter().filter_map(|section| section.curves.as_ref()) {
        write_chart(&out.join(curves.chart()), &curves.csv())?;
    }
    write_chart(&out.join(CHART), &csv)
}

/// Collects the versions and the hardware of a run. Without `has_all_peers`, only Valkey counts.
pub(crate) fn conditions(
    program: &Path,
    has_all_peers: bool,
    global: &GlobalOptions,
) -> anyhow::Result<Conditions> {
    let shell = |script| {
        let output =
            output_of(command("sh", COMMAND_TIMEOUT).args(["-c", script]).current_dir(root()))?;
        anyhow::Ok(output.trim().to_owned())
    };
    let mut peers = vec![
        ("redis-benchmark", version("redis-benchmark")?),
        ("Valkey", version(conda::test_servers().program("valkey-server"))?),
    ];
    if has_all_peers {
        peers.extend([
            ("Kvrocks", version(kvrocks_environment().program("kvrocks"))?),
            ("Redis", version("redis-server")?),
            ("nutcracker", version("nutcracker")?),
            ("etcd", version("etcd")?),
        ]);
    }
    Ok(Conditions {
        version: version(program)?,
        commit: shell("git describe --always --dirty --exclude '*' || echo unknown")?,
        is_dist: global.program.is_none(),
        date: shell("date -u +%F")?,
        cpu: shell("LC_ALL=C lscpu | sed -n 's/^ *Model name: *//p' | head -n 1")?,
        cores: std::thread::available_parallelism()?.get(),
        peers,
    })
}

fn version(program: impl AsRef<OsStr>) -> anyhow::Result<String> {
    // nutcracker prints its version to stderr.
    let script = ["-c", "\"$0\" --version 2>&1"];
    let output = output_of(command("sh", COMMAND_TIMEOUT).args(script).arg(program))?;
    Ok(page::version_in(&output).with_context(|| format!("no version in {output:?}"))?.to_owned())
}
