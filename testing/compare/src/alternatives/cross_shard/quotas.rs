//! Shell. Measures throughput by the number of shards. A small CPU quota makes each shard the
//! bottleneck, as if it had a slow machine of its own.

use anyhow::Context as _;
use testkit::cgroup::Cgroup;
use testkit::profile::{Profile, Router};

use super::curves::Curves;
use super::load::{Sampling, Side, Work};
use super::production::{GET, SET, TRANSFER, pipeline, start_cluster};
use crate::alternatives::Setup;
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;

/// With this quota, two cores can saturate eight shards.
pub(crate) const DEFAULT_CPU_PERCENT: u64 = 2;
const SHARD_COUNTS: [u16; 4] = [1, 2, 4, 8];
const CLIENTS_PER_SHARD: u64 = 40;

/// The fields are dropped in order, so that the cgroups are empty when they are removed.
struct ThrottledCluster {
    routers: Vec<Router>,
    cluster: LocalCluster,
    cgroups: Vec<Cgroup>,
    keys: u64,
}

impl ThrottledCluster {
    fn start(
        setup: &Setup<'_>,
        profile: &Profile,
        shards: u16,
        cpu_percent: u64,
    ) -> anyhow::Result<Self> {
        // With a fixed total, the shards of a larger cluster would have fewer keys, and be faster.
        let [.., most] = SHARD_COUNTS;
        let keys = setup.keys.div_ceil(most.into()) * u64::from(shards);
        let cluster = start_cluster(&Setup { keys, ..*setup }, profile, shards)?;
        let routers = cluster.start_routers(1, 1, "")?;
        let mut throttled = Self { routers, cluster, cgroups: Vec::new(), keys };
        for shard in throttled.cluster.shards() {
            let cgroup = Cgroup::with_cpu_quota(&shard.to_string(), cpu_percent)
                .context("CPU quotas require root")?;
            cgroup.adopt(shard)?;
            throttled.cgroups.push(cgroup);
        }
        Ok(throttled)
    }

    fn side<'a>(&'a self, request: &'a str) -> anyhow::Result<Side<'a>> {
        let shards = self.cgroups.len() as u64;
        let clients = CLIENTS_PER_SHARD * shards;
        Ok(Side {
            name: format!("shards: {shards}"),
            testbed: self.cluster.testbed()?,
            routers: &self.routers,
            database: 0,
            is_contended: false,
            keys: self.keys,
            work: Work::Requests { request, clients, each_second: None },
        })
    }
}

/// The shards have the profile's delays but no replicas, which would take three hosts.
pub(crate) fn by_shards(
    setup: &Setup<'_>,
    profile: Profile,
    cpu_percent: u64,
    sampling: Sampling,
) -> anyhow::Result<(Curves, Vec<Figure>)> {
    let profile = Profile { replicas: 1, ..profile };
    let conditions = format!(
        "Unreplicated shards with {cpu_percent}% of a core and {CLIENTS_PER_SHARD} clients each, \
         one router thread, round trips of {:?}, and fsyncs of {:?}",
        profile.round_trip, profile.fsync
    );
    println!("{conditions}");
    let start = |shards: &u16| ThrottledCluster::start(setup, &profile, *shards, cpu_percent);
    let clusters = SHARD_COUNTS.iter().map(start).collect::<anyhow::Result<Vec<_>>>()?;
    let mut curves = Curves::new("shards", SHARD_COUNTS, conditions);
    let mut figures = Vec::new();
    // On a single shard, a transfer needs no transaction, so its baseline is two shards.
    for (work, request, baseline, goal) in [
        ("Pipelines of GETs", pipeline(&[GET]), 0, 7.0),
        ("Pipelines of SETs", pipeline(&[SET]), 0, 7.0),
        ("Transfers", TRANSFER.to_owned(), 1, 3.2),
    ] {
        let sides = clusters.iter().map(|cluster| cluster.side(&request));
        let rounds = sampling.measure(work, &sides.collect::<anyhow::Result<Vec<_>>>()?)?;
        curves.add(work, &rounds, |sample| sample.per_second);
        let last = SHARD_COUNTS.len() - 1;
        let label =
            format!("{work}, {} shards against {}", SHARD_COUNTS[last], SHARD_COUNTS[baseline]);
        let ratio = rounds.ratio_between(last, baseline, |sample| sample.per_second);
        println!("{label}: ratio {ratio}");
        figures.push(Figure::new(label, ratio.median, Goal::AtLeast(goal)));
    }
    Ok((curves, figures))
}
