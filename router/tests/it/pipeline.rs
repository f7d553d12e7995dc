use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::{SystemTime, UNIX_EPOCH};

use resp::Command;
use testkit::until;

use crate::http::Response;
use crate::world::{World, key_in, part};

const MAX_BODY_BYTES: usize = 34 << 20;

impl World {
    fn pipeline(&self, body: impl AsRef<[u8]>) -> Response {
        self.http("POST", "/pipeline", &[], body.as_ref())
    }
}

#[track_caller]
fn assert_refused(response: &Response, status: u16, detail: &str) {
    assert_eq!(response.status, status, "{}", response.body);
    assert!(response.body.contains(detail), "{}", response.body);
}

#[test]
fn replies_are_in_order_although_the_pipeline_exceeds_the_window() {
    let world = World::start_with(3, |config| {
        (config.pipeline_commands_max, config.output_bytes_pause) = (7, 20);
    });
    let commands = (0..200).map(|n| format!("SET k{n} {n:03}\r\nPING\r\nGET k{n}\r\n"));
    let replies = (0..200).map(|n| format!("+OK\r\n+PONG\r\n$3\r\n{n:03}\r\n"));
    assert_eq!(world.pipeline(commands.collect::<String>()).body, replies.collect::<String>());
    assert_eq!(
        world.pipeline("MULTI\r\nGET k7\r\nEXEC\r\nPING\r\n").body,
        "+OK\r\n+QUEUED\r\n*1\r\n$3\r\n007\r\n+PONG\r\n"
    );
    assert_eq!(world.pipeline("QUIT\r\nPING\r\n").body, "+OK\r\n");
    let empty = world.pipeline("");
    assert_eq!((empty.status, &*empty.body), (200, ""));
}

#[test]
fn a_pipeline_waits_for_a_handoff() {
    let world = World::start(2);
    let (range, key) = (part(0, 2), key_in(part(0, 2)));
    world.shards[0].freeze(range, true);
    let body = format!("PING\r\nAPPEND {key} a\r\nAPPEND {key} b\r\nGET {key}\r\n");
    std::thread::scope(|scope| {
        let request = scope.spawn(|| world.pipeline(&body));
        until("the pipeline has started", || {
            !world.get("/metrics").body.contains("ringkv_router_commands_total 0\n")
        });
        world.hand_off(0, 1, range, 2);
        assert_eq!(request.join().unwrap().body, "+PONG\r\n:1\r\n:2\r\n$2\r\nab\r\n");
    });
}

#[test]
fn no_command_is_forwarded_after_the_deadline() {
    let world = World::start(2);
    let (frozen, served) = (key_in(part(0, 2)), key_in(part(1, 2)));
    let body = format!("SET {frozen} late\r\n");
    let send = |deadline_ms: u128| {
        world.http("POST", &format!("/pipeline?deadline_ms={deadline_ms}"), &[], body.as_bytes())
    };
    assert_refused(&send(1), 503, "nothing was applied");
    world.shards[0].freeze(part(0, 2), true);
    let now_ms = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    // On a busy machine, the deadline may pass before the pipeline starts.
    until("a pipeline runs into its deadline", || send(now_ms() + 100).status == 504);
    world.hand_off(0, 1, part(0, 2), 2);
    assert_eq!(world.pipeline(format!("MGET {frozen} {served}\r\n")).body, "*2\r\n$-1\r\n$-1\r\n");
}

#[test]
fn only_pipelines_can_select_the_databases_of_scripts_and_the_marker() {
    let world = World::start(1);
    let replies = world.pipeline("SELECT 16\r\nSELECT 18\r\nSELECT 17\r\n").body;
    assert_eq!(replies, "+OK\r\n+OK\r\n-ERR DB index is out of range\r\n");
    assert_eq!(world.client().call("SELECT 16"), "-ERR DB index is out of range");
}

#[test]
fn a_damaged_or_oversized_pipeline_changes_nothing() {
    let world = World::start(1);
    assert_refused(&world.pipeline("SET a 1\r\n*2\r\n$3\r\nGET\r\n"), 400, "incomplete");
    assert_refused(&world.pipeline("SET a 1\r\n*1\r\n:1\r\n"), 400, "expected '$'");
    assert_refused(&world.pipeline("SET a 1\r\n".repeat(65_537)), 413, "65536 commands");
    assert_refused(&world.pipeline(vec![b'x'; MAX_BODY_BYTES + 1]), 413, "35651584 bytes");
    assert_refused(&world.http("POST", "/pipeline?x=1", &[], b"SET a 1\r\n"), 400, "deadline_ms");
    let origin = [("Origin", "http://example.org")];
    assert_refused(&world.http("POST", "/pipeline", &origin, b"SET a 1\r\n"), 403, "origin");

    let mut stream = TcpStream::connect(world.router.http_address).unwrap();
    let head = "POST /pipeline HTTP/1.1\r\nhost: router\r\ncontent-length: 99\r\n\r\n";
    stream.write_all(format!("{head}SET a 1\r\n").as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");
    assert_eq!(world.shards[0].executed(), [""; 0]);
}

#[test]
fn the_largest_value_fits_in_both_directions_but_two_do_not() {
    let world = World::start(1);
    let set = |n_bytes| world.pipeline(Command::new(&["SET", "a", &"v".repeat(n_bytes)]).raw());
    assert_eq!(set(16 << 20).body, "+OK\r\n");
    assert!(set((16 << 20) + 1).body.starts_with("-ERR"));
    assert_eq!(world.pipeline("GET a\r\n").body.len(), (16 << 20) + "$16777216\r\n\r\n".len());
    assert_refused(&world.pipeline("GET a\r\nGET a\r\n"), 422, "read less");
}

#[test]
fn requests_wait_while_the_most_pipelines_are_open() {
    let world = World::start(1);
    let open = || {
        let mut stream = TcpStream::connect(world.router.http_address).unwrap();
        let head = "POST /pipeline HTTP/1.1\r\nhost: router\r\nexpect: 100-continue\r\n";
        stream.write_all(format!("{head}content-length: 6\r\n\r\n").as_bytes()).unwrap();
        // The router asks for the body once it has admitted the pipeline.
        stream.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).unwrap();
        stream
    };
    let mut streams: Vec<TcpStream> = (0..16).map(|_| open()).collect();
    let deadline_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() + 100;
    let waited = world.http("POST", &format!("/pipeline?deadline_ms={deadline_ms}"), &[], b"");
    assert_refused(&waited, 503, "could not start");
    streams.pop();
    assert_eq!(world.pipeline("PING\r\n").body, "+PONG\r\n");
}
