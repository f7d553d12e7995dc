//! Shell. The parts of the release benchmark. Each starts its own servers, measures them, and
//! describes its method for the page.

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use testkit::profile::Profile;

use super::deployed::{DEPLOYED_GET, Deployment, REPLICAS, ROUTERS, SHARDS};
use super::results::{self, Ratio, Section, grouped};
use super::scripts::{JOBS_PER_QUEUE, Jobs, PIPELINE, measure_bucket};
use crate::alternatives::cached::{start_kvrocks, start_shard};
use crate::alternatives::collections::workload::Workload::{Hget, Zadd};
use crate::alternatives::collections::{Load, client};
use crate::alternatives::cross_shard::load::Sampling;
use crate::alternatives::cross_shard::production::Production;
use crate::alternatives::cross_shard::quotas::{DEFAULT_CPU_PERCENT, by_shards};
use crate::alternatives::measurement::{MeasureOptions, Side};
use crate::alternatives::programs::{nutcracker, redis_servers, valkey};
use crate::alternatives::rebalance::Task;
use crate::alternatives::results::Row;
use crate::alternatives::workload::Durability::{Always, Everysec};
use crate::alternatives::workload::{KVROCKS, Kind, Workload};
use crate::alternatives::{Setup, etcd};
use crate::processes::{memory_of, wait_until_idle};
use crate::redis_client::protocol::Owners;
use crate::redis_client::read;
use crate::rounds::Rounds;
use crate::table::markdown;

const RINGKV: &str = "ringkv";
const VALKEY: &str = "Valkey";
const VALUE_BYTES: u32 = 100;
const GET: Workload =
    Workload { kind: Kind::Get, connections: 50, pipeline: 1, value_bytes: VALUE_BYTES };
const SET: Workload = Workload { kind: Kind::Set, ..GET };
const PIPELINED_GET: Workload = Workload { pipeline: 16, ..GET };
const PIPELINED_SET: Workload = Workload { kind: Kind::Set, ..PIPELINED_GET };
/// The reads come first, because the writes displace what the warm-up has cached.
const READS_AND_WRITES: [Workload; 4] = [PIPELINED_GET, GET, PIPELINED_SET, SET];
/// Each with the most CPU time that it should take, as a multiple of Valkey's.
const DEPLOYED: [(Workload, f64); 6] = [
    (DEPLOYED_GET, 2.5),
    (Workload { kind: Kind::Set, ..DEPLOYED_GET }, 2.5),
    (Workload { pipeline: 16, ..DEPLOYED_GET }, 2.3),
    (Workload { kind: Kind::Set, pipeline: 16, ..DEPLOYED_GET }, 1.6),
    (Workload { kind: Kind::Mget, ..DEPLOYED_GET }, 5.0),
    (Workload { kind: Kind::Mset, ..DEPLOYED_GET }, 6.0),
];
const LARGE_CACHE_MIB: u32 = 512;
const SMALL_CACHE_MIB: u32 = 32;
/// The number of keys that receive large values, which bounds their total size.
const MAX_LARGE_KEYS: u64 = 10_000;
const SHARD_COUNTS: [usize; 5] = [1, 3, 5, 10, 30];
/// Limits for the parts in which a round takes about a minute, and about half of one.
const MAX_SCALING_ROUNDS: NonZeroU32 = NonZeroU32::new(2).unwrap();
const MAX_SHARDS_ROUNDS: NonZeroU32 = NonZeroU32::new(3).unwrap();

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Part {
    /// CPU time for each request in the shape that Kubernetes runs, against Valkey with two
    /// replicas, with the data in /dev/shm; three rounds take about a minute
    Deployed,
    /// Like deployed, with the data on disk
    DeployedDisk,
    /// Like deployed, with TLS
    DeployedTls,
    /// GET and SET of cached keys, and memory, against Valkey and Kvrocks
    Cached,
    /// CPU time of a token bucket and of a BullMQ job, against Valkey; requires the libraries of
    /// the compatibility suite
    Scripts,
    /// Pipelined GET from the page cache, against Valkey
    PageCache,
    /// GET and SET with five shards, against nutcracker
    Proxy,
    /// Pipelined HGET and ZADD, against Kvrocks
    Collections,
    /// SET of 100 KB beside small keys, against Kvrocks
    LargeValues,
    /// Replicated SET, against etcd
    Replicated,
    /// From 3 shards to 4 under load, against Redis Cluster
    Scaling,
    /// CPU time for each request with 1 to 30 shards
    Shards,
    /// Throughput of 1 to 8 shards with equal CPU quotas; requires root
    ByShards,
    /// Throughput through 1 to 8 routers in the production profile
    ByRouters,
}

impl Part {
    pub(super) const fn is_deployed(self) -> bool {
        matches!(self, Self::Deployed | Self::DeployedDisk | Self::DeployedTls)
    }

    pub(super) const fn default_keys(self) -> u64 {
        match self {
            Self::Cached | Self::PageCache | Self::LargeValues => 1_500_000,
            Self::Proxy | Self::Collections | Self::Scaling => 1_000_000,
            Self::Deployed
            | Self::DeployedDisk
            | Self::DeployedTls
            | Self::Replicated
            | Self::Shards => 100_000,
            Self::ByShards | Self::ByRouters => 20_000,
            Self::Scripts => 3_200,
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// The settings for one part.
pub(super) struct Run<'a> {
    pub(super) setup: Setup<'a>,
    pub(super) rounds: NonZeroU32,
    pub(super) seconds: NonZeroU32,
    pub(super) stretch: u32,
    pub(super) router_threads: u16,
    pub(super) cores: usize,
}

impl Run<'_> {
    pub(super) fn part(&self, part: Part) -> anyhow::Result<Section> {
        let section = match part {
            Part::Deployed => self.deployed(),
            Part::DeployedDisk => self.deployed_variant("The same on a disk", false),
            Part::DeployedTls => self.deployed_variant("The same with TLS", true),
            Part::Cached => self.cached(),
            Part::Scripts => self.scripts(),
            Part::PageCache => self.page_cache(),
            Part::Proxy => self.proxy(),
            Part::Collections => self.collections(),
            Part::LargeValues => self.large_values(),
            Part::Replicated => self.replicated(),
            Part::Scaling => self.scaling(),
            Part::Shards => self.shards(),
            Part::ByShards => self.by_shards(),
            Part::ByRouters => self.by_routers(),
        };
        Ok(Section { shape: self.shape(part), ..section? })
    }

    /// Describes ringkv's processes and the size of its data, briefly enough for a caption.
    fn shape(&self, part: Part) -> String {
        // `ringkv local` has one thread for every two cores.
        let place = if self.cores < 4 { "thread" } else { "process" };
        let together = |shards: &str| format!("router and {shards} in one {place}");
        let replicated = |routers: &str| {
            format!("{SHARDS} shards × {REPLICAS} replicas and {routers} in separate processes")
        };
        let processes = match part {
            Part::Deployed | Part::DeployedDisk | Part::DeployedTls => {
                replicated(&format!("{ROUTERS} routers × {} threads", self.router_threads))
            }
            Part::Cached
            | Part::Scripts
            | Part::PageCache
            | Part::Collections
            | Part::LargeValues => together("1 shard"),
            Part::Proxy => together("5 shards"),
            Part::Scaling => together("3 to 4 shards"),
            Part::Replicated => replicated("1 router"),
            Part::ByRouters => replicated("1 to 8 routers"),
            Part::Shards | Part::ByShards => "router and shards in separate processes".to_owned(),
        };
        let unit = match part {
            Part::Collections => "elements",
            Part::Scripts => "buckets",
            Part::ByShards => "keys on eight shards",
            _ => "keys",
        };
        format!("{processes}, {} {unit}", self.keys())
    }

    fn deployed(&self) -> anyhow::Result<Section> {
        let rows = self.measure_deployed(false)?;
        let method = format!(
            "This is the shape that Kubernetes runs. It is compared with a Valkey primary and two \
             replicas. All servers sync every write,\nbut only ringkv waits for a replica before \
             it replies. The data is in memory files, so that the disk is not measured.\n\
             There are {} connections in all. Values have {} B, except for those of MSET, which \
             have one.\nThe CPU time is that of all servers, including the coordinator. The first \
             table divides Valkey's by ringkv's, as a speed.",
            DEPLOYED_GET.connections, DEPLOYED_GET.value_bytes
        );
        let ratios = rows.iter().map(Ratio::of_cpu_time).collect();
        let goals = DEPLOYED.map(|(_, goal)| goal);
        let section = Section::new("Replicated shards behind three routers", method, ratios);
        Ok(section
            .with_table(&results::cost_table(&rows, &goals))
            .with_table(&results::details_table(&rows)))
    }

    fn deployed_variant(&self, title: &'static str, has_tls: bool) -> anyhow::Result<Section> {
        let run = Run { rounds: self.rounds.min(MAX_SHARDS_ROUNDS), ..*self };
        let rows = run.measure_deployed(has_tls)?;
        let method = if has_tls {
            "Both systems encrypt the traffic of their clients and that between their servers. \
             The data is in memory files."
        } else {
            "All servers keep their data on one disk."
        };
        let method = format!("{method}\nThese are medians of {} rounds.", run.rounds);
        Ok(Section::new(title, method, Vec::new()).with_table(&results::cost_table(&rows, &[])))
    }

    fn measure_deployed(&self, has_tls: bool) -> anyhow::Result<Vec<Row>> {
        let deployment = Deployment::start(&self.setup, self.router_threads, has_tls)?;
        self.load_values(&deployment.sides, 1, DEPLOYED_GET.value_bytes)?;
        self.measure(&deployment.sides, &DEPLOYED.map(|(workload, _)| workload))
    }

    fn cached(&self) -> anyhow::Result<Section> {
        let ringkv = start_shard(&self.setup, LARGE_CACHE_MIB)?;
        let kvrocks = start_kvrocks(&self.setup, LARGE_CACHE_MIB, "")?;
        let valkey = valkey(self.setup.directory, Everysec, "")?;
        let sides = [
            Side::of(RINGKV, &ringkv),
            Side::direct(VALKEY, &valkey),
            Side::direct(KVROCKS, &kvrocks),
        ];
        self.load(&sides, 2)?;
        let memory = memory_table(&sides)?;
        let rows = self.measure(&sides, &READS_AND_WRITES)?;
        let method = format!(
            "One shard holds {} keys, each of which is read twice before the measurement.\n\
             ringkv and Kvrocks each have a cache of {LARGE_CACHE_MIB} MiB.",
            self.keys()
        );
        let section = Section::of("Cached keys", method, "of cached keys", &rows);
        Ok(Section { headlines: rows.len(), ..section.with_table(&memory) })
    }

    fn scripts(&self) -> anyhow::Result<Section> {
        let ringkv = start_shard(&self.setup, LARGE_CACHE_MIB)?;
        let valkey = valkey(self.setup.directory, Everysec, "--auto-aof-rewrite-percentage 0")?;
        let sides = [Side::of(RINGKV, &ringkv), Side::direct(VALKEY, &valkey)];
        let mut jobs = Jobs::record(valkey.port)?;
        let bucket = Rounds::measure(self.rounds, &sides, |side| {
            measure_bucket(side, self.duration(), self.setup.keys)
        })?;
        settle(&sides)?;
        let job = Rounds::measure(self.rounds, &sides, |side| jobs.measure(side, self.duration()))?;
        let ratios = vec![
            Ratio::of_cpu_micros("CPU time of a token bucket".into(), VALKEY, &bucket),
            Ratio::of_cpu_micros("CPU time of a BullMQ job".into(), VALKEY, &job),
        ];
        let method = format!(
            "One connection sends pipelines of {PIPELINE} scripts to one shard. It takes tokens \
             from {} buckets, or replays the calls\nwith which BullMQ adds and completes \
             {JOBS_PER_QUEUE} jobs under one hash tag. Valkey does not rewrite its log.\nThe ratio \
             is Valkey's CPU time divided by ringkv's, which includes the router.",
            self.keys()
        );
        Ok(Section::new("Scripts", method, ratios))
    }

    fn page_cache(&self) -> anyhow::Result<Section> {
        let ringkv = start_shard(&self.setup, SMALL_CACHE_MIB)?;
        let valkey = valkey(self.setup.directory, Everysec, "")?;
        let sides = [Side::of(RINGKV, &ringkv), Side::direct(VALKEY, &valkey)];
        self.load(&sides, 1)?;
        let memory = memory_table(&sides)?;
        let rows = self.measure(&sides, &[PIPELINED_GET])?;
        let method = format!(
            "One shard holds {} keys, each of which is read once before the measurement.\n\
             Its cache has only {SMALL_CACHE_MIB} MiB. It reads the other keys from the page \
             cache, which does not count as resident memory.",
            self.keys()
        );
        let section = Section::of("Keys in the page cache", method, "from the page cache", &rows);
        Ok(section.with_table(&memory))
    }

    fn proxy(&self) -> anyhow::Result<Section> {
        let ringkv = self.setup.cluster(5, Everysec, false)?;
        let servers = redis_servers(5, self.setup.directory, Everysec, "")?;
        let proxy = nutcracker(self.setup.directory, &servers)?;
        let sides = [Side::of(RINGKV, &ringkv), Side::nutcracker(&proxy, &servers)];
        self.load(&sides, 1)?;
        let rows = self.measure(&sides, &READS_AND_WRITES)?;
        let method = format!(
            "Five shards with the default cache are compared with five Redis servers behind \
             nutcracker.\nThey hold {} keys, each of which is read once before the measurement.",
            self.keys()
        );
        Ok(Section::of("Five shards", method, "with five shards", &rows))
    }

    fn collections(&self) -> anyhow::Result<Section> {
        let ringkv = start_shard(&self.setup, LARGE_CACHE_MIB)?;
        let kvrocks = start_kvrocks(&self.setup, LARGE_CACHE_MIB, "")?;
        let sides = [Side::of(RINGKV, &ringkv), Side::direct(KVROCKS, &kvrocks)];
        let size = self.setup.keys;
        let mut ratios = Vec::new();
        for workload in [Hget, Zadd] {
            for step in [client::fill, client::warm] {
                for side in &sides {
                    step(side.port, workload.data_type(), size).context(side.name)?;
                }
                settle(&sides)?;
            }
            let load = Load {
                workload,
                size,
                connections: PIPELINED_GET.connections,
                pipeline: PIPELINED_GET.pipeline as usize,
                duration: self.duration(),
            };
            let rounds = load.measure(self.rounds, &sides, &mut 0)?;
            let command = workload.name().to_uppercase();
            let work = format!("Pipelined {command} on {} elements", self.keys());
            ratios.push(Ratio::of_rates(work, KVROCKS, &rounds, 1, |rate| *rate));
        }
        let method = format!(
            "One shard holds a hash and a sorted set. HGET reads a random field, and ZADD gives a \
             random member a new score.\nBoth systems have a cache of {LARGE_CACHE_MIB} MiB, and \
             each element is read once before the measurement."
        );
        Ok(Section::new("Large collections", method, ratios))
    }

    fn large_values(&self) -> anyhow::Result<Section> {
        let ringkv = start_shard(&self.setup, LARGE_CACHE_MIB)?;
        let kvrocks = start_kvrocks(&self.setup, LARGE_CACHE_MIB, "")?;
        let sides = [Side::of(RINGKV, &ringkv), Side::direct(KVROCKS, &kvrocks)];
        self.load(&sides, 0)?;
        let setup = Setup { keys: self.setup.keys.min(MAX_LARGE_KEYS), ..self.setup };
        let workload = Workload { connections: 10, value_bytes: 100_000, ..SET };
        let rows = Run { setup, ..*self }.measure(&sides, &[workload])?;
        let method = format!(
            "One shard holds {} small keys, and ten connections write values of 100 KB to {} of \
             them.\nBoth systems have a cache of {LARGE_CACHE_MIB} MiB.",
            self.keys(),
            grouped(setup.keys as f64)
        );
        Ok(Section::of("Large values", method, "of 100 KB beside small keys", &rows))
    }

    fn replicated(&self) -> anyhow::Result<Section> {
        let ringkv = self.setup.replicated_cluster(RINGKV, 3, Always, 3)?;
        let members = etcd::members(self.setup.directory)?;
        let sides = [Side::of(RINGKV, &ringkv), Side::etcd(&members)?];
        let workload = Workload { kind: Kind::SafeSet, value_bytes: 256, ..SET };
        sides[0].preload(self.setup.keys, workload.value_bytes)?;
        settle(&sides)?;
        let row = self.options().measure(&workload, &sides, Always, &self.setup)?;
        let method = format!(
            "Three shards with three replicas each, in separate processes, are compared with three \
             members of etcd, all on one disk.\nBoth acknowledge a write once a majority has \
             synced it. The clients write values of 256 B to {} keys.",
            self.keys()
        );
        Ok(Section::of("Replicated writes", method, "with three replicas and fsync", &[row]))
    }

    fn scaling(&self) -> anyhow::Result<Section> {
        let task = Task {
            setup: self.setup,
            durability: Everysec,
            apart: false,
            value_bytes: VALUE_BYTES,
            baseline: Some(self.duration()),
        };
        let rounds = task.measure(self.rounds.min(MAX_SCALING_ROUNDS))?.rounds;
        let work = "Scaling from 3 to 4 shards under load".to_owned();
        let ratio = Ratio::of_times(work, "Redis Cluster", &rounds, |it| it.seconds);
        let method = format!(
            "`ringkv scale 4` is compared with `redis-cli --cluster reshard`, on new clusters of \
             {} keys in each round.\nMeanwhile, eight clients send equally many GETs and SETs. \
             Only ringkv's time includes starting the new shard.",
            self.keys()
        );
        let section = Section::new("Scaling under load", method, vec![ratio]);
        Ok(section.with_table(&results::clients_table(&rounds)))
    }

    fn shards(&self) -> anyhow::Result<Section> {
        let rounds = self.rounds.min(MAX_SHARDS_ROUNDS);
        let mut rows = Vec::new();
        for shards in SHARD_COUNTS {
            let directory = tempfile::tempdir_in(self.setup.directory)?;
            let setup = Setup { directory: directory.path(), ..self.setup };
            let run = Run { setup, rounds, ..*self };
            let cluster = setup.cluster(shards, Everysec, true)?;
            let sides = [Side::of(RINGKV, &cluster)];
            run.load(&sides, 1)?;
            let measured = run.measure(&sides, &READS_AND_WRITES)?;
            rows.extend(measured.into_iter().map(|row| Row { shards: Some(shards), ..row }));
        }
        let method = format!(
            "The router and each shard run in separate processes, as on Kubernetes, with {} cached \
             keys and no replication.\nTo estimate cores, multiply the time by your request rate: \
             10 µs at 100,000 requests/s is one core.\nThese are medians of {rounds} rounds at \
             full load. Leave headroom, because a lighter load forms smaller batches,\nwhich cost \
             more for each request. All shards share the cores of one machine here.",
            self.keys()
        );
        let section = Section::new("CPU time for each request", method, Vec::new());
        Ok(section.with_table(&results::cpu_table(&rows)))
    }

    fn by_shards(&self) -> anyhow::Result<Section> {
        let (curves, _) =
            by_shards(&self.setup, Profile::PRODUCTION, DEFAULT_CPU_PERCENT, self.sampling())?;
        Ok(Section::of_curves("Throughput by the number of shards", curves))
    }

    fn by_routers(&self) -> anyhow::Result<Section> {
        let profile = Profile::PRODUCTION.stretched(self.stretch);
        let curves = Production::start(&self.setup, profile, 3, self.sampling())?.by_routers()?;
        Ok(Section::of_curves("Throughput by the number of routers", curves))
    }

    /// Delays and quotas make requests slow, so their samples are longer.
    fn sampling(&self) -> Sampling {
        let rounds = self.rounds.min(MAX_SHARDS_ROUNDS);
        Sampling { rounds, window: 3 * self.duration() }
    }

    fn load(&self, sides: &[Side], passes: usize) -> anyhow::Result<()> {
        self.load_values(sides, passes, VALUE_BYTES)
    }

    /// Writes all keys, and then reads them `passes` times to warm the caches.
    fn load_values(&self, sides: &[Side], passes: usize, value_bytes: u32) -> anyhow::Result<()> {
        sides.iter().try_for_each(|side| side.preload(self.setup.keys, value_bytes))?;
        // A compaction after the warm-up would invalidate what it has cached.
        settle(sides)?;
        std::iter::repeat_n(sides, passes).flatten().try_for_each(|side| {
            read(&Owners::of(&[side.port]), &(0..self.setup.keys), value_bytes).context(side.name)
        })
    }

    fn measure(&self, sides: &[Side], workloads: &[Workload]) -> anyhow::Result<Vec<Row>> {
        let mut rows: Vec<Row> = Vec::new();
        for workload in workloads {
            if rows.last().is_some_and(|row| row.workload.kind == Kind::Set) {
                settle(sides)?;
            }
            let row = self.options().measure(workload, sides, Everysec, &self.setup);
            rows.push(row.context(*workload)?);
        }
        Ok(rows)
    }

    const fn options(&self) -> MeasureOptions {
        MeasureOptions::new(self.rounds, self.seconds)
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds.get().into())
    }

    fn keys(&self) -> String {
        grouped(self.setup.keys as f64)
    }
}

fn settle(sides: &[Side]) -> anyhow::Result<()> {
    wait_until_idle(&sides.iter().flat_map(Side::processes).collect::<Vec<_>>())
}

fn memory_table(sides: &[Side]) -> anyhow::Result<String> {
    let line = |side: &Side| {
        let sizes = side.processes().map(|pid| Ok(memory_of(pid)?.resident_mib));
        Ok([side.name.to_owned(), grouped(sizes.sum::<anyhow::Result<f64>>()?)])
    };
    let lines = sides.iter().map(line).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(markdown(["System", "Resident memory after reading all keys, MiB"], &lines))
}
