//! Shell. The crash tests' client. Writes and reads its own keys on whichever shard owns them, and
//! records the outcomes in its [`Oracle`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use ring::Point;

use super::oracle::{Oracle, State};
use crate::client_error::ErrorKind;
use crate::random::Random;
use crate::resp::{Client, Reply, frame};

/// Backoff when no shard accepts commands.
const PAUSE: Duration = Duration::from_millis(1);
/// Maximum pipeline depth. Each command in a pipeline uses a different key.
const MAX_PIPELINE: u32 = 8;
/// One in this many writes has a large value that spans several WAL pages.
const LARGE_EVERY: u32 = 32;
const LARGE_BYTES: u32 = 40_000;
const SMALL_BYTES: u32 = 400;
/// Pipeline depth when reading keys back.
const READ_PIPELINE: usize = 128;
/// Attempts to find a key's owner before concluding that it has none.
const MAX_READ_ATTEMPTS: u32 = 5_000;
/// A value of at least this length is overwritten instead of appended to.
const MAX_APPENDED_BYTES: usize = 4_000;
/// A TTL in seconds that outlasts any test.
const EXPIRY_S: &[u8] = b"1000000";

/// State shared by all writers.
#[derive(Clone)]
pub(super) struct Shared {
    /// The RESP address of each shard.
    pub(super) addresses: Vec<String>,
    /// Origin of all recorded timestamps.
    pub(super) started: Instant,
    /// Set to stop the writers.
    pub(super) stop: Rc<Cell<bool>>,
}

impl Shared {
    fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// A client and its keys.
#[derive(Clone)]
pub(super) struct Writer {
    keys: Vec<String>,
    /// The presumed owner of each key.
    owners: BTreeMap<String, usize>,
    pub(super) oracle: Oracle,
    random: Random,
    /// Makes every value unique.
    counter: u64,
    number: u32,
}

/// An encoded command, its key, and the resulting state (`None` for a read).
struct Command {
    key: String,
    state: Option<State>,
    bytes: Vec<u8>,
}

impl Writer {
    /// Creates a writer with `n_keys` keys of its own.
    pub(super) fn new(number: u32, n_keys: u32, seed: u64) -> Self {
        let keys: Vec<String> = (0..n_keys).map(|key| format!("w{number}:{key}")).collect();
        let mut oracle = Oracle::default();
        keys.iter().for_each(|key| oracle.add_key(key.clone()));
        let random = Random::new(seed ^ u64::from(number + 1) << 40);
        Self { keys, owners: BTreeMap::new(), oracle, random, counter: 0, number }
    }

    /// Sends commands until stopped. Fails on an incorrect reply.
    pub(super) async fn run(&mut self, shared: &Shared) -> anyhow::Result<()> {
        let mut connections: Vec<Option<Client>> = shared.addresses.iter().map(|_| None).collect();
        while !shared.stop.get() {
            let first = self.random.one_of(&self.keys).clone();
            let shard = self.presumed_owner(&first, connections.len());
            if connections[shard].is_none() {
                connections[shard] = Client::connect(&shared.addresses[shard]).await.ok();
            }
            let batch = self.batch(first, shard, connections.len());
            let Some(client) = connections[shard].as_mut().filter(|_| !batch.is_empty()) else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            if !self.exchange(client, batch, shard, shared).await? {
                connections[shard] = None;
            }
        }
        Ok(())
    }

    /// Sends up to `count` commands to the first shard, one at a time. Returns `false` if the shard
    /// stops replying.
    pub(super) async fn write(&mut self, count: u32, shared: &Shared) -> anyhow::Result<bool> {
        let Ok(mut client) = Client::connect(&shared.addresses[0]).await else { return Ok(false) };
        for _ in 0..count {
            let key = self.random.one_of(&self.keys).clone();
            let command = self.command(key).into_iter().collect();
            if !self.exchange(&mut client, command, 0, shared).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the presumed owner of a key.
    fn presumed_owner(&mut self, key: &str, n_shards: usize) -> usize {
        // Start with a guess; a MOVED reply corrects it.
        let guess = usize::from(Point::of(key.as_bytes()).0 >> 127 == 1) % n_shards;
        *self.owners.entry(key.to_owned()).or_insert(guess)
    }

    /// Generates commands for distinct keys of one shard.
    fn batch(&mut self, first: String, shard: usize, n_shards: usize) -> Vec<Command> {
        let mut keys = vec![first];
        for _ in 0..self.random.below(MAX_PIPELINE) {
            let key = self.random.one_of(&self.keys).clone();
            if !keys.contains(&key) && self.presumed_owner(&key, n_shards) == shard {
                keys.push(key);
            }
        }
        keys.into_iter().filter_map(|key| self.command(key)).collect()
    }

    /// Generates a random command for a key. Returns `None` if the key's state is unknown.
    fn command(&mut self, key: String) -> Option<Command> {
        let known = self.oracle.known(&key)?.clone();
        self.counter += 1;
        let token = format!("{}.{};", self.number, self.counter);
        let name = key.as_bytes();
        let (state, bytes) = match (self.random.below(8), known) {
            (0, _) => (None, frame(&[b"GET", name])),
            (1, State::Value { .. }) => (Some(State::Absent), frame(&[b"DEL", name])),
            (2..=4, State::Value { bytes, expires }) if bytes.len() < MAX_APPENDED_BYTES => {
                let command = frame(&[b"APPEND", name, token.as_bytes()]);
                let bytes = [bytes, token.into_bytes()].concat();
                (Some(State::Value { bytes, expires }), command)
            }
            (kind, _) => {
                let (bytes, expires) = (self.value(&token), kind == 5);
                let set: &[&[u8]] = &[b"SET", name, &bytes, b"EX", EXPIRY_S];
                let command = frame(if expires { set } else { &set[..3] });
                (Some(State::Value { bytes, expires }), command)
            }
        };
        Some(Command { key, state, bytes })
    }

    /// Generates a unique, incompressible value of random length.
    fn value(&mut self, token: &str) -> Vec<u8> {
        let is_large = self.random.once_in(LARGE_EVERY);
        let length = self.random.below(if is_large { LARGE_BYTES } else { SMALL_BYTES }) as usize;
        [token.as_bytes(), &self.random.bytes(length)].concat()
    }

    /// Sends a batch and processes its replies. Returns whether the connection is still usable.
    async fn exchange(
        &mut self,
        client: &mut Client,
        batch: Vec<Command>,
        shard: usize,
        shared: &Shared,
    ) -> anyhow::Result<bool> {
        let now = shared.now();
        for Command { key, state, .. } in &batch {
            if let Some(state) = state {
                self.oracle.sent(key, state.clone(), shard, now);
            }
        }
        let bytes: Vec<u8> = batch.iter().flat_map(|command| command.bytes.clone()).collect();
        let mut is_alive = client.send(&bytes).await.is_ok();
        let mut is_refused = false;
        for Command { key, state, .. } in batch {
            let reply = if is_alive { client.read_reply().await.ok() } else { None };
            match reply {
                None => is_alive = false,
                Some(Reply::Error(text)) => {
                    is_refused = true;
                    if text.starts_with("MOVED") {
                        self.owners.insert(key.clone(), (shard + 1) % shared.addresses.len());
                    } else {
                        ensure!(ErrorKind::from_reply(&text).is_refusal(), "{key}: {text}");
                    }
                    if state.is_some() {
                        self.oracle.refused(&key);
                    }
                }
                Some(reply) => self.handle_reply(&key, state.as_ref(), &reply, shared.now())?,
            }
        }
        if is_refused {
            tokio::time::sleep(PAUSE).await;
        }
        Ok(is_alive)
    }

    /// Verifies a non-error reply and records the acknowledgement.
    fn handle_reply(
        &mut self,
        key: &str,
        state: Option<&State>,
        reply: &Reply,
        now: u64,
    ) -> anyhow::Result<()> {
        let is_expected = match (state, reply) {
            (None, Reply::Bulk(bytes)) => match self.oracle.known(key) {
                Some(State::Value { bytes: known, .. }) => bytes.as_ref() == Some(known),
                Some(State::Absent) | None => bytes.is_none(),
            },
            (Some(State::Absent), reply) => *reply == Reply::Integer(1),
            (Some(State::Value { bytes, .. }), Reply::Integer(length)) => {
                usize::try_from(*length)? == bytes.len()
            }
            (state, reply) => state.is_some() && matches!(reply, Reply::Simple(_)),
        };
        let known = self.oracle.known(key);
        ensure!(is_expected, "{key}: reply {} for {state:?}; last known: {known:?}", reply.text());
        if state.is_some() {
            self.oracle.acknowledged(key, now);
        }
        Ok(())
    }
}

/// Reads every key and its TTL from the shard that owns it. Fails on any error reply other than
/// MOVED, or if a key has no owner.
pub(super) async fn read_all(
    mut keys: Vec<String>,
    addresses: &[String],
) -> anyhow::Result<BTreeMap<String, State>> {
    let mut observed = BTreeMap::new();
    for _ in 0..MAX_READ_ATTEMPTS {
        for address in addresses {
            let mut client = Client::connect(address).await?;
            let mut moved = Vec::new();
            for some in keys.chunks(READ_PIPELINE) {
                for (key, state) in some.iter().zip(states(&mut client, some).await?) {
                    match state {
                        Ok(state) => drop(observed.insert(key.clone(), state)),
                        Err(text) if text.starts_with("MOVED") => moved.push(key.clone()),
                        Err(text) => bail!("{key}: {text}"),
                    }
                }
            }
            keys = moved;
        }
        if keys.is_empty() {
            return Ok(observed);
        }
        tokio::time::sleep(PAUSE).await;
    }
    bail!("{} keys have no owner, such as {:?}", keys.len(), keys.first())
}

/// Reads the state or error reply of each key from one shard.
pub(super) async fn states(
    client: &mut Client,
    keys: &[String],
) -> anyhow::Result<Vec<Result<State, String>>> {
    let commands = |key: &String| [&b"GET"[..], b"PTTL"].map(|name| frame(&[name, key.as_bytes()]));
    let replies = client.exchange(&keys.iter().flat_map(commands).collect::<Vec<_>>()).await?;
    let mut replies = replies.into_iter().map(|(reply, _)| reply);
    let mut states = Vec::new();
    while let (Some(value), Some(expiry)) = (replies.next(), replies.next()) {
        states.push(match (value, expiry) {
            (Reply::Bulk(None), Reply::Integer(-2)) => Ok(State::Absent),
            (Reply::Bulk(Some(bytes)), Reply::Integer(left)) if left != -2 => {
                Ok(State::Value { bytes, expires: left > 0 })
            }
            // The key may move between the two commands.
            (_, Reply::Error(text)) | (Reply::Error(text), _) => Err(text),
            (one, two) => bail!("GET and PTTL: {} and {}", one.text(), two.text()),
        });
    }
    Ok(states)
}
