mod access;
mod cold_reads;
mod deliveries;
mod encryption;
mod memory;
mod output;
mod pressure;
mod shutdown;
mod sockets;
mod transactions;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ::handoff::ClusterId;
use bytes::BytesMut;
use engine::FaultyEngine;
use net::{Stream, TcpStream, Tls};
use resp::{Command, Limits, ReplyDecoder, Value};
use ring::RingRange;
use router_protocol::execution::ExecutionTime;
use shell::clock::SystemClock;
use shell::drain::Drain;
use store::{RecordKey, Store};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet};

use crate::app::{self, Listeners, Parts};
use crate::config::{Addresses, Config};
use crate::control::{self, OpenedVolume};
use crate::executor::{Admission, ControlRequest, ControlSender, RangeTable};
use crate::metrics::Metrics;
use crate::ownership::RingSource;

/// A shard's data thread over an in-memory store.
struct Harness {
    address: String,
    engine: Arc<FaultyEngine>,
    requests: ControlSender,
    drain: Drain,
    metrics: Arc<Metrics>,
    server: JoinHandle<std::io::Result<()>>,
    /// The handshake command that a router sends to this shard.
    hello: String,
    _opened: OpenedVolume,
    _dir: TempDir,
}

/// Small size limits, and timeouts that no test reaches.
fn config() -> Config {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let ring_source = RingSource::Coordinator(String::new());
    let addresses = Addresses { resp: any, http: any, peer: any, ring_source };
    Config {
        value_bytes_max: 1 << 20,
        reply_bytes_max: 8 << 20,
        pending_bytes_max: 8 << 20,
        clients_max: 8,
        output_bytes_pause: 64 << 10,
        ahead_bytes_max: 64 << 20,
        stall_wait: Duration::from_secs(60),
        unread_wait: Duration::from_secs(60),
        hold_wait: Duration::from_secs(60),
        drain_wait: Duration::from_secs(120),
        ..Config::new("kv-0".into(), ClusterId(9), PathBuf::new(), addresses)
    }
}

/// Runs a test against a server, in a runtime like that of the data thread.
fn with_server(config: Config, test: impl AsyncFnOnce(&Harness)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = runtime.expect("a runtime").block_on(LocalSet::new().run_until(async {
        let limited = async {
            let server = Harness::start(config).await;
            test(&server).await;
            server.finish().await;
        };
        tokio::time::timeout(testkit::TIMEOUT, limited).await
    }));
    ended.expect("the test finishes in time");
}

/// Moves the clock of the server and the test forward, which counts towards the test's timeout.
async fn skip_time(duration: Duration) {
    tokio::time::pause();
    tokio::time::advance(duration).await;
    tokio::time::resume();
}

impl Harness {
    async fn start(config: Config) -> Self {
        let dir = TempDir::new().expect("a directory");
        let config = Config { data_dir: dir.path().to_owned(), ..config };
        let engine = Arc::new(FaultyEngine::default());
        let on_failure = Arc::new(|error: &_| panic!("the store failed: {error}"));
        let store = Store::with_engine(Arc::clone(&engine) as Arc<_>, config.store, on_failure);
        let wall = Arc::new(SystemClock::new());
        let lock = control::lock(&config).expect("the directory lock");
        let opened = control::open_parts(&config, lock, wall, |_| Ok(store.expect("a store")));
        let opened = opened.expect("a directory");
        let listeners = Listeners::open(&config).expect("free ports");
        let address = listeners.addresses().expect("its addresses").resp;
        let parts = app::assemble(&config, listeners, &opened).expect("its parts");
        let Parts { data, control, drain, .. } = parts;
        let incarnation = opened.identity.shard.incarnation;
        let harness = Self {
            address,
            engine,
            requests: control.requests,
            drain,
            metrics: control.client_metrics,
            server: tokio::task::spawn_local(data.serve()),
            hello: format!(
                "RINGKV.HELLO 1 ROUTER {} {incarnation}  RESP3 TXN 0 MICROS 6",
                config.cluster
            ),
            _opened: opened,
            _dir: dir,
        };
        harness.publish(serving()).await;
        harness
    }

    async fn publish(&self, range_table: RangeTable) {
        let (applied, reply) = oneshot::channel();
        self.requests.send(ControlRequest::Publish { range_table, applied }).expect("sent");
        reply.await.expect("a response");
    }

    async fn connect(&self) -> Client {
        self.connect_with(&Tls::default()).await
    }

    async fn connect_with(&self, tls: &Tls) -> Client {
        let stream = tls.connect(&self.address).await.expect("a connection");
        let decoder = ReplyDecoder::new(Limits::default());
        Client { stream, decoder, input: BytesMut::new(), read_bytes: u64::MAX }
    }

    /// Waits until the server has received `n_commands` commands in total.
    async fn wait_for_commands(&self, n_commands: u64) {
        while self.metrics.total_commands() < n_commands {
            tokio::task::yield_now().await;
        }
    }

    async fn wait_for_held(&self, n_commands: u64) {
        while self.metrics.held.get() < n_commands {
            tokio::task::yield_now().await;
        }
    }

    /// Starts the drain and waits until the listener has closed.
    async fn start_shutdown(&self) {
        self.drain.start();
        while TcpStream::connect(&self.address).await.is_ok() {
            tokio::task::yield_now().await;
        }
    }

    async fn finish(self) {
        drop(self.requests);
        self.drain.start();
        self.server.await.expect("no panic").expect("no failure");
    }
}

/// Unlike [`testkit::Client`], this one is asynchronous, because the server runs on its thread.
struct Client {
    stream: Stream,
    decoder: ReplyDecoder,
    input: BytesMut,
    /// The size of the largest read.
    read_bytes: u64,
}

impl Client {
    async fn send(&mut self, lines: &[impl AsRef<str>]) {
        let mut bytes = BytesMut::new();
        for line in lines {
            let args: Vec<_> = line.as_ref().split(' ').collect();
            bytes.extend_from_slice(Command::new(&args).raw());
        }
        self.write(&bytes).await;
    }

    async fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.expect("written");
        self.stream.flush().await.expect("flushed");
    }

    /// Returns the next reply, or `None` if the server has closed the connection. It skips
    /// execution times, which depend on the machine.
    async fn receive(&mut self) -> Option<Value> {
        loop {
            if let Some(reply) = self.decoder.decode(&mut self.input).expect("a reply") {
                if ExecutionTime::parse(&reply).is_some() {
                    continue;
                }
                return Some(Value::parse(&reply).expect("a value"));
            }
            self.input.reserve(64 << 10);
            let mut stream = (&mut self.stream).take(self.read_bytes);
            if stream.read_buf(&mut self.input).await.expect("read") == 0 {
                return None;
            }
        }
    }

    /// Asserts the next replies, formatted by [`text_of`]. A leading `-` or `~` matches substrings.
    async fn expect_replies(&mut self, replies: &[impl AsRef<str>]) {
        for expected in replies.iter().map(AsRef::as_ref) {
            let actual = text_of(self.receive().await);
            let is_part = expected
                .strip_prefix('-')
                .is_some_and(|part| actual.starts_with('-') && actual.contains(part))
                || expected.strip_prefix('~').is_some_and(|part| actual.contains(part));
            assert!(actual == expected || is_part, "{actual:.200} instead of {expected:.200}");
        }
    }

    /// Asserts that the next reply answers the request with this number, out of turn.
    async fn expect_numbered(&mut self, number: i64, reply: &str) {
        let notice = vec![Value::Bulk(Some("ANSWERS".into())), Value::Integer(number)];
        assert_eq!(self.receive().await, Some(Value::Push(notice)));
        self.expect_replies(&[reply]).await;
    }

    async fn expect_silence(&mut self, ms: u64) {
        let early = tokio::time::timeout(Duration::from_millis(ms), self.receive()).await;
        assert!(early.is_err(), "replied too early: {early:?}");
    }

    async fn call(&mut self, line: &str) -> Value {
        self.send(&[line]).await;
        self.receive().await.expect("a reply")
    }

    /// Sends each command in turn and checks its reply with [`Client::expect_replies`].
    async fn check(&mut self, exchange: &[(&str, &str)]) {
        for (line, expected) in exchange {
            self.send(&[line]).await;
            self.expect_replies(&[expected]).await;
        }
    }
}

/// Part of the reply to a handshake.
const WELCOME: &str = "~[Integer(6), ";

/// Formats a reply as `+OK`, `-ERR why`, `:1`, `$value`, `$nil` or `closed`; others use `Debug`.
fn text_of(reply: Option<Value>) -> String {
    let text = |kind: char, text: &[u8]| format!("{kind}{}", String::from_utf8_lossy(text));
    match reply {
        Some(Value::Simple(arg)) => text('+', &arg),
        Some(Value::Error(reason)) => text('-', &reason),
        Some(Value::Integer(number)) => format!(":{number}"),
        Some(Value::Bulk(value)) => text('$', value.as_deref().unwrap_or(b"nil")),
        Some(other) => format!("{other:?}"),
        None => "closed".to_owned(),
    }
}

fn serving() -> RangeTable {
    let mut range_table = RangeTable::waiting("");
    range_table.admission = Admission::Admitted;
    range_table.ranges.insert(RingRange::FULL, shard_api::RangeClaim { epoch: 1, frozen: false });
    range_table
}

/// The range that contains only the key's point.
fn range_of(key: &str) -> RingRange {
    let point = RecordKey::new(key.as_bytes()).point();
    RingRange::new(point, point).expect("one point")
}

fn frozen(key: &str) -> RangeTable {
    let mut range_table = serving();
    range_table.ranges.insert(range_of(key), shard_api::RangeClaim { epoch: 1, frozen: true });
    range_table
}

fn without(key: &str) -> RangeTable {
    let mut range_table = serving();
    range_table.ranges.remove(&range_of(key).into());
    range_table
}
