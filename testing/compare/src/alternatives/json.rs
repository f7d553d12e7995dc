//! Shell. The JSON benchmark: the CPU time of one shard of ringkv against that of Kvrocks, and the
//! memory that ringkv needs for the largest document.

use std::num::{NonZeroU32, NonZeroUsize};

use anyhow::{Context, ensure};
use clap::Args;
use shell::rng::SplitMix64;

use super::cached::{start_kvrocks, start_shard};
use super::measurement::Side;
use super::workload::{Durability, KVROCKS};
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::processes::{cpu_seconds, memory_of, wait_until_idle};
use crate::redis_client::Connection;
use crate::redis_client::protocol::command;
use crate::rounds::Rounds;
use crate::table::number;

/// The commands in the order of a round, each with the goal for its share of Kvrocks' CPU time.
const STEPS: [(Step, f64); 3] = [(Step::Set, 0.8), (Step::Get, 0.6), (Step::Increment, 1.0)];
/// This many items make a document of about 2 KB.
const ITEMS: usize = 28;
/// The manual asks for this many times the limit on a value in each router and shard.
const MAX_MEMORY_RATIO: f64 = 16.0;

#[derive(Debug, Args)]
pub(crate) struct JsonBenchmark {
    /// Number of connections
    #[arg(long, value_name = "N", default_value = "50")]
    connections: NonZeroUsize,
    /// The pipeline depths to measure
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,16")]
    pipeline: Vec<NonZeroUsize>,
    /// Number of times that each side sets, reads and edits every document
    #[arg(long, value_name = "N", default_value = "3")]
    rounds: NonZeroU32,
    /// Size of ringkv's read cache and of Kvrocks' block cache
    #[arg(long, value_name = "MIB", default_value_t = 512)]
    cache_mib: u32,
}

struct Document {
    key: String,
    text: String,
}

impl Document {
    /// The members are in alphabetical order, in which Kvrocks returns them.
    fn typical(seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let key = format!("order:{:016x}", random.next_u64());
        let items = [(); ITEMS].map(|()| {
            let id = random.next_u64();
            let price = 1_000 + id % 9_000;
            format!(r#"{{"id":"{id:016x}","paid":true,"price":{price},"tags":["new","sale"]}}"#)
        });
        Self { key, text: format!(r#"{{"count":0,"items":[{}]}}"#, items.join(",")) }
    }

    /// A document of at most `n_bytes` with as many elements as fit.
    fn densest(n_bytes: usize) -> Self {
        let with = |items: &str| format!(r#"{{"count":0,"items":[{items}0]}}"#);
        let n_items = n_bytes.saturating_sub(with("").len()) / 2;
        Self { key: "largest".to_owned(), text: with(&"0,".repeat(n_items)) }
    }
}

#[derive(Clone, Copy)]
enum Step {
    Set,
    Get,
    Increment,
}

impl Step {
    const fn name(self) -> &'static str {
        match self {
            Self::Set => "JSON.SET",
            Self::Get => "JSON.GET",
            Self::Increment => "JSON.NUMINCRBY",
        }
    }

    fn request(self, Document { key, text }: &Document) -> Vec<u8> {
        let name = self.name().as_bytes();
        match self {
            Self::Set => command(&[name, key.as_bytes(), b"$", text.as_bytes()]),
            Self::Get => command(&[name, key.as_bytes()]),
            Self::Increment => command(&[name, key.as_bytes(), b"$.count", b"1"]),
        }
    }

    fn check_reply(self, connection: &mut Connection, document: &Document) -> anyhow::Result<()> {
        let expected = match self {
            Self::Set => "OK",
            Self::Get => document.text.as_str(),
            Self::Increment => "[1]",
        };
        let reply = connection.reply()?.map_err(anyhow::Error::msg).context(self.name())?;
        let is_expected = reply.as_deref() == Some(expected.as_bytes());
        ensure!(is_expected, "wrong reply to {} {}", self.name(), document.key);
        Ok(())
    }

    /// Runs the command on each document. One thread serves the connections in turn.
    fn run(
        self,
        connections: &mut [Connection],
        documents: &[Document],
        pipeline: usize,
    ) -> anyhow::Result<()> {
        let mut batches = documents.chunks(pipeline);
        let mut pending: Vec<&[Document]> = vec![&[]; connections.len()];
        loop {
            for (connection, batch) in connections.iter_mut().zip(&mut pending) {
                batch.iter().try_for_each(|document| self.check_reply(connection, document))?;
                *batch = batches.next().unwrap_or_default();
                let requests: Vec<_> = batch.iter().map(|it| self.request(it)).collect();
                connection.send(&requests.concat())?;
            }
            if pending.iter().all(|batch| batch.is_empty()) {
                return Ok(());
            }
        }
    }
}

impl JsonBenchmark {
    /// Measures the CPU time, and then the memory of a new cluster.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        self.compare(setup, report)?;
        let directory = tempfile::tempdir_in(setup.directory)?;
        measure_memory(&Setup { directory: directory.path(), ..*setup }, report)
    }

    fn compare(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let ringkv = start_shard(setup, self.cache_mib)?;
        let kvrocks = start_kvrocks(setup, self.cache_mib, "")?;
        let sides = [Side::of("ringkv", &ringkv), Side::direct(KVROCKS, &kvrocks)];
        let documents: Vec<_> = (0..setup.keys).map(Document::typical).collect();
        for pipeline in &self.pipeline {
            let rounds = Rounds::measure(self.rounds, &sides, |side| {
                self.round(side, &documents, pipeline.get()).context(side.name)
            })?;
            for (index, (step, goal)) in STEPS.into_iter().enumerate() {
                let case = format!("{}, pipeline {pipeline}", step.name());
                let [ours, theirs] = [0, 1].map(|side| number(rounds.median(side, |it| it[index])));
                let ratio = rounds.ratio(1, |it| it[index]);
                println!("{case}: ringkv {ours} µs, Kvrocks {theirs} µs, ratio {ratio}");
                let label = format!("{case}, CPU time, ringkv ÷ Kvrocks");
                report.figures.push(Figure::new(label, ratio.median, Goal::AtMost(goal)));
            }
        }
        Ok(())
    }

    /// Returns the microseconds of CPU time that a command of each step takes, including the
    /// flushes and compactions that follow.
    fn round(
        &self,
        side: &Side,
        documents: &[Document],
        pipeline: usize,
    ) -> anyhow::Result<Vec<f64>> {
        let pids = [side.proxy_pids.as_slice(), side.storage_pids.as_slice()].concat();
        let connections = (0..self.connections.get()).map(|_| Connection::open(side.port));
        let mut connections = connections.collect::<anyhow::Result<Vec<_>>>()?;
        let mut microseconds = Vec::new();
        for (step, _) in STEPS {
            let before = cpu_seconds(&pids)?;
            step.run(&mut connections, documents, pipeline)?;
            wait_until_idle(&pids)?;
            microseconds.push((cpu_seconds(&pids)? - before) * 1e6 / documents.len() as f64);
        }
        Ok(microseconds)
    }
}

/// Sets, reads and edits a document that is as large as a value may be.
fn measure_memory(setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
    let cluster = setup.cluster(1, Durability::Everysec, true)?;
    let mut connection = Connection::open(cluster.port)?;
    let limit = value_limit(&mut connection)?;
    let documents = [Document::densest(limit)];
    for (step, _) in STEPS {
        step.run(std::slice::from_mut(&mut connection), &documents, 1)?;
    }
    let limit_mib = limit as f64 / 1_048_576.0;
    for (name, pids) in [("shard", cluster.shards()), ("router", cluster.routers())] {
        for pid in pids {
            let label = format!("peak memory of the {name}, document of {limit_mib} MiB, MiB");
            let goal = Goal::AtMost(MAX_MEMORY_RATIO * limit_mib);
            report.figures.push(Figure::new(label, memory_of(pid)?.peak_mib, goal));
        }
    }
    Ok(())
}

/// The cluster's limit on a value, in bytes.
fn value_limit(connection: &mut Connection) -> anyhow::Result<usize> {
    connection.run("CONFIG GET proto-max-bulk-len")?;
    let _name = connection.reply()?;
    let value = connection.reply()?.map_err(anyhow::Error::msg)?.unwrap_or_default();
    Ok(String::from_utf8(value)?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_valid_and_have_their_sizes() {
        for (document, sizes) in
            [(Document::typical(7), 2_000..=2_100), (Document::densest(1_001), 1_000..=1_001)]
        {
            assert!(sizes.contains(&document.text.len()), "{}", document.text.len());
            let value: serde_json::Value = serde_json::from_str(&document.text).unwrap();
            assert_eq!(value.to_string(), document.text);
        }
    }
}
