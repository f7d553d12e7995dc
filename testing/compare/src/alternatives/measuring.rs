//! Shell. Measures each cell on all sides of a comparison in turn, mostly with redis-benchmark.

use std::num::NonZeroU32;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;

use super::cell::{Cell, Durability, Kind, NUTCRACKER};
use super::redis_benchmark::{Outcome, arguments, parse, requests_for};
use super::results::{Row, Sample};
use super::safe_sets::Protocol;
use super::{Findings, Setup, safe_sets, transactions};
use crate::local_cluster::LocalCluster;
use crate::processes::{Process, command, cpu_seconds, cpu_seconds_of_ended, output_of};
use crate::redis_client::protocol::Owners;
use crate::redis_client::{read, write_all};
use crate::rounds::Rounds;

const PROGRAM: &str = "redis-benchmark";
/// Minimum duration for a trial run to give a usable estimate.
const TRIAL_SECONDS: f64 = 0.15;
/// Timeout for one run, generous enough for a busy machine.
const RUN_WITHIN: Duration = Duration::from_secs(1_800);
const LOADED_WITHIN: Duration = Duration::from_secs(10);
/// Number of background SET connections, and their head start on the measured GETs.
const CONNECTIONS_BESIDE: u32 = 8;
const START_BESIDE: Duration = Duration::from_millis(300);
/// Number of keys sampled to verify the preload.
const KEYS_READ: u64 = 1_000;

/// Options that select the cells and how long to measure them.
#[derive(Debug, Args)]
pub(crate) struct Measuring {
    /// Rounds per cell
    #[arg(long, value_name = "N", default_value = "5")]
    rounds: NonZeroU32,
    /// Approximate duration of a round; a trial run on each side sets the number of requests
    #[arg(long, value_name = "S", default_value = "2")]
    seconds: NonZeroU32,
    /// Measure only this cell: KIND,CONNECTIONS,PIPELINE,BYTES, e.g. set,50,16,256
    ///
    /// The kinds are set, get, get-beside-set (GET while 8 more connections SET), release (a lock
    /// release script), bucket (a token bucket script), multi (a transaction of SET and GET, which
    /// nutcracker does not support) and safe-set (a SET acknowledged by a second replica). May be
    /// repeated.
    #[arg(long = "cell", value_name = "CELL")]
    cells: Vec<Cell>,
}

/// A system under test: how to reach it, and which processes belong to it.
#[derive(Clone)]
pub(crate) struct Side {
    pub(crate) name: &'static str,
    pub(crate) port: u16,
    pub(crate) protocol: Protocol,
    /// PIDs of the router or proxy.
    pub(crate) front: Vec<u32>,
    pub(crate) servers: Vec<u32>,
    /// Ports on which scripts must be loaded.
    pub(crate) script_ports: Vec<u16>,
}

impl Side {
    pub(crate) fn of(name: &'static str, cluster: &LocalCluster) -> Self {
        Self {
            name,
            port: cluster.port,
            protocol: Protocol::Plain,
            front: cluster.routers(),
            servers: [cluster.servers(), vec![cluster.supervisor()]].concat(),
            script_ports: vec![cluster.port],
        }
    }

    fn takes_part(&self, kind: Kind) -> bool {
        match self.protocol {
            Protocol::Plain => !is_own(kind) || self.name != NUTCRACKER,
            Protocol::Wait { .. } | Protocol::Etcd { .. } => kind == Kind::SafeSet,
        }
    }

    pub(crate) fn processes(&self) -> impl Iterator<Item = u32> {
        self.front.iter().chain(&self.servers).copied()
    }
}

impl Measuring {
    /// Returns these options with `cells` as the default selection.
    pub(crate) fn by_default(&self, cells: &[Cell]) -> Self {
        let cells = if self.cells.is_empty() { cells } else { &self.cells };
        Self { cells: cells.to_vec(), ..*self }
    }

    /// Measures the cells, reloading all keys for each value size. A failed cell is recorded and
    /// does not stop the run.
    pub(crate) fn run(
        &self,
        sides: &[Side],
        durability: Durability,
        setup: &Setup<'_>,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let mut cells = self.cells.clone();
        if cells.is_empty() {
            cells = Cell::all(durability);
        }
        cells.sort_by_key(|cell| cell.value_bytes);
        for cells in cells.chunk_by(|one, other| one.value_bytes == other.value_bytes) {
            let [Cell { value_bytes, .. }, ..] = cells else { continue };
            for side in sides {
                let owners = match &side.protocol {
                    Protocol::Plain => Owners::of(&[side.port]),
                    Protocol::Wait { masters } => Owners::of(masters),
                    // etcd is never read, and a Put adds a revision whether or not the key exists.
                    Protocol::Etcd { .. } => continue,
                };
                write_all(&owners, setup.keys, *value_bytes).context(side.name)?;
                let some = (0..setup.keys).step_by(setup.keys.div_ceil(KEYS_READ) as usize);
                read(&owners, &some, *value_bytes).context(side.name)?;
            }
            for cell in cells {
                match self.measure(cell, sides, durability, setup) {
                    Ok(row) => {
                        println!("{}: {}", row.name(), row.ratio(1));
                        findings.rows.push(row);
                    }
                    Err(error) => {
                        let why = format!("{} {cell}: {error:#}", durability.name());
                        println!("{why}");
                        findings.failures.push(why);
                    }
                }
            }
        }
        Ok(())
    }

    fn measure(
        &self,
        cell: &Cell,
        sides: &[Side],
        durability: Durability,
        setup: &Setup<'_>,
    ) -> anyhow::Result<Row> {
        let has_it = |side: &&Side| side.takes_part(cell.kind);
        let sides: &[Side] = &sides.iter().filter(has_it).cloned().collect::<Vec<_>>();
        let rates = sides.iter().map(|side| trial(cell, side, setup));
        let rates: Vec<f64> = rates.collect::<anyhow::Result<_>>()?;
        let requests = requests_for(self.seconds.get().into(), &rates, cell);
        let rounds =
            Rounds::measure(self.rounds, sides, |side| sample(cell, side, sides, requests, setup))?;
        Ok(Row { durability, cell: *cell, servers: None, requests, rounds })
    }
}

/// Estimates a side's throughput in requests per second.
fn trial(cell: &Cell, side: &Side, setup: &Setup<'_>) -> anyhow::Result<f64> {
    let mut requests = (4 * cell.at_once()).max(1_000);
    loop {
        let rate = benchmark(cell, side, requests, setup)?.0.per_second.max(1.0);
        if requests as f64 / rate >= TRIAL_SECONDS {
            return Ok(rate);
        }
        requests *= 8;
    }
}

/// Measures one round on one side, including the CPU time of all processes.
fn sample(
    cell: &Cell,
    side: &Side,
    sides: &[Side],
    requests: u64,
    setup: &Setup<'_>,
) -> anyhow::Result<Sample> {
    let mut idle: Vec<u32> = sides.iter().flat_map(Side::processes).collect();
    idle.retain(|pid| side.processes().all(|own| own != *pid));
    let used = || -> anyhow::Result<[f64; 3]> {
        Ok([cpu_seconds(&side.front)?, cpu_seconds(&side.servers)?, cpu_seconds(&idle)?])
    };
    let (before, began) = (used()?, Instant::now());
    let (Outcome { per_second, p50_ms, p99_ms }, client) = benchmark(cell, side, requests, setup)?;
    let (seconds, after) = (began.elapsed().as_secs_f64(), used()?);
    Ok(Sample {
        side: side.name,
        per_second,
        p50_ms,
        p99_ms,
        front_cpu_seconds: after[0] - before[0],
        servers_cpu_seconds: after[1] - before[1],
        idle_share: (after[2] - before[2]) / seconds,
        client_share: client * per_second / requests as f64,
    })
}

/// Loads a script on a side and returns its SHA-1.
fn load(side: &Side, text: &str) -> anyhow::Result<String> {
    let mut name = String::new();
    for port in &side.script_ports {
        let port = port.to_string();
        let arguments = ["-p", &port, "SCRIPT", "LOAD", text];
        name = output_of(command("redis-cli", LOADED_WITHIN).args(arguments))?.trim().to_owned();
    }
    Ok(name)
}

/// Whether the workload needs the built-in client instead of redis-benchmark.
fn is_own(kind: Kind) -> bool {
    matches!(kind, Kind::Multi | Kind::SafeSet)
}

/// Runs the benchmark client. Returns its results and its CPU time in seconds.
fn benchmark(
    cell: &Cell,
    side: &Side,
    requests: u64,
    setup: &Setup<'_>,
) -> anyhow::Result<(Outcome, f64)> {
    match cell.kind {
        Kind::Multi => return transactions::benchmark(cell, side.port, requests, setup.keys),
        Kind::SafeSet => {
            return safe_sets::benchmark(cell, side.port, &side.protocol, requests, setup.keys);
        }
        _ => {}
    }
    let _beside = if cell.kind == Kind::GetBesideSet {
        let sets = Cell { kind: Kind::Set, connections: CONNECTIONS_BESIDE, ..*cell };
        // `-l` restarts the benchmark when it reaches its maximum request count.
        let words =
            "-l ".to_owned() + &arguments(&sets, side.port, i32::MAX as u64, setup.keys, "");
        let sets = Process::start("beside", setup.directory, PROGRAM, words.split(' '))?;
        sleep(START_BESIDE);
        Some(sets)
    } else {
        None
    };
    let before = cpu_seconds_of_ended()?;
    let name = match cell.kind.script() {
        Some((text, _)) => load(side, text)?,
        None => String::new(),
    };
    let words = arguments(cell, side.port, requests, setup.keys, &name);
    let printed = output_of(command(PROGRAM, RUN_WITHIN).args(words.split(' ')))?;
    let outcome = parse(&printed).with_context(|| format!("on {}", side.name))?;
    Ok((outcome, cpu_seconds_of_ended()? - before))
}
