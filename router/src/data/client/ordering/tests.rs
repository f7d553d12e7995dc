use bytes::Bytes;
use resp::commands::lookup;
use resp::{Command, Protocol};
use ring::{HashTags, KeyHash};
use router_protocol::RequestContext;
use router_protocol::feed::point_of;
use shell::rng::SplitMix64;

use super::*;
use crate::commands::merge::Gather;
use crate::commands::request::ClientRequest;
use crate::commands::route::{Route, keyed};
use crate::commands::script_history::Fingerprint;
use crate::commands::walk::Walk;
use crate::data::client::Timing;
use crate::data::output::Output;

const HASH: KeyHash =
    KeyHash { hash_tags: HashTags::On, colocated: ring::DatabaseSet::EMPTY, database: 0 };
/// The key that this thread's transactions hold.
const HELD: &[u8] = b"held";

/// Plans a command as a router would. UNLINK stands for a split command.
fn plan(line: &str) -> (Id, Work) {
    let command = Command::new(&Vec::from_iter(line.split(' ')));
    let (spec, frame) = (lookup(command.name()).unwrap(), command.raw().clone());
    let work = match spec.id {
        Id::Publish | Id::SPublish => {
            Work::one(frame, point_of(spec.id, &command), true, Scope::Slot)
        }
        Id::FlushDb => Work::Walk(Box::new(Walk::flush(false))),
        Id::Unlink => Work::Gather(Box::new(Gather::new(spec, command, HASH))),
        _ => match keyed(&command, spec, HASH) {
            Route::One { point, writes, .. } if spec.is_script() => {
                Work::one(frame, point, writes, Scope::Script(Fingerprint::default()))
            }
            Route::One { point, writes, .. } => Work::one(frame, point, writes, Scope::Key),
            _ => Work::spanning(ClientRequest::Command(command), None),
        },
    };
    (spec.id, work)
}

/// A client whose requests stay in flight until a test completes them.
struct Client {
    pipeline: Pipeline,
    in_flight: InFlight,
    version: ClusterVersion,
}

impl Client {
    fn new(order: Order, lines: &[&str]) -> Self {
        let mut pipeline = Pipeline::default();
        for (position, line) in lines.iter().enumerate() {
            let (id, work) = plan(line);
            let timing = Timing { command: Some(id), ..Timing::default() };
            pipeline.push(Protocol::Resp2, RequestContext::anonymous(0), 0, work, timing);
            pipeline.entry(position).unwrap().order = order;
        }
        Self { pipeline, in_flight: InFlight::default(), version: ClusterVersion::NEWEST }
    }

    fn decide(&self, position: usize) -> Decision {
        let conditions = Conditions {
            routing: &Routing::new(0, HASH),
            version: self.version,
            tries_marks: true,
            is_held: |point| point == HASH.point(HELD),
        };
        decide(&self.pipeline, position, &self.in_flight, &conditions)
    }

    /// Starts all that may start. Returns how, with the sequence numbers of the commands.
    fn send(&mut self) -> Vec<(Start, Vec<usize>)> {
        let mut started = Vec::new();
        for position in 0..self.pipeline.len() {
            let start = match self.decide(position) {
                Decision::Skip => continue,
                Decision::Start(start) => start,
                _ => break,
            };
            let run = match &start {
                Start::Transaction(run) => run.clone(),
                _ => position..=position,
            };
            let sequences = Vec::from_iter(run.filter_map(|it| self.mark_sent(it, &start)));
            let is_last = matches!(start, Start::Transaction(_) | Start::Exclusive);
            started.push((start, sequences));
            if is_last {
                break;
            }
        }
        started
    }

    fn mark_sent(&mut self, position: usize, start: &Start) -> Option<usize> {
        let entry = self.pipeline.entry(position).filter(|entry| entry.has_unsent_parts())?;
        self.in_flight.add();
        if *start == Start::Pipelined {
            self.in_flight.add_traits(entry.traits());
        }
        if let Work::Gather(gather) = &mut entry.work {
            gather.take_unsent();
            gather.points().for_each(|point| self.in_flight.add_key(point, true));
        } else {
            entry.enter_transaction();
        }
        if *start == Start::Marked {
            self.in_flight.join_round();
            entry.marking.enter_round();
        }
        self.pipeline.sequence_of(position).try_into().ok()
    }

    fn complete(&mut self, sequence: usize) {
        self.in_flight.remove();
        if self.in_flight.count() == 0 {
            self.in_flight.round = None;
        }
        let position = self.pipeline.position_of(sequence as u64);
        self.pipeline.complete(position, Bytes::new().into(), &mut Output::default());
    }

    /// Describes how all commands start. A bar stands for a wait until nothing is in flight.
    fn rounds(mut self) -> String {
        let mut rounds = Vec::new();
        while !self.pipeline.is_empty() {
            let started = self.send();
            assert!(!started.is_empty(), "the pipeline is stuck");
            let describe = |(start, sequences): &(Start, Vec<usize>)| match start {
                Start::Transaction(_) => format!("run{}", sequences.len()),
                other => format!("{other:?}").to_lowercase(),
            };
            rounds.push(Vec::from_iter(started.iter().map(describe)).join(" "));
            started.into_iter().flat_map(|(_, all)| all).for_each(|it| self.complete(it));
        }
        rounds.join(" | ")
    }
}

#[test]
fn commands_are_pipelined_only_if_their_shards_keep_the_order() {
    use Order::{Bulk, PerKey, Strict};
    for (order, lines, expected) in [
        (Strict, "SET a 1", "pipelined"),
        (Strict, "SET held 1", "run1"),
        (Strict, "SET {t}a 1;EVAL s 1 {t}b;GET {t}c", "pipelined pipelined pipelined"),
        (Strict, "SET a 1;GET a;GET b", "run3"),
        (Strict, "GET a;MGET a b;HGET c f", "marked marked marked"),
        (Strict, "GET {t}a;GET {t}b", "pipelined pipelined"),
        (Strict, "GET a;GET b;SET c 1", "run3"),
        (Strict, "GET a;GET held", "run2"),
        (Strict, "GET a;SUNION a b", "run2"),
        (Strict, "GET a;EVAL_RO s 1 b", "run2"),
        (Strict, "GET a;GET b;OBJECT FREQ b", "marked marked | pipelined"),
        (PerKey, "MGET a b;GET a;SET a 1", "marked marked | pipelined"),
        (Strict, "MSET a 1 b 1;GET a", "run2"),
        (Strict, "SET a 1;SET b 1;FLUSHDB;SET a 1", "run2 | exclusive | pipelined"),
        (Strict, "SET a 1;OBJECT FREQ a;OBJECT FREQ b", "pipelined pipelined | pipelined"),
        (Strict, "UNLINK a b;UNLINK c d", "pipelined | pipelined"),
        (Strict, "PUBLISH c 1;PUBLISH d 1", "pipelined pipelined"),
        (Strict, "SET a 1;PUBLISH c 1;SET a 2;PUBLISH c 2", "run4"),
        (PerKey, "SET a 1;PUBLISH c 1;SET a 2;PUBLISH c 2", "pipelined | run3"),
        (Strict, "SET a 1;SPUBLISH a 1;SET a 2", "pipelined | pipelined pipelined"),
        (PerKey, "SET a 1;GET b;UNLINK a b;GET c", "pipelined pipelined pipelined pipelined"),
        (PerKey, "UNLINK a b;GET b", "pipelined | pipelined"),
        (PerKey, "SET a 1;EVAL s 1 a;GET a", "pipelined pipelined pipelined"),
        (PerKey, "SET b 1;SET a 1;EVAL s 1 a;GET b", "pipelined pipelined | pipelined | pipelined"),
        (PerKey, "EVAL s 1 a;GET b;EVAL s 1 a;GET b", "run3 | pipelined"),
        (PerKey, "SET a 1;MSET a 1 b 1;GET b;DEL a b", "pipelined | run3"),
        (Bulk, "UNLINK a b;UNLINK c d;SET e 1", "pipelined pipelined pipelined"),
        (Bulk, "EVAL s 1 a;EVAL s 1 b", "pipelined | pipelined"),
    ] {
        let client = Client::new(order, &Vec::from_iter(lines.split(';')));
        assert_eq!(client.rounds(), expected, "{order:?}: {lines}");
    }
}

#[test]
fn until_the_upgrade_is_finalized_only_a_lone_read_across_shards_has_marks() {
    for (lines, expected) in [(&["MGET a b"][..], "marked"), (&["GET a", "GET b"], "run2")] {
        let client = Client { version: ClusterVersion::V0_5, ..Client::new(Order::Strict, lines) };
        assert_eq!(client.rounds(), expected, "{lines:?}");
    }
}

#[test]
fn reads_become_a_transaction_after_two_rounds() {
    let mut client = Client::new(Order::Strict, &["GET a", "GET b"]);
    for start in [Start::Marked, Start::Marked, Start::Transaction(0..=1)] {
        assert_eq!(client.decide(0), Decision::Start(start));
        client.pipeline.entry(0).unwrap().marking.n_rounds += 1;
    }
}

#[test]
fn a_long_command_or_a_long_series_for_one_slot_ends_a_run() {
    let long = format!("SET c {}", "x".repeat(MAX_JOINING_BYTES));
    let client = Client::new(Order::Strict, &["SET a 1", "SET b 1", &long]);
    assert_eq!(client.rounds(), "run2 | pipelined");
    let lines = [&["INCR a"; MAX_PLAIN_COMMANDS + 2][..], &["INCR b"]].concat();
    assert_eq!(Client::new(Order::Strict, &lines).decide(0), Decision::Start(Start::Pipelined));
}

/// The keys of a command for which `per-key` promises only the order on those keys.
fn relaxed_keys(line: &str) -> Option<Vec<&str>> {
    let words = Vec::from_iter(line.split(' '));
    match words[0] {
        "GET" | "INCR" => Some(vec![words[1]]),
        "OBJECT" => Some(vec![words[2]]),
        "UNLINK" => Some(words[1..].to_vec()),
        _ => None,
    }
}

/// Whether shards execute two requests in the order sent. They do so for one slot, except that a
/// message does not wait for a commit. A split command waits for earlier requests on its keys.
fn is_kept_in_order(earlier: &str, later: &str) -> bool {
    match (plan(earlier), plan(later)) {
        ((first, Work::One { point, .. }), (second, Work::One { point: other, .. })) => {
            let is_message = |id| matches!(id, Id::Publish | Id::SPublish);
            point.slot() == other.slot() && (is_message(first) || !is_message(second))
        }
        ((_, Work::One { point, .. }), (_, Work::Gather(gather))) => {
            gather.points().any(|other| other == point)
        }
        _ => false,
    }
}

#[test]
fn random_pipelines_take_effect_as_if_their_commands_ran_one_by_one() {
    const COMMANDS: &str = "GET a;GET b;GET {a}1;GET held;MGET a b;INCR a;INCR b;INCR {a}1;\
        INCR held;MSET a 1 b 1;UNLINK a b;UNLINK b c;EVAL s 1 a;EVAL s 1 b;OBJECT FREQ a;\
        PUBLISH c 1;SPUBLISH a 1;FLUSHDB";
    let commands = Vec::from_iter(COMMANDS.split(';'));
    for seed in 0..3_000 {
        let mut random = SplitMix64::new(seed);
        let mut below = |limit: usize| usize::try_from(random.next_u64() % limit as u64).unwrap();
        let order = [Order::Strict, Order::PerKey, Order::Bulk][below(3)];
        let n_kinds = 1 + below(commands.len());
        let lines = Vec::from_iter((0..8).map(|_| commands[below(n_kinds)]));
        let mut client = Client::new(order, &lines);
        let (mut pending, mut executed) = (Vec::new(), Vec::new());
        let mut is_stalled = false;
        while !client.pipeline.is_empty() {
            if !is_stalled || pending.is_empty() {
                let started = client.send();
                is_stalled = started
                    .iter()
                    .any(|(start, _)| matches!(start, Start::Transaction(_) | Start::Exclusive));
                // A read whose keys do not change takes effect when it is sent.
                let marked = started.iter().filter(|(start, _)| *start == Start::Marked);
                executed.extend(marked.map(|(_, sequences)| sequences[0]));
                pending.extend(started);
            }
            assert!(!pending.is_empty(), "seed {seed} is stuck");
            let is_ready = |index: &usize| {
                let line = |index: usize| lines[pending[index].1[0]];
                !(0..*index).any(|earlier| is_kept_in_order(line(earlier), line(*index)))
            };
            let ready = Vec::from_iter((0..pending.len()).filter(is_ready));
            let (start, sequences) = pending.remove(ready[below(ready.len())]);
            for sequence in sequences {
                client.complete(sequence);
                executed.extend((start != Start::Marked).then_some(sequence));
            }
        }
        assert_eq!(executed.len(), lines.len(), "seed {seed}");
        for (index, &first) in executed.iter().enumerate() {
            for &passed in executed[index..].iter().filter(|passed| **passed < first) {
                let are_unrelated = relaxed_keys(lines[first])
                    .zip(relaxed_keys(lines[passed]))
                    .is_some_and(|(own, others)| own.iter().all(|key| !others.contains(key)));
                assert!(
                    order != Order::Strict && are_unrelated,
                    "seed {seed}, {order:?}: {lines:?} ran as {executed:?}"
                );
            }
        }
    }
}
