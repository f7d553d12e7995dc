//! Shell. Measures the CPU time of a token bucket, and of BullMQ's scripts for one job.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use serde::Deserialize;

use crate::alternatives::cross_shard::queues::{Queue, node};
use crate::alternatives::measurement::Side;
use crate::alternatives::workload::Kind;
use crate::processes::{cpu_seconds, output_of};
use crate::redis_client::Connection;
use crate::redis_client::protocol::command;

pub(super) const PIPELINE: usize = 64;
pub(super) const JOBS_PER_QUEUE: u64 = 400;
/// The reply that marks the end of a pipeline.
const END: &[u8] = b"end of the pipeline";

/// The output of `record_jobs.mjs`.
#[derive(Deserialize)]
struct Recording {
    scripts: Vec<String>,
    calls: Vec<Vec<Vec<u8>>>,
}

/// Replays the calls with which BullMQ has added and processed the jobs of one queue.
pub(super) struct Jobs {
    recording: Recording,
    n_replays: u32,
}

impl Jobs {
    /// Runs BullMQ against the server on `port`.
    pub(super) fn record(port: u16) -> anyhow::Result<Self> {
        let args = [port.to_string(), queue_name(0), JOBS_PER_QUEUE.to_string()];
        let output = node("record_jobs.mjs").and_then(|mut node| output_of(node.args(args)));
        let output = output.with_context(|| Queue::Bullmq.failure())?;
        Ok(Self { recording: serde_json::from_str(&output)?, n_replays: 0 })
    }

    /// Returns the CPU time for each job, in microseconds.
    pub(super) fn measure(&mut self, side: &Side, duration: Duration) -> anyhow::Result<f64> {
        let mut connection = Connection::open(side.port)?;
        for script in &self.recording.scripts {
            load(&mut connection, script)?;
        }
        let recorded = queue_name(0);
        cpu_micros(side, duration, JOBS_PER_QUEUE, || {
            self.n_replays += 1;
            let queue = queue_name(self.n_replays);
            let calls = self.recording.calls.iter().map(|words| {
                let frame = command(&Vec::from_iter(words.iter().map(Vec::as_slice)));
                replace(frame, recorded.as_bytes(), queue.as_bytes())
            });
            send_all(&mut connection, &Vec::from_iter(calls))?;
            let completed: u64 =
                connection.run(&format!("ZCARD {{q}}:{queue}:completed"))?.parse()?;
            ensure!(completed == JOBS_PER_QUEUE, "only {completed} jobs were completed");
            Ok(())
        })
    }
}

/// Returns the CPU time for taking a token from one of `keys` buckets, in microseconds.
pub(super) fn measure_bucket(side: &Side, duration: Duration, keys: u64) -> anyhow::Result<f64> {
    let mut connection = Connection::open(side.port)?;
    let (script, arguments) = Kind::Bucket.script().unwrap_or_default();
    let digest = load(&mut connection, script)?;
    let calls = Vec::from_iter((0..keys).map(|key| {
        let arguments = arguments.replace("__rand_int__", &format!("{key:012}"));
        let line = format!("EVALSHA {digest} 1 {arguments}");
        command(&Vec::from_iter(line.split(' ').map(str::as_bytes)))
    }));
    cpu_micros(side, duration, keys, || send_all(&mut connection, &calls))
}

/// Repeats `pass`, which performs `n_operations`, and returns the servers' time for each of them.
fn cpu_micros(
    side: &Side,
    duration: Duration,
    n_operations: u64,
    mut pass: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    let pids = Vec::from_iter(side.processes());
    let before = cpu_seconds(&pids)?;
    let started = Instant::now();
    let mut n_done = 0;
    while started.elapsed() < duration {
        pass().context(side.name)?;
        n_done += n_operations;
    }
    Ok((cpu_seconds(&pids)? - before) * 1e6 / n_done as f64)
}

/// Returns the script's digest.
fn load(connection: &mut Connection, script: &str) -> anyhow::Result<String> {
    connection.send(&command(&[b"SCRIPT", b"LOAD", script.as_bytes()]))?;
    Ok(String::from_utf8(next_element(connection)?)?)
}

fn send_all(connection: &mut Connection, calls: &[Vec<u8>]) -> anyhow::Result<()> {
    for pipeline in calls.chunks(PIPELINE) {
        connection.send(&[pipeline.concat(), command(&[b"ECHO", END])].concat())?;
        while next_element(connection)? != END {}
    }
    Ok(())
}

fn next_element(connection: &mut Connection) -> anyhow::Result<Vec<u8>> {
    Ok(connection.reply()?.map_err(|error| anyhow!(error))?.unwrap_or_default())
}

/// All names are equally long, so one can replace another inside RESP and MessagePack.
fn queue_name(number: u32) -> String {
    format!("mail{number:08x}")
}

fn replace(mut frame: Vec<u8>, old: &[u8], new: &[u8]) -> Vec<u8> {
    for start in 0..frame.len() {
        if frame[start..].starts_with(old) {
            frame[start..][..old.len()].copy_from_slice(new);
        }
    }
    frame
}
