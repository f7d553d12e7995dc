//! Shell. A data thread without sockets, which lets `testing/hot-paths` measure the whole path from
//! a client's command to its reply.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use resp::commands::{Rights, Rules};
use resp::{Command, CommandDecoder, Decoded, Limits, Protocol, ReplyDecoder, Value};
use ring::{KeyHash, Point, Ring, RingDocument};
use router_protocol::read_header;
use shell::clock::SystemClock;
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::commands::route::{Route, route};
use crate::commands::scripts::SharedScripts;
use crate::data::client::{Client, Sink};
use crate::data::dispatch::DispatchContext;
use crate::data::thread::Thread;
use crate::data::upstream::Upstream;
use crate::data::worker::Worker;
use crate::routing::table::{Owner, ShardIndex, ShardInfo, Table};
use crate::state::RouterState;
use crate::{Config, OptionValues, PipelineOrder, Source};

/// Buffer space reserved for each read.
const READ_BYTES: usize = 64 * 1024;

/// A data thread with one client and a connection to each shard.
pub struct WorkerFixture {
    worker: Rc<Worker>,
    client: Rc<Client>,
    shards: Vec<ShardLink>,
    now: Instant,
    /// Holds the connection tasks, which are never run.
    _tasks: LocalSet,
}

struct ShardLink {
    upstream: Rc<Upstream>,
    decoder: ReplyDecoder,
    input: BytesMut,
}

/// A batch of client commands and the shards' recorded replies.
pub struct Round {
    commands: Bytes,
    /// Indexed by shard.
    replies: Vec<Bytes>,
}

impl WorkerFixture {
    /// Creates a relay to the shards of this ring, each of which serves its assigned ranges.
    ///
    /// # Panics
    /// Panics if the document does not describe a valid ring.
    pub fn new(document: &RingDocument) -> Self {
        let address = ([127, 0, 0, 1], 0).into();
        let config = Config::new(address, address, Source::Coordinator(String::new()));
        // Transactions across shards need tasks, which never run here.
        let pipeline_order = PipelineOrder::PerKey;
        let options = OptionValues { split_multi_key: true, pipeline_order, ..config.options };
        let config = Arc::new(Config { threads: 1, options, ..config });
        let router = Arc::new(RouterState::new(&config).expect("valid histogram bounds"));
        let (clock, scripts) = (Arc::new(SystemClock::new()), SharedScripts::new(usize::MAX).0);
        let worker = Worker::new(
            Thread::new(0, config, router, clock, scripts),
            crate::data::rename::spawn,
            crate::data::function_store::spawn,
            crate::data::client_task::call_in,
            crate::data::dispatch::deliver,
        );
        let tasks = LocalSet::new();
        let inside = tasks.enter();
        worker.install(Arc::new(table(document)));
        drop(inside);
        let shards = worker.upstreams().into_iter().map(|upstream| ShardLink {
            upstream,
            decoder: ReplyDecoder::new(worker.thread.reply_limits()),
            input: BytesMut::new(),
        });
        let shards = shards.collect();
        let client = Client::new(Sink::Once(None), &worker.thread);
        Self { worker, client, shards, now: Instant::now(), _tasks: tasks }
    }

    /// Gives the client these ACL rules in place of the role `admin`.
    ///
    /// # Panics
    /// Panics if the rules are invalid.
    pub fn restrict(&self, rules: &str) {
        let rights = Rights::with_rules(Rules::parse(rules).expect("valid rules"));
        self.client.state.borrow_mut().session.set_rights(rights);
    }

    /// Returns the index of the shard that a single-key command is routed to.
    pub fn shard_of(&self, command: &Command) -> Option<u32> {
        let max_keys_bytes = self.worker.thread.config.keys_reply_bytes_max;
        let state = self.client.state.borrow();
        match route(
            command,
            state.session.rights(),
            KeyHash::default(),
            || Point::MIN,
            max_keys_bytes,
        ) {
            Route::One { point, .. } => {
                self.worker.owner(point, true).ok().map(|owned| owned.shard)
            }
            _ => None,
        }
    }

    /// Sends the commands once, and records the replies that the closure produces for each shard.
    pub fn record(
        &mut self,
        commands: impl Into<Bytes>,
        respond: impl Fn(&Command) -> Value,
    ) -> Round {
        let commands = commands.into();
        self.receive(&commands);
        let mut replies = Vec::new();
        for shard in &self.shards {
            let mut sent = BytesMut::new();
            shard.upstream.write(self.now, |bytes| sent.extend_from_slice(bytes));
            let mut decoder = CommandDecoder::new(Limits::default());
            let mut out = BytesMut::new();
            while read_header(&mut sent, &decoder, &mut None)
                && let Ok(Some(Decoded::Command(command))) = decoder.decode(&mut sent)
            {
                respond(&command).encode(&mut out, Protocol::Resp2);
            }
            replies.push(out.freeze());
        }
        self.deliver_replies(&replies);
        Round { commands, replies }
    }

    /// Replays a round: dispatches the commands, feeds in the shards' replies, and writes the
    /// client's output. Returns whether every command got its reply.
    pub fn run(&mut self, round: &Round) -> bool {
        self.receive(&round.commands);
        for shard in &self.shards {
            shard.upstream.write(self.now, |bytes| {
                std::hint::black_box(bytes);
            });
        }
        self.deliver_replies(&round.replies);
        self.client.state.borrow().is_idle()
    }

    /// Dispatches `bytes` as if the client had sent them.
    fn receive(&self, bytes: &[u8]) {
        let mut state = self.client.state.borrow_mut();
        state.connection.input().reserve(READ_BYTES);
        state.connection.input().extend_from_slice(bytes);
        state.pump(&DispatchContext { client: &self.client, worker: &self.worker, now: self.now });
    }

    fn deliver_replies(&mut self, replies: &[Bytes]) {
        for (shard, reply) in self.shards.iter_mut().zip(replies) {
            if reply.is_empty() {
                continue;
            }
            let ShardLink { upstream, decoder, input } = shard;
            input.reserve(READ_BYTES);
            input.extend_from_slice(reply);
            let taken = upstream.process_replies(decoder, input);
            assert!(taken.is_ok(), "the replies match the requests");
        }
    }
}

/// Builds a table in which every shard claims the ranges that the document assigns to it.
fn table(document: &RingDocument) -> Table {
    let ring = Ring::from_document(document).expect("the document describes a ring");
    let address = |name: &str| ShardInfo {
        name: name.into(),
        address: format!("{name}:1").into(),
        incarnation: None,
    };
    let shards: Vec<ShardInfo> =
        document.members.iter().map(|member| address(&member.name)).collect();
    let index: BTreeMap<&str, ShardIndex> =
        shards.iter().map(|shard| &*shard.name).zip(0..).collect();
    let owner = |name: &String| Owner::Claimed { shard: index[&**name], epoch: 1, frozen: false };
    let owners = ring.assignment().iter().map(|(range, name)| (range, owner(name))).collect();
    let ring_epoch = document.epoch;
    Table { ring_epoch, shards, owners, ..Table::default() }
}
