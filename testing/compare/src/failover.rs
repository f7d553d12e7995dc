//! Shell. The failover benchmark: how long clients pause when a leader is killed, frozen or cut
//! off. Each system has a cluster for each kind of fault, and all clusters run at the same time.

mod client;
mod cluster;
mod load;
mod network;

use std::thread::{self, ScopedJoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, ValueEnum, value_parser};
use rustix::process::Signal;
use shell::rng::SplitMix64;
use stages::{conda, packages, release};
use testkit::TIMEOUT;

use crate::GlobalOptions;
use crate::goals::{self, Figure, Goal};
use crate::processes::{data_directory, signal};
use crate::table::markdown;
use crate::traffic::percentile;
use cluster::{Cluster, Leader};
use load::{Audit, Load};

/// Required programs, each with the Debian package that provides it.
const PROGRAMS: [(&str, &str); 4] = [
    ("etcd", "etcd-server"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("setpriv", "util-linux"),
];
/// How long a cluster must be healthy before the next fault. A restarted replica of ringkv does not
/// vote for a second, so an earlier fault would be a double fault.
const HEALTHY_FOR: Duration = Duration::from_secs(1);
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);
/// A random delay keeps the faults out of step with the heartbeats.
const MAX_JITTER: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of faults of each kind, for each system
    #[arg(long, value_name = "N", default_value_t = 100)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    faults: u16,
    /// The kinds of faults
    #[arg(long, value_delimiter = ',', default_value = "kill,freeze,cut")]
    kinds: Vec<Fault>,
    /// The systems to measure
    #[arg(long, value_delimiter = ',', default_value = "ringkv,etcd,valkey")]
    systems: Vec<System>,
    /// The election timeout of etcd and the node timeout of Valkey; the default matches ringkv
    #[arg(long, value_name = "MS", default_value_t = 500)]
    timeout_ms: u64,
    /// Delay between the requests of each of a cluster's three writers and three readers
    #[arg(long, value_name = "MS", default_value_t = 25)]
    interval_ms: u64,
    /// Print every pause, and keep the logs and data
    #[arg(long)]
    verbose: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Fault {
    /// SIGKILL to the leader's process
    Kill,
    /// SIGSTOP to all processes of its node
    Freeze,
    /// All packets to and from its node are dropped
    Cut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum System {
    Ringkv,
    Etcd,
    Valkey,
}

/// The results of one cluster.
struct Series {
    system: System,
    fault: Fault,
    pauses: Vec<Duration>,
    audit: Audit,
}

/// Runs the benchmark and prints its tables.
///
/// # Errors
/// Fails if a cluster does not recover, or if ringkv loses a write or serves a stale read.
pub(crate) fn run(options: &Options, global: &GlobalOptions) -> anyhow::Result<()> {
    packages::ensure_installed(&PROGRAMS, global.install)?;
    if options.systems.contains(&System::Valkey) && !packages::exists("valkey-server") {
        conda::test_servers().install(global.install)?;
    }
    let program = release::given_or_built(global.program.as_deref())?;
    network::enter_namespace()?;
    let mut directory = data_directory("failover")?;
    directory.disable_cleanup(options.verbose);
    println!("{options:?}");
    let mut clusters = Vec::new();
    for system in &options.systems {
        println!("{}", cluster::describe(*system, &program, options)?);
        for fault in &options.kinds {
            let home = directory.path().join(format!("{system:?}-{fault:?}"));
            let nodes = network::Node::of_cluster(clusters.len())?;
            clusters.push((Cluster::start(*system, &program, &home, nodes, options)?, *fault));
        }
    }
    let results: Vec<_> = thread::scope(|scope| {
        let threads = clusters
            .into_iter()
            .map(|(cluster, fault)| scope.spawn(move || measure(cluster, fault, options)));
        threads.collect::<Vec<_>>().into_iter().map(join).collect()
    });
    print(&results.iter().flatten().collect::<Vec<_>>());
    for result in results {
        let Series { system, audit, .. } = result?;
        let is_safe = audit.n_lost + audit.n_stale == 0;
        ensure!(is_safe || system != System::Ringkv, "ringkv is not linearizable: {audit:?}");
    }
    Ok(())
}

fn join<T>(thread: ScopedJoinHandle<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().map_err(|_| anyhow!("a thread panicked"))?
}

fn measure(mut cluster: Cluster, fault: Fault, options: &Options) -> anyhow::Result<Series> {
    let system = cluster.system;
    let name = format!("{system:?}, {fault:?}");
    let started = Instant::now();
    wait_until_healthy(&cluster, 0).context(name.clone())?;
    let load = Load::new(system, cluster.ports(), cluster.key_prefixes()?);
    let mut random = SplitMix64::new(1);
    let mut pauses = Vec::new();
    let audit = load.during(Duration::from_millis(options.interval_ms), || {
        load.wait_until_served()?;
        let mut leader = wait_until_healthy(&cluster, 0)?;
        let mut n_unmoved = 0;
        for turn in 1..=usize::from(options.faults) {
            sleep(MAX_JITTER.mul_f64(random.unit()));
            load.begin_fault(leader.node);
            inject(&mut cluster, fault, &leader, || load.wait_until_served())?;
            load.end_fault();
            let victim = leader.node;
            leader = wait_until_healthy(&cluster, turn)?;
            n_unmoved += u16::from(cluster.leading_node(turn - 1).is_ok_and(|it| it == victim));
            load.wait_until_served()?;
            let pause = load.longest_pause();
            pauses.push(pause);
            if options.verbose || turn % 20 == 0 {
                println!("{:.1?}: {name} {turn}: {} ms", started.elapsed(), pause.as_millis());
            }
        }
        // A victim can win a later election, but if most do, the faults have had no effect.
        ensure!(n_unmoved <= options.faults / 2, "{n_unmoved} faults left the leader in place");
        Ok(())
    });
    let audit = audit.with_context(|| format!("{name}, after {} faults", pauses.len()));
    Ok(Series { system, fault, pauses, audit: audit.inspect_err(|error| println!("{error:#}"))? })
}

/// Injects a fault, and heals it once `wait` has returned.
fn inject(
    cluster: &mut Cluster,
    fault: Fault,
    leader: &Leader,
    wait: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    match fault {
        Fault::Kill => {
            signal(leader.process, Signal::KILL)?;
            wait().and(cluster.restart(leader.node))
        }
        Fault::Freeze => {
            let send = |it| leader.node_processes.iter().try_for_each(|pid| signal(*pid, it));
            send(Signal::STOP).and_then(|()| wait()).and(send(Signal::CONT))
        }
        Fault::Cut => cluster.nodes[leader.node].cut_off_during(wait),
    }
}

/// Returns the next victim once the cluster has been healthy for [`HEALTHY_FOR`].
fn wait_until_healthy(cluster: &Cluster, turn: usize) -> anyhow::Result<Leader> {
    let started = Instant::now();
    let mut healthy_since = None;
    loop {
        match cluster.leading_node(turn) {
            Ok(node) => {
                if healthy_since.get_or_insert_with(Instant::now).elapsed() >= HEALTHY_FOR {
                    return cluster.leader(node, turn);
                }
            }
            Err(error) if started.elapsed() > TIMEOUT => return Err(error.context("no recovery")),
            Err(_) => healthy_since = None,
        }
        sleep(HEALTH_INTERVAL);
    }
}

fn print(all: &[&Series]) {
    let mut lines = Vec::new();
    let mut figures = Vec::new();
    for Series { system, fault, pauses, audit } in all {
        let ms = |share| percentile(&mut pauses.clone(), share).as_secs_f64() * 1e3;
        lines.push([
            format!("{system:?}"),
            format!("{fault:?}"),
            format!("{:.0}", ms(0.5)),
            format!("{:.0}", ms(0.99)),
            format!("{:.0}", ms(1.0)),
            format!("{} of {}", audit.n_lost, audit.n_writes),
            format!("{} of {}", audit.n_stale, audit.n_reads),
        ]);
        if *system == System::Ringkv {
            let goals = if *fault == Fault::Kill { [200.0, 500.0] } else { [800.0, 1_000.0] };
            for ((label, share), goal) in [("median", 0.5), ("p99", 0.99)].into_iter().zip(goals) {
                let label = format!("{fault:?}, {label} ms");
                figures.push(Figure::new(label, ms(share), Goal::AtMost(goal)));
            }
        }
    }
    let headers =
        ["system", "fault", "median ms", "p99 ms", "max ms", "lost writes", "stale reads"];
    println!("\n{}\n{}", markdown(headers, &lines), goals::table(&figures));
}
