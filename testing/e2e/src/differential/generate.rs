//! Pure. Generates random test steps from ringkv's commands, with valid and invalid arguments.

use std::time::Duration;

use super::arguments::{ArgGenerator, BAD_WORDS};
use super::step::{Args, Form, Request, Step};

/// Maximum pipeline depth.
pub(super) const MAX_PIPELINE: u32 = 40;
/// TTL of the keys in an expiry step.
const EXPIRING_MS: u64 = 15;
/// How long an expiry step waits for its keys to expire.
const EXPIRING_WAIT: Duration = Duration::from_millis(40);
/// Maximum number of keys in one command.
const MAX_KEYS: u32 = 6;

/// Commands with a longer argument are not mutated.
const MAX_MUTATED_ARG_BYTES: usize = 1_000;

/// The kind of an argument, or of a group of arguments.
#[derive(Clone, Copy, Debug)]
enum Part {
    Key,
    Value,
    Number,
    Float,
    Index,
    Offset,
    Bit,
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
    Pattern,
    Keys,
    Pairs,
    SetOptions,
    GetExOptions,
    ExpireOptions,
    Word(&'static str),
}

use Part::{
    Bit, ExpireOptions, Float, GetExOptions, Index, Key, Keys, Milliseconds, Number, Offset, Pairs,
    Pattern, Seconds, SetOptions, UnixMilliseconds, UnixSeconds, Value, Word,
};

/// Command templates: relative weight, name and arguments.
const COMMANDS: &[(u32, &str, &[Part])] = &[
    (6, "GET", &[Key]),
    (10, "SET", &[Key, Value]),
    (10, "SET", &[Key, Value, SetOptions]),
    (2, "SETNX", &[Key, Value]),
    (2, "SETEX", &[Key, Seconds, Value]),
    (2, "PSETEX", &[Key, Milliseconds, Value]),
    (2, "GETSET", &[Key, Value]),
    (2, "GETDEL", &[Key]),
    (5, "GETEX", &[Key, GetExOptions]),
    (3, "MGET", &[Keys]),
    (3, "MSET", &[Pairs]),
    (2, "MSETNX", &[Pairs]),
    (4, "APPEND", &[Key, Value]),
    (2, "STRLEN", &[Key]),
    (5, "GETRANGE", &[Key, Index, Index]),
    (2, "SUBSTR", &[Key, Index, Index]),
    (4, "SETRANGE", &[Key, Offset, Value]),
    (3, "INCR", &[Key]),
    (3, "DECR", &[Key]),
    (4, "INCRBY", &[Key, Number]),
    (4, "DECRBY", &[Key, Number]),
    (2, "INCRBYFLOAT", &[Key, Float]),
    (2, "DEL", &[Keys]),
    (1, "UNLINK", &[Keys]),
    (2, "EXISTS", &[Keys]),
    (1, "TOUCH", &[Keys]),
    (2, "TYPE", &[Key]),
    (2, "RENAME", &[Key, Key]),
    (2, "RENAMENX", &[Key, Key]),
    (2, "COPY", &[Key, Key]),
    (1, "COPY", &[Key, Key, Word("REPLACE")]),
    (1, "COPY", &[Key, Key, Word("DB"), Number]),
    (1, "COPY", &[Key, Key, Word("DB"), Word("2")]),
    (2, "MOVE", &[Key, Word("2")]),
    (1, "MOVE", &[Key, Number]),
    (2, "SETBIT", &[Key, Bit, Word("1")]),
    (2, "SETBIT", &[Key, Bit, Number]),
    (2, "GETBIT", &[Key, Bit]),
    (2, "BITCOUNT", &[Key]),
    (2, "BITCOUNT", &[Key, Index, Index]),
    (2, "BITCOUNT", &[Key, Index, Index, Word("BIT")]),
    (1, "BITPOS", &[Key, Word("0")]),
    (2, "BITPOS", &[Key, Word("1"), Index]),
    (2, "BITPOS", &[Key, Word("0"), Index, Index]),
    (2, "BITPOS", &[Key, Word("1"), Index, Index, Word("BIT")]),
    (2, "BITOP", &[Word("XOR"), Key, Key, Key]),
    (1, "BITOP", &[Word("AND"), Key, Key, Key, Key]),
    (1, "BITOP", &[Word("NOT"), Key, Key]),
    (2, "BITFIELD", &[Key, Word("INCRBY"), Word("i7"), Bit, Number]),
    (
        1,
        "BITFIELD",
        &[Key, Word("SET"), Word("u13"), Word("#3"), Number, Word("GET"), Word("i64"), Bit],
    ),
    (1, "BITFIELD", &[Key, Word("OVERFLOW"), Word("SAT"), Word("INCRBY"), Word("u9"), Bit, Number]),
    (1, "BITFIELD", &[Key, Word("OVERFLOW"), Word("FAIL"), Word("SET"), Word("i9"), Bit, Number]),
    (1, "BITFIELD_RO", &[Key, Word("GET"), Word("u33"), Bit]),
    (6, "HSET", &[Key, Key, Number]),
    (1, "HSET", &[Key, Key, Number, Key]),
    (2, "HSETNX", &[Key, Key, Number]),
    (2, "HMSET", &[Key, Key, Number, Key, Number]),
    (3, "HGET", &[Key, Key]),
    (2, "HMGET", &[Key, Keys]),
    (2, "HDEL", &[Key, Keys]),
    (1, "HLEN", &[Key]),
    (1, "HEXISTS", &[Key, Key]),
    (1, "HSTRLEN", &[Key, Key]),
    (2, "HINCRBY", &[Key, Key, Number]),
    (4, "EXPIRE", &[Key, Seconds, ExpireOptions]),
    (3, "PEXPIRE", &[Key, Milliseconds, ExpireOptions]),
    (4, "EXPIREAT", &[Key, UnixSeconds, ExpireOptions]),
    (3, "PEXPIREAT", &[Key, UnixMilliseconds, ExpireOptions]),
    (3, "TTL", &[Key]),
    (3, "PTTL", &[Key]),
    (3, "EXPIRETIME", &[Key]),
    (3, "PEXPIRETIME", &[Key]),
    (3, "PERSIST", &[Key]),
    (1, "KEYS", &[Pattern]),
    (1, "DBSIZE", &[]),
    (1, "RANDOMKEY", &[]),
    (1, "PING", &[]),
    (1, "PING", &[Value]),
    (1, "ECHO", &[Value]),
    (1, "SELECT", &[Number]),
    (3, "SELECT", &[Word("0")]),
    (1, "SELECT", &[Word("2")]),
    (1, "CLIENT", &[Word("SETNAME"), Key]),
    (1, "CLIENT", &[Word("GETNAME")]),
    (1, "CLIENT", &[Word("NO-EVICT"), Word("on")]),
    (1, "CLIENT", &[Key, Value]),
    (1, "CONFIG", &[Key, Value]),
    (1, "COMMAND", &[Word("GETKEYS"), Word("MSET"), Pairs]),
    (1, "COMMAND", &[Word("GETKEYS"), Key, Keys]),
    (1, "HELLO", &[Word("2")]),
    (1, "HELLO", &[Word("3")]),
    (1, "HELLO", &[Number, Key]),
    (1, "AUTH", &[Key]),
    (1, "AUTH", &[Word("default"), Value]),
    (1, "AUTH", &[Key, Value]),
    (1, "TIME", &[]),
    (1, "NOSUCH", &[Keys]),
    (1, "SCAN", &[Number, Pattern]),
    (1, "SCAN", &[Number, Word("COUNT"), Number, Word("X")]),
    (1, "FLUSHALL", &[Value]),
];

/// Commands that probe whether a key has expired.
const PROBES: [&str; 12] = [
    "GET",
    "TTL",
    "PTTL",
    "EXISTS",
    "TYPE",
    "STRLEN",
    "INCR",
    "GETDEL",
    "PERSIST",
    "EXPIRETIME",
    "UNLINK",
    "TOUCH",
];

/// An endless generator of steps.
pub(super) struct Steps {
    random: ArgGenerator,
    n_expiring: u64,
    /// Whether to generate atomic commands on keys of several slots, which only a router accepts.
    spans_slots: bool,
}

impl Steps {
    pub(super) fn new(seed: u64, spans_slots: bool) -> Self {
        Self { random: ArgGenerator::new(seed), n_expiring: 0, spans_slots }
    }

    /// Generates the next step.
    pub(super) fn step(&mut self) -> Step {
        match self.random.below(200) {
            0..2 => self.expiring(),
            2..5 if self.spans_slots => Step::Scan(self.scan()),
            5..12 => Step::Raw(self.raw()),
            12 if self.spans_slots && self.random.once_in(10) => {
                let mode = *self.random.one_of(&["", "ASYNC", "SYNC"]);
                let name = *self.random.one_of(&["FLUSHALL", "FLUSHDB"]);
                let mut args = vec![self.random.cased(name)];
                args.extend((!mode.is_empty()).then(|| mode.as_bytes().to_vec()));
                Step::Pipeline(vec![Request::new(args)])
            }
            _ => self.pipeline(),
        }
    }

    fn pipeline(&mut self) -> Step {
        let length = 1 + self.random.below(MAX_PIPELINE);
        let mut requests = Vec::new();
        for _ in 0..length {
            let request = self.request();
            let is_last = ends_pipeline(&request.args);
            requests.push(request);
            if is_last {
                break;
            }
        }
        Step::Pipeline(requests)
    }

    fn request(&mut self) -> Request {
        loop {
            let mut args = self.command();
            // A mutation must not move a long value into a key position: ringkv limits key length.
            let is_short = args.iter().all(|word| word.len() <= MAX_MUTATED_ARG_BYTES);
            if is_short && self.random.once_in(8) {
                self.random.mutate(&mut args);
            }
            // Flushes have steps of their own, which are rare enough for keys to accumulate.
            if matches!(&args[..], [name] if name.eq_ignore_ascii_case(b"FLUSHALL")) {
                continue;
            }
            if !self.spans_slots && needs_router(&args) {
                continue;
            }
            let inline =
                self.random.once_in(30) && args.iter().map(Vec::len).sum::<usize>() < 9_000;
            return Request { args, form: if inline { Form::Inline } else { Form::Array } };
        }
    }

    fn command(&mut self) -> Args {
        let all: u32 = COMMANDS.iter().map(|(weight, ..)| weight).sum();
        let mut left = self.random.below(all);
        let chosen = COMMANDS.iter().find(|(weight, ..)| {
            let found = left < *weight;
            left = left.saturating_sub(*weight);
            found
        });
        let Some((_, name, parts)) = chosen else { return vec![b"PING".to_vec()] };
        let mut args = vec![self.random.cased(name)];
        for part in *parts {
            self.part(*part, &mut args);
        }
        args
    }

    fn part(&mut self, part: Part, args: &mut Args) {
        let random = &mut self.random;
        match part {
            Key => args.push(random.key()),
            Value => args.push(random.value()),
            Number => args.push(random.number()),
            Float => args.push(random.float()),
            Index => args.push(random.index()),
            Offset => args.push(random.offset()),
            Bit => args.push(random.bit()),
            Seconds => args.push(random.time_to_live(1)),
            Milliseconds => args.push(random.time_to_live(1_000)),
            UnixSeconds => args.push(random.unix_time(1)),
            UnixMilliseconds => args.push(random.unix_time(1_000)),
            Pattern => args.push(random.pattern()),
            Keys => (0..=random.below(MAX_KEYS)).for_each(|_| args.push(random.key())),
            Pairs => {
                (0..=random.below(MAX_KEYS))
                    .for_each(|_| args.extend([random.key(), random.value()]));
            }
            Word(word) => args.push(random.cased(word)),
            SetOptions => self.options(&["NX", "XX", "GET", "KEEPTTL"], args),
            GetExOptions => self.options(&["PERSIST"], args),
            ExpireOptions => {
                for _ in 0..self.random.below(3).saturating_sub(self.random.below(2)) {
                    let option = *self.random.one_of(&["NX", "XX", "GT", "LT"]);
                    args.push(self.random.cased(option));
                }
            }
        }
    }

    /// Appends random flags and expiry options.
    fn options(&mut self, flags: &[&str], args: &mut Args) {
        for _ in 0..self.random.below(3) {
            if self.random.once_in(2) {
                let flag = *self.random.one_of(flags);
                args.push(self.random.cased(flag));
                continue;
            }
            let (option, number) = match self.random.below(4) {
                0 => ("EX", self.random.time_to_live(1)),
                1 => ("PX", self.random.time_to_live(1_000)),
                2 => ("EXAT", self.random.unix_time(1)),
                _ => ("PXAT", self.random.unix_time(1_000)),
            };
            args.extend([self.random.cased(option), number]);
        }
    }

    fn expiring(&mut self) -> Step {
        let (mut before, mut after, mut keys) = (Vec::new(), Vec::new(), Vec::new());
        let request = |line: &str| Request::new(line.split(' ').map(|word| word.into()).collect());
        for _ in 0..4 {
            self.n_expiring += 1;
            let key = format!("fleeting{}", self.n_expiring);
            let lines = match self.random.below(5) {
                0 => format!("SET {key} 5 PX {EXPIRING_MS}"),
                1 => format!("PSETEX {key} {EXPIRING_MS} 5"),
                2 => format!("SET {key} 5\nPEXPIRE {key} {EXPIRING_MS}"),
                3 => format!("SET {key} 5\nGETEX {key} PX {EXPIRING_MS}"),
                _ => format!("SET {key} 5 EX 100\nPEXPIRE {key} {EXPIRING_MS} LT"),
            };
            before.extend(lines.lines().map(request));
            for _ in 0..3 {
                after.push(request(&format!("{} {key}", self.random.one_of(&PROBES))));
            }
            after.push(request(&format!("SET {key} 6 XX")));
            keys.push(key);
        }
        after.push(request(&format!("DEL {}", keys.join(" "))));
        after.extend(self.spans_slots.then(|| request("DBSIZE")));
        Step::Expiring { before, wait: EXPIRING_WAIT, after }
    }

    fn scan(&mut self) -> Args {
        let mut args = Args::new();
        for _ in 0..self.random.below(4) {
            match self.random.below(6) {
                0 | 1 => args.extend([self.random.cased("MATCH"), self.random.pattern()]),
                2 => {
                    let kind = self.random.word_of(&["string", "list", "nosuch", "STRING"]);
                    args.extend([self.random.cased("TYPE"), kind]);
                }
                3 => args.extend([self.random.cased("COUNT"), self.random.number()]),
                4 => {
                    let count = 1 + self.random.below(50);
                    args.extend([self.random.cased("COUNT"), count.to_string().into_bytes()]);
                }
                _ if self.random.once_in(4) => {
                    args.push(self.random.word_of(&BAD_WORDS));
                }
                _ => {}
            }
        }
        args
    }

    /// Generates raw frames, some of them malformed.
    fn raw(&mut self) -> Vec<u8> {
        let starts: [&[u8]; 22] = [
            b"*x\r\n",
            b"*1\r\n#3\r\n",
            b"*1\r\n$x\r\n",
            b"*1\r\n$-1\r\n",
            b"*-1\r\n",
            b"*0\r\n",
            b"\r\n",
            b"*1\r\n$4\r\nPINGx\r\n",
            b"*2147483648\r\n",
            b"*1\r\n$536870913\r\n",
            b"PING\r\n",
            b"PING \"a\\x41\"\r\n",
            b"PING \"a\r\n",
            b"PING 'a'b\r\n",
            b"  PING   a  \r\n",
            b"\tPING\r\n",
            b"*1\r\n$04\r\nPING\r\n",
            b"$4\r\nPING\r\n",
            b"+PING\r\n",
            b"GET k1 k2\r\n",
            b"*+1\r\n$4\r\nPING\r\n",
            b"PING\n",
        ];
        let (mut bytes, mut is_damaged) = (Vec::new(), false);
        for _ in 0..1 + self.random.below(4) {
            match self.random.below(3) {
                0 => bytes.extend_from_slice(self.random.one_of::<&[u8]>(&starts)),
                1 => bytes.extend(
                    Request::new(vec![b"PING".to_vec(), self.random.some_bytes(30)]).encode(),
                ),
                _ => {
                    let args = vec![b"GET".to_vec(), self.random.key()];
                    let mut frame = Request::new(args).encode();
                    if self.random.once_in(3) {
                        let len = u32::try_from(frame.len()).unwrap_or(u32::MAX);
                        let index = self.random.below(len) as usize;
                        frame[index] = *self.random.one_of(b"\r\n $*0192x-");
                        is_damaged = true;
                    }
                    bytes.extend(frame);
                }
            }
        }
        if is_damaged {
            // An argument may now be read as an inline command. If that contains a NUL, Redis never
            // finds the end of its line, and stops replying.
            bytes.iter_mut().filter(|byte| **byte == 0).for_each(|byte| *byte = 1);
        }
        if self.random.once_in(3) {
            bytes.extend_from_slice(b"QUIT\r\nPING\r\n");
        }
        bytes
    }
}

/// Whether the servers may rightly hold different data after the command, because they round or
/// pick differently. ringkv's data must then be adjusted before the next command.
pub(super) fn ends_pipeline(args: &[Vec<u8>]) -> bool {
    let name = args.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
    matches!(name.as_slice(), b"INCRBYFLOAT" | b"SPOP")
}

/// Whether the command is atomic, and has a key without the shared hash tag.
fn needs_router(args: &[Vec<u8>]) -> bool {
    let name = args.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
    let is_untagged = |key: &Vec<u8>| !key.starts_with(b"{t}");
    match name.as_slice() {
        b"RENAME" | b"RENAMENX" | b"COPY" => args.iter().skip(1).take(2).any(is_untagged),
        b"KEYS" | b"SCAN" | b"DBSIZE" | b"RANDOMKEY" | b"FLUSHDB" | b"FLUSHALL" => true,
        b"BITOP" => args.iter().skip(2).any(is_untagged),
        b"MSETNX" => args.iter().skip(1).step_by(2).any(is_untagged),
        _ => false,
    }
}
