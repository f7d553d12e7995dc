//! Runs complete benchmarks against an in-process RESP server that can inject faults.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bench::{Phase, Plan, Progress, RunError, RunResult, run};
use bytes::BytesMut;
use clap::Parser;
use resp::encode::{self, Protocol};
use resp::{CommandDecoder, Decoded, Limits};
use shell::clock::SystemClock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A fault that the test server injects.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// Holds back the reply to the first command for this long.
    Stall(Duration),
    /// On every nth command, if it is a `SET`, acknowledges it without storing the value.
    DropWrite(u64),
    /// Replies to every nth command with an error.
    ReplyError(u64),
    /// Closes the connection on every nth command.
    Disconnect(u64),
    /// Rejects clients that have not authenticated with this password.
    Password(&'static str),
}

/// A RESP server that implements the benchmarked commands.
struct Server {
    fault: Fault,
    commands: AtomicU64,
    values: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Server {
    /// Starts the server and returns its address.
    async fn start(fault: Fault) -> (String, Arc<Self>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let (commands, values) = (AtomicU64::new(0), Mutex::default());
        let server = Arc::new(Self { fault, commands, values });
        let accepting = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(accepting.clone().serve(stream));
            }
        });
        (address, server)
    }

    async fn serve(self: Arc<Self>, mut stream: TcpStream) {
        let mut decoder = CommandDecoder::new(Limits::default());
        let (mut input, mut out) = (BytesMut::new(), BytesMut::new());
        let mut is_admitted = !matches!(self.fault, Fault::Password(_));
        while stream.read_buf(&mut input).await.is_ok_and(|bytes| bytes > 0) {
            let is_first = self.commands.load(Ordering::Relaxed) == 0;
            while let Ok(Some(Decoded::Command(command))) = decoder.decode(&mut input) {
                let args: Vec<Vec<u8>> = command.args().map(<[u8]>::to_vec).collect();
                if !self.execute(&args, &mut is_admitted, &mut out) {
                    return;
                }
            }
            if let Fault::Stall(duration) = self.fault
                && is_first
                && self.commands.load(Ordering::Relaxed) > 0
            {
                tokio::time::sleep(duration).await;
            }
            if stream.write_all_buf(&mut out).await.is_err() {
                return;
            }
        }
    }

    /// Executes one command. Returns false if the connection should be closed.
    fn execute(&self, args: &[Vec<u8>], is_admitted: &mut bool, out: &mut BytesMut) -> bool {
        if args[0] == b"PING" {
            if *is_admitted {
                encode::ok(out);
            } else {
                encode::error(out, "NOAUTH log in");
            }
            return true;
        }
        let (name, key) = (args[0].as_slice(), &args[1]);
        if name == b"AUTH" {
            *is_admitted |= matches!(self.fault, Fault::Password(right) if key == right.as_bytes());
            if *is_admitted {
                encode::ok(out);
            } else {
                encode::error(out, "WRONGPASS no");
            }
            return true;
        }
        if !*is_admitted {
            encode::error(out, "NOAUTH log in");
            return true;
        }
        let number = self.commands.fetch_add(1, Ordering::Relaxed) + 1;
        let mut values = self.values.lock().expect("no panic");
        match (name, self.fault) {
            (_, Fault::Disconnect(every)) if number.is_multiple_of(every) => return false,
            (_, Fault::ReplyError(every)) if number.is_multiple_of(every) => {
                encode::error(out, "TRYAGAIN later");
            }
            (b"SET", Fault::DropWrite(every)) if number.is_multiple_of(every) => encode::ok(out),
            (b"SET", _) => {
                values.insert(key.clone(), args[2].clone());
                encode::ok(out);
            }
            (b"GET", _) => match values.get(key) {
                Some(value) => encode::bulk(out, value),
                None => encode::null(out, Protocol::Resp2),
            },
            (b"INCR", _) => {
                let text = values.entry(key.clone()).or_insert_with(|| b"0".to_vec());
                let next =
                    str::from_utf8(text).expect("text").parse::<i64>().expect("a number") + 1;
                *text = next.to_string().into_bytes();
                encode::integer(out, next);
            }
            (b"DEL", _) => encode::integer(out, values.remove(key).is_some().into()),
            _ => encode::integer(out, values.contains_key(key).into()),
        }
        true
    }
}

#[derive(Parser)]
#[command(args_override_self = true)]
struct Line {
    #[command(flatten)]
    plan: Plan,
}

/// A short run with additional `options`. It sends 2,000 requests unless they set a duration.
fn plan(target: &str, options: &str) -> Plan {
    let default = "bench --clients 4 --threads 2 --value-size 100 --keys 200 \
        --distribution zipf --mix get=4,set=4,incr=1,del=1,exists=1 --connect-timeout 20 --target";
    let words = default.split_whitespace().chain([target]).chain(options.split_whitespace());
    Plan { requests: 2_000, ..Line::parse_from(words).plan }
}

async fn measure(plan: &Plan) -> Result<RunResult, RunError> {
    run(plan, SystemClock::new(), Arc::new(Progress::default())).await
}

#[tokio::test]
async fn every_request_is_sent_and_counted_once() {
    for load in ["", "--pipeline 7", "--rate 20000", "--pipeline 16 --rate 50000"] {
        let (target, server) = Server::start(Fault::None).await;
        let plan = plan(&target, &format!("--preload --verify {load}"));
        let progress = Arc::new(Progress::default());
        let outcome = run(&plan, SystemClock::new(), progress.clone()).await.expect("a run");
        assert_eq!((outcome.operations, outcome.errors, outcome.violations), (2_000, 0, 0));
        assert_eq!(server.commands.load(Ordering::Relaxed), 2_200, "includes the preload");
        assert_eq!(progress.snapshot(), (Phase::Measuring, 2_000));
        assert_eq!(outcome.kinds.values().map(|kind| kind.operations).sum::<u64>(), 2_000);
        assert_eq!(outcome.kinds.len(), 5);
        assert!(outcome.bytes_sent > 2_000 * 36 && outcome.bytes_received > 2_000 * 4);
        assert!(outcome.elapsed_s > 0.0 && outcome.throughput > 0.0);
    }
}

/// The server stalls for 400 ms. In a closed loop, only one request per client sees the stall. An
/// open loop also counts the delay of every request that was scheduled during it.
#[tokio::test]
async fn open_loop_avoids_coordinated_omission() {
    let stall = Fault::Stall(Duration::from_millis(400));
    let (target, _) = Server::start(stall).await;
    let closed = measure(&plan(&target, "--clients 1")).await.expect("a run");
    assert!(closed.latency.max_us > 390_000.0, "{closed:?}");
    // No two requests overlap, so the slowest 1% of them fit into the run, however slow it is.
    let slowest_us = closed.latency.p99_us * closed.operations as f64 / 100.0;
    assert!(slowest_us < closed.elapsed_s * 1e6, "{closed:?}");

    let (target, _) = Server::start(stall).await;
    let open = measure(&plan(&target, "--clients 1 --seconds 1 --rate 500")).await.expect("a run");
    assert_eq!(open.operations, 500);
    // The first 10% of the requests are scheduled within 100 ms, and wait until the stall ends.
    assert!(open.latency.p90_us > 250_000.0, "{open:?}");
    assert!(open.latency.max_us > 390_000.0, "{open:?}");
}

#[tokio::test]
async fn lost_writes_are_detected() {
    let (target, _) = Server::start(Fault::DropWrite(50)).await;
    let outcome = measure(&plan(&target, "--verify --preload")).await.expect("a run");
    assert!(outcome.violations > 0 && !outcome.violation_examples.is_empty(), "{outcome:?}");
    let unverified = measure(&plan(&target, "--preload")).await.expect("a run");
    assert_eq!(unverified.violations, 0);
}

#[tokio::test]
async fn errors_are_counted_but_are_not_violations() {
    let (target, _) = Server::start(Fault::ReplyError(100)).await;
    let outcome = measure(&plan(&target, "--verify")).await.expect("a run");
    assert_eq!(outcome.error_kinds.get("TRYAGAIN"), Some(&20));
    assert_eq!((outcome.operations, outcome.violations), (1_980, 0));
}

#[tokio::test]
async fn clients_reconnect_after_a_lost_connection() {
    for load in ["--verify", "--verify --rate 20000"] {
        let (target, _) = Server::start(Fault::Disconnect(500)).await;
        let outcome = measure(&plan(&target, load)).await.expect("a run");
        let lost = outcome.error_kinds.get("connection").copied().unwrap_or_default();
        assert!((3..=4).contains(&lost), "{outcome:?}");
        assert_eq!((outcome.operations + lost, outcome.violations), (2_000, 0));
    }
}

#[tokio::test]
async fn a_timeline_covers_the_run() {
    let (target, _) = Server::start(Fault::None).await;
    let interval = Some(Duration::from_millis(50));
    // With a rate, requests are scheduled in the last interval even if the machine is slow.
    let plan = Plan { interval, ..plan(&target, "--rate 1000 --seconds 0.5 --warmup-seconds 0.1") };
    let outcome = measure(&plan).await.expect("a run");
    let counted: f64 = outcome.timeline.iter().map(|row| row.throughput * 0.05).sum();
    assert!((counted - outcome.operations as f64).abs() < 1.0, "{counted} {outcome:?}");
    assert!(outcome.timeline.len() >= 10);
}

#[tokio::test]
async fn startup_failures_are_explained() {
    let (target, _) = Server::start(Fault::Password("right")).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    let with = |word: &str| {
        std::fs::write(file.path(), word).expect("writable");
        plan(&target, &format!("--password-file {}", file.path().display()))
    };
    let refused = measure(&with("wrong")).await.expect_err("refused").to_string();
    assert!(refused.contains("WRONGPASS") && refused.contains("--password-file"), "{refused}");
    assert_eq!(measure(&with("right")).await.expect("a run").errors, 0);
    let anonymous = measure(&plan(&target, "")).await.expect_err("refused").to_string();
    assert!(anonymous.contains("requires a login; pass --password-file"), "{anonymous}");
    let (target, _) = Server::start(Fault::ReplyError(2)).await;
    let preload = measure(&plan(&target, "--preload")).await.expect_err("refused");
    assert!(preload.to_string().contains("TRYAGAIN"), "{preload}");

    let nowhere = testkit::free_address().expect("a port").to_string();
    let absent = measure(&plan(&nowhere, "")).await.expect_err("refused").to_string();
    assert!(absent.contains(&nowhere) && absent.contains("--target"), "{absent}");
}
