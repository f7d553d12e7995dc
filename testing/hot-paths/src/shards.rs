//! Shell. Benchmarks of a shard: commands on an in-memory engine, and the encodings of records on
//! disk and in handoff streams. The only I/O is the shard's clock file, written during setup.

use std::hint::black_box;

use bytes::Bytes;
use kvnode::hot_paths::{BenchShard, Chunk};
use resp::Command;
use resp::redis::Transaction;
use shard_api::router_protocol;
use store::{Kind, Record, RecordKey};
use tempfile::TempDir;

use crate::inputs::{self, N_INPUTS, VALUE, each};
use crate::{Case, Operation};

/// Number of records per handoff frame.
const N_RECORDS: u32 = 100;

pub(crate) const CASES: &[Case] = &[
    Case::short("shard/GET a committed record", || run(shard(), (0..N_INPUTS).map(inputs::get))),
    Case::short("shard/GET a pending record", || run(pending(), (0..N_INPUTS).map(inputs::get))),
    Case::short("shard/SET over a pending record", || {
        run(pending(), (0..N_INPUTS).map(inputs::set))
    }),
    Case::short("shard/INCR a pending record", || {
        run(shard(), [Command::new(&["INCR", "counter"])])
    }),
    Case::short("shard/EVAL a lock release", || run(shard(), (0..N_INPUTS).map(inputs::release))),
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
fn shard() -> BenchShard {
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

/// A transaction as a router sends it.
fn exec(number: u32) -> Command {
    let commands = inputs::transaction(number).into_iter().skip(1).take(2);
    router_protocol::exec(&Transaction::new(Vec::new(), commands.collect()))
}

fn set_and_commit() -> Operation {
    let mut shard = shard();
    let commands: Vec<Command> = (0..N_INPUTS).map(inputs::set).collect();
    let batches: Vec<_> = commands.chunks(16).map(<[_]>::to_vec).collect();
    each(batches, move |commands| {
        commands.iter().for_each(|command| assert!(shard.run(command)));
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
