//! Shell. Benchmarks writes that are acknowledged once a second replica has them, using each
//! system's own mechanism. Requests are encoded before timing starts, which keeps the client's
//! overhead small and equal for all sides.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use shell::rng::SplitMix64;

use super::etcd::{self, frames};
use super::redis_benchmark::BenchmarkResult;
use super::transactions::run_clients;
use super::workload::Workload;
use crate::redis_client::Connection;
use crate::redis_client::protocol::{Owners, command, key, value};

/// Key-value pairs that a client sends in one pipeline.
type Batch = Vec<(String, Vec<u8>)>;
/// Sends all of a client's batches and returns the latency of each.
type Client = Box<dyn FnOnce() -> anyhow::Result<Vec<Duration>> + Send>;

/// How to write to a side.
#[derive(Clone)]
pub(crate) enum Protocol {
    /// SET.
    Plain,
    /// SET over TLS on this port, which only redis-benchmark can send.
    Tls { port: u16, ca_file: PathBuf },
    /// SET followed by WAIT, sent to the master that owns the key.
    Wait { masters: Vec<u16> },
    /// Put, sent to the leader among these ports.
    Etcd { members: Vec<u16> },
}

pub(crate) fn benchmark(
    workload: &Workload,
    port: u16,
    protocol: &Protocol,
    requests: u64,
    keys: u64,
) -> anyhow::Result<(BenchmarkResult, f64)> {
    let mut random = SplitMix64::new(requests);
    let mut pair = || {
        let number = random.next_u64() % keys;
        (key(number), value(number, workload.value_bytes))
    };
    let mut batch = || (0..workload.pipeline).map(|_| pair()).collect::<Batch>();
    let of_client = |_| (0..requests / workload.in_flight()).map(|_| batch()).collect::<Vec<_>>();
    let all = (0..workload.connections).map(of_client);
    let clients: anyhow::Result<Vec<Client>> = match protocol {
        Protocol::Plain => {
            let owners = Owners::of(&[port]);
            all.map(|batches| redis_client(&owners, &[port], false, batches)).collect()
        }
        Protocol::Tls { .. } => anyhow::bail!("the built-in client does not speak TLS"),
        Protocol::Wait { masters } => {
            let owners = Owners::of(masters);
            all.map(|batches| redis_client(&owners, masters, true, batches)).collect()
        }
        Protocol::Etcd { members } => {
            let leader = etcd::leader(members)?;
            all.map(|batches| etcd_client(leader, workload.pipeline, batches)).collect()
        }
    };
    run_clients(workload, clients?)
}

/// Builds a RESP client. If `waits` is set, each master's part of a batch ends with one WAIT.
fn redis_client(
    owners: &Owners,
    ports: &[u16],
    waits: bool,
    batches: Vec<Batch>,
) -> anyhow::Result<Client> {
    let connections = ports.iter().map(|port| Ok((*port, Connection::open(*port)?)));
    let mut connections: BTreeMap<u16, Connection> = connections.collect::<anyhow::Result<_>>()?;
    let split = |batch: Batch| {
        let mut parts = BTreeMap::<u16, (Vec<u8>, usize)>::new();
        for (key, value) in batch {
            let (commands, sets) = parts.entry(owners.port(&key)).or_default();
            commands.extend(command(&[b"SET", key.as_bytes(), &value]));
            *sets += 1;
        }
        for (commands, _) in parts.values_mut().filter(|_| waits) {
            commands.extend(command(&[b"WAIT", b"1", b"0"]));
        }
        Vec::from_iter(parts)
    };
    Ok(timed(batches.into_iter().map(split).collect(), move |parts| {
        for (port, (commands, _)) in parts {
            connections.get_mut(port).context("no such master")?.send(commands)?;
        }
        for (port, (_, sets)) in parts {
            let connection = connections.get_mut(port).context("no such master")?;
            for _ in 0..*sets {
                expect(connection, &[b"OK"])?;
            }
            if waits {
                expect(connection, &[b"1", b"2"])?;
            }
        }
        Ok(())
    }))
}

fn expect(connection: &mut Connection, one_of: &[&[u8]]) -> anyhow::Result<()> {
    let reply = connection.reply()?;
    let is_expected = matches!(&reply, Ok(Some(reply)) if one_of.contains(&reply.as_slice()));
    ensure!(is_expected, "unexpected reply to a write: {reply:?}");
    Ok(())
}

fn etcd_client(port: u16, pipeline: u32, batches: Vec<Batch>) -> anyhow::Result<Client> {
    let (mut client, mut calls) = (etcd::Client::open(port)?, 0..);
    let encode = |batch: Batch| {
        let puts = batch.iter().zip(&mut calls);
        let puts = puts.map(|((key, value), call)| frames::put(call, key.as_bytes(), value));
        let (puts, max) = (puts.collect::<Vec<_>>().concat(), frames::MAX_BYTES);
        ensure!(
            puts.len() <= max,
            "etcd batches are limited to {max} bytes; pipeline fewer writes"
        );
        Ok(puts)
    };
    let batches = batches.into_iter().map(encode).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(timed(batches, move |puts| client.call(puts, pipeline).map(drop)))
}

fn timed<T: Send + 'static>(
    batches: Vec<T>,
    mut exchange: impl FnMut(&T) -> anyhow::Result<()> + Send + 'static,
) -> Client {
    Box::new(move || {
        let time = |batch| {
            let started = Instant::now();
            exchange(batch).map(|()| started.elapsed())
        };
        batches.iter().map(time).collect()
    })
}
