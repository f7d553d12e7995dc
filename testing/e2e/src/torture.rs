//! Shell. Randomized fault testing of real processes. Clients run while faults are injected and the
//! cluster is rescaled, and every key is checked after each round. See `ringkv-torture --help`.

mod inject;
mod plan;
mod report;
mod round;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, ensure};
use clap::Parser;

use crate::cluster::{self, LocalCluster};
use crate::disk::Disk;
use crate::network::{Network, REACHED_AT};
use inject::Injector;
use plan::{Life, Nemesis, Options, ROUNDS_A_LIFE};
use report::Summary;
use round::{Failure, Settled, Stage, Story};

/// The maximum number of violating keys whose history is saved for a round.
const MAX_KEYS_KEPT: usize = 20;

/// Runs a campaign with the given command-line arguments.
///
/// # Errors
/// Fails if the campaign cannot run or finds a violation.
pub async fn run(arguments: &[String]) -> anyhow::Result<()> {
    let name = "ringkv-torture".to_owned();
    let options = Options::parse_from([&name].into_iter().chain(arguments));
    let repeat = format!("cargo xtask torture {}", arguments.join(" "));
    let (began, summary) = (Instant::now(), Summary::default());
    let mut campaign = Campaign { options, repeat, began, summary };
    let mut number = campaign.options.first_life;
    while !campaign.is_over() {
        campaign.life(number).await?;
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
    began: Instant,
    summary: Summary,
}

impl Campaign {
    fn is_over(&self) -> bool {
        self.began.elapsed().as_secs_f64() >= self.options.minutes * 60.0
            || self.summary.rounds >= self.options.rounds
    }

    /// Creates a cluster and runs its rounds, stopping at the first violation.
    async fn life(&mut self, number: u32) -> anyhow::Result<()> {
        let life = self.options.life(number);
        self.summary.lives += 1;
        println!("cluster {number}: {life:?}");
        let home = tempfile::Builder::new().prefix("ringkv-torture-").tempdir()?;
        let (mut cluster, mut injector) = self.start(life, home.path()).await?;
        let mut settled = Settled::default();
        for index in 0..ROUNDS_A_LIFE {
            if self.is_over() {
                break;
            }
            let round = self.options.round(number * ROUNDS_A_LIFE + index);
            let mut stage = Stage {
                cluster: &mut cluster,
                injector: &mut injector,
                settled: &mut settled,
                story: Story::new(),
                summary: &mut self.summary,
            };
            let result = round::run(&mut stage, &self.options, &round).await;
            let story = stage.story.text();
            if self.options.verbose {
                println!("{story}");
            }
            self.summary.rounds += 1;
            self.summary.seconds = self.began.elapsed().as_secs();
            self.summary.connections = injector.network.connections();
            let verdict = if result.is_ok() { "ok" } else { "VIOLATION" };
            println!("round {} {verdict} {:?}; {}", round.number, round.faults, self.summary);
            if let Err(failure) = result {
                return self.keep(number, index, &story, failure, &cluster);
            }
        }
        if let Err(error) = cluster.stop().await {
            self.summary
                .violations
                .push(format!("cluster {number} failed to shut down: {error:#}"));
        }
        Ok(())
    }

    async fn start(&self, life: Life, home: &Path) -> anyhow::Result<(LocalCluster, Injector)> {
        let nemeses = &self.options.nemesis;
        let mut options = cluster::Options {
            durability: life.durability,
            ..cluster::Options::nodes(life.servers)
        }
        .apart()
        .bytes_per_second(life.bytes_per_second);
        // The proxy stalls all traffic while it identifies a new connection, so avoid it if
        // possible.
        let needs_proxy = nemeses.iter().any(|it| !matches!(it, Nemesis::Stop));
        options.more.extend(needs_proxy.then(|| format!("--reached-at={REACHED_AT}")));
        options.more.push(format!("--copies={}", self.options.copies));
        options.more.extend(self.options.no_leases.then(|| "--leases=false".to_owned()));
        let mut cluster = LocalCluster::prepare(options)?;
        let mut disk = None;
        let gets_full = nemeses.contains(&Nemesis::FullDisk);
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
        let network = Network::start(&cluster.data, coordinator)?;
        let injector = Injector { network, disk, active: BTreeMap::new() };
        injector.launch(&mut cluster)?;
        cluster.wait_ready().await?;
        Ok((cluster, injector))
    }

    /// Saves the timeline, histories and logs of a failed round.
    fn keep(
        &mut self,
        life: u32,
        index: u32,
        story: &str,
        failure: Failure,
        cluster: &LocalCluster,
    ) -> anyhow::Result<()> {
        let seed = self.options.seed;
        let directory =
            self.options.failures.join(format!("seed-{seed}-cluster-{life}-round-{index}"));
        fs::create_dir_all(&directory)
            .with_context(|| format!("cannot make {}", directory.display()))?;
        let repeat = format!("{} --first-life {life} --rounds {}", self.repeat, index + 1);
        let mut text = format!("{repeat}\n\n{story}\n");
        let what = match failure {
            // Put the root cause first, ahead of the cluster's lengthy output.
            Failure::Other(error) => format!("{}\n{error:#}", error.root_cause()),
            Failure::Keys(violations) => {
                for violation in violations.iter().take(MAX_KEYS_KEPT) {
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
        self.summary.violations.push(format!("cluster {life}, round {index}: {first} ({repeat})"));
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
