//! Shell. Compares the hit rates of ringkv and Valkey as caches that hold equally many keys.

use anyhow::{Context as _, ensure};
use clap::Args;
use shell::rng::SplitMix64;

use super::workload::Durability;
use super::{Report, Setup, programs};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::redis_client::Connection;
use crate::redis_client::protocol::{command, key, value};

const VALUE_BYTES: u32 = 1_000;
const ZIPF_EXPONENT: f64 = 0.99;
/// The caches have room for one in this many keys.
const KEYS_PER_CACHED_KEY: u64 = 10;
/// The length of the load. Its first half only warms the cache.
const REQUESTS_PER_KEY: u64 = 4;
const PIPELINE_DEPTH: usize = 50;
/// The number of times that a cache's keys are counted.
const COUNTS: usize = 20;
/// Valkey runs up to this many times, until its memory limit gives it as many keys as ringkv has.
const MAX_CALIBRATIONS: usize = 5;
const MAX_KEY_RATIO: f64 = 1.01;

#[derive(Debug, Args)]
pub(crate) struct EvictionBenchmark {
    /// The policy of both systems
    #[arg(long, default_value = "allkeys-lru")]
    policy: String,
}

/// The result of the second half of a load.
struct Outcome {
    hit_percent: f64,
    mean_keys: f64,
}

impl EvictionBenchmark {
    pub(super) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let policy = &self.policy;
        let requests = zipf_requests(setup.keys);
        let limit_bytes = setup.keys / KEYS_PER_CACHED_KEY * u64::from(VALUE_BYTES);
        let flags =
            format!("--durability everysec --eviction 0={policy} --eviction-bytes {limit_bytes}");
        let cluster = LocalCluster::start(setup.program, setup.directory, "ringkv", 1, &flags)?;
        let ringkv = replay(&mut Connection::open(cluster.port)?, &requests)?;
        drop(cluster);
        let valkey = self.valkey(setup, &requests, limit_bytes, ringkv.mean_keys)?;
        for (name, outcome) in [("ringkv", &ringkv), ("Valkey", &valkey)] {
            let Outcome { hit_percent, mean_keys } = outcome;
            println!("{name}, {policy}: {hit_percent:.1} % hits with {mean_keys:.0} keys");
        }
        let gap = valkey.hit_percent - ringkv.hit_percent;
        let label = "hit rate of Valkey minus that of ringkv, percentage points";
        report.figures.push(Figure::new(label, gap, Goal::AtMost(3.0)));
        Ok(())
    }

    fn valkey(
        &self,
        setup: &Setup<'_>,
        requests: &[u64],
        mut limit_bytes: u64,
        wanted_keys: f64,
    ) -> anyhow::Result<Outcome> {
        let settings = format!("--appendonly no --maxmemory-policy {}", self.policy);
        let server = programs::valkey(setup.directory, Durability::Everysec, &settings)?;
        let mut connection = Connection::open(server.port)?;
        // Its own overhead counts against the limit.
        limit_bytes += 2 << 20;
        for _ in 0..MAX_CALIBRATIONS {
            connection.run("FLUSHALL")?;
            connection.run(&format!("CONFIG SET maxmemory {limit_bytes}"))?;
            let outcome = replay(&mut connection, requests)?;
            if (1.0 / MAX_KEY_RATIO..MAX_KEY_RATIO).contains(&(outcome.mean_keys / wanted_keys)) {
                return Ok(outcome);
            }
            let missing_bytes = (wanted_keys - outcome.mean_keys) * f64::from(VALUE_BYTES);
            limit_bytes = limit_bytes.saturating_add_signed(missing_bytes as i64);
        }
        anyhow::bail!("no memory limit gives Valkey {wanted_keys:.0} keys; raise --keys")
    }
}

fn zipf_requests(n_keys: u64) -> Vec<u64> {
    let sums = (1..=n_keys).scan(0.0, |sum, rank| {
        *sum += (rank as f64).powf(-ZIPF_EXPONENT);
        Some(*sum)
    });
    let sums: Vec<f64> = sums.collect();
    let total = sums.last().copied().unwrap_or_default();
    let mut random = SplitMix64::new(1);
    let request = |_| {
        let target = random.unit() * total;
        sums.partition_point(|sum| *sum < target) as u64
    };
    (0..REQUESTS_PER_KEY * n_keys).map(request).collect()
}

fn replay(connection: &mut Connection, requests: &[u64]) -> anyhow::Result<Outcome> {
    let (warm_up, measured) = requests.split_at(requests.len() / 2);
    read_through(connection, warm_up)?;
    let mut n_hits = 0;
    let mut counts = Vec::new();
    for part in measured.chunks(measured.len().div_ceil(COUNTS)) {
        n_hits += read_through(connection, part)?;
        counts.push(connection.run("DBSIZE")?.parse::<f64>()?);
    }
    Ok(Outcome {
        hit_percent: 100.0 * n_hits as f64 / measured.len() as f64,
        mean_keys: counts.iter().sum::<f64>() / counts.len() as f64,
    })
}

/// Reads the keys, and writes those that are missing. Returns the number of hits.
fn read_through(connection: &mut Connection, requests: &[u64]) -> anyhow::Result<usize> {
    let mut n_hits = 0;
    for batch in requests.chunks(PIPELINE_DEPTH) {
        let gets = batch.iter().flat_map(|number| command(&[b"GET", key(*number).as_bytes()]));
        connection.send(&gets.collect::<Vec<_>>())?;
        let mut sets = Vec::new();
        for &number in batch {
            match connection.reply()?.map_err(anyhow::Error::msg).context("GET failed")? {
                Some(_) => n_hits += 1,
                None => {
                    sets.push(command(&[
                        b"SET",
                        key(number).as_bytes(),
                        &value(number, VALUE_BYTES),
                    ]));
                }
            }
        }
        connection.send(&sets.concat())?;
        for _ in &sets {
            let reply = connection.reply()?;
            ensure!(reply.is_ok(), "SET failed: {reply:?}");
        }
    }
    Ok(n_hits)
}
