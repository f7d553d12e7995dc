//! Shell. The client of the collections benchmark. Unlike redis-benchmark, it can alternate between
//! two commands, and it checks every reply.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};

use super::workload::{Commands, Expected, Type, encode};
use crate::redis_client::Connection;
use crate::redis_client::protocol::command;

/// How long a client stays blocked before it is woken, so that the server falls idle.
const IDLE_TIME: Duration = Duration::from_millis(5);

/// A connection and the replies that it is waiting for.
struct Client {
    connection: Connection,
    commands: Commands,
    pending: Vec<Expected>,
}

impl Client {
    fn send(&mut self, n_commands: usize) -> anyhow::Result<()> {
        let (commands, expected): (Vec<_>, _) =
            (0..n_commands).map(|_| self.commands.next()).unzip();
        self.pending = expected;
        self.connection.send(&commands.concat())
    }

    /// Reads all pending replies, and returns their number.
    fn receive(&mut self) -> anyhow::Result<usize> {
        let pending = std::mem::take(&mut self.pending);
        pending.iter().try_for_each(|expected| expect(&mut self.connection, *expected))?;
        Ok(pending.len())
    }
}

fn expect(connection: &mut Connection, expected: Expected) -> anyhow::Result<()> {
    match (expected, connection.reply()?) {
        (Expected::NotNull, Ok(Some(_))) => Ok(()),
        (Expected::Integer(number), Ok(Some(text))) if text == number.as_bytes() => Ok(()),
        (Expected::Array, Ok(Some(length))) => {
            let length: usize = std::str::from_utf8(&length)?.parse()?;
            (0..length).try_for_each(|_| expect(connection, Expected::NotNull))
        }
        (_, reply) => bail!("expected {expected:?}, but the reply is {reply:?}"),
    }
}

/// Creates a collection of `size` elements.
pub(crate) fn fill(port: u16, data_type: Type, size: u64) -> anyhow::Result<()> {
    let mut connection = Connection::open(port)?;
    data_type.fill(size).try_for_each(|batch| {
        connection.send(&batch)?;
        expect(&mut connection, Expected::NotNull)
    })
}

/// Reads each element of the collection that [`fill`] created, to bring it into the server's cache.
pub(crate) fn warm(port: u16, data_type: Type, size: u64) -> anyhow::Result<()> {
    let mut connection = Connection::open(port)?;
    data_type.reads(size).try_for_each(|batch| {
        connection.send(&batch.concat())?;
        batch.iter().try_for_each(|_| expect(&mut connection, Expected::NotNull))
    })
}

/// Fails unless the collection that [`fill`] created still has `size` elements.
pub(super) fn check_size(port: u16, data_type: Type, size: u64) -> anyhow::Result<()> {
    let command = data_type.length_command(size);
    let length = Connection::open(port)?.run(&command)?;
    ensure!(length == size.to_string(), "{command} returns {length}");
    Ok(())
}

/// Sends each sequence of commands on a connection of its own, `pipeline` at a time, and returns
/// the number of commands per second. One thread serves the connections in turn.
pub(super) fn throughput(
    port: u16,
    sequences: impl Iterator<Item = Commands>,
    pipeline: usize,
    duration: Duration,
) -> anyhow::Result<f64> {
    let clients = sequences.map(|commands| {
        Ok(Client { connection: Connection::open(port)?, commands, pending: Vec::new() })
    });
    let mut clients = clients.collect::<anyhow::Result<Vec<_>>>()?;
    let (started, mut n_replies) = (Instant::now(), 0);
    while started.elapsed() < duration {
        for client in &mut clients {
            n_replies += client.receive()?;
            client.send(pipeline)?;
        }
    }
    n_replies += clients.iter_mut().map(Client::receive).sum::<anyhow::Result<usize>>()?;
    let per_second = n_replies as f64 / started.elapsed().as_secs_f64();
    for client in clients.iter_mut().filter(|client| !client.commands.is_balanced()) {
        client.send(1)?;
        client.receive()?;
    }
    Ok(per_second)
}

/// Measures the time from sending LPUSH until a client in BLPOP has the element, in milliseconds.
/// Returns the median and the 99th percentile.
pub(super) fn wake_up_ms(port: u16, n_samples: usize) -> anyhow::Result<[f64; 2]> {
    let (mut producer, mut consumer) = (Connection::open(port)?, Connection::open(port)?);
    let (pop, push) = (command(&[b"BLPOP", b"jobs", b"0"]), command(&[b"LPUSH", b"jobs", b"job"]));
    let mut samples = Vec::with_capacity(n_samples);
    for _ in 0..n_samples {
        consumer.send(&pop)?;
        sleep(IDLE_TIME);
        let started = Instant::now();
        producer.send(&push)?;
        expect(&mut consumer, Expected::Array).context("BLPOP")?;
        samples.push(started.elapsed().as_secs_f64() * 1e3);
        expect(&mut producer, Expected::Integer("1")).context("LPUSH")?;
    }
    samples.sort_by(f64::total_cmp);
    let percentile = |percent: usize| samples.get(n_samples * percent / 100).copied();
    Ok([50, 99].map(|percent| percentile(percent).unwrap_or(f64::NAN)))
}

/// Runs a command while another client sends GETs. Returns the longest of those in milliseconds,
/// and whether the command was refused.
pub(super) fn stall_ms(port: u16, line: &str) -> anyhow::Result<(f64, bool)> {
    let (mut connection, mut bystander) = (Connection::open(port)?, Connection::open(port)?);
    bystander.run("SET bystander 1")?;
    connection.send(&encode(line))?;
    // The router has the whole reply before it sends the first line.
    let reply = thread::spawn(move || connection.reply());
    let mut longest = Duration::ZERO;
    while !reply.is_finished() {
        let started = Instant::now();
        bystander.run("GET bystander")?;
        longest = longest.max(started.elapsed());
    }
    let reply = reply.join().map_err(|_| anyhow!("the client panicked"))??;
    Ok((longest.as_secs_f64() * 1e3, reply.is_err()))
}
