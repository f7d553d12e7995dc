//! Shell. Randomized fault testing of real processes. Clients run while faults are injected and the
//! cluster is rescaled, and every key is checked after each round. See `ringkv-torture --help`.

mod inject;
mod plan;
mod report;
mod round;
mod upgrade;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Parser;
use testkit::profile::{Profile, Router};

use crate::cluster::{self, LocalCluster, ROUTER_THREADS};
use crate::disk::Disk;
use crate::network::{Network, Party, REACHED_AT};
use inject::Injector;
use plan::{ClusterPlan, Nemesis, Options, ROUNDS_PER_CLUSTER};
use report::Summary;
use round::{ExpectedKeys, Failure, RoundContext, Timeline};
use upgrade::Upgrade;

/// The maximum number of violating keys whose history is saved for a round.
const MAX_KEYS_SAVED: usize = 20;

/// Runs a campaign with the given command-line arguments.
///
/// # Errors
/// Fails if the campaign cannot run or finds a violation.
pub async fn run(arguments: &[String]) -> anyhow::Result<()> {
    let name = "ringkv-torture".to_owned();
    let options = Options::parse_from([&name].into_iter().chain(arguments));
    let repeat = format!("cargo xtask torture {}", arguments.join(" "));
    let (started, summary) = (Instant::now(), Summary::default());
    let mut campaign = Campaign { options, repeat, started, summary };
    let mut number = campaign.options.first_cluster;
    while !campaign.stopped() {
        campaign.run_cluster(number).await?;
        number += 1;
    }
    println!("{}", campaign.summary);
    let violations = &campaign.summary.violations;
    ensure!(violations.is_empty(), "violations:\n{}", violations.join("\n"));
    Ok(())
}

struct Campaign {
    options: Options,
    /// The command that reproduces this campaign, without its first cluster and round count.
    repeat: String,
    started: Instant,
    summary: Summary,
}

impl Campaign {
    fn stopped(&self) -> bool {
        self.started.elapsed().as_secs_f64() >= self.options.minutes * 60.0
            || self.summary.rounds >= self.options.rounds
            || self.summary.faults.values().sum::<u64>() >= self.options.total_faults
    }

    /// Creates a cluster and runs its rounds, stopping at the first violation.
    async fn run_cluster(&mut self, number: u32) -> anyhow::Result<()> {
        let plan = self.options.cluster_plan(number);
        self.summary.clusters += 1;
        println!("cluster {number}: {plan:?}");
        let home = tempfile::Builder::new().prefix("ringkv-torture-").tempdir()?;
        let (mut cluster, mut injector) = self.start(plan, home.path()).await?;
        let mut expected = ExpectedKeys::default();
        for index in 0..ROUNDS_PER_CLUSTER {
            if self.stopped() {
                break;
            }
            let round = self.options.round(number * ROUNDS_PER_CLUSTER + index);
            let mut ctx = RoundContext {
                cluster: &mut cluster,
                injector: &mut injector,
                expected: &mut expected,
                timeline: Timeline::new(),
                summary: &mut self.summary,
            };
            let result = round::run(&mut ctx, &self.options, &round).await;
            let timeline = ctx.timeline.text();
            let result = cluster.check_invariants().map_err(Failure::from).and(result);
            if self.options.verbose {
                println!("{timeline}");
            }
            self.summary.rounds += 1;
            self.summary.seconds = self.started.elapsed().as_secs();
            self.summary.connections = injector.network.connections();
            let verdict = if result.is_ok() { "ok" } else { "VIOLATION" };
            println!("round {} {verdict} {:?}; {}", round.number, round.faults, self.summary);
            if let Err(failure) = result {
                return self.save_failure(number, index, &timeline, failure, &cluster);
            }
        }
        if let Err(error) = cluster.stop().await {
            self.summary
                .violations
                .push(format!("cluster {number} failed to shut down: {error:#}"));
        }
        Ok(())
    }

    async fn start(
        &self,
        plan: ClusterPlan,
        home: &Path,
    ) -> anyhow::Result<(LocalCluster, Injector)> {
        let nemeses = &self.options.nemesis;
        let mut options = cluster::Options {
            durability: plan.durability,
            ..cluster::Options::shards(plan.shards)
        }
        .apart()
        .bytes_per_second(plan.bytes_per_second);
        // The proxy stalls all traffic while it identifies a new connection, so bypass it unless a
        // fault may need it.
        let needs_proxy = self.options.upgrade_from.is_some()
            || nemeses
                .iter()
                .any(|it| matches!(it, Nemesis::Partition | Nemesis::Slow | Nemesis::HalfOpen));
        if self.options.production {
            ensure!(
                !nemeses.contains(&Nemesis::FullDisk) && !nemeses.contains(&Nemesis::SlowDisk),
                "--production has its own disks; omit the full-disk and slow-disk nemeses"
            );
            let profile = Profile { replicas: self.options.copies, ..Profile::PRODUCTION };
            options =
                cluster::Options { durability: plan.durability, ..options.in_profile(profile) };
        } else {
            options.extra_args.extend(needs_proxy.then(|| format!("--reached-at={REACHED_AT}")));
            options.extra_args.push(format!("--replication-factor={}", self.options.copies));
        }
        options.extra_args.extend(self.options.no_leases.then(|| "--leases=false".to_owned()));
        options.thread_use = "cycle";
        let mut cluster = LocalCluster::prepare(options)?;
        let mut disk = None;
        let gets_full = nemeses.contains(&Nemesis::FullDisk);
        ensure!(
            !(gets_full && self.options.pipelines),
            "omit --pipelines or the full-disk nemesis"
        );
        if gets_full || self.options.in_memory {
            let place = home.join("disk");
            fs::create_dir(&place)?;
            disk = Disk::mount(&place, inject::DISK_SIZE);
            ensure!(
                disk.is_some() || !gets_full,
                "mounting a disk requires root; omit the full-disk nemesis"
            );
            cluster.data = place.join("data");
        }
        let coordinator = cluster.coordinator.rsplit(':').next().unwrap_or_default().parse()?;
        let network = match self.options.production {
            true => Arc::clone(&cluster.testbed()?.network),
            false => Arc::new(Network::start(&cluster.data, coordinator, Duration::ZERO)?),
        };
        let upgrade = match &self.options.upgrade_from {
            Some(earlier) => Some(Upgrade::prepare(&mut cluster, earlier, home).await?),
            None => None,
        };
        let injector = Injector { network, disk, upgrade, active: BTreeMap::new() };
        injector.launch(&mut cluster)?;
        cluster.wait_ready().await?;
        if self.options.pipelines && !self.options.production {
            let supervisor = cluster.process_of(&Party::Coordinator)?;
            for _ in 1..Profile::PRODUCTION.routers {
                let logs = cluster.data.join("logs");
                let mut router = Router::spawn_beside(supervisor, ROUTER_THREADS, "", &logs)?;
                injector.network.add_router(router.id());
                router.wait_until_ready()?;
                cluster.extra_routers.push(router);
            }
        }
        Ok((cluster, injector))
    }

    /// Saves the timeline, histories and logs of a failed round.
    fn save_failure(
        &mut self,
        cluster_number: u32,
        index: u32,
        timeline: &str,
        failure: Failure,
        cluster: &LocalCluster,
    ) -> anyhow::Result<()> {
        let seed = self.options.seed;
        let directory = self
            .options
            .failures
            .join(format!("seed-{seed}-cluster-{cluster_number}-round-{index}"));
        fs::create_dir_all(&directory)
            .with_context(|| format!("cannot make {}", directory.display()))?;
        let repeat =
            format!("{} --first-cluster {cluster_number} --rounds {}", self.repeat, index + 1);
        let mut text = format!("{repeat}\n\n{timeline}\n");
        let what = match failure {
            // Put the root cause first, ahead of the cluster's lengthy output.
            Failure::Other(error) => format!("{}\n{error:#}", error.root_cause()),
            Failure::Keys(violations) => {
                for violation in violations.iter().take(MAX_KEYS_SAVED) {
                    text.push_str(&format!("\n{violation}\n  "));
                    text.push_str(&violation.history.join("\n  "));
                    text.push('\n');
                }
                let shown: Vec<String> =
                    violations.iter().take(3).map(ToString::to_string).collect();
                format!("{} keys, such as {}", violations.len(), shown.join("; "))
            }
        };
        text.push_str(&format!("\n{what}\n\n{}\n", cluster.output()));
        fs::write(directory.join("story.txt"), text)?;
        copy_logs(cluster, &directory);
        println!("{what}\n  saved in {}\n  reproduce: {repeat}", directory.display());
        let first = what.lines().next().unwrap_or_default();
        self.summary
            .violations
            .push(format!("cluster {cluster_number}, round {index}: {first} ({repeat})"));
        Ok(())
    }
}

/// Copies the cluster's logs and metadata files to `to`.
fn copy_logs(cluster: &LocalCluster, to: &Path) {
    let logs = cluster.data.join("logs");
    let files = fs::read_dir(logs).into_iter().flatten().flatten().map(|entry| entry.path());
    let own = ["cluster.json", "ring.json"].map(|name| cluster.data.join(name));
    for file in files.chain(own) {
        if let Some(name) = file.file_name() {
            // Skip files that are missing or unreadable.
            let _ = fs::copy(&file, to.join(name));
        }
    }
}
