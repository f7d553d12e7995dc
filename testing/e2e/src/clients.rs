//! Shell. Clients that read and write until they are stopped, and record every operation.

mod all_keys;
mod replies;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use judge::INCR;
use tokio::task::JoinHandle;

use crate::client_error::ErrorKind;
use crate::history::{History, Key};
use crate::random::Random;
use crate::resp::{Access, Client, Reply, frame};
use crate::sequence;
pub use all_keys::{finish, read_all, start_filled, write_all};
use replies::{Write, read_of, write_of};

/// Half of all register operations go to this many keys, so that clients contend.
const HOT_REGISTERS: u32 = 64;
/// Lists and single-writer keys per generation.
const LISTS: u32 = 40;
const SEQUENCES: u32 = 8;
const COUNTERS: u32 = 60;
/// After this many operations, new lists and sequences replace the old ones to limit their length.
const OPERATIONS_PER_GENERATION: u64 = 15_000;
/// APPEND as a read-modify-write script, which is correct only if scripts are atomic.
const APPEND: &str = "redis.call('SET', KEYS[1], (redis.call('GET', KEYS[1]) or '') .. ARGV[1]) \
    return redis.call('STRLEN', KEYS[1])";
/// Keys per MSET or MGET.
const GROUP: u32 = 4;
/// Pipeline depth when writing or reading all keys.
pub(crate) const PIPELINE: usize = 256;
/// The longest TTL that a client sets.
pub(crate) const MAX_TTL: Duration = Duration::from_secs(3);
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// Timeout for a stopping client to finish its current operation.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The parameters of a workload.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Registers are numbered `0 .. keys`.
    pub keys: u32,
    /// The number of clients.
    pub clients: u16,
    /// Value size in bytes: exact for the initial writes, and the average afterwards.
    pub value_bytes: usize,
    /// Seeds the clients' random choices.
    pub seed: u64,
    /// The kinds of keys to use.
    pub work: Work,
    /// The minimum interval between a client's operations, or `None` for no rate limit.
    pub pace: Option<Duration>,
}

impl Plan {
    /// A workload of four clients on `keys` registers.
    #[must_use]
    pub const fn registers(keys: u32, value_bytes: usize) -> Self {
        Self { keys, clients: 4, value_bytes, seed: 1, work: Work::Registers, pace: None }
    }
}

/// The kinds of keys that a workload uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Only registers, so the set of keys never changes.
    Registers,
    /// Registers, lists, counters and sequences (single-writer keys).
    All,
}

#[derive(Default)]
struct Shared {
    stop: Cell<bool>,
    operations: Cell<u64>,
}

/// A running set of clients.
pub struct Clients {
    shared: Rc<Shared>,
    workers: Vec<JoinHandle<History>>,
}

impl Clients {
    /// Spawns the clients on the current `LocalSet`. `address` is the router's RESP address.
    #[must_use]
    pub fn start(plan: Plan, address: &str, history: &History) -> Self {
        Self::start_with(plan, address, &Access::default(), history)
    }

    /// Like [`Self::start`], for a cluster that needs TLS or a password.
    #[must_use]
    pub fn start_with(plan: Plan, address: &str, access: &Access, history: &History) -> Self {
        let shared = Rc::new(Shared::default());
        let start = |number: u16| {
            let worker = Worker {
                plan,
                address: address.to_owned(),
                access: access.clone(),
                shared: Rc::clone(&shared),
                number,
                random: Random::new(plan.seed ^ (u64::from(number) + 1).wrapping_mul(0x9e37_79b9)),
                written: 0,
                abandoned: BTreeSet::new(),
                client: None,
                history: history.fork(),
            };
            tokio::task::spawn_local(worker.run())
        };
        let workers = (0..plan.clients).map(start).collect();
        Self { shared, workers }
    }

    /// The number of successful operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.shared.operations.get()
    }

    /// Lets each client finish its current operation, then merges its records into `history`.
    ///
    /// # Errors
    /// Fails if a client panicked or does not stop in time.
    pub async fn stop(self, history: &mut History) -> anyhow::Result<()> {
        self.shared.stop.set(true);
        for worker in self.workers {
            history.merge(tokio::time::timeout(STOP_TIMEOUT, worker).await??);
        }
        Ok(())
    }
}

struct Command {
    words: Vec<Vec<u8>>,
    /// The command's keys, each with its write, or `None` for a read.
    keys: Vec<(Key, Option<Write>)>,
}

enum Outcome {
    Done(Reply),
    Refused,
    Uncertain,
}

struct Worker {
    plan: Plan,
    address: String,
    access: Access,
    shared: Rc<Shared>,
    number: u16,
    random: Random,
    written: u32,
    /// Single-writer keys that this client no longer writes, because its last write to each has an
    /// unknown outcome and may still be applied.
    abandoned: BTreeSet<Key>,
    client: Option<Client>,
    history: History,
}

impl Worker {
    async fn run(mut self) -> History {
        let mut pace = self.plan.pace.map(tokio::time::interval);
        if let Some(pace) = &mut pace {
            pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        }
        while !self.shared.stop.get() {
            if self.client.is_none() && !self.connect().await {
                tokio::time::sleep(RECONNECT_DELAY).await;
                continue;
            }
            if let Some(pace) = &mut pace {
                pace.tick().await;
            }
            if self.plan.work != Work::Registers && self.random.below(16) == 0 {
                self.append_unless_changed().await;
                continue;
            }
            let commands =
                match self.random.below(if self.plan.work == Work::Registers { 1 } else { 4 }) {
                    0 => self.on_registers(),
                    1 => vec![self.on_list()],
                    2 => vec![self.on_counter()],
                    _ => vec![self.on_sequence()],
                };
            self.execute(commands).await;
        }
        self.history
    }

    /// Sends `commands` as one pipeline and records their outcomes.
    async fn execute(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        let called = self.history.now();
        let outcomes = self.send(&commands, called).await;
        for (command, outcome) in commands.into_iter().zip(&outcomes) {
            self.record(command, outcome, called);
        }
        outcomes
    }

    /// Reads a list and appends a token at the observed length, under WATCH. If WATCH missed a
    /// change, this would overwrite another client's token.
    async fn append_unless_changed(&mut self) {
        let key = self.random_list();
        let without_args = |name: &str, write| Command {
            words: vec![name.as_bytes().to_vec()],
            keys: vec![(key, Some(write))],
        };
        // The previous transaction may have been abandoned before its EXEC.
        let unwatch = without_args("UNWATCH", Write::Nothing);
        let watch = self.write("WATCH", key, Write::Nothing, &[]);
        let outcomes = self.execute(vec![unwatch, watch, self.read("GET", &[key])]).await;
        let [_, Outcome::Done(_), Outcome::Done(Reply::Bulk(list))] = &outcomes[..] else { return };
        let end = list.as_ref().map_or(0, Vec::len).to_string().into_bytes();
        let token = self.next_token();
        self.execute(vec![
            without_args("MULTI", Write::Nothing),
            self.write("SETRANGE", key, Write::Nothing, &[end, encode_token(token)]),
            without_args("EXEC", Write::Token(token)),
        ])
        .await;
    }

    async fn connect(&mut self) -> bool {
        let called = self.history.now();
        match self.access.connect(&self.address).await {
            Ok(client) => self.client = Some(client),
            Err(error) => {
                let text = format!("client {}: {error:#}", self.number);
                self.history.record_error(ErrorKind::Connection, &[], called, text);
            }
        }
        self.client.is_some()
    }

    /// Picks a single-key command, a multi-key command or a pipeline on registers.
    fn on_registers(&mut self) -> Vec<Command> {
        let keys = self.plan.keys;
        let is_hot = self.random.below(2) == 0;
        let first = self.random.below(if is_hot { keys.min(HOT_REGISTERS) } else { keys });
        let group: Vec<Key> =
            (0..GROUP).map(|index| Key::Register((first + index) % keys)).collect();
        match self.random.below(20) {
            0..=8 => vec![self.read("GET", &group[..1])],
            9..=15 => vec![self.set("SET", &group[..1])],
            16 => vec![self.set("MSET", &group)],
            17 => vec![self.read("MGET", &group)],
            _ => {
                let both = |key| [self.set("SET", &[key]), self.read("GET", &[key])];
                group.into_iter().flat_map(both).collect()
            }
        }
    }

    fn random_list(&mut self) -> Key {
        Key::List(self.generation(), self.random.below(LISTS))
    }

    fn on_list(&mut self) -> Command {
        let key = self.random_list();
        if self.random.below(2) == 0 {
            return self.read("GET", &[key]);
        }
        let token = self.next_token();
        if self.random.below(4) == 0 {
            return self.script(APPEND, key, token, &[encode_token(token)]);
        }
        self.write("APPEND", key, Write::Token(token), &[encode_token(token)])
    }

    fn on_counter(&mut self) -> Command {
        let key = Key::Counter(self.random.below(COUNTERS));
        if self.random.below(2) == 0 {
            return self.read("GET", &[key]);
        }
        let token = self.next_token();
        if self.random.below(4) == 0 {
            return self.script(INCR, key, token, &[]);
        }
        self.write("INCR", key, Write::Token(token), &[])
    }

    fn script(&self, text: &str, key: Key, token: u32, arguments: &[Vec<u8>]) -> Command {
        let mut command = self.write("EVAL", key, Write::Token(token), arguments);
        command.words.splice(1..1, [text.as_bytes().to_vec(), b"1".to_vec()]);
        command
    }

    fn on_sequence(&mut self) -> Command {
        let (generation, number) = (self.generation(), self.random.below(SEQUENCES));
        let own = Key::Sequence(self.number, generation, number);
        if self.random.below(3) == 0 || self.abandoned.contains(&own) {
            let writer = self.random.below(u32::from(self.plan.clients));
            let writer = u16::try_from(writer).unwrap_or(self.number);
            // Sometimes read the previous generation, which may still have a write in flight.
            let back = u32::from(self.random.below(4) == 0);
            return self
                .read("GET", &[Key::Sequence(writer, generation.saturating_sub(back), number)]);
        }
        let value = self.next_value();
        let bytes = self.random_sized_value(value);
        match self.random.below(6) {
            0 | 1 => self.write("DEL", own, Write::Next(sequence::Write::Delete), &[]),
            2 => {
                let max = u32::try_from(MAX_TTL.as_millis()).unwrap_or(u32::MAX);
                let ttl_ms = 100 + self.random.below(max - 100);
                let write = sequence::Write::SetExpiring(value, u64::from(ttl_ms) * 1_000_000);
                let more = [bytes, b"PX".to_vec(), ttl_ms.to_string().into_bytes()];
                self.write("SET", own, Write::Next(write), &more)
            }
            _ => self.write("SET", own, Write::Next(sequence::Write::Set(value)), &[bytes]),
        }
    }

    fn read(&self, name: &str, keys: &[Key]) -> Command {
        let names = keys.iter().map(|key| self.history.name(*key).into_bytes());
        let words = [name.as_bytes().to_vec()].into_iter().chain(names).collect();
        Command { words, keys: keys.iter().map(|key| (*key, None)).collect() }
    }

    fn write(&self, name: &str, key: Key, write: Write, more: &[Vec<u8>]) -> Command {
        let mut command = self.read(name, &[key]);
        command.words.extend_from_slice(more);
        command.keys = vec![(key, Some(write))];
        command
    }

    /// Builds a command that writes a new value to each register.
    fn set(&mut self, name: &str, keys: &[Key]) -> Command {
        let mut command = Command { words: vec![name.as_bytes().to_vec()], keys: vec![] };
        for key in keys {
            let value = self.next_value();
            command
                .words
                .extend([self.history.name(*key).into_bytes(), self.random_sized_value(value)]);
            command.keys.push((*key, Some(Write::Value(value))));
        }
        command
    }

    fn generation(&self) -> u32 {
        let number = self.shared.operations.get() / OPERATIONS_PER_GENERATION;
        u32::try_from(number).unwrap_or(u32::MAX)
    }

    fn next_token(&mut self) -> u32 {
        self.written += 1;
        u32::from(self.number) << 24 | self.written
    }

    fn next_value(&mut self) -> u64 {
        self.written += 1;
        (u64::from(self.number) + 1) << 40 | u64::from(self.written)
    }

    fn random_sized_value(&mut self, value: u64) -> Vec<u8> {
        let max = u32::try_from(2 * self.plan.value_bytes).unwrap_or(u32::MAX);
        value_bytes(value, self.random.below(max) as usize)
    }

    /// Sends `commands` as one pipeline and returns their outcomes. Records errors, and drops the
    /// connection if it breaks.
    async fn send(&mut self, commands: &[Command], called: u64) -> Vec<Outcome> {
        let Some(mut client) = self.client.take() else { return Vec::new() };
        let frames = commands.iter().flat_map(|command| {
            let words: Vec<&[u8]> = command.words.iter().map(Vec::as_slice).collect();
            frame(&words)
        });
        let mut broken = client.send(&frames.collect::<Vec<u8>>()).await.err();
        let mut outcomes = Vec::new();
        for command in commands {
            let reply = match &broken {
                Some(error) => Err(anyhow::anyhow!("{error:#}")),
                None => client.read_reply().await,
            };
            let (kind, text) = match reply {
                Ok(Reply::Error(text)) => (ErrorKind::from_reply(&text), text),
                // EXEC replies nil if a watched key has changed.
                Ok(Reply::Bulk(None)) if command.keys.iter().any(|(_, write)| write.is_some()) => {
                    outcomes.push(Outcome::Refused);
                    continue;
                }
                Ok(reply) => {
                    self.shared.operations.set(self.shared.operations.get() + 1);
                    outcomes.push(Outcome::Done(reply));
                    continue;
                }
                Err(error) => {
                    let text = format!("{error:#}");
                    broken = Some(error);
                    (ErrorKind::Connection, text)
                }
            };
            outcomes.push(if kind.is_refusal() { Outcome::Refused } else { Outcome::Uncertain });
            let keys: Vec<Key> = command.keys.iter().map(|(key, _)| *key).collect();
            let name = command.words.first().map(|name| String::from_utf8_lossy(name));
            let text = format!("{}: {text}", name.unwrap_or_default());
            self.history.record_error(kind, &keys, called, text);
        }
        self.client = broken.is_none().then_some(client);
        outcomes
    }

    fn record(&mut self, command: Command, outcome: &Outcome, called: u64) {
        // A rejected multi-key command may still have been applied in part.
        let is_refused = matches!(outcome, Outcome::Refused) && command.keys.len() == 1;
        for (index, (key, write)) in command.keys.into_iter().enumerate() {
            let reply = match outcome {
                Outcome::Done(Reply::Array(items)) => {
                    Some(items.get(index).unwrap_or(&Reply::Bulk(None)))
                }
                Outcome::Done(reply) => Some(reply),
                Outcome::Refused | Outcome::Uncertain => None,
            };
            if matches!((key, outcome), (Key::Sequence(..), Outcome::Uncertain)) && write.is_some()
            {
                self.abandoned.insert(key);
            }
            let action = match (&write, reply) {
                (Some(write), reply) => write_of(key, write, reply, is_refused),
                (None, Some(reply)) => read_of(key, reply),
                (None, None) => continue,
            };
            match action {
                None if write.is_some() => {}
                Some(action) => self.history.record(key, action, called),
                None => {
                    let text = format!("unexpected reply: {reply:?}");
                    self.history.record_error(ErrorKind::UnexpectedReply, &[key], called, text);
                }
            }
        }
    }
}

/// Encodes a token as it is stored in a list.
fn encode_token(token: u32) -> Vec<u8> {
    format!("{token:08x};").into_bytes()
}

/// Encodes a value as 16 hexadecimal digits, padded to `length` bytes.
fn value_bytes(value: u64, length: usize) -> Vec<u8> {
    let mut bytes = format!("{value:016x}").into_bytes();
    bytes.resize(length.max(16), b'.');
    bytes
}
