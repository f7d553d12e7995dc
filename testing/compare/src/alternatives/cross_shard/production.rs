//! Shell. The measurements that share one cluster in the production profile.

use testkit::profile::{Profile, Router};

use super::curves::Curves;
use super::load::{Sampling, Side, Work};
use super::queues::Queue;
use crate::alternatives::Setup;
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::redis_client::protocol::Owners;
use crate::redis_client::{read, write_all};

/// The longest lease keeps saturated CPUs from causing elections.
const FLAGS: &str = "--durability always --lease-ms 800 --disk-reserve-bytes 1MiB";
const COLOCATED_DATABASE: u8 = 1;
/// The queues flush their database, so they stay out of the one with the keys.
pub(crate) const QUEUE_DATABASE: u8 = 2;
pub(crate) const CLIENTS: u64 = 48;
pub(crate) const VALUE_BYTES: u32 = 100;
const PIPELINE_DEPTH: usize = 16;
const ROUTER_COUNTS: [u16; 4] = [1, 2, 4, 8];

pub(crate) const GET: &str = "GET key:#";
pub(crate) const SET: &str = "SET key:# VALUE";
pub(super) const TRANSFER: &str = "MULTI;DECR from:#;INCR to:#;EXEC";
const SHARED: [(&str, &str); 2] = [
    ("Shared queue", "MULTI;SADD queues mail;LPUSH queue:mail job;EXEC"),
    ("Shared counter", "MULTI;SET session:# x;INCR logins;EXEC"),
];

/// Repeats the commands until they fill a pipeline.
pub(crate) fn pipeline(commands: &[&str]) -> String {
    let commands = Vec::from_iter(commands.iter().copied().cycle().take(PIPELINE_DEPTH));
    with_values(&commands.join(";"))
}

fn with_values(request: &str) -> String {
    request.replace("VALUE", &"v".repeat(VALUE_BYTES as usize))
}

/// Starts a cluster that holds the keys, and has them in its caches.
pub(crate) fn start_cluster(
    setup: &Setup<'_>,
    profile: &Profile,
    shards: u16,
) -> anyhow::Result<LocalCluster> {
    let flags = format!("--shards {shards} --colocate-db {COLOCATED_DATABASE} {FLAGS}");
    let directory = setup.directory.join(format!("{shards}-shards"));
    let cluster = LocalCluster::start_in(profile, setup.program, &directory, &flags)?;
    let owners = Owners::of(&[cluster.port]);
    write_all(&owners, setup.keys, VALUE_BYTES)?;
    read(&owners, &(0..setup.keys), VALUE_BYTES)?;
    Ok(cluster)
}

/// A cluster in the production profile. Each measurement starts the routers that it needs.
pub(crate) struct Production {
    cluster: LocalCluster,
    profile: Profile,
    shards: u16,
    keys: u64,
    sampling: Sampling,
}

impl Production {
    pub(crate) fn start(
        setup: &Setup<'_>,
        profile: Profile,
        shards: u16,
        sampling: Sampling,
    ) -> anyhow::Result<Self> {
        let cluster = start_cluster(setup, &profile, shards)?;
        let production = Self { cluster, profile, shards, keys: setup.keys, sampling };
        println!("{}", production.conditions());
        Ok(production)
    }

    fn conditions(&self) -> String {
        let Profile { replicas, round_trip, fsync, .. } = self.profile;
        format!(
            "{} shards with {replicas} replicas each, round trips of {round_trip:?}, and fsyncs \
             of {fsync:?}",
            self.shards
        )
    }

    pub(super) fn contention(&self) -> anyhow::Result<Vec<Figure>> {
        let single = self.cluster.start_routers(1, 1, "")?;
        let usual = self.routers("")?;
        let many = self.cluster.start_routers(8, 2, "")?;
        let mut figures = Vec::new();
        for (label, request) in SHARED {
            let side = |name, routers| self.side(name, routers, requests(request));
            let sides = [side("1×1", &single)?, side("3×8", &usual)?, side("8×2", &many)?];
            figures.extend(self.compare(label, &sides, 0.7)?);
        }
        Ok(figures)
    }

    pub(super) fn popular_key(&self) -> anyhow::Result<Vec<Figure>> {
        let routers = self.routers("")?;
        let request = "MGET settings key:# key:# key:# key:#";
        let side = |name, each_second| {
            self.side(name, &routers, Work::Requests { request, clients: CLIENTS, each_second })
        };
        let sides = [side("no writes", None)?, side("a write a second", Some("SET settings 1"))?];
        self.compare("MGET with a popular key", &sides, 0.9)
    }

    pub(super) fn jobs(&self, queue: Queue) -> anyhow::Result<Vec<Figure>> {
        let routers = self.routers("")?;
        let side = |name, database| {
            anyhow::Ok(Side { database, ..self.side(name, &routers, Work::Jobs(queue))? })
        };
        let sides = [side("colocated", COLOCATED_DATABASE)?, side("default", QUEUE_DATABASE)?];
        self.compare(queue.name(), &sides, 0.3)
    }

    pub(super) fn transfers(&self) -> anyhow::Result<Vec<Figure>> {
        let routers = self.routers("")?;
        let side = |name, request| self.side(name, &routers, requests(request));
        let tagged = "MULTI;DECR from:{#};INCR to:{=};EXEC";
        let sides = [side("a hash tag", tagged)?, side("random keys", TRANSFER)?];
        self.compare("Transfers", &sides, 0.35)
    }

    pub(super) fn mget(&self) -> anyhow::Result<Vec<Figure>> {
        let split = self.routers("--split-multi-key")?;
        let atomic = self.routers("")?;
        let request = format!("MGET{}", " key:#".repeat(10));
        let side = |name, routers| self.side(name, routers, requests(&request));
        self.compare("MGET of ten keys", &[side("split", &split)?, side("atomic", &atomic)?], 0.5)
    }

    /// Spreads the same clients over more and more routers.
    pub(crate) fn by_routers(&self) -> anyhow::Result<Curves> {
        let [.., most] = ROUTER_COUNTS;
        let routers = self.cluster.start_routers(most, 2, "")?;
        let conditions = format!("{CLIENTS} clients, routers of 2 threads, {}", self.conditions());
        let mut curves = Curves::new("routers", ROUTER_COUNTS, conditions);
        for (label, request) in SHARED.into_iter().chain([("Transfers", TRANSFER)]) {
            let side = |count: &u16| {
                self.side(&format!("{count}×2"), &routers[..usize::from(*count)], requests(request))
            };
            let sides = ROUTER_COUNTS.iter().map(side).collect::<anyhow::Result<Vec<_>>>()?;
            curves.add(label, &self.sampling.measure(label, &sides)?, |it| it.per_second);
        }
        Ok(curves)
    }

    /// Takes one sample of the clients' throughput.
    pub(crate) fn requests_per_second(
        &self,
        routers: &[Router],
        request: &str,
    ) -> anyhow::Result<f64> {
        let request = with_values(request);
        let side = self.side("clients", routers, requests(&request))?;
        Ok(self.sampling.run(&side)?.per_second)
    }

    /// The base URL of the HTTP API.
    pub(crate) fn url(&self) -> &str {
        &self.cluster.url
    }

    /// Starts the routers of the profile.
    pub(crate) fn routers(&self, options: &str) -> anyhow::Result<Vec<Router>> {
        self.cluster.start_routers(self.profile.routers, self.profile.router_threads, options)
    }

    fn side<'a>(
        &'a self,
        name: &str,
        routers: &'a [Router],
        work: Work<'a>,
    ) -> anyhow::Result<Side<'a>> {
        let testbed = self.cluster.testbed()?;
        let is_shared = |request: &str| SHARED.iter().any(|(_, shared)| *shared == request);
        let is_contended = match work {
            Work::Requests { request, .. } => is_shared(request),
            Work::Jobs(_) => false,
        };
        let name = name.to_owned();
        Ok(Side { name, testbed, routers, database: 0, keys: self.keys, work, is_contended })
    }

    /// Compares the throughput of each further side with that of the first.
    fn compare(&self, work: &str, sides: &[Side<'_>], goal: f64) -> anyhow::Result<Vec<Figure>> {
        let rounds = self.sampling.measure(work, sides)?;
        let figures = sides.iter().enumerate().skip(1).map(|(index, side)| {
            let label = format!("{work}, {} against {}", side.name, sides[0].name);
            let ratio = rounds.ratio_between(index, 0, |sample| sample.per_second);
            println!("{label}: ratio {ratio}");
            Figure::new(label, ratio.median, Goal::AtLeast(goal))
        });
        Ok(figures.collect())
    }
}

const fn requests(request: &str) -> Work<'_> {
    Work::Requests { request, clients: CLIENTS, each_second: None }
}
