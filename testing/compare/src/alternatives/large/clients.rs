//! Shell. The clients of a session store, and one that times the reads of a cached key.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use shell::rng::SplitMix64;

use crate::redis_client::Connection;
use crate::redis_client::protocol::command;

/// The key and the value of a session together.
pub(super) const SESSION_BYTES: u64 = 373;
const MAX_PIPELINE: u64 = 500;
/// A paced client sends this many batches a second.
const BATCHES_PER_SECOND: u64 = 50;
const PROBE_KEY: &str = "probe";
const PROBE_PAUSE: Duration = Duration::from_millis(2);

pub(super) fn session_key(number: u64) -> String {
    let mut random = SplitMix64::new(number);
    format!("sess:{:016x}{:016x}", random.next_u64(), random.next_u64())
}

/// A SET of a session as express-session stores it.
pub(super) fn set_session(number: u64, ttl_ms: u64) -> Vec<u8> {
    let mut random = SplitMix64::new(!number);
    let mut next = || random.next_u64();
    let value = format!(
        concat!(
            r#"{{"cookie":{{"originalMaxAge":86400000,"expires":18000{:05},"secure":true,"#,
            r#""httpOnly":true,"path":"/"}},"userId":{:09},"email":"user{:08x}@example.com","#,
            r#""csrf":"{:016x}{:016x}","locale":"en-US","agent":"Mozilla/5.0 (Windows NT 10.0; "#,
            r#"Win64; x64) AppleWebKit/537.36 Chrome/131.0.0.0 Safari/537.36","#,
            r#""cart":[{:06},{:06}]}}"#,
        ),
        next() % 86_400,
        number,
        next() as u32,
        next(),
        next(),
        next() % 1_000_000,
        next() % 1_000_000,
    );
    set(&session_key(number), &value, ttl_ms)
}

pub(super) fn set(key: &str, value: &str, ttl_ms: u64) -> Vec<u8> {
    command(&[b"SET", key.as_bytes(), value.as_bytes(), b"PX", ttl_ms.to_string().as_bytes()])
}

/// Sends a command for each number, as fast as possible or at a rate. Fails at an error reply.
pub(super) fn send(
    port: u16,
    numbers: Range<u64>,
    per_second: Option<u64>,
    encode: impl Fn(u64) -> Vec<u8>,
) -> anyhow::Result<()> {
    let depth = per_second.map_or(MAX_PIPELINE, |rate| rate.div_ceil(BATCHES_PER_SECOND));
    send_at_depth(port, numbers, depth, per_second, encode)
}

/// Like [`send`], in pipelines of `depth` commands.
pub(super) fn send_at_depth(
    port: u16,
    mut numbers: Range<u64>,
    depth: u64,
    per_second: Option<u64>,
    encode: impl Fn(u64) -> Vec<u8>,
) -> anyhow::Result<()> {
    let mut connection = Connection::open(port)?;
    let started = Instant::now();
    let mut n_sent = 0;
    while !numbers.is_empty() {
        let batch: Vec<_> = numbers.by_ref().take(depth as usize).map(&encode).collect();
        connection.send(&batch.concat())?;
        for _ in &batch {
            connection.reply()?.map_err(|error| anyhow!("after {n_sent} commands: {error}"))?;
        }
        n_sent += batch.len();
        if let Some(rate) = per_second {
            let due = Duration::from_secs_f64(n_sent as f64 / rate as f64);
            sleep(due.saturating_sub(started.elapsed()));
        }
    }
    Ok(())
}

/// Runs SCAN to its end, and returns the number of keys.
pub(super) fn scan(port: u16) -> anyhow::Result<u64> {
    let mut connection = Connection::open(port)?;
    let mut cursor = "0".to_owned();
    let mut n_keys = 0;
    loop {
        connection.run(&format!("SCAN {cursor} COUNT 1000"))?;
        let mut next = || {
            let text = connection.reply()?.map_err(|error| anyhow!(error))?;
            anyhow::Ok(String::from_utf8(text.context("a null in the reply to SCAN")?)?)
        };
        cursor = next()?;
        let n_listed: u64 = next()?.parse()?;
        (0..n_listed).try_for_each(|_| next().map(drop))?;
        n_keys += n_listed;
        if cursor == "0" {
            return Ok(n_keys);
        }
    }
}

/// Writes the key that [`probe`] reads.
pub(super) fn prepare_probe(port: u16) -> anyhow::Result<()> {
    Connection::open(port)?.run(&format!("SET {PROBE_KEY} 1")).map(drop)
}

/// Reads one key until `is_done`. Returns the 99th percentile of the latency, in milliseconds.
pub(super) fn probe(port: u16, is_done: &AtomicBool) -> anyhow::Result<f64> {
    let mut connection = Connection::open(port)?;
    let mut latencies = Vec::new();
    while latencies.is_empty() || !is_done.load(Ordering::Relaxed) {
        let started = Instant::now();
        ensure!(connection.run(&format!("GET {PROBE_KEY}"))? == "1");
        latencies.push(started.elapsed());
        sleep(PROBE_PAUSE);
    }
    let rank = latencies.len() * 99 / 100;
    Ok(latencies.select_nth_unstable(rank).1.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_has_about_its_nominal_size() {
        // The rest is the command's name, its TTL and the lengths.
        let n_bytes = set_session(7, 1).len() as u64 - 45;
        assert!(n_bytes.abs_diff(SESSION_BYTES) < 10, "{n_bytes}");
    }
}
