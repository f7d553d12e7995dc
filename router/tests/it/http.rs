use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use router::{Config, Router, Source};

use crate::world::{World, any_port, key_in, part};

pub(crate) struct Response {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines().filter_map(|line| line.split_once(": "));
        lines.find(|(given, _)| given.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).expect("JSON")
    }
}

impl World {
    pub(crate) fn get(&self, path: &str) -> Response {
        self.http("GET", path, &[], b"")
    }

    /// Sends one request over a new connection.
    pub(crate) fn http(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let mut stream = TcpStream::connect(self.router.http_address).expect("a connection");
        let length = body.len().to_string();
        let usual = [("Host", "router"), ("Connection", "close"), ("Content-Length", &length)];
        let headers =
            usual.iter().chain(headers).map(|(name, value)| format!("{name}: {value}\r\n"));
        let head = format!("{method} {path} HTTP/1.1\r\n{}\r\n", headers.collect::<String>());
        stream.write_all(head.as_bytes()).expect("the head is read");
        // The router may respond before it has read an oversized body.
        let _ = stream.write_all(body);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").expect("a head");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Response { status: status.expect("a status"), head: head.to_owned(), body: body.to_owned() }
    }
}

#[test]
fn values_are_put_read_and_deleted() {
    let world = World::start(3);
    let put = world.http("PUT", "/kv/a%2Fb%00c", &[("Ringkv-Ttl", "100")], b"value");
    assert_eq!((put.status, put.header("etag")), (201, Some("\"5\"")), "{}", put.body);
    let owner = world.shards.iter().find(|shard| !shard.executed().is_empty()).expect("an owner");
    assert_eq!(owner.executed(), ["RINGKV.PUT a/b\0c value PX 100000 OLD"]);

    let got = world.get("/kv/a/b%00c");
    assert_eq!((got.status, &*got.body), (200, "value"));
    assert_eq!(got.header("cache-control"), Some("no-cache"));
    assert_eq!((got.header("etag"), got.header("ringkv-ttl")), (Some("\"5\""), Some("2")));
    let known = world.http("GET", "/kv/a/b%00c", &[("If-None-Match", "\"5\"")], b"");
    assert_eq!((known.status, &*known.body), (304, ""));

    assert_eq!(world.http("DELETE", "/kv/a/b%00c", &[("If-Match", "\"6\"")], b"").status, 412);
    assert_eq!(world.http("DELETE", "/kv/a/b%00c", &[], b"").status, 204);
    assert_eq!(world.http("DELETE", "/kv/a/b%00c", &[], b"").status, 404);
    assert_eq!(world.http("PUT", "/kv/%ff%FE", &[], b"bytes").status, 201);
    assert_eq!(world.get("/kv/%FF%fe").body, "bytes");
    assert_eq!(world.http("HEAD", "/kv/%FF%fe", &[], b"").body, "");
    let gone = world.get("/kv/a/b%00c");
    assert_eq!(gone.status, 404);
    assert_eq!(gone.header("content-type"), Some("application/problem+json"));
}

#[test]
fn invalid_requests_get_problem_details() {
    let world = World::start_with(1, |config| config.value_bytes_max = 1_000);
    let long = vec![b'x'; 1_001];
    type Case<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)], &'a [u8], u16, &'a str);
    let cases: [Case<'_>; 9] = [
        ("PUT", "/kv/a", &[], &long, 413, "at most 1000 bytes"),
        ("PUT", "/kv/a", &[("Ringkv-Ttl", "0")], b"x", 400, "seconds"),
        ("PUT", "/kv/a", &[("If-Match", "x")], b"x", 400, "If-Match"),
        ("PUT", "/kv/a%2", &[], b"x", 400, "hexadecimal"),
        ("PUT", "/kv/a", &[("Content-Range", "bytes 0-0/2")], b"x", 400, "Content-Range"),
        ("POST", "/kv/a", &[], b"x", 405, "method"),
        ("GET", "/nowhere", &[], b"", 404, "nothing"),
        ("POST", "/status", &[], b"", 405, "method"),
        ("POST", "/remove-server", &[], b"", 404, ""),
    ];
    for (method, path, headers, body, status, cause) in cases {
        let response = world.http(method, path, headers, body);
        assert_eq!(response.status, status, "{method} {path}: {}", response.body);
        assert!(response.body.contains(cause), "{method} {path}: {}", response.body);
    }
    assert_eq!(world.http("PUT", "/kv/a", &[], &long[..1_000]).status, 201);
}

#[test]
fn conditional_writes_apply_only_if_their_preconditions_hold() {
    let world = World::start(1);
    let etag = |version: u32| Some(format!("\"{version}\""));
    for (n, (headers, body, expected)) in [
        (&[("If-Match", "*")][..], "x", (412, None)),
        (&[], "x", (201, etag(1))),
        (&[], "xx", (204, etag(2))),
        (&[("If-Match", "*")], "xxx", (204, etag(3))),
        (&[("If-Match", "\"3\"")], "xx", (204, etag(2))),
        (&[("If-Match", "\"3\"")], "x", (412, etag(2))),
        (&[("If-Match", "\"2\", \"3\"")], "xxxx", (204, etag(4))),
        (&[("If-Match", "\"2\", \"3\"")], "x", (412, etag(4))),
        (&[("If-Match", "W/\"4\"")], "x", (412, etag(4))),
        (&[("If-None-Match", "\"4\"")], "x", (412, etag(4))),
        (&[("If-None-Match", "*")], "x", (412, etag(4))),
    ]
    .into_iter()
    .enumerate()
    {
        let response = world.http("PUT", "/kv/a", headers, body.as_bytes());
        assert_eq!((response.status, response.header("etag").map(str::to_owned)), expected, "{n}");
    }
    let delete = |headers: &[(&str, &str)]| world.http("DELETE", "/kv/a", headers, b"").status;
    assert_eq!(delete(&[("If-None-Match", "*")]), 412);
    assert_eq!(delete(&[("If-Match", "*")]), 204);
    assert_eq!(delete(&[("If-Match", "*")]), 404, "preconditions do not apply to a missing key");
    assert_eq!(world.http("PUT", "/kv/a", &[("If-None-Match", "*")], b"x").status, 201);
    world.shards[0].state().is_old_release = true;
    assert_eq!(
        world.http("PUT", "/kv/a", &[], b"xx").status,
        204,
        "a PUT must succeed on a shard without the OLD option"
    );
}

#[test]
fn cross_origin_writes_are_rejected() {
    let world = World::start(1);
    let foreign = [("Origin", "http://example.org")];
    for (method, path) in [
        ("PUT", "/kv/a"),
        ("DELETE", "/kv/a"),
        ("POST", "/add-server"),
        ("POST", "/remove-server"),
        ("POST", "/scale"),
        ("POST", "/accept-data-loss"),
        ("POST", "/nowhere"),
    ] {
        let response = world.http(method, path, &foreign, b"{}");
        assert_eq!(response.status, 403, "{method} {path}: {}", response.body);
        assert_eq!(response.header("content-type"), Some("application/problem+json"));
    }
    assert_eq!(world.http("GET", "/kv/a", &foreign, b"").status, 404, "the PUT must not apply");
    assert_eq!(world.shards[0].executed(), ["RINGKV.GET a"]);
}

#[test]
fn admin_requests_are_forwarded_or_report_an_unreachable_coordinator() {
    let world = World::start(1);
    let status = world.get("/status").json();
    assert_eq!(
        (&status["epoch"], &status["router"]["write_pause"]["count"]),
        (&1.into(), &0.into())
    );
    let added = world.http("POST", "/add-server", &[], b"{}");
    assert_eq!((added.status, &*added.body), (202, "{}"));
    world.until_metrics("table_complete 1");

    let closed = std::net::TcpListener::bind(any_port()).and_then(|port| port.local_addr());
    let source = Source::Coordinator(format!("http://{}", closed.expect("an address")));
    let isolated = Router::start(Config::new(any_port(), any_port(), source));
    let world = World { router: isolated.expect("it needs no coordinator to start"), ..world };
    assert_eq!(world.get("/healthz").status, 200);
    for (path, status, cause) in
        [("/readyz", 503, "not known yet"), ("/status", 502, "cannot reach the coordinator")]
    {
        let response = world.get(path);
        assert_eq!(response.status, status, "{}", response.body);
        assert!(response.body.contains(cause), "{}", response.body);
    }
}

#[test]
fn a_write_to_an_unresponsive_shard_reports_an_unknown_outcome() {
    let world = World::start_with(2, |config| config.shard_timeout = Duration::from_millis(200));
    world.shards[1].hold(true);
    let put = |index| world.http("PUT", &format!("/kv/{}", key_in(part(index, 2))), &[], b"x");
    let lost = put(1);
    assert_eq!(lost.status, 502, "{}", lost.body);
    assert!(lost.body.contains("may or may not have been applied"), "{}", lost.body);
    assert_eq!(put(0).status, 201);
}
