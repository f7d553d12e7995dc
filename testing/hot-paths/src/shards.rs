//! Shell. Benchmarks of a shard: commands on an in-memory engine, and the encodings of records on
//! disk and in handoff streams. The only I/O is the shard's clock file, written during setup.

use std::hint::black_box;

use bytes::Bytes;
use kvnode::hot_paths::{BenchShard, Chunk};
use resp::Command;
use resp::redis::Transaction;
use store::{Kind, Record, RecordKey};
use tempfile::TempDir;

use crate::inputs::{self, N_INPUTS, VALUE, each};
use crate::{Case, Operation};

/// Number of records per handoff frame.
const N_RECORDS: u32 = 100;
/// Number of members of the sorted set, which is large enough to be stored in pages.
const N_MEMBERS: u32 = 4_096;
/// A rate limiter. Its arguments are the capacity, the tokens per millisecond and the time. It
/// returns the remaining tokens, or null if there are none.
const TOKEN_BUCKET: &str = "\
    local capacity, rate, now = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
    local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'time')
    local refill = (now - (tonumber(bucket[2]) or now)) * rate
    local tokens = math.min(capacity, (tonumber(bucket[1]) or capacity) + refill)
    if tokens < 1 then return false end
    redis.call('HSET', KEYS[1], 'tokens', tokens - 1, 'time', now)
    redis.call('PEXPIRE', KEYS[1], math.ceil(capacity / rate))
    return tokens - 1";

pub(crate) const CASES: &[Case] = &[
    Case::short("shard/GET a committed record", || routed(shard(), (0..N_INPUTS).map(inputs::get))),
    Case::short("shard/GET a pending record", || routed(pending(), (0..N_INPUTS).map(inputs::get))),
    Case::short("shard/SET over a pending record", || {
        routed(pending(), (0..N_INPUTS).map(inputs::set))
    }),
    Case::short("shard/INCR a pending record", || {
        routed(shard(), [Command::new(&["INCR", "counter"])])
    }),
    Case::short("shard/EVAL a lock release", || run(shard(), (0..N_INPUTS).map(inputs::release))),
    Case::short("shard/EVAL a token bucket", || run(shard(), (0..N_INPUTS).map(take_token))),
    Case::short("shard/EVAL a job of a queue", || run(shard(), [process_job()])),
    Case::short("shard/ZADD a new score among 4096 members", change_score),
    Case::short("shard/ZRANGE 10 of 4096 members", read_ranks),
    Case::short("shard/EXEC a SET and a GET", || run(shard(), (0..N_INPUTS).map(exec))),
    Case::long("shard/MGET 16 committed records", || run(shard(), [inputs::mget(16)])),
    Case::long("shard/SET 16 records and commit them", set_and_commit),
    Case::short("shard/record key of 16 bytes", || {
        each(inputs::keys(), |key| _ = black_box(RecordKey::new(key.as_bytes())))
    }),
    Case::short("shard/encode a record of 100 bytes", || {
        each([record()], |record| _ = black_box(record.encode()))
    }),
    Case::short("shard/decode a record of 100 bytes", decode_record),
    Case::long("shard/encode 100 records for a handoff", || {
        each([chunk()], |chunk| _ = black_box(chunk.encode()))
    }),
    Case::long("shard/decode 100 records of a handoff", || {
        each([chunk().encode()], |sent| assert_eq!(Chunk::n_records(sent), N_RECORDS as usize))
    }),
];

/// A shard with a committed value for each key.
pub(crate) fn shard() -> BenchShard {
    let directory = TempDir::new().expect("cannot create a temporary directory");
    let mut shard = BenchShard::new(directory.path());
    set_all(&mut shard);
    shard.seal();
    shard
}

/// A shard with both a committed and an uncommitted value for each key.
fn pending() -> BenchShard {
    let mut shard = shard();
    set_all(&mut shard);
    shard
}

fn set_all(shard: &mut BenchShard) {
    (0..N_INPUTS).for_each(|n| assert!(shard.run(&inputs::set(n))));
}

fn run(mut shard: BenchShard, commands: impl IntoIterator<Item = Command>) -> Operation {
    each(commands, move |command| assert!(shard.run(command)))
}

/// Like [`run`], for commands on one key, which come with its point.
fn routed(mut shard: BenchShard, commands: impl IntoIterator<Item = Command>) -> Operation {
    let requests = commands.into_iter().map(|command| (BenchShard::header_of(&command), command));
    each(requests, move |(header, command)| assert!(shard.run_routed(header, command)))
}

/// A transaction as a router sends it.
fn exec(number: u32) -> Command {
    let commands = inputs::transaction(number).into_iter().skip(1).take(2);
    router_protocol::exec(&Transaction::new(Vec::new(), commands.collect()))
}

fn take_token(number: u32) -> Command {
    let key = format!("bucket:{number:09}");
    Command::new(&["EVAL", TOKEN_BUCKET, "1", &key, "900000", "10", "1700000000000"])
}

/// A comment makes the script as long as those of BullMQ.
fn process_job() -> Command {
    let script = format!("{}{}", include_str!("job.lua"), "-".repeat(32 << 10));
    let keys = ["id", "meta", "wait", "active", "marker", "completed", "events"]
        .map(|name| format!("{{mail}}:{name}"));
    let options = b"\x83\xa4name\xa4send\xa5token\xa6worker\xa5lease\x1e";
    let mut words = Vec::from(["EVAL", script.as_str(), "7"].map(str::as_bytes));
    words.extend(keys.iter().map(String::as_bytes));
    words.extend_from_slice(&[b"{mail}:".as_slice(), &VALUE, options]);
    Command::new(&words)
}

/// A shard with a committed sorted set, in which the score of each member is its number.
fn leaderboard() -> BenchShard {
    let mut shard = shard();
    let members: Vec<_> =
        (0..N_MEMBERS).map(|number| [number.to_string(), inputs::key(number)]).collect();
    // Under callgrind, a single command could exceed the limit on CPU time.
    for batch in members.chunks(64) {
        let words = [&["ZADD", "board"].map(String::from), batch.as_flattened()].concat();
        assert!(shard.run(&Command::new(&words)));
    }
    shard.seal();
    shard
}

/// Evenly spaced numbers of members.
fn sampled_members() -> impl Iterator<Item = u32> {
    (0..N_INPUTS).map(|number| number * (N_MEMBERS / N_INPUTS))
}

/// Moves members to the other half of the ranking, and then back.
fn change_score() -> Operation {
    let mut shard = leaderboard();
    let commands = [N_MEMBERS / 2, 0].into_iter().flat_map(|offset| {
        sampled_members().map(move |member| {
            let score = ((member + offset) % N_MEMBERS).to_string();
            Command::new(&["ZADD", "board", "XX", "CH", &score, &inputs::key(member)])
        })
    });
    each(commands, move |command| assert!(shard.run(command) && shard.reply() == b":1\r\n"))
}

fn read_ranks() -> Operation {
    let mut shard = leaderboard();
    let commands = sampled_members()
        .map(|rank| Command::new(&["ZRANGE", "board", &rank.to_string(), &(rank + 9).to_string()]));
    each(commands, move |command| {
        assert!(shard.run(command) && shard.reply().starts_with(b"*10\r\n"));
    })
}

fn set_and_commit() -> Operation {
    let mut shard = shard();
    let commands = (0..N_INPUTS).map(inputs::set);
    let requests = Vec::from_iter(commands.map(|it| (BenchShard::header_of(&it), it)));
    let batches: Vec<_> = requests.chunks(16).map(<[_]>::to_vec).collect();
    each(batches, move |requests| {
        requests.iter().for_each(|(header, command)| assert!(shard.run_routed(header, command)));
        shard.seal();
    })
}

fn record() -> Record {
    Record {
        version: 1 << 56,
        expiry_ms: None,
        kind: Kind::String,
        value: Some(VALUE.to_vec().into()),
    }
}

/// Does not use `each`, whose overhead would distort such a small instruction count.
fn decode_record() -> Operation {
    let encoded = record().encode();
    Box::new(move || assert!(black_box(Record::decode(black_box(&encoded).clone())).is_ok()))
}

fn chunk() -> Chunk {
    let encoded = record().encode();
    // Allocate each record separately, as a scan does.
    let copy = || Bytes::copy_from_slice(&encoded);
    let records = (0..N_RECORDS).map(|n| (RecordKey::new(inputs::key(n).as_bytes()), copy()));
    Chunk::new(records.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_bucket_stores_its_tokens_with_a_ttl() {
        let mut shard = shard();
        for (command, reply) in [
            (take_token(0), ":899999\r\n"),
            (take_token(0), ":899998\r\n"),
            (Command::new(&["PTTL", "bucket:000000000"]), ":90000\r\n"),
        ] {
            assert!(shard.run(&command));
            assert_eq!(shard.reply(), reply.as_bytes());
        }
    }
}
