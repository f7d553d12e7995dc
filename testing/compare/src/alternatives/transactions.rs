//! Shell. Benchmarks transactions, which redis-benchmark cannot send: MULTI, SET, GET and EXEC on
//! two keys with the same hash tag.

use std::time::{Duration, Instant};
use std::{process, thread};

use anyhow::{anyhow, ensure};
use shell::rng::SplitMix64;

use super::redis_benchmark::BenchmarkResult;
use super::workload::Workload;
use crate::processes::cpu_seconds;
use crate::redis_client::Connection;
use crate::redis_client::protocol::{command, key, value};
use crate::traffic::percentile;

/// Runs one pipelining client per connection of the workload.
pub(crate) fn benchmark(
    workload: &Workload,
    port: u16,
    requests: u64,
    keys: u64,
) -> anyhow::Result<(BenchmarkResult, f64)> {
    let client = |seed| {
        move || client(workload, port, requests / workload.in_flight(), keys, SplitMix64::new(seed))
    };
    run_clients(workload, (0..workload.connections.into()).map(client).collect())
}

/// Runs the clients concurrently and aggregates the pipeline latencies that they return. Also
/// returns their CPU time in seconds.
pub(crate) fn run_clients(
    workload: &Workload,
    clients: Vec<impl FnOnce() -> anyhow::Result<Vec<Duration>> + Send>,
) -> anyhow::Result<(BenchmarkResult, f64)> {
    let (before, started) = (cpu_seconds(&[process::id()])?, Instant::now());
    let latencies = thread::scope(|scope| {
        let clients: Vec<_> = clients.into_iter().map(|client| scope.spawn(client)).collect();
        let mut latencies = Vec::new();
        for client in clients {
            latencies.extend(client.join().map_err(|_| anyhow!("a client panicked"))??);
        }
        anyhow::Ok(latencies)
    });
    let (mut latencies, seconds) = (latencies?, started.elapsed().as_secs_f64());
    let used = cpu_seconds(&[process::id()])? - before;
    let per_second = latencies.len() as f64 * f64::from(workload.pipeline) / seconds;
    let mut milliseconds = |share| percentile(&mut latencies, share).as_secs_f64() * 1e3;
    Ok((
        BenchmarkResult { per_second, p50_ms: milliseconds(0.5), p99_ms: milliseconds(0.99) },
        used,
    ))
}

fn client(
    workload: &Workload,
    port: u16,
    times: u64,
    keys: u64,
    mut random: SplitMix64,
) -> anyhow::Result<Vec<Duration>> {
    let (mut connection, mut latencies) = (Connection::open(port)?, Vec::new());
    for _ in 0..times {
        let chosen: Vec<_> = (0..workload.pipeline)
            .map(|_| random.next_u64() % keys)
            .map(|number| (key(number), value(number, workload.value_bytes)))
            .collect();
        let exchanges: Vec<_> = chosen.iter().map(|(key, value)| exchange(key, value)).collect();
        let commands: Vec<u8> = exchanges.iter().flat_map(|(sent, _)| sent).copied().collect();
        let started = Instant::now();
        connection.send(&commands)?;
        for ((key, _), (_, expected)) in chosen.iter().zip(&exchanges) {
            for expected in expected {
                let reply = connection.reply()?;
                let is_expected = matches!(&reply, Ok(Some(reply)) if expected == reply);
                ensure!(is_expected, "unexpected reply for {key}: {reply:?}");
            }
        }
        latencies.push(started.elapsed());
    }
    Ok(latencies)
}

/// Returns the encoded transaction for a key and the expected replies.
fn exchange(key: &str, value: &[u8]) -> (Vec<u8>, [Vec<u8>; 6]) {
    let tagged_key = format!("{{{key}}}:copy");
    let set = command(&[b"SET", tagged_key.as_bytes(), value]);
    let get = command(&[b"GET", key.as_bytes()]);
    let sent = [command(&[b"MULTI"]), set, get, command(&[b"EXEC"])].concat();
    let replies = [&b"OK"[..], b"QUEUED", b"QUEUED", b"2", b"OK", value];
    (sent, replies.map(<[u8]>::to_vec))
}
