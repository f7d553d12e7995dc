//! Shell. Benchmarks of a router's path from request bytes to reply bytes, without sockets. The
//! router reads the clock once, during setup.

use resp::{Command, Value};
use router::hot_paths::{Round, WorkerFixture};

use crate::inputs::{self, N_INPUTS, VALUE, each};
use crate::{Case, Operation};

const N_SHARDS: u128 = 5;

pub(crate) const CASES: &[Case] = &[
    Case::short("router/find the shard of a GET", find),
    Case::short("router/relay a GET", || relay((0..N_INPUTS).map(inputs::get), 1)),
    Case::short("router/relay a GET under ACL rules", || get_under("~* &* +@all -@dangerous")),
    Case::short("router/relay a GET under three key patterns", || {
        get_under("~shop:* %R~catalog:* ~user:* +@all -@dangerous")
    }),
    Case::short("router/relay a SET of 100 bytes", || relay((0..N_INPUTS).map(inputs::set), 1)),
    Case::long("router/relay 16 GETs of one client", || relay((0..N_INPUTS).map(inputs::get), 16)),
    Case::long("router/relay 100 SETs of one client", || relay((0..100).map(inputs::set), 100)),
    Case::short("router/relay an EVAL", || relay((0..N_INPUTS).map(inputs::release), 1)),
    Case::short("router/relay a transaction of SET and GET", || {
        relay((0..N_INPUTS).flat_map(inputs::transaction), 4)
    }),
    Case::long("router/relay an MGET of 16 keys", || relay([inputs::mget(16)], 1)),
];

fn relay_of() -> WorkerFixture {
    WorkerFixture::new(&inputs::document(N_SHARDS).bootstrapped())
}

fn find() -> Operation {
    let relay = relay_of();
    each((0..N_INPUTS).map(inputs::get), move |get| assert!(relay.shard_of(get).is_some()))
}

/// Each operation relays the next batch of commands as one pipeline.
fn relay(commands: impl IntoIterator<Item = Command>, batch_size: usize) -> Operation {
    relay_through(relay_of(), commands, batch_size)
}

fn get_under(rules: &str) -> Operation {
    let relay = relay_of();
    relay.restrict(rules);
    relay_through(relay, (0..N_INPUTS).map(inputs::get), 1)
}

fn relay_through(
    mut relay: WorkerFixture,
    commands: impl IntoIterator<Item = Command>,
    batch_size: usize,
) -> Operation {
    let commands: Vec<Command> = commands.into_iter().collect();
    let rounds: Vec<Round> = commands
        .chunks(batch_size)
        .map(|commands| relay.record(inputs::pipeline(commands.iter().cloned()), shard_reply))
        .collect();
    each(rounds, move |round| assert!(relay.run(round)))
}

/// The reply of a shard on which every key exists.
fn shard_reply(command: &Command) -> Value {
    let value = || Value::Bulk(Some(VALUE.to_vec().into()));
    match command.name() {
        b"GET" => value(),
        b"EVAL" => Value::Integer(0),
        b"RINGKV.EXEC" => Value::Array(Some(vec![Value::Simple("OK".into()), value()])),
        b"MGET" => Value::Array(Some(vec![value(); command.len() - 1])),
        _ => Value::Simple("OK".into()),
    }
}
