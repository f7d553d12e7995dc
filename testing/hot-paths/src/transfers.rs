//! Shell. Benchmarks of a transaction across shards, which moves money between two accounts. The
//! setup records the exchange between both sides, and each case replays it against one of them.
//!
//! The router's side covers rehearsal, commit and encoding, but not scheduling or connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commands::Growth;
use kvnode::hot_paths::BenchShard;
use resp::redis::Transaction;
use resp::{Command, Value};
use ring::{HashTags, KeyHash, Point};
use router_protocol::RequestContext;
use runner::{
    Body, Budget, Exchange, Hints, Limits, Progress, Rehearsal, Request, Responses, Scripts,
};
use transactions::{Commit, Lock, LockMode, LockOptions, Part, Priority, Response, TransactionId};

use crate::inputs::each;
use crate::{Case, Operation, shards};

const ID: TransactionId = TransactionId(1);
/// An account on each shard.
const ACCOUNTS: [&str; 2] = ["account:1", "account:2"];
const MAX_BYTES: usize = 1 << 24;
const BUDGET: Budget = Budget { max_fetched_bytes: MAX_BYTES, max_written_bytes: MAX_BYTES };
const LIMITS: Limits = Limits {
    documents: ring::DatabaseSet::ALL,
    closed: router_protocol::settings::Closed::NONE,
    allows_prefix: true,
    pages_strings: true,
    max_value_bytes: MAX_BYTES,
    max_reply_bytes: MAX_BYTES,
    max_working_bytes: MAX_BYTES,
    max_atomic_bytes: MAX_BYTES,
    max_transaction_time: Duration::from_secs(60),
};

pub(crate) const CASES: &[Case] = &[
    Case::short("transaction/coordinate a transfer on 2 shards", replay_router),
    Case::short("transaction/execute the steps of both shards", replay_shards),
];

/// A request to a shard, and the payload of its response.
struct Step {
    shard: usize,
    request: Command,
    response: Bytes,
}

fn replay_router() -> Operation {
    let mut router = Router::new();
    each([record(&mut bank())], move |steps| {
        let mut steps = steps.iter();
        router.transfer(|shard, frame| {
            let step = steps.next().expect("a recorded step");
            assert!(shard == step.shard && frame == step.request.raw());
            step.response.clone()
        });
        assert!(steps.next().is_none());
    })
}

fn replay_shards() -> Operation {
    let mut shards = bank();
    let done = [&Response::Done.encode()[..], b"\r\n"].concat();
    each([record(&mut shards)], move |steps| {
        shards.iter_mut().for_each(BenchShard::reset_random);
        for (index, step) in steps.iter().enumerate() {
            let reply = execute(&mut shards[step.shard], &step.request);
            // The grants vary, but the later steps succeed only with their tickets.
            assert!(index < ACCOUNTS.len() || reply.ends_with(&done));
        }
    })
}

/// Two shards, each with its account.
fn bank() -> [BenchShard; 2] {
    ACCOUNTS.map(|account| {
        let mut shard = shards::shard();
        execute(&mut shard, &Command::new(&["SET", account, "500"]));
        shard
    })
}

/// Runs a command, commits its writes, and returns its reply.
fn execute<'a>(shard: &'a mut BenchShard, command: &Command) -> &'a [u8] {
    assert!(shard.run(command));
    shard.seal();
    shard.reply()
}

fn record(shards: &mut [BenchShard; 2]) -> Vec<Step> {
    let mut steps = Vec::new();
    Router::new().transfer(|shard, frame| {
        let request = Command::from_frame(&frame).expect("a command");
        let reply = Bytes::copy_from_slice(execute(&mut shards[shard], &request));
        let response = Value::parse(&reply).expect("RESP").as_bytes().expect("a payload").clone();
        steps.push(Step { shard, request, response: response.clone() });
        response
    });
    steps
}

/// Each shard gets the keys in one half of the ring.
const fn owner(point: Point) -> usize {
    (point.0 >> (u128::BITS - 1)) as usize
}

struct Router {
    body: Body,
    hints: Hints,
    scripts: Scripts,
}

impl Router {
    fn new() -> Self {
        let [source, target] = ACCOUNTS;
        let commands =
            vec![Command::new(&["DECRBY", source, "10"]), Command::new(&["INCRBY", target, "10"])];
        let body = Body::Exec(Transaction::new(Vec::new(), commands));
        Self { body, hints: Hints::default(), scripts: Scripts::default() }
    }

    /// Runs one transaction. `send` delivers a frame to a shard, and returns the response.
    fn transfer(&mut self, mut send: impl FnMut(usize, Bytes) -> Bytes) {
        let mut ask = |shard, frame| Response::decode(&send(shard, frame)).expect("a response");
        let hash = KeyHash { hash_tags: HashTags::On, ..KeyHash::default() };
        let request =
            Arc::new(Request::new(RequestContext::anonymous(0), hash, self.body.clone(), LIMITS));
        let (mut rehearsal, needs) = Rehearsal::start(vec![request], BUDGET, 0, 0, &self.hints);
        let mut parts = Vec::new();
        let mut responses = Responses::default();
        for shard in 0..ACCOUNTS.len() {
            let keys = needs.keys.iter().filter(|(key, _)| owner(key.point()) == shard);
            let lock = Lock {
                ticket: None,
                priority: Priority { started_micros: 0, nonce: 0 },
                mode: LockMode::Exclusive,
                keys: keys.cloned().collect(),
                watched: Vec::new(),
                pages: Vec::new(),
                queries: Vec::new(),
                max_bytes: MAX_BYTES,
                options: LockOptions::default(),
            };
            let Response::Granted(grant) =
                ask(shard, lock.encode(ID, ring::ClusterVersion::NEWEST))
            else {
                unreachable!("nothing competes for the locks");
            };
            parts.push(Part {
                shard,
                ticket: grant.ticket,
                writes: Vec::new(),
                growth: Growth::Data,
            });
            responses.exchanges.push(Exchange {
                lock,
                grant,
                interval: Duration::ZERO..Duration::MAX,
            });
        }
        rehearsal.absorb(responses);
        // Unlike `run_briefly`, this does not give up when callgrind slows it down.
        assert!(matches!(rehearsal.run(&mut self.scripts, None), Progress::Done));
        let finished = rehearsal.finish(&mut self.hints);
        for (key, write, _) in finished.writes {
            parts[owner(key.point())].writes.push((key, write));
        }
        let mut commit = Commit::<usize, ()>::new(parts, finished.messages, finished.origins);
        while let round = commit.requests(owner)
            && !round.is_empty()
        {
            let responses = round.iter().map(|(shard, step)| {
                Ok(ask(*shard, step.encode(ID, ring::ClusterVersion::NEWEST)))
            });
            commit.advance(responses.collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use transactions::Request::{self, Commit, Finish, Forget, Lock, Prepare};

    use super::*;

    #[test]
    fn the_transfer_commits_on_both_shards_in_two_phases() {
        let mut shards = bank();
        let decode = |step: Step| Request::decode(&step.request.arg_bytes(1).unwrap()).unwrap().1;
        let steps: Vec<_> = record(&mut shards).into_iter().map(decode).collect();
        let is_two_phase = matches!(
            steps[..],
            [Lock(_), Lock(_), Prepare { .. }, Commit { .. }, Finish { .. }, Forget { .. }]
        );
        assert!(is_two_phase, "{steps:?}");
        for (shard, balance) in [b"$3\r\n490\r\n", b"$3\r\n510\r\n"].into_iter().enumerate() {
            let get = Command::new(&["GET", ACCOUNTS[shard]]);
            assert_eq!(execute(&mut shards[shard], &get), balance);
        }
    }
}
