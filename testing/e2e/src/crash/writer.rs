//! Shell. The crash tests' client. Writes and reads its own keys on whichever shard owns them, and
//! records the outcomes in its [`Book`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use ring::Point;

use super::book::{Book, State};
use crate::client_error::ErrorKind;
use crate::random::Random;
use crate::resp::{Answer, Client, frame};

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
const MAX_LOOKS: u32 = 5_000;
/// A value of this length is overwritten instead of appended to.
const MAX_APPENDED_BYTES: usize = 4_000;
/// A TTL in seconds that outlasts any test.
const EXPIRY_S: &[u8] = b"1000000";

/// State shared by all writers.
#[derive(Clone)]
pub(super) struct Shared {
    /// The RESP address of each shard.
    pub(super) addresses: Vec<String>,
    /// Origin of all recorded timestamps.
    pub(super) began: Instant,
    /// Set to stop the writers.
    pub(super) stop: Rc<Cell<bool>>,
}

impl Shared {
    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// A client and its keys.
#[derive(Clone)]
pub(super) struct Writer {
    keys: Vec<String>,
    /// The presumed owner of each key.
    homes: BTreeMap<String, usize>,
    pub(super) book: Book,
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
        let mut book = Book::default();
        keys.iter().for_each(|key| book.add_key(key.clone()));
        let random = Random::new(seed ^ u64::from(number + 1) << 40);
        Self { keys, homes: BTreeMap::new(), book, random, counter: 0, number }
    }

    /// Sends commands until stopped. Fails on an incorrect reply.
    pub(super) async fn run(&mut self, shared: &Shared) -> anyhow::Result<()> {
        let mut connections: Vec<Option<Client>> = shared.addresses.iter().map(|_| None).collect();
        while !shared.stop.get() {
            let first = self.random.one_of(&self.keys).clone();
            let server = self.home(&first, connections.len());
            if connections[server].is_none() {
                connections[server] = Client::connect(&shared.addresses[server]).await.ok();
            }
            let batch = self.batch(first, server, connections.len());
            let Some(client) = connections[server].as_mut().filter(|_| !batch.is_empty()) else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            if !self.exchange(client, batch, server, shared).await? {
                connections[server] = None;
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
    fn home(&mut self, key: &str, n_servers: usize) -> usize {
        // Start with a guess; a MOVED reply corrects it.
        let guess = usize::from(Point::of(key.as_bytes()).0 >> 127 == 1) % n_servers;
        *self.homes.entry(key.to_owned()).or_insert(guess)
    }

    /// Generates commands for distinct keys of one shard.
    fn batch(&mut self, first: String, server: usize, n_servers: usize) -> Vec<Command> {
        let mut keys = vec![first];
        for _ in 0..self.random.below(MAX_PIPELINE) {
            let key = self.random.one_of(&self.keys).clone();
            if !keys.contains(&key) && self.home(&key, n_servers) == server {
                keys.push(key);
            }
        }
        keys.into_iter().filter_map(|key| self.command(key)).collect()
    }

    /// Generates a random command for a key. Returns `None` if the key's state is unknown.
    fn command(&mut self, key: String) -> Option<Command> {
        let known = self.book.known(&key)?.clone();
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
        server: usize,
        shared: &Shared,
    ) -> anyhow::Result<bool> {
        let now = shared.now();
        for Command { key, state, .. } in &batch {
            if let Some(state) = state {
                self.book.sent(key, state.clone(), server, now);
            }
        }
        let bytes: Vec<u8> = batch.iter().flat_map(|command| command.bytes.clone()).collect();
        let mut goes_on = client.send(&bytes).await.is_ok();
        let mut is_refused = false;
        for Command { key, state, .. } in batch {
            let answer = if goes_on { client.answer().await.ok() } else { None };
            match answer {
                None => goes_on = false,
                Some(Answer::Error(text)) => {
                    is_refused = true;
                    if text.starts_with("MOVED") {
                        self.homes.insert(key.clone(), (server + 1) % shared.addresses.len());
                    } else {
                        ensure!(ErrorKind::of_answer(&text).is_refusal(), "{key}: {text}");
                    }
                    if state.is_some() {
                        self.book.refused(&key);
                    }
                }
                Some(answer) => self.take(&key, state.as_ref(), &answer, shared.now())?,
            }
        }
        if is_refused {
            tokio::time::sleep(PAUSE).await;
        }
        Ok(goes_on)
    }

    /// Verifies a non-error reply and records the acknowledgement.
    fn take(
        &mut self,
        key: &str,
        state: Option<&State>,
        answer: &Answer,
        now: u64,
    ) -> anyhow::Result<()> {
        let is_right = match (state, answer) {
            (None, Answer::Bulk(bytes)) => match self.book.known(key) {
                Some(State::Value { bytes: known, .. }) => bytes.as_ref() == Some(known),
                Some(State::Absent) | None => bytes.is_none(),
            },
            (Some(State::Absent), answer) => *answer == Answer::Integer(1),
            (Some(State::Value { bytes, .. }), Answer::Integer(length)) => {
                usize::try_from(*length)? == bytes.len()
            }
            (state, answer) => state.is_some() && matches!(answer, Answer::Simple(_)),
        };
        let known = self.book.known(key);
        ensure!(is_right, "{key}: {} to {state:?}; known: {known:?}", answer.text());
        if state.is_some() {
            self.book.acknowledged(key, now);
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
    let mut seen = BTreeMap::new();
    for _ in 0..MAX_LOOKS {
        for address in addresses {
            let mut client = Client::connect(address).await?;
            let mut moved = Vec::new();
            for some in keys.chunks(READ_PIPELINE) {
                for (key, state) in some.iter().zip(states(&mut client, some).await?) {
                    match state {
                        Ok(state) => drop(seen.insert(key.clone(), state)),
                        Err(text) if text.starts_with("MOVED") => moved.push(key.clone()),
                        Err(text) => bail!("{key}: {text}"),
                    }
                }
            }
            keys = moved;
        }
        if keys.is_empty() {
            return Ok(seen);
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
    let ask = |key: &String| [&b"GET"[..], b"PTTL"].map(|name| frame(&[name, key.as_bytes()]));
    let answers = client.exchange(&keys.iter().flat_map(ask).collect::<Vec<_>>()).await?;
    let mut answers = answers.into_iter().map(|(answer, _)| answer);
    let mut states = Vec::new();
    while let (Some(value), Some(expiry)) = (answers.next(), answers.next()) {
        states.push(match (value, expiry) {
            (Answer::Bulk(None), Answer::Integer(-2)) => Ok(State::Absent),
            (Answer::Bulk(Some(bytes)), Answer::Integer(left)) if left != -2 => {
                Ok(State::Value { bytes, expires: left > 0 })
            }
            // The key may move between the two commands.
            (_, Answer::Error(text)) | (Answer::Error(text), _) => Err(text),
            (one, two) => bail!("GET and PTTL: {} and {}", one.text(), two.text()),
        });
    }
    Ok(states)
}
