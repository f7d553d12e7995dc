//! Shell. Closed-loop background load: half GET and half SET, on existing keys. The clients follow
//! redirections, so the same load works for ringkv and for Redis Cluster.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use shell::rng::SplitMix64;

use crate::redis_client::protocol::{Owners, Redirection, command, key, value};
use crate::redis_client::{Connection, Reply};

const CLIENTS: u64 = 8;
/// Maximum number of redirections for one command.
const MAX_REDIRECTIONS: u32 = 16;

/// Statistics aggregated over all clients.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ClientStats {
    /// Successful commands per second.
    pub(crate) per_second: f64,
    pub(crate) p99_ms: f64,
    /// Number of error replies.
    pub(crate) errors: u64,
}

/// Runs `action` under load, and returns its result with the client statistics.
pub(crate) fn during<T>(
    owners: &Owners,
    keys: u64,
    value_bytes: u32,
    action: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, ClientStats)> {
    let (should_stop, started) = (&AtomicBool::new(false), Instant::now());
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|seed| {
                let client = Client { owners: owners.clone(), connections: BTreeMap::new() };
                scope.spawn(move || {
                    client.run(SplitMix64::new(seed), keys, value_bytes, should_stop)
                })
            })
            .collect();
        let result = action();
        should_stop.store(true, Ordering::Relaxed);
        let seconds = started.elapsed().as_secs_f64();
        let (mut latencies, mut errors) = (Vec::new(), 0);
        for client in clients {
            let (own, failed) = client.join().map_err(|_| anyhow!("a client panicked"))??;
            latencies.extend(own);
            errors += failed;
        }
        let per_second = latencies.len() as f64 / seconds;
        let p99_ms = percentile(&mut latencies, 0.99).as_secs_f64() * 1e3;
        Ok((result?, ClientStats { per_second, p99_ms, errors }))
    })
}

/// Returns the nearest-rank percentile, given as a fraction between 0 and 1.
pub(crate) fn percentile(latencies: &mut [Duration], share: f64) -> Duration {
    latencies.sort_unstable();
    let rank = (latencies.len() as f64 * share).ceil() as usize;
    latencies.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}

struct Client {
    owners: Owners,
    connections: BTreeMap<u16, Connection>,
}

impl Client {
    /// Sends commands until stopped. Returns their latencies and the error count.
    fn run(
        mut self,
        mut random: SplitMix64,
        keys: u64,
        value_bytes: u32,
        should_stop: &AtomicBool,
    ) -> anyhow::Result<(Vec<Duration>, u64)> {
        let (mut latencies, mut errors) = (Vec::new(), 0);
        while !should_stop.load(Ordering::Relaxed) {
            let (number, is_read) = (random.next_u64() % keys, random.next_u64().is_multiple_of(2));
            let key = key(number);
            let command = if is_read {
                command(&[b"GET", key.as_bytes()])
            } else {
                command(&[b"SET", key.as_bytes(), &value(number, value_bytes)])
            };
            let started = Instant::now();
            match self.follow(&key, &command)? {
                Ok(Some(_)) => latencies.push(started.elapsed()),
                Ok(None) => bail!("{key} is missing"),
                Err(_) => errors += 1,
            }
        }
        Ok((latencies, errors))
    }

    /// Sends a command to the key's owner, following redirections.
    fn follow(&mut self, key: &str, command: &[u8]) -> anyhow::Result<Reply> {
        let (mut port, mut is_asking) = (self.owners.port(key), false);
        for _ in 0..MAX_REDIRECTIONS {
            let connection = match self.connections.entry(port) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(Connection::open(port)?),
            };
            if is_asking {
                connection.run("ASKING")?;
            }
            connection.send(command)?;
            let reply = connection.reply()?;
            match reply.as_ref().err().and_then(|error| Redirection::parse(error)) {
                None => return Ok(reply),
                Some(Redirection::Ask(to)) => (port, is_asking) = (to, true),
                Some(Redirection::Moved(slot, to)) => {
                    self.owners.set_owner(slot, to);
                    (port, is_asking) = (to, false);
                }
            }
        }
        bail!("{key} was redirected {MAX_REDIRECTIONS} times")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let mut hundred: Vec<Duration> = (1..=100).rev().map(Duration::from_millis).collect();
        for (share, expected) in [(0.5, 50), (0.99, 99), (1.0, 100)] {
            assert_eq!(percentile(&mut hundred, share), Duration::from_millis(expected));
        }
        assert_eq!(percentile(&mut [], 0.99), Duration::ZERO);
    }
}
