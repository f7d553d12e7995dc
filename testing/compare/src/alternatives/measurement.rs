//! Shell. Measures each workload on all sides of a comparison in turn, mostly with redis-benchmark.

use std::num::NonZeroU32;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use clap::Args;

use super::programs::{Server, pids};
use super::redis_benchmark::{BenchmarkResult, arguments, parse, requests_for};
use super::replicated_writes::Protocol;
use super::results::{Row, Sample};
use super::workload::{Durability, ETCD, Kind, NUTCRACKER, Workload};
use super::{Report, Setup, etcd, replicated_writes, transactions};
use crate::local_cluster::LocalCluster;
use crate::processes::{Process, command, cpu_seconds, cpu_seconds_of_children, output_of};
use crate::redis_client::protocol::Owners;
use crate::redis_client::{read, write_all};
use crate::rounds::Rounds;

const PROGRAM: &str = "redis-benchmark";
/// Minimum duration for a trial run to give a usable estimate.
const TRIAL_SECONDS: f64 = 0.15;
/// Timeout for one run, generous enough for a busy machine.
const RUN_TIMEOUT: Duration = Duration::from_secs(1_800);
const SCRIPT_LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of background SET connections, and their head start on the measured GETs.
const BACKGROUND_CONNECTIONS: u32 = 8;
const BACKGROUND_HEAD_START: Duration = Duration::from_millis(300);
/// Number of keys sampled to verify the preload.
const KEYS_READ: u64 = 1_000;

/// Options that select the workloads and how long to measure them.
#[derive(Debug, Args)]
pub(crate) struct MeasureOptions {
    /// Rounds per workload
    #[arg(long, value_name = "N", default_value = "5")]
    rounds: NonZeroU32,
    /// Approximate duration of a round; a trial run on each side sets the number of requests
    #[arg(long, value_name = "S", default_value = "2")]
    seconds: NonZeroU32,
    /// Measure only this workload: KIND,CONNECTIONS,PIPELINE,BYTES, e.g. set,50,16,256
    ///
    /// The kinds are set, get, get-beside-set (GET while 8 more connections SET), release (a lock
    /// release script), bucket (a token bucket script), multi (a transaction of SET and GET, which
    /// nutcracker does not support), safe-set (a SET acknowledged by a second replica), mget (of
    /// ten keys) and mset (of ten values of one byte). May be repeated.
    #[arg(long = "workload", value_name = "WORKLOAD")]
    workloads: Vec<Workload>,
}

/// A system under test: how to reach it, and which processes belong to it.
#[derive(Clone)]
pub(crate) struct Side {
    pub(crate) name: &'static str,
    pub(crate) port: u16,
    pub(crate) protocol: Protocol,
    /// If there are any, each gets a redis-benchmark with an equal share of the connections, and
    /// the other ports get none.
    pub(crate) client_ports: Vec<u16>,
    /// PIDs of the router or proxy.
    pub(crate) proxy_pids: Vec<u32>,
    pub(crate) storage_pids: Vec<u32>,
    /// Ports on which scripts must be loaded.
    pub(crate) script_ports: Vec<u16>,
}

impl Side {
    pub(crate) fn of(name: &'static str, cluster: &LocalCluster) -> Self {
        Self {
            name,
            port: cluster.port,
            protocol: Protocol::Plain,
            client_ports: Vec::new(),
            proxy_pids: cluster.routers(),
            storage_pids: [cluster.shards(), vec![cluster.supervisor()]].concat(),
            script_ports: vec![cluster.port],
        }
    }

    /// A single server without a proxy.
    pub(crate) fn direct(name: &'static str, server: &Server) -> Self {
        Self {
            name,
            port: server.port,
            protocol: Protocol::Plain,
            client_ports: Vec::new(),
            proxy_pids: Vec::new(),
            storage_pids: vec![server.process.id()],
            script_ports: vec![server.port],
        }
    }

    /// nutcracker and the servers behind it.
    pub(crate) fn nutcracker(proxy: &Server, servers: &[Server]) -> Self {
        Self {
            proxy_pids: vec![proxy.process.id()],
            script_ports: servers.iter().map(|server| server.port).collect(),
            ..Self::group(NUTCRACKER, proxy.port, servers, Protocol::Plain)
        }
    }

    /// The members of an etcd cluster, once they have a leader.
    pub(crate) fn etcd(servers: &[Server]) -> anyhow::Result<Self> {
        let members: Vec<u16> = servers.iter().map(|member| member.port).collect();
        Ok(Self::group(ETCD, etcd::leader(&members)?, servers, Protocol::Etcd { members }))
    }

    /// Several servers without a proxy.
    pub(crate) fn group(
        name: &'static str,
        port: u16,
        servers: &[Server],
        protocol: Protocol,
    ) -> Self {
        let storage_pids = pids(servers);
        Self {
            name,
            port,
            protocol,
            client_ports: Vec::new(),
            proxy_pids: Vec::new(),
            storage_pids,
            script_ports: Vec::new(),
        }
    }

    /// Writes all keys, and verifies some of them.
    pub(crate) fn preload(&self, keys: u64, value_bytes: u32) -> anyhow::Result<()> {
        let owners = match &self.protocol {
            Protocol::Plain | Protocol::Tls { .. } => Owners::of(&[self.port]),
            Protocol::Wait { masters } => Owners::of(masters),
            // etcd needs no preload: no workload reads from it, and a Put adds a revision whether
            // or not the key exists.
            Protocol::Etcd { .. } => return Ok(()),
        };
        write_all(&owners, keys, value_bytes).context(self.name)?;
        let some = (0..keys).step_by(keys.div_ceil(KEYS_READ) as usize);
        read(&owners, &some, value_bytes).context(self.name)
    }

    fn supports(&self, kind: Kind) -> bool {
        match self.protocol {
            Protocol::Plain => !needs_builtin_client(kind) || self.name != NUTCRACKER,
            Protocol::Tls { .. } => !needs_builtin_client(kind),
            Protocol::Wait { .. } | Protocol::Etcd { .. } => kind == Kind::SafeSet,
        }
    }

    pub(crate) fn processes(&self) -> impl Iterator<Item = u32> {
        self.proxy_pids.iter().chain(&self.storage_pids).copied()
    }
}

impl MeasureOptions {
    pub(crate) const fn new(rounds: NonZeroU32, seconds: NonZeroU32) -> Self {
        Self { rounds, seconds, workloads: Vec::new() }
    }

    /// Returns these options with `workloads` as the default selection.
    pub(crate) fn with_default_workloads(&self, workloads: &[Workload]) -> Self {
        let workloads = if self.workloads.is_empty() { workloads } else { &self.workloads };
        Self { workloads: workloads.to_vec(), ..*self }
    }

    /// Measures the workloads, reloading all keys for each value size. A failure is recorded and
    /// does not stop the run.
    pub(crate) fn run(
        &self,
        sides: &[Side],
        durability: Durability,
        setup: &Setup<'_>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let mut workloads = self.workloads.clone();
        if workloads.is_empty() {
            workloads = Workload::all(durability);
        }
        workloads.sort_by_key(|workload| workload.value_bytes);
        for workloads in workloads.chunk_by(|one, other| one.value_bytes == other.value_bytes) {
            let [Workload { value_bytes, .. }, ..] = workloads else { continue };
            for side in sides {
                side.preload(setup.keys, *value_bytes)?;
            }
            for workload in workloads {
                match self.measure(workload, sides, durability, setup) {
                    Ok(row) => {
                        println!("{}: {}", row.name(), row.ratio(1));
                        report.rows.push(row);
                    }
                    Err(error) => {
                        let why = format!("{} {workload}: {error:#}", durability.name());
                        println!("{why}");
                        report.failures.push(why);
                    }
                }
            }
        }
        Ok(())
    }

    /// Measures one workload on sides that already hold the keys.
    pub(crate) fn measure(
        &self,
        workload: &Workload,
        sides: &[Side],
        durability: Durability,
        setup: &Setup<'_>,
    ) -> anyhow::Result<Row> {
        let is_supported = |side: &&Side| side.supports(workload.kind);
        let sides: &[Side] = &sides.iter().filter(is_supported).cloned().collect::<Vec<_>>();
        let rates = sides.iter().map(|side| trial(workload, side, setup));
        let rates: Vec<f64> = rates.collect::<anyhow::Result<_>>()?;
        let requests = requests_for(self.seconds.get().into(), &rates, workload);
        let rounds = Rounds::measure(self.rounds, sides, |side| {
            sample(workload, side, sides, requests, setup)
        })?;
        Ok(Row { durability, workload: *workload, shards: None, requests, rounds })
    }
}

/// Estimates a side's throughput in requests per second.
fn trial(workload: &Workload, side: &Side, setup: &Setup<'_>) -> anyhow::Result<f64> {
    let n_clients = side.client_ports.len().max(1) as u64;
    let mut requests = (4 * workload.in_flight()).max(1_000) * n_clients;
    loop {
        let rate = benchmark(workload, side, requests, setup)?.0.per_second.max(1.0);
        if requests as f64 / rate >= TRIAL_SECONDS {
            return Ok(rate);
        }
        requests *= 8;
    }
}

/// Measures one round on `side`, including the CPU that the other sides use while they idle.
fn sample(
    workload: &Workload,
    side: &Side,
    sides: &[Side],
    requests: u64,
    setup: &Setup<'_>,
) -> anyhow::Result<Sample> {
    let mut idle: Vec<u32> = sides.iter().flat_map(Side::processes).collect();
    idle.retain(|pid| side.processes().all(|own| own != *pid));
    let used = || -> anyhow::Result<[f64; 3]> {
        Ok([cpu_seconds(&side.proxy_pids)?, cpu_seconds(&side.storage_pids)?, cpu_seconds(&idle)?])
    };
    let (before, started) = (used()?, Instant::now());
    let (BenchmarkResult { per_second, p50_ms, p99_ms }, client) =
        benchmark(workload, side, requests, setup)?;
    let (seconds, after) = (started.elapsed().as_secs_f64(), used()?);
    Ok(Sample {
        side: side.name,
        per_second,
        p50_ms,
        p99_ms,
        proxy_cpu_seconds: after[0] - before[0],
        storage_cpu_seconds: after[1] - before[1],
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
        name =
            output_of(command("redis-cli", SCRIPT_LOAD_TIMEOUT).args(arguments))?.trim().to_owned();
    }
    Ok(name)
}

/// Whether the workload needs the built-in client instead of redis-benchmark.
fn needs_builtin_client(kind: Kind) -> bool {
    matches!(kind, Kind::Multi | Kind::SafeSet)
}

/// Runs the benchmark client. Returns its results and its CPU time in seconds.
fn benchmark(
    workload: &Workload,
    side: &Side,
    requests: u64,
    setup: &Setup<'_>,
) -> anyhow::Result<(BenchmarkResult, f64)> {
    match workload.kind {
        Kind::Multi => return transactions::benchmark(workload, side.port, requests, setup.keys),
        Kind::SafeSet => {
            return replicated_writes::benchmark(
                workload,
                side.port,
                &side.protocol,
                requests,
                setup.keys,
            );
        }
        _ => {}
    }
    let _background = if workload.kind == Kind::GetBesideSet {
        let sets = Workload { kind: Kind::Set, connections: BACKGROUND_CONNECTIONS, ..*workload };
        // `-l` restarts the benchmark when it reaches its maximum request count.
        let args = "-l ".to_owned() + &arguments(&sets, side.port, i32::MAX as u64, setup.keys, "");
        let sets = Process::start("beside", setup.directory, PROGRAM, args.split(' '))?;
        sleep(BACKGROUND_HEAD_START);
        Some(sets)
    } else {
        None
    };
    let before = cpu_seconds_of_children()?;
    let name = match workload.kind.script() {
        Some((text, _)) => load(side, text)?,
        None => String::new(),
    };
    let outcome = run_clients(workload, side, requests, setup.keys, &name);
    Ok((outcome.with_context(|| format!("on {}", side.name))?, cpu_seconds_of_children()? - before))
}

/// Runs a side's redis-benchmarks together, each of which fails on an error reply. Returns their
/// total rate, and the latencies of the slowest.
fn run_clients(
    workload: &Workload,
    side: &Side,
    requests: u64,
    keys: u64,
    script: &str,
) -> anyhow::Result<BenchmarkResult> {
    let (port, ca_file) = match &side.protocol {
        Protocol::Tls { port, ca_file } => (*port, Some(ca_file)),
        _ => (side.port, None),
    };
    let ports = if side.client_ports.is_empty() { vec![port] } else { side.client_ports.clone() };
    let n_clients = u32::try_from(ports.len())?;
    let share = Workload { connections: workload.connections / n_clients, ..*workload };
    let run = &|port: u16| {
        let mut client = command(PROGRAM, RUN_TIMEOUT);
        if let Some(ca_file) = ca_file {
            client.args(["--tls", "--cacert"]).arg(ca_file);
        }
        let args = arguments(&share, port, requests / u64::from(n_clients), keys, script);
        parse(&output_of(client.args(args.split(' ')))?)
    };
    let results = thread::scope(|scope| {
        let clients = Vec::from_iter(ports.into_iter().map(|port| scope.spawn(move || run(port))));
        let ends = clients.into_iter().map(|client| client.join());
        ends.map(|end| end.map_err(|_| anyhow!("a client panicked"))?)
            .collect::<anyhow::Result<Vec<_>>>()
    })?;
    let slowest =
        results.into_iter().min_by(|one, other| one.per_second.total_cmp(&other.per_second));
    let slowest = slowest.context("no client has run")?;
    Ok(BenchmarkResult { per_second: slowest.per_second * f64::from(n_clients), ..slowest })
}
