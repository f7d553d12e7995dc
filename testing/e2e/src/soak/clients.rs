//! Shell. The clients of the soak test. Each has a thread, and keys that nobody else writes.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use anyhow::{Context as _, bail, ensure};
use testkit::Client;

use super::model::{Key, Kind, MAX_VALUE_BYTES};
use crate::client_error::ErrorKind;
use crate::random::Random;
use crate::resp::{Reply, frame};

/// The share of the writers' pipelines that may meet an error.
const MAX_FAILED_PERCENT: usize = 2;
const FINAL_READ_ATTEMPTS: usize = 5;
/// Slow readers ask together once in this many intervals, and wait for up to half as many.
const SLOW_INTERVALS: u32 = 20;
const MAX_SLOW_DEPTH: u32 = 4;

pub(super) struct Load {
    port: u16,
    seed: u64,
    interval: Duration,
    started: Instant,
    filler: Vec<u8>,
    is_stopped: AtomicBool,
    n_bytes: AtomicUsize,
    n_commands: AtomicUsize,
    n_pipelines: AtomicUsize,
    n_slow_reads: AtomicUsize,
    n_slow_reads_served: AtomicUsize,
    /// The first error of each failed pipeline, with how often it occurred.
    errors: Mutex<BTreeMap<String, usize>>,
}

fn receive(client: &mut Client) -> anyhow::Result<(Reply, usize)> {
    let bytes = client.try_frame()?.context("the connection was closed")?;
    Ok((Reply::parse(&bytes)?, bytes.len()))
}

impl Load {
    pub(super) fn new(port: u16, seed: u64, interval: Duration) -> Self {
        Self {
            port,
            seed,
            interval,
            started: Instant::now(),
            filler: Random::new(seed).bytes(MAX_VALUE_BYTES),
            is_stopped: AtomicBool::default(),
            n_bytes: AtomicUsize::default(),
            n_commands: AtomicUsize::default(),
            n_pipelines: AtomicUsize::default(),
            n_slow_reads: AtomicUsize::default(),
            n_slow_reads_served: AtomicUsize::default(),
            errors: Mutex::default(),
        }
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    /// Changes and checks a key of each type until the load stops, and then checks them all.
    pub(super) fn write(&self, client: u32) -> anyhow::Result<()> {
        let mut random = self.random(client);
        let mut keys = Kind::ALL.map(|kind| Key::new(kind, &mut random));
        while self.wait_for_burst(self.interval) {
            let key = &mut keys[random.below(u32::try_from(keys.len())?) as usize];
            if random.once_in(4) {
                self.check(key)?;
            } else if !self.change(key, &mut random) {
                self.exchange(&[frame(&[b"UNLINK", key.name.as_bytes()])]);
                *key = Key::new(key.kind, &mut random);
            }
        }
        keys.iter().try_for_each(|key| {
            for _ in 0..FINAL_READ_ATTEMPTS {
                if self.check(key)? {
                    return Ok(());
                }
            }
            bail!("{} cannot be read", key.name)
        })
    }

    /// Sends a pipeline or a transaction. Returns whether the key's contents are still known.
    fn change(&self, key: &mut Key, random: &mut Random) -> bool {
        let changes = key.plan(random);
        let mut commands: Vec<_> =
            changes.iter().map(|it| key.command(*it, &self.filler)).collect();
        let is_transaction = random.once_in(5);
        if is_transaction {
            commands.insert(0, frame(&[b"MULTI"]));
            commands.push(frame(&[b"EXEC"]));
        }
        let Some(mut replies) = self.exchange(&commands) else { return false };
        if is_transaction && let Some(last) = replies.pop() {
            replies = if let Reply::Array(results) = last { results } else { vec![last] };
        }
        for (change, reply) in changes.into_iter().zip(replies) {
            match reply {
                Reply::Error(text) if ErrorKind::from_reply(&text) == ErrorKind::OutcomeUnknown => {
                    return false;
                }
                // Any other error promises that nothing has changed.
                Reply::Error(_) => {}
                _ => key.apply(change),
            }
        }
        true
    }

    /// Returns whether the key could be read. Fails if its contents are wrong.
    fn check(&self, key: &Key) -> anyhow::Result<bool> {
        match self.exchange(&[key.read_command()]).as_deref() {
            None | Some([] | [Reply::Error(_), ..]) => Ok(false),
            Some([reply, ..]) => key.check(reply, &self.filler).map(|()| true),
        }
    }

    /// Sends a pipeline, and counts its outcome. Returns `None` if the connection fails.
    fn exchange(&self, commands: &[Vec<u8>]) -> Option<Vec<Reply>> {
        self.n_pipelines.fetch_add(1, Relaxed);
        let replies = self.try_exchange(commands, Duration::ZERO);
        let error = match &replies {
            Ok(replies) => {
                let mut all = replies.iter().chain(replies.iter().flat_map(Reply::items));
                all.find(|reply| matches!(reply, Reply::Error(_))).map(Reply::text)
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = error {
            *self.errors().entry(error).or_default() += 1;
        }
        replies.ok()
    }

    fn try_exchange(&self, commands: &[Vec<u8>], delay: Duration) -> anyhow::Result<Vec<Reply>> {
        let mut client = Client::try_connect(self.port)?;
        let request = commands.concat();
        client.try_send_raw(&request)?;
        self.n_bytes.fetch_add(request.len(), Relaxed);
        thread::sleep(delay);
        let next = |_| {
            let (reply, n_bytes) = receive(&mut client)?;
            self.n_bytes.fetch_add(n_bytes, Relaxed);
            self.n_commands.fetch_add(1, Relaxed);
            Ok(reply)
        };
        commands.iter().map(next).collect()
    }

    /// Asks for a large value several times over, and reads late. Such a client may be refused or
    /// disconnected, but what it receives must be right.
    pub(super) fn read_slowly(&self, client: u32) -> anyhow::Result<()> {
        let mut random = self.random(client);
        let key = format!("large:{client}").into_bytes();
        let value = &self.filler[..MAX_VALUE_BYTES >> random.below(8)];
        let stored = Some(vec![Reply::Simple("OK".into())]);
        while self.wait_for_burst(self.interval)
            && self.exchange(&[frame(&[b"SET", &key, value])]) != stored
        {}
        while self.wait_for_burst(self.interval * SLOW_INTERVALS) {
            let mut words: Vec<&[u8]> = vec![b"MGET"];
            words.resize(if random.once_in(20) { 20 } else { 2 }, &key);
            let commands = vec![frame(&words); 1 + random.below(MAX_SLOW_DEPTH) as usize];
            let delay = self.interval * random.below(SLOW_INTERVALS / 2);
            self.n_slow_reads.fetch_add(commands.len(), Relaxed);
            for reply in self.try_exchange(&commands, delay).unwrap_or_default() {
                let is_right = reply.items().iter().all(|item| item.bytes() == Some(value));
                ensure!(is_right, "large:{client} has the wrong value");
                self.n_slow_reads_served.fetch_add(usize::from(!reply.items().is_empty()), Relaxed);
            }
        }
        Ok(())
    }

    /// Fails if the cluster stayed up only by refusing its clients.
    pub(super) fn check_error_rate(&self) -> anyhow::Result<()> {
        let n_failed: usize = self.errors().values().sum();
        let n_allowed = self.n_pipelines.load(Relaxed) * MAX_FAILED_PERCENT / 100;
        ensure!(n_failed <= n_allowed, "{n_failed} pipelines failed, and only {n_allowed} may");
        Ok(())
    }

    /// Sleeps until the next multiple of `period`, so that the clients' demands for memory
    /// coincide. Returns whether the load continues.
    fn wait_for_burst(&self, period: Duration) -> bool {
        let passed = self.started.elapsed().div_duration_f64(period).fract();
        thread::sleep(period.mul_f64(1.0 - passed));
        !self.is_stopped.load(Relaxed)
    }

    fn random(&self, client: u32) -> Random {
        Random::new(Random::new(self.seed.rotate_left(32) ^ u64::from(client)).next())
    }

    fn errors(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:?} commands, {:?} pipelines, {} MiB; {:?} of {:?} slow reads were served",
            self.n_commands,
            self.n_pipelines,
            self.n_bytes.load(Relaxed) >> 20,
            self.n_slow_reads_served,
            self.n_slow_reads,
        )?;
        self.errors().iter().try_for_each(|(error, count)| writeln!(f, "{count:>6} times: {error}"))
    }
}
