mod batches;
mod collections;
mod limits;
mod listings;
mod scripts;
mod time;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use commands::Entry;
use resp::redis::{Transaction, WatchedKey};
use resp::{Command, Protocol};
use ring::{DatabaseSet, HashTags, KeyHash, RingRange};
use router_protocol::RequestContext;
use transactions::{Fetched, Grant, Lock, LockMode, LockOptions, Priority, Ticket};

use super::*;
use crate::Limits;

const HASH: KeyHash =
    KeyHash { hash_tags: HashTags::On, colocated: DatabaseSet::EMPTY, database: 0 };
const CONTEXT: RequestContext = RequestContext::anonymous(HASH.database);
const LIMITS: Limits = Limits {
    documents: ring::DatabaseSet::ALL,
    closed: router_protocol::settings::Closed::NONE,
    allows_prefix: true,
    pages_strings: true,
    max_value_bytes: 1 << 20,
    max_reply_bytes: 1 << 20,
    max_working_bytes: 64 << 20,
    max_atomic_bytes: 8 << 20,
    max_transaction_time: Duration::from_secs(200),
};
/// The version of every stored record.
const VERSION: u64 = 7;

/// Records in memory, from which rehearsals get their grants.
struct Fixture {
    records: BTreeMap<RecordKey, Entry>,
    damaged: Option<RecordKey>,
    max_growth: Growth,
    /// The most bytes of values in the first grant.
    grant_bytes: usize,
    budget: Budget,
    hints: Hints,
    scripts: Scripts,
    seed: u64,
    /// The true time, and how long a round takes, in microseconds.
    now: u64,
    round_micros: u64,
    /// How far the clock of the second shard is ahead. It has the keys that start with `far`.
    offset_micros: i64,
    /// How long the last batch had to keep its locks.
    commit_wait: Duration,
    /// The rounds, the writes and the messages of the last batch.
    rounds: Vec<Lock>,
    writes: Vec<(RecordKey, Write, Growth)>,
    messages: Vec<Command>,
    origins: Origins,
}

impl Fixture {
    fn new() -> Self {
        Self {
            records: BTreeMap::new(),
            damaged: None,
            max_growth: Growth::Data,
            grant_bytes: 1 << 20,
            budget: Budget { max_fetched_bytes: 16 << 20, max_written_bytes: 8 << 20 },
            hints: Hints::default(),
            scripts: Scripts::default(),
            seed: 0,
            now: 1_000_000,
            round_micros: 0,
            offset_micros: 0,
            commit_wait: Duration::ZERO,
            rounds: Vec::new(),
            writes: Vec::new(),
            messages: Vec::new(),
            origins: Origins::default(),
        }
    }

    /// Starts a rehearsal, and grants its first round.
    fn start(&mut self, requests: impl IntoIterator<Item = Request>) -> Rehearsal {
        self.seed += 1;
        self.rounds.clear();
        let requests = requests.into_iter().map(Arc::new).collect();
        let (mut rehearsal, needs) =
            Rehearsal::start(requests, self.budget, self.seed, self.now, &self.hints);
        self.grant(&mut rehearsal, needs);
        rehearsal
    }

    fn grant(&mut self, rehearsal: &mut Rehearsal, needs: Needs) {
        rehearsal.absorb(self.respond(needs));
    }

    /// Runs a round. Its first key decides which shard answers. Keys named `shared…` get shared
    /// locks until they are written.
    fn respond(&mut self, needs: Needs) -> Responses {
        let Needs { keys, watched, pages, queries, scans, written } = needs;
        let sent_at = Duration::from_micros(self.now);
        self.now += self.round_micros;
        let is_far = keys.first().is_some_and(|(key, _)| key.key().starts_with(b"far"));
        let max_bytes = if self.rounds.is_empty() { self.grant_bytes } else { usize::MAX };
        let mut room = max_bytes;
        let mut fetch = |key: &RecordKey, extent| match (self.records.get(key), extent) {
            (_, Extent::Nothing) => Fetched::Unread,
            _ if self.damaged.as_ref() == Some(key) => Fetched::Damaged("ERR damaged".into()),
            (None, _) => Fetched::Missing,
            (Some(entry), Extent::Whole) if entry.value.len() <= room => {
                room -= entry.value.len();
                Fetched::Whole(entry.clone())
            }
            (Some(entry), _) => Fetched::Header(entry.header()),
        };
        let grant = Grant {
            notified_classes: Default::default(),
            ticket: Ticket(is_far.into()),
            now_micros: self.now.saturating_add_signed(self.offset_micros * i64::from(is_far)),
            max_growth: self.max_growth,
            records: keys.iter().map(|(key, extent)| fetch(key, *extent)).collect(),
            versions: vec![VERSION.cast_signed(); watched.len()],
            pages: pages.iter().map(|key| fetch(key, Extent::Whole)).collect(),
            answers: vec![Bytes::from(":2\r\n"); queries.len()],
        };
        let priority = Priority { started_micros: 0, nonce: 0 };
        let mode = LockMode::Exclusive;
        let shared = keys.iter().filter(|(key, _)| key.key().starts_with(b"shared"));
        let shared = shared.map(|(key, _)| key.point()).filter(|point| !written.contains(point));
        let options = LockOptions { shared: shared.collect(), ..LockOptions::default() };
        let lock = Lock {
            ticket: None,
            priority,
            mode,
            keys,
            watched,
            pages,
            queries,
            max_bytes,
            options,
        };
        self.rounds.push(lock.clone());
        let interval = sent_at..Duration::from_micros(self.now);
        let scans = scans.into_iter().map(|scan| self.scan(scan)).collect();
        Responses {
            exchanges: vec![Exchange { lock, grant, interval }],
            scans,
            awaited: Vec::new(),
        }
    }

    fn scan(&self, scan: Scan) -> (Scan, Scanned) {
        let records = self.records.range(RecordKey::with_point(scan.start, &[])..);
        let mut records = records.filter(|(key, _)| key.database() == Some(scan.filter.database));
        let mut examined = Vec::from_iter(records.by_ref().take(scan.min_keys));
        let last = records.next().and_then(|(key, _)| key.point().previous()).unwrap_or(Point::MAX);
        let n_keys = examined.len() as u64;
        let options = scan.filter.scan_options().unwrap();
        examined.retain(|(key, entry)| {
            !scan.filter.only_counts && options.matches(key.key(), entry.kind.name()).unwrap()
        });
        let keys = examined.into_iter().map(|(key, _)| key.clone()).collect();
        let covered = RingRange::new(scan.start, last).unwrap().into();
        (scan, Scanned { covered, keys, n_keys })
    }

    fn advance(&mut self, rehearsal: &mut Rehearsal) -> Progress {
        if rehearsal.n_solo_rounds() == 0 {
            return rehearsal.run(&mut self.scripts, None);
        }
        let data = RefCell::new(self);
        let fetch = |needs, _| Some(data.borrow_mut().respond(needs));
        rehearsal.run(&mut Scripts::default(), Some(&fetch))
    }

    /// Runs a rehearsal to its end, applies its writes, and formats its verdicts.
    fn complete(&mut self, mut rehearsal: Rehearsal) -> Vec<String> {
        while let Progress::Needs(needs) = self.advance(&mut rehearsal) {
            self.grant(&mut rehearsal, needs);
        }
        self.commit_wait = rehearsal.commit_wait(Duration::from_micros(self.now));
        let Finished { verdicts, writes, origins, messages, .. } =
            rehearsal.finish(&mut self.hints);
        let locked = self.rounds.iter().flat_map(|lock| {
            lock.keys.iter().filter(|(key, _)| lock.mode_of(key.point()) == LockMode::Exclusive)
        });
        let locked: BTreeSet<_> = locked.map(|(key, _)| key).collect();
        for (key, write, _) in writes.clone() {
            assert!(key.as_page().is_some() || locked.contains(&key), "{key:?} is not locked");
            match write {
                Write::Put { value: commands::Value { kind, bytes }, expiry_ms, .. } => {
                    let entry = Entry { kind, value: bytes, expiry_ms, version: VERSION };
                    self.records.insert(key, entry);
                }
                Write::SetExpiry(at) => self.records.get_mut(&key).unwrap().expiry_ms = at,
                Write::Remove => drop(self.records.remove(&key)),
            }
        }
        self.writes = writes;
        self.messages = messages.into_iter().map(|message| message.command).collect();
        self.origins = origins;
        verdicts.iter().map(show).collect()
    }

    fn batch(&mut self, requests: impl IntoIterator<Item = Request>) -> Vec<String> {
        let rehearsal = self.start(requests);
        self.complete(rehearsal)
    }

    fn one(&mut self, request: Request) -> String {
        self.batch([request]).remove(0)
    }

    fn call(&mut self, line: &str) -> String {
        self.one(plain(line))
    }
}

/// Formats a verdict as the words of its reply, without the lengths of strings and arrays.
fn show(verdict: &Verdict) -> String {
    let (prefix, reply) = match verdict {
        Verdict::Reply(reply) => ("", reply),
        Verdict::TooLarge(reply) => ("too large ", reply),
        Verdict::Deferred => return "deferred".to_owned(),
        Verdict::Premature => return "premature".to_owned(),
    };
    let mut out = BytesMut::new();
    reply.encode(&mut out, Protocol::Resp3);
    let text = String::from_utf8_lossy(&out);
    let words: Vec<_> = text.lines().filter(|line| !line.starts_with(['$', '*', '~'])).collect();
    format!("{prefix}{}", words.join(" "))
}

fn key(name: &str) -> RecordKey {
    RecordKey::of(HASH, name.as_bytes())
}

fn command(line: &str) -> Command {
    Command::new(&line.split(' ').collect::<Vec<_>>())
}

fn plain(line: &str) -> Request {
    Request::new(CONTEXT, HASH, Body::Command(command(line)), LIMITS)
}

/// A script without declared keys, in which `call` stands for `redis.call`.
fn script(text: &str) -> Request {
    let text = format!("local call = redis.call {text}");
    Request::new(CONTEXT, HASH, Body::Command(Command::new(&["EVAL", &text, "0"])), LIMITS)
}

fn exec(watched: &[(&'static str, u64)], lines: &[&str]) -> Request {
    let watch =
        |&(key, version): &(&'static str, u64)| WatchedKey::new(key.into(), version.cast_signed());
    let commands = lines.iter().copied().map(command).collect();
    let transaction = Transaction::new(watched.iter().map(watch).collect(), commands);
    Request::new(CONTEXT, HASH, Body::Exec(transaction), LIMITS)
}

/// Numbers of 100 digits, so that ten of them fill a page.
fn elements(numbers: impl IntoIterator<Item = usize>) -> String {
    numbers.into_iter().map(|number| format!("{number:0100}")).collect::<Vec<_>>().join(" ")
}
