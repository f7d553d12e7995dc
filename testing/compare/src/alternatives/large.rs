//! Shell. The benchmark of a large shard's life: one shard of ringkv, and Kvrocks, as a session
//! store on a cloud disk. The servers run one after the other, because they share the real disk.

mod bytes;
mod clients;
mod cluster;
mod compressed;
mod costs;
mod disk;
mod footprint;
mod kinds;
mod server;

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;

use super::programs::kvrocks_environment;
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::processes::{command, output_of};
use crate::redis_client::{Connection, protocol};
pub(super) use bytes::BytesBenchmark;
use clients::{SESSION_BYTES, prepare_probe, scan, send, session_key, set, set_session};
pub(super) use cluster::LargeClusterBenchmark;
pub(super) use compressed::CompressedBenchmark;
use costs::{Cost, Phase};
pub(super) use footprint::FootprintBenchmark;
use server::{Product, Server};

/// The programs that this benchmark needs, each with its Debian package.
pub(super) const PROGRAMS: [(&str, &str); 5] = [
    ("fincore", "util-linux-extra"),
    ("mkfs.ext4", "e2fsprogs"),
    ("losetup", "mount"),
    ("setpriv", "util-linux"),
    ("strace", "strace"),
];
const TIMEOUT: Duration = Duration::from_secs(3_600);
const DAY_MS: u64 = 86_400_000;
const TRICKLE_RATE: u64 = 50;
const N_SMALL_KEYS: u64 = 100_000;
const N_COLD_READS: u64 = 20_000;
const CHURN_RATE: u64 = 5_000;
const MAX_BACKLOG_SECONDS: f64 = 30.0 * 60.0;

#[derive(Debug, Args)]
pub(crate) struct LargeBenchmark {
    /// The sizes of the keys and values to measure, smallest first
    #[arg(long, value_name = "GIB", value_delimiter = ',', default_value = "1,10")]
    gib: Vec<f64>,
    /// The memory limit of each server, which includes its page cache
    #[arg(long, value_name = "MIB", default_value_t = 512)]
    memory_mib: u64,
    /// How long the server is watched after a restart; the scrubber starts later than the default
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    restart_seconds: u64,
    /// Duration of the idle phase, and of that with a trickle of writes
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    seconds: u64,
    /// Duration of the last phase, in which sessions come and expire, or 0 to skip it. It runs at
    /// the largest size, and the sessions that expire are loaded first
    #[arg(long, value_name = "SECONDS", default_value_t = 1_800)]
    churn_seconds: u64,
    /// Leave out DBSIZE, SCAN and the backup, which read all of the data
    #[arg(long)]
    no_scans: bool,
    /// Leave out Kvrocks
    #[arg(long)]
    pub(super) alone: bool,
}

impl LargeBenchmark {
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        ensure!(self.gib.iter().all(|gib| (0.01..=1_024.0).contains(gib)), "--gib is out of range");
        let kvrocks = kvrocks_environment().program("kvrocks");
        let products = [(Product::Ringkv, setup.program), (Product::Kvrocks, &kvrocks)];
        let mut costs = Vec::new();
        let result = self.gib.iter().try_for_each(|gib| {
            products.iter().take(if self.alone { 1 } else { 2 }).try_for_each(
                |(product, program)| {
                    let directory = tempfile::tempdir_in(setup.directory)?;
                    let server =
                        Server::new(*product, program, directory.path(), *gib, self.memory_mib)?;
                    let n_keys = bytes_of(*gib) / SESSION_BYTES;
                    let mut life = Life { server, n_keys, costs: &mut costs };
                    report.figures.extend(life.load_and_restart(self.restart_seconds)?);
                    life.light_phases(self.seconds)?;
                    if !self.no_scans {
                        life.scans(setup.program, directory.path())?;
                    }
                    if self.churn_seconds > 0 && self.gib.last() == Some(gib) {
                        report.figures.extend(life.churn(self.churn_seconds)?);
                    }
                    anyhow::Ok(())
                },
            )
        });
        println!("\n{}", costs::table(&costs));
        report.figures.extend(costs::goals(&costs));
        result
    }
}

fn bytes_of(gib: f64) -> u64 {
    (gib * f64::from(1 << 30)) as u64
}

/// The phases of one server at one size.
struct Life<'a> {
    server: Server,
    n_keys: u64,
    costs: &'a mut Vec<Cost>,
}

impl Life<'_> {
    fn measure(
        &mut self,
        phase: Phase,
        work: impl FnOnce(&Server) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let cost = self.server.measure(phase, || work(&self.server))?;
        self.record(cost);
        Ok(())
    }

    fn record(&mut self, cost: Cost) {
        println!("{}", costs::table(&[cost]).lines().last().unwrap_or_default());
        self.costs.push(cost);
    }

    /// Returns the share of the data that is read after the restart.
    fn load_and_restart(&mut self, seconds: u64) -> anyhow::Result<[Figure; 2]> {
        let n_keys = self.n_keys;
        prepare_probe(self.server.port())?;
        self.measure(Phase::Load, |server| {
            send(server.port(), 0..n_keys, None, |number| set_session(number, DAY_MS))
        })?;
        let read_before = self.server.disk.counts()?.read_bytes;
        let cost = self.server.measure_restart(Duration::from_secs(seconds))?;
        let read_bytes = self.server.disk.counts()?.read_bytes - read_before;
        self.record(cost);
        self.server.settle()?;
        let Cost { server, gib, disk, used_bytes, .. } = cost;
        Ok([("", read_bytes), (", without the scrubber", disk.read_bytes)].map(
            |(note, n_bytes)| {
                let label =
                    format!("{server}, {gib} GiB: share read in {seconds} s after a start{note}");
                Figure::new(label, n_bytes / used_bytes, Goal::Informational)
            },
        ))
    }

    /// The phases whose cost must not depend on the amount of data.
    fn light_phases(&mut self, seconds: u64) -> anyhow::Result<()> {
        let n_keys = self.n_keys;
        self.measure(Phase::Idle, |_| {
            sleep(Duration::from_secs(seconds));
            Ok(())
        })?;
        self.measure(Phase::Trickle, |server| {
            let overwrite = |number| set_session(number % n_keys, DAY_MS);
            send(server.port(), 0..TRICKLE_RATE * seconds, Some(TRICKLE_RATE), overwrite)
        })?;
        self.measure(Phase::ColdReads, |server| {
            let key = |number| session_key(n_keys - 1 - number % n_keys);
            let get = |number| protocol::command(&[b"GET", key(number).as_bytes()]);
            send(server.port(), 0..N_COLD_READS, None, get)
        })?;
        self.measure(Phase::SmallKeysExpire, |server| {
            let limit = |number| set(&format!("rate:{number}"), "1", 1_000);
            send(server.port(), 0..N_SMALL_KEYS, None, limit)?;
            sleep(Duration::from_secs(seconds / 2));
            Ok(())
        })
    }

    fn scans(&mut self, ringkv: &Path, directory: &Path) -> anyhow::Result<()> {
        // One more key is read for its latency.
        let n_keys = self.n_keys + 1;
        self.measure(Phase::Scan, |server| {
            let n_found = scan(server.port())?;
            // A key may be listed twice if it shares its cursor with the last one of a page.
            let expected = n_keys..=n_keys + n_keys / 100_000;
            ensure!(expected.contains(&n_found), "SCAN has found {n_found} of {n_keys} keys");
            Ok(())
        })?;
        // Kvrocks answers DBSIZE from its last scan, and its backup only links files.
        let Some(url) = self.server.cluster().map(|it| it.url.clone()) else { return Ok(()) };
        self.measure(Phase::Dbsize, |server| {
            let stream = testkit::connect(server.port())?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            let counted = Connection::new(server.port(), stream).run("DBSIZE")?;
            ensure!(counted == n_keys.to_string(), "DBSIZE is {counted}, not {n_keys}");
            Ok(())
        })?;
        let backups = tempfile::tempdir_in(directory)?;
        self.measure(Phase::Backup, |_| {
            let mut backup = command(ringkv, TIMEOUT);
            output_of(backup.args(["backup", "--url", &url]).arg(backups.path())).map(drop)
        })
    }

    /// Gives old sessions the TTLs with which they expire at the rate of the new ones.
    fn churn(&mut self, seconds: u64) -> anyhow::Result<Vec<Figure>> {
        let n_churned = CHURN_RATE * seconds;
        let n_keys = self.n_keys;
        let n_old = n_churned.min(n_keys);
        let lifetime_ms = n_keys * 1_000 / CHURN_RATE;
        // This leaves time to write 20,000 of them a second.
        let lead = Duration::from_millis(n_old / 20);
        let first_due = Instant::now() + lead;
        send(self.server.port(), 0..n_old, None, |number| {
            let due = first_due + Duration::from_millis(number * 1_000 / CHURN_RATE);
            let ttl = due.saturating_duration_since(Instant::now());
            set_session(number, (ttl.as_millis() as u64).max(1))
        })?;
        sleep(first_due.saturating_duration_since(Instant::now()));
        let used_before = self.server.disk.used_bytes()?;
        let mut max_backlog = 0_f64;
        self.measure(Phase::Churn, |server| {
            for first in (n_keys..n_keys + n_churned).step_by(10 * CHURN_RATE as usize) {
                let numbers = first..(first + 10 * CHURN_RATE).min(n_keys + n_churned);
                send(server.port(), numbers, Some(CHURN_RATE), |it| set_session(it, lifetime_ms))?;
                if let Some(cluster) = server.cluster() {
                    let backlog = cluster.status()?.storage("expiry_backlog_seconds")?;
                    max_backlog = max_backlog.max(backlog);
                    if (first - n_keys).is_multiple_of(60 * CHURN_RATE) {
                        let used_mb = server.disk.used_bytes()? / 1e6;
                        println!("churn: a backlog of {backlog} s, and {used_mb:.0} MB on disk");
                    }
                }
            }
            Ok(())
        })?;
        let Some(cost) = self.costs.last().filter(|cost| cost.server == "ringkv") else {
            return Ok(Vec::new());
        };
        let rate = n_churned as f64 / cost.seconds;
        Ok(vec![
            Figure::new("churn: new keys a second", rate, Goal::AtLeast(0.98 * CHURN_RATE as f64)),
            Figure::new("churn: oldest backlog, s", max_backlog, Goal::AtMost(MAX_BACKLOG_SECONDS)),
            Figure::new(
                "churn: disk space, end ÷ start",
                cost.used_bytes / used_before,
                Goal::Informational,
            ),
        ])
    }
}
